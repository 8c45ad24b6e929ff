//! Recovery: reads the checkpoint and the log of a directory when a store starts.

use crate::checkpoint::read;
use crate::directory::{Directory, File};
use crate::error::{Damage, OpenError};
use crate::format::{
    FileKind, HEADER_BYTES, Header, SPARE_SEGMENT, UNFINISHED_CHECKPOINT, UNFINISHED_COPY,
    UNFINISHED_SEGMENT,
};
use crate::last_segment::{self, LastSegment};
use crate::replay::{Preview, RecoveryReport, Replay};
use crate::segment_replay::SegmentReplay;
use crate::writer::{Journal, Options};
use std::collections::VecDeque;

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
    /// Names of unfinished files, and of files that the checkpoint replaces.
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
        let replaced = numbers(FileKind::Checkpoint).filter(|number| Some(*number) < checkpoint);
        let superfluous = unfinished
            .filter(|name| names.contains(name))
            .chain(replaced.map(|number| FileKind::Checkpoint.name(number)));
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
        // The last process may have ended before the name of its newest checkpoint was durable.
        if !self.superfluous.is_empty() {
            let synced = directory.sync();
            synced.map_err(|cause| OpenError::system("the directory", cause))?;
        }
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
        let mut previewed = 0;
        if replay.wants_preview() {
            previewed = self
                .read_log(directory, store, recovered, &mut Preview(replay))?
                .last;
        }
        let mut found = self.read_log(directory, store, recovered, replay)?;
        if found.last < previewed {
            return Err(OpenError::system("the log", last_segment::changed()));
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

    fn read_log<D: Directory>(
        &self,
        directory: &D,
        store: [u8; 16],
        recovered: RecoveryReport,
        replay: &mut dyn Replay,
    ) -> Result<OpenedLog<D::File>, OpenError> {
        let mut found = OpenedLog {
            recovered,
            store,
            last: 0,
            end: None,
        };
        for index in 0..self.needed.len() {
            self.read_segment(directory, index, &mut found, replay)?;
        }
        Ok(found)
    }

    fn read_segment<D: Directory>(
        &self,
        directory: &D,
        index: usize,
        found: &mut OpenedLog<D::File>,
        replay: &mut dyn Replay,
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
        let next = self.needed.get(index + 1).copied();
        let mut segment = SegmentReplay::new(&name, &file, found.store, first, next)?;
        let end = segment.replay(checkpoint, &mut found.recovered, replay)?;
        let garbage_bytes = segment.check_rest(&end)?;
        found.last = end.last;
        if next.is_none() {
            found.recovered.cut_bytes = garbage_bytes;
            found.end = Some(LastSegment {
                name,
                first,
                last: end.last,
                file,
                from: end.synced,
                end: end.offset,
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
