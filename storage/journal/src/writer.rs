//! The journal while it is written: records, syncs, and the change from one segment to the next.
//!
//! The next segment exists before the current one is half full. So the server notices a full disk while running operations still fit.
//! Each record has a checksum and the log's synced position. So recovery can distinguish damage from a torn last write.

use crate::directory::{Directory, File};
use crate::durability::next_segment_bytes;
use crate::error::{JournalFault, OpenError, is_no_space};
use crate::format::{
    FileKind, FramedRecord, HEADER_BYTES, Header, SPARE_SEGMENT, UNFINISHED_SEGMENT,
};
use crate::last_segment::LastSegment;
use crate::replay::RecoveryReport;
use crate::segment::{MARKS_BYTES, Segment};
use crate::write_buffer::WriteBuffer;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// Bytes that may still be written to the last segment if there is no space for another. They are for the few records without
/// which a cluster member cannot even serve reads, such as votes.
const FULL_BYTES: u64 = 64 << 10;

/// The settings of a journal.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The id of the store, in the header of every file. It is set when the store is created.
    pub store: [u8; 16],
    /// Length of a segment. A segment is longer if a single write needs more, and shorter on a disk with little space.
    pub segment_bytes: u64,
    /// How many bytes of a segment are filled with zeros at once before records are written there; 0 turns this off. The
    /// system allocates pages faster this way than one by one. This pays off with many short writes between two syncs.
    pub zeros_bytes: usize,
}

/// A write-ahead log. A record is durable once its sequence number is at most [`durable`](Self::durable).
#[derive(Debug)]
pub struct Journal<D: Directory> {
    directory: D,
    options: Options,
    active: Segment<D::File>,
    /// See [`Options::zeros_bytes`].
    zeros: Box<[u8]>,
    /// The first sequence numbers of older segments, in order.
    closed: VecDeque<u64>,
    spare: Option<Spare<D::File>>,
    /// The next segment while it is being made durable: see [`begin_rotation`](Self::begin_rotation).
    next: Option<Segment<D::File>>,
    /// The sequence number of the last record that was written to the file.
    written: u64,
    durable: u64,
    /// Whether a sync runs concurrently with writes.
    is_syncing: bool,
    /// The first permanent fault.
    fault: Option<JournalFault>,
    found: RecoveryReport,
    /// The free bytes that the next checkpoint needs. They do not count for the length of a new segment.
    pub(crate) kept_bytes: u64,
}

/// A preallocated file for the next segment.
#[derive(Debug)]
pub struct Spare<F> {
    file: F,
    bytes: u64,
}

impl<F: File> Spare<F> {
    /// Allocates a spare segment of `bytes` bytes in the directory, which must have no other spare.
    ///
    /// # Errors
    /// The system's error; see `is_no_space`.
    pub fn make<D: Directory<File = F>>(directory: &D, bytes: u64) -> io::Result<Self> {
        let file = directory.create(SPARE_SEGMENT, bytes)?;
        match file.sync() {
            Ok(()) => Ok(Self { file, bytes }),
            Err(error) => {
                // Removes the file, because its name is needed again.
                directory.remove(SPARE_SEGMENT)?;
                Err(error)
            }
        }
    }
}

/// A sync that can run while more records are written.
#[derive(Debug)]
pub struct PendingSync<F> {
    file: Arc<F>,
    name: String,
    through: u64,
    /// The offset at which the record `through` ends.
    end: u64,
}

impl<F: File> PendingSync<F> {
    /// Syncs.
    ///
    /// # Errors
    /// The system's error.
    pub fn run(&self) -> io::Result<()> {
        self.file.sync()
    }
}

/// The change from one segment to the next. Meanwhile new records are written to both.
#[derive(Debug)]
pub struct SegmentRotation<F> {
    old: Arc<F>,
    /// The offset in the old segment at which the records end that the new segment does not have.
    end: u64,
    new: Arc<F>,
    name: String,
}

impl<F: File> SegmentRotation<F> {
    /// Makes both segments durable, the old one first. A segment whose preceding records are missing would be treated as
    /// damaged.
    ///
    /// # Errors
    /// The system's error.
    pub fn run<D: Directory<File = F>>(&self, directory: &D) -> io::Result<()> {
        self.old.sync()?;
        self.new.sync()?;
        directory.rename(SPARE_SEGMENT, &self.name)?;
        directory.sync()
    }

