//! Recovery: reads the checkpoint and the log of a directory when a store starts.

use crate::checkpoint::{check_header, read};
use crate::directory::{Directory, File};
use crate::error::{Damage, OpenError};
use crate::format::{
    FileKind, FramedRecord, HEADER_BYTES, Header, SPARE_SEGMENT, UNFINISHED_CHECKPOINT,
    UNFINISHED_COPY, UNFINISHED_SEGMENT, length_without_zeros,
};
use crate::last_segment::LastSegment;
use crate::replay::{RecoveryReport, Replay};
use crate::writer::{Journal, Options};
use std::collections::VecDeque;
use std::io;

/// The end of a segment's records.
struct LogEnd {
    /// Its offset, in bytes.
    offset: usize,
    /// The offset up to which a later record proves that all bytes were synced.
    synced: usize,
    /// The sequence number of the last record.
    last: u64,
}

/// Reads the content of `directory` into `replay`, and returns the journal that continues after it. An existing store keeps
/// its id, see [`Journal::store`]. Only a new store gets the id in `options`.
///
/// # Errors
/// See [`OpenError`]. A directory whose content is refused stays unchanged.
pub fn open<D: Directory>(
    directory: D,
    options: Options,
    replay: &mut impl Replay,
) -> Result<(Journal<D>, RecoveryReport), OpenError> {
    let files = JournalFiles::of(&directory)?;
    let found = files.read(&directory, options.store, replay)?;
    files.remove_superfluous(&directory)?;
    if let Some(end) = &found.end {
        let durable = end.make_durable();
        durable.map_err(|cause| OpenError::system(&end.name, cause))?;
    }
    let options = Options {
        store: found.store,
        ..options
    };
    let last = found.last;
    let closed: VecDeque<u64> = files
        .needed
        .into_iter()
        .filter(|&first| first <= last)
        .collect();
    let recovered = (last, found.recovered);
    let journal = Journal::behind(directory, options, recovered, closed, found.end)?;
    Ok((journal, found.recovered))
}

/// Reads everything that [`open`] would read, and changes nothing.
///
/// # Errors
/// See [`OpenError`].
pub fn check<D: Directory>(
    directory: &D,
    replay: &mut impl Replay,
) -> Result<RecoveryReport, OpenError> {
    let found = JournalFiles::of(directory)?.read(directory, [0; 16], replay)?;
    Ok(found.recovered)
}

/// The recovered state from which a start continues.
struct OpenedLog<F> {
    recovered: RecoveryReport,
    store: [u8; 16],
    /// The sequence number of the last record.
    last: u64,
    end: Option<LastSegment<F>>,
}

/// The journal's files.
pub(crate) struct JournalFiles {
    /// The sequence number of the newest checkpoint.
    checkpoint: Option<u64>,
    /// The segments to read, by the sequence numbers of their first records.
    needed: Vec<u64>,
    /// Names of unfinished files, and of segments that the checkpoint replaces.
    superfluous: Vec<String>,
}

impl JournalFiles {
    pub(crate) fn of<D: Directory>(directory: &D) -> Result<Self, OpenError> {
        let names = directory.list();
        let names = names.map_err(|cause| OpenError::system("the directory", cause))?;
        if names.iter().any(|name| name == UNFINISHED_COPY) {
            return Err(OpenError::Refused {
                file: UNFINISHED_COPY.to_owned(),
                reason: "the copy into this directory was cut short: remove the directory, and copy again"
                    .to_owned(),
            });
        }
        let numbers = |kind: FileKind| names.iter().filter_map(move |name| kind.number(name));
        let checkpoint = numbers(FileKind::Checkpoint).max();
        let mut firsts: Vec<u64> = numbers(FileKind::Segment).collect();
        firsts.sort_unstable();
        let behind = checkpoint.unwrap_or(0) + 1;
        let needed = firsts.iter().rposition(|&first| first <= behind);
        let needed = firsts.split_off(needed.unwrap_or(0));
        let unfinished = [UNFINISHED_CHECKPOINT, UNFINISHED_SEGMENT, SPARE_SEGMENT];
        let unfinished = unfinished.map(str::to_owned).into_iter();
        let superfluous = unfinished.filter(|name| names.contains(name));
        Ok(Self {
            checkpoint,
            needed,
            superfluous: superfluous
                .chain(firsts.iter().map(|&first| FileKind::Segment.name(first)))
                .collect(),
        })
    }

    /// Whether a start would read files with the same names.
    pub(crate) fn has_same_names(&self, other: &Self) -> bool {
        (self.checkpoint, &self.needed) == (other.checkpoint, &other.needed)
    }

    pub(crate) fn checkpoint_name(&self) -> Option<String> {
        self.checkpoint
            .map(|checkpoint| FileKind::Checkpoint.name(checkpoint))
    }

    /// From the oldest to the newest.
    pub(crate) fn segment_names(&self) -> impl Iterator<Item = String> {
        self.needed
            .iter()
            .map(|&first| FileKind::Segment.name(first))
    }

    fn remove_superfluous<D: Directory>(&self, directory: &D) -> Result<(), OpenError> {
        for name in &self.superfluous {
            let removed = directory.remove(name);
            removed.map_err(|cause| OpenError::system(name, cause))?;
        }
        Ok(())
    }

    /// Reads the checkpoint and the records after it. A store without files gets the id `new_store`.
    fn read<D: Directory>(
        &self,
        directory: &D,
        new_store: [u8; 16],
        replay: &mut impl Replay,
    ) -> Result<OpenedLog<D::File>, OpenError> {
        let store = self.store(directory)?.unwrap_or(new_store);
        let recovered = RecoveryReport {
            checkpoint: self.checkpoint,
            checkpoint_bytes: bytes(directory, self.checkpoint_name())?,
            bytes: bytes(
                directory,
                self.segment_names().chain(self.checkpoint_name()),
            )?,
            ..RecoveryReport::default()
        };
        let begun = replay.begin(store, recovered.bytes);
        begun.map_err(|reason| OpenError::Another { reason })?;
        if let Some(checkpoint) = self.checkpoint {
            read(directory, store, checkpoint, replay)?;
        }
        let mut found = OpenedLog {
            recovered,
            store,
            last: 0,
            end: None,
        };
        for index in 0..self.needed.len() {
            self.read_segment(directory, index, &mut found, replay)?;
        }
        let checkpoint = self.checkpoint.unwrap_or(0);
        if found.last < checkpoint && replay.is_whole_without_log() {
            found.last = checkpoint;
        }
        if found.last < checkpoint {
            let (file, what) = (
                FileKind::Checkpoint.name(checkpoint),
                "the log ends before this checkpoint",
            );
            Err(Damage {
                file,
                offset: 0,
                what,
            })?;
        }
        Ok(found)
    }

    fn read_segment<D: Directory>(
        &self,
        directory: &D,
        index: usize,
        found: &mut OpenedLog<D::File>,
        replay: &mut impl Replay,
    ) -> Result<(), OpenError> {
        let (first, checkpoint) = (self.needed[index], self.checkpoint.unwrap_or(0));
        let name = FileKind::Segment.name(first);
        let is_after = match index {
            0 => first <= checkpoint + 1,
            _ => first == found.last + 1,
        };
        if !is_after {
            let what = "records before this file's are missing";
            Err(Damage {
                file: name.clone(),
                offset: 0,
                what,
            })?;
        }
        let file = directory.open(&name);
        let file = file.map_err(|cause| OpenError::system(&name, cause))?;
        let segment = LoadedSegment::new(&name, &file, (found.store, first))?;
        let next = self.needed.get(index + 1).copied();
        let end = segment.replay((checkpoint, next), &mut found.recovered, replay)?;
        if let Some(damage) = segment.damage(&end, next) {
            Err(damage)?;
        }
        found.last = end.last;
        if next.is_none() {
            found.recovered.cut_bytes = segment.garbage_bytes(&end) as u64;
            let mut unproven = segment.bytes;
            unproven.truncate(end.offset);
            unproven.drain(..end.synced);
            found.end = Some(LastSegment {
                name,
                first,
                last: end.last,
                file,
                from: end.synced as u64,
                unproven,
            });
        }
        Ok(())
    }

    /// Returns the store's id, from the header of the checkpoint or else of the first segment.
    pub(crate) fn store<D: Directory>(&self, directory: &D) -> Result<Option<[u8; 16]>, OpenError> {
        let (kind, number) = match (self.checkpoint, self.needed.first()) {
            (Some(checkpoint), _) => (FileKind::Checkpoint, checkpoint),
            (None, Some(&first)) => (FileKind::Segment, first),
            (None, None) => return Ok(None),
        };
        let name = kind.name(number);
        let mut head = [0; HEADER_BYTES];
        let file = directory.open(&name);
        let file = file.map_err(|cause| OpenError::system(&name, cause))?;
        // A file that is too short is reported as damaged when it is read.
        let header = file
            .read_at(&mut head, 0)
            .ok()
            .and_then(|()| Header::decode(kind, &head).ok());
        Ok(header.map(|header| header.store))
    }
}