    /// Cuts the duplicate records and the unused space off the old segment. If the cut fails, the extra bytes do no harm.
    pub fn cut(self) {
        let _cut = self.old.cut(self.end);
    }
}

impl<D: Directory> Journal<D> {
    /// Continues after record `last`, in a new segment. `closed` has the first sequence numbers of the older segments, and
    /// `found` the state of the store. If there is no space for a new segment, the journal continues in `old`, the last
    /// existing one.
    pub(crate) fn behind(
        directory: D,
        options: Options,
        (last, found): (u64, RecoveryReport),
        mut closed: VecDeque<u64>,
        old: Option<LastSegment<D::File>>,
    ) -> Result<Self, OpenError> {
        let header = Header {
            kind: FileKind::Segment,
            store: options.store,
            sequence: last + 1,
        };
        let system = |cause| OpenError::system(&FileKind::Segment.name(last + 1), cause);
        // Until the first measurement, the space for two copies of everything that was read.
        let kept_bytes = 2 * (found.checkpoint_bytes + found.record_bytes);
        let free_bytes = directory.free_bytes().saturating_sub(kept_bytes);
        let bytes = next_segment_bytes(options.segment_bytes, free_bytes);
        let file = directory.create(UNFINISHED_SEGMENT, bytes);
        let begin = |file| Segment::begin(&directory, (file, UNFINISHED_SEGMENT), header, bytes);
        let active = match (file.and_then(begin), old) {
            (Err(error), Some(old)) if is_no_space(&error) && old.last == last => {
                closed.retain(|first| *first != old.first);
                Segment::resume(old, FULL_BYTES.min(bytes / 4))
            }
            (begun, _) => begun.map_err(system)?,
        };
        Ok(Self {
            directory,
            options,
            active,
            zeros: vec![0; options.zeros_bytes].into(),
            closed,
            spare: None,
            next: None,
            written: last,
            durable: last,
            is_syncing: false,
            fault: None,
            found,
            kept_bytes,
        })
    }

    /// Returns the state of the store when it was opened. The records after the checkpoint count towards the next checkpoint.
    #[must_use]
    pub fn found(&self) -> RecoveryReport {
        self.found
    }

    /// Returns an empty buffer for records after the last written one.
    #[must_use]
    pub fn tail(&self) -> WriteBuffer {
        WriteBuffer::behind(self.written)
    }

    /// Returns the sequence number up to which records are durable.
    #[must_use]
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// Returns the sequence number of the last record that was written to the file.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns the number of bytes that can be written before another segment is needed.
    #[must_use]
    pub fn writable_bytes(&self) -> u64 {
        let writable = |segment: &Segment<D::File>| {
            let end = segment.end + MARKS_BYTES;
            segment.bytes.saturating_sub(end)
        };
        let next = self.next.as_ref().map_or(u64::MAX, writable);
        writable(&self.active).min(next)
    }

    /// Writes the records of `tail`, which must follow the last written one. They then survive the end of this process, but
    /// not yet a crash of the machine. The caller clears `tail` afterwards.
    ///
    /// # Errors
    /// [`JournalFault::Full`] when there is no space. Any other fault is permanent.
    pub fn write(&mut self, tail: &WriteBuffer) -> Result<(), JournalFault> {
        self.check()?;
        if tail.last() == self.written {
            return Ok(());
        }
        let bytes = tail.bytes().len() as u64;
        if bytes > self.writable_bytes() {
            self.rotate(bytes)?;
        }
        self.put(tail.bytes())?;
        self.written = tail.last();
        Ok(())
    }