/// Returns the total length of files.
fn bytes<D: Directory>(
    directory: &D,
    names: impl IntoIterator<Item = String>,
) -> Result<u64, OpenError> {
    let bytes = |name: String| {
        let bytes = directory.open(&name).and_then(|file| file.bytes());
        bytes.map_err(|cause| OpenError::system(&name, cause))
    };
    names.into_iter().map(bytes).sum()
}

/// A segment in memory.
struct LoadedSegment<'a> {
    name: &'a str,
    first: u64,
    bytes: Vec<u8>,
}

impl<'a> LoadedSegment<'a> {
    fn new(
        name: &'a str,
        file: &impl File,
        (store, first): ([u8; 16], u64),
    ) -> Result<Self, OpenError> {
        let read = || -> io::Result<Vec<u8>> {
            let bytes = usize::try_from(file.bytes()?).map_err(io::Error::other)?;
            let mut buffer = vec![0; bytes];
            file.read_at(&mut buffer, 0)?;
            Ok(buffer)
        };
        let bytes = read().map_err(|cause| OpenError::system(name, cause))?;
        check_header(
            name,
            Header::decode(FileKind::Segment, &bytes),
            (store, first),
        )?;
        Ok(Self { name, first, bytes })
    }

    /// Passes the complete records from the beginning on to `replay`. It skips records that the checkpoint includes. It also
    /// stops at record `next`, with which the next segment begins: during the change of segments both got all records.
    fn replay(
        &self,
        (checkpoint, next): (u64, Option<u64>),
        recovered: &mut RecoveryReport,
        replay: &mut impl Replay,
    ) -> Result<LogEnd, OpenError> {
        let (mut offset, mut last) = (HEADER_BYTES, self.first - 1);
        // Records that no later record proves to be synced yet, with the offsets of their ends.
        let (mut synced, mut unproven) = (offset, VecDeque::new());
        while let Some(record) = FramedRecord::read(&self.bytes[offset..]) {
            let is_mark = record.body.is_empty();
            let is_in_next = !is_mark && next == Some(record.numbers[0]);
            if record.numbers[0] != last + u64::from(!is_mark) || is_in_next {
                break;
            }
            offset += record.bytes();
            last = record.numbers[0];
            while let Some(&(_, end)) = unproven
                .front()
                .filter(|(number, _)| *number <= record.numbers[1])
            {
                synced = end;
                unproven.pop_front();
            }
            if !is_mark {
                unproven.push_back((last, offset));
            }
            if !is_mark && last > checkpoint {
                let refused = |reason| OpenError::Refused {
                    file: self.name.to_owned(),
                    reason,
                };
                replay.record(last, record.body).map_err(refused)?;
                recovered.records += 1;
                recovered.record_bytes += record.bytes() as u64;
            }
        }
        replay.progress(self.bytes.len() as u64);
        Ok(LogEnd {
            offset,
            synced,
            last,
        })
    }

    /// Returns the number of bytes from the end of the records to the last byte that is not zero.
    fn garbage_bytes(&self, end: &LogEnd) -> usize {
        length_without_zeros(&self.bytes[end.offset..])
    }

    /// Returns the damage after the last complete record, if there is any. In a segment with a `next` one, records must reach
    /// up to `next`. A mark after them may be torn, because marks are not always synced. In the last segment, only a record
    /// that later bytes prove to have been synced counts as damaged.
    fn damage(&self, end: &LogEnd, next: Option<u64>) -> Option<Damage> {
        let garbage = self.garbage_bytes(end);
        let is_damaged = match next {
            Some(next) => garbage > 0 && end.last + 1 < next,
            None => self.is_synced_after(end, garbage),
        };
        is_damaged.then(|| Damage {
            file: self.name.to_owned(),
            offset: end.offset as u64,
            what: "a record that was synced is damaged",
        })
    }

    /// Whether a record or mark after the end proves that the record expected there was synced.
    fn is_synced_after(&self, end: &LogEnd, garbage_bytes: usize) -> bool {
        (end.offset..end.offset + garbage_bytes).any(|at| {
            // Nearly all offsets are ruled out by their sequence number, before a checksum is computed.
            let is_near = |number: u64| number.wrapping_sub(end.last) <= u64::from(u32::MAX);
            let bytes = &self.bytes[at..];
            let sequence = bytes.get(8..16).and_then(|bytes| bytes.first_chunk());
            sequence.is_some_and(|&bytes| is_near(u64::from_le_bytes(bytes)))
                && FramedRecord::read(bytes).is_some_and(|record| record.numbers[1] > end.last)
        })
    }
}