    /// Writes records and syncs them.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub fn sync(&mut self, tail: &WriteBuffer) -> Result<(), JournalFault> {
        self.write(tail)?;
        match self.begin_sync()? {
            Some(syncing) => {
                let synced = syncing.run();
                self.end_sync(&syncing, synced)
            }
            None => Ok(()),
        }
    }

    /// Returns a sync that makes all written records durable, or `None` if they are. Only one sync may run at a time.
    ///
    /// # Errors
    /// The permanent fault of the journal, if it has one.
    pub fn begin_sync(&mut self) -> Result<Option<PendingSync<D::File>>, JournalFault> {
        self.check()?;
        self.is_syncing = self.durable < self.written;
        Ok(self.is_syncing.then(|| PendingSync {
            file: Arc::clone(&self.active.file),
            name: self.active.name.clone(),
            through: self.written,
            end: self.active.end,
        }))
    }

    /// Records the result of a sync.
    ///
    /// # Errors
    /// The permanent fault of the journal, if it has one.
    pub fn end_sync(
        &mut self,
        syncing: &PendingSync<D::File>,
        synced: io::Result<()>,
    ) -> Result<(), JournalFault> {
        self.is_syncing = false;
        self.check()?;
        latch(&mut self.fault, &syncing.name, synced)?;
        self.durable = self.durable.max(syncing.through);
        if Arc::ptr_eq(&syncing.file, &self.active.file) {
            self.active.synced = syncing.end;
        }
        // Without a mark of the last sync, damage to its records could be mistaken for a torn write.
        let mut mark = Vec::new();
        let numbers = [self.written, self.durable];
        FramedRecord { numbers, body: &[] }.write(&mut mark);
        match self.put(&mark) {
            // The next record also carries the synced sequence number.
            Err(JournalFault::Full) => Ok(()),
            put => put,
        }
    }

    /// Returns the length of the spare segment that should be [made](Spare::make) now, if one is needed.
    #[must_use]
    pub fn spare_bytes_wanted(&self) -> Option<u64> {
        (self.bytes_until_spare() == 0).then(|| self.next_segment_bytes())
    }

    /// The bytes that can be written before the journal takes more space on the disk.
    pub(crate) fn bytes_until_spare(&self) -> u64 {
        if let Some(spare) = &self.spare {
            return self.writable_bytes() + spare.bytes / 2;
        }
        let longest = self.options.segment_bytes;
        let active_bytes = self
            .active
            .bytes
            .clamp(next_segment_bytes(longest, 0), longest);
        (self.writable_bytes() + 1).saturating_sub(active_bytes / 2)
    }

    fn next_segment_bytes(&self) -> u64 {
        let free_bytes = self.directory.free_bytes().saturating_sub(self.kept_bytes);
        next_segment_bytes(self.options.segment_bytes, free_bytes)
    }

    /// Accepts a spare for the next segment.
    pub fn give_spare(&mut self, spare: Spare<D::File>) {
        self.spare = Some(spare);
    }

    /// Begins the next segment if the present one is nearly full and a [spare](Self::give_spare) is ready. Until the
    /// [end](Self::end_rotation) of the change, records are written to both segments. They therefore survive the end of the
    /// process, and no writer waits for a sync. No other sync may run meanwhile.
    ///
    /// # Errors
    /// The permanent fault of the journal, if it has one.
    pub fn begin_rotation(&mut self) -> Result<Option<SegmentRotation<D::File>>, JournalFault> {
        self.check()?;
        let is_time = self.next.is_none() && self.writable_bytes() < self.active.bytes * 3 / 8;
        let Some(spare) = self.spare.take_if(|_| is_time) else {
            return Ok(None);
        };
        let header = Header {
            kind: FileKind::Segment,
            store: self.options.store,
            sequence: self.written + 1,
        };
        let name = header.kind.name(header.sequence);
        match spare.file.write_at(&header.encode(), 0) {
            Err(error) if is_no_space(&error) => {
                self.spare = Some(spare);
                return Ok(None);
            }
            begun => latch(&mut self.fault, &name, begun)?,
        }
        let next = Segment::with_header(spare.file, header, spare.bytes);
        let rotation = SegmentRotation {
            old: Arc::clone(&self.active.file),
            end: self.active.end,
            new: Arc::clone(&next.file),
            name,
        };
        self.next = Some(next);
        Ok(Some(rotation))
    }

    /// Continues in the next segment alone, once the change has run.
    ///
    /// # Errors
    /// The permanent fault of the journal, if it has one.
    pub fn end_rotation(
        &mut self,
        rotation: &SegmentRotation<D::File>,
        run: io::Result<()>,
    ) -> Result<(), JournalFault> {
        self.check()?;
        latch(&mut self.fault, &rotation.name, run)?;
        if let Some(next) = self.next.take() {
            self.durable = self.durable.max(next.first - 1);
            self.leave_for(next);
        }
        Ok(())
    }

    /// Removes the segments whose records are all at most `through`, because a checkpoint includes them.
    ///
    /// # Errors
    /// The system's error. A segment that could not be removed is tried again at the next call.
    pub fn purge(&mut self, through: u64) -> io::Result<()> {
        let mut removed = false;
        while let Some(first) = self.replaced_segment(through) {
            self.directory.remove(&FileKind::Segment.name(first))?;
            self.closed.pop_front();
            removed = true;
        }
        if removed {
            self.directory.sync()?;
        }
        Ok(())
    }

    /// Returns the first record of the oldest segment, if all its records are at most `through`.
    pub(crate) fn replaced_segment(&self, through: u64) -> Option<u64> {
        let next = self.closed.get(1).copied().unwrap_or(self.active.first);
        self.closed.front().copied().filter(|_| next <= through + 1)
    }

    /// Records that the segment which begins with `first` was removed.
    pub(crate) fn forget_segment(&mut self, first: u64) {
        self.closed.retain(|closed| *closed != first);
    }

    /// Returns the store's id.
    #[must_use]
    pub fn store(&self) -> [u8; 16] {
        self.options.store
    }

    /// Returns the number of segments.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.closed.len() + 1
    }

    fn check(&self) -> Result<(), JournalFault> {
        self.fault.clone().map_or(Ok(()), Err)
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), JournalFault> {
        for segment in [&mut self.active].into_iter().chain(&mut self.next) {
            match segment.put(bytes, &self.zeros) {
                // Partly written records are written again later.
                Err(error) if is_no_space(&error) => return Err(JournalFault::Full),
                written => latch(&mut self.fault, &segment.name, written)?,
            }
        }
        for segment in [&mut self.active].into_iter().chain(&mut self.next) {
            segment.end += bytes.len() as u64;
        }
        Ok(())
    }

    /// Makes `next` the active segment.
    fn leave_for(&mut self, next: Segment<D::File>) {
        // A segment without records had the same name as `next`, which has replaced it.
        if self.active.first < next.first {
            self.closed.push_back(self.active.first);
        }
        self.active = next;
    }

    /// Begins a segment with space for `bytes` bytes, after all earlier records are durable.
    fn rotate(&mut self, bytes: u64) -> Result<(), JournalFault> {
        if self.next.is_some() {
            return Err(JournalFault::Full);
        }
        if self.durable < self.written {
            let synced = match self.is_syncing {
                true => self.active.sync_again(),
                false => self.active.file.sync(),
            };
            latch(&mut self.fault, &self.active.name, synced)?;
            self.durable = self.written;
        }
        let header = Header {
            kind: FileKind::Segment,
            store: self.options.store,
            sequence: self.written + 1,
        };
        let needed = HEADER_BYTES as u64 + bytes + MARKS_BYTES;
        let next = self.unused(needed).and_then(|(file, name, bytes)| {
            Segment::begin(&self.directory, (file, name), header, bytes)
        });
        if next.as_ref().is_err_and(is_no_space) {
            return Err(JournalFault::Full);
        }
        let next = next.map_err(|cause| {
            let fault = JournalFault::failed(&FileKind::Segment.name(header.sequence), cause);
            self.fault.insert(fault).clone()
        })?;
        // The zeros after its last record are no longer needed. If the cut fails, they do no harm.
        let _cut = self.active.file.cut(self.active.end);
        self.leave_for(next);
        Ok(())
    }

    /// Returns a file with space for `bytes` bytes, its name and its length.
    fn unused(&mut self, bytes: u64) -> io::Result<(D::File, &'static str, u64)> {
        match self.spare.take() {
            Some(spare) if spare.bytes >= bytes => Ok((spare.file, SPARE_SEGMENT, spare.bytes)),
            too_short => {
                if too_short.is_some() {
                    self.directory.remove(SPARE_SEGMENT)?;
                }
                let bytes = bytes.max(self.next_segment_bytes());
                let file = self.directory.create(UNFINISHED_SEGMENT, bytes)?;
                Ok((file, UNFINISHED_SEGMENT, bytes))
            }
        }
    }
}

/// Stores a fault, which is then permanent.
fn latch(
    fault: &mut Option<JournalFault>,
    name: &str,
    done: io::Result<()>,
) -> Result<(), JournalFault> {
    done.map_err(|cause| fault.insert(JournalFault::failed(name, cause)).clone())
}
