//! Checkpoints: the state after all records up to one sequence number, and perhaps after some later ones.
//!
//! Recovery may apply a record whose effect the checkpoint already has. The result must be the same.

use crate::directory::{Directory, File};
use crate::error::{Damage, OpenError};
use crate::format::{
    BODY_BYTES_MAX, FRAMING_BYTES, FileKind, FramedRecord, HEADER_BYTES, Header, NoHeader,
    UNFINISHED_CHECKPOINT,
};
use crate::replay::Replay;
use std::io;

/// A sync of a checkpoint is due after this many unsynced bytes.
const SYNC_AFTER_BYTES: u64 = 8 << 20;

/// A checkpoint that is being written. It becomes valid once it is [finished](Self::finish).
#[derive(Debug)]
pub struct CheckpointWriter<'a, D: Directory> {
    pub(crate) directory: &'a D,
    file: D::File,
    header: Header,
    end: u64,
    /// All bytes before this offset are synced.
    synced: u64,
    blocks: u64,
    body_bytes: u64,
    framed: Vec<u8>,
}

impl<'a, D: Directory> CheckpointWriter<'a, D> {
    /// Begins a checkpoint of `store`. After it, recovery reads the records from `sequence + 1` on. Only one checkpoint may
    /// be written at a time.
    ///
    /// # Errors
    /// The system's error.
    pub fn begin(directory: &'a D, store: [u8; 16], sequence: u64) -> io::Result<Self> {
        remove_unfinished(directory)?;
        let file = directory.create(UNFINISHED_CHECKPOINT, 0)?;
        let header = Header {
            kind: FileKind::Checkpoint,
            store,
            sequence,
        };
        file.write_at(&header.encode(), 0)?;
        Ok(Self {
            directory,
            file,
            header,
            end: HEADER_BYTES as u64,
            synced: 0,
            blocks: 0,
            body_bytes: 0,
            framed: Vec::new(),
        })
    }

    /// Adds a block of 1 to `BODY_BYTES_MAX` bytes.
    ///
    /// # Errors
    /// The system's error. The checkpoint must then be dropped.
    pub fn block(&mut self, body: &[u8]) -> io::Result<()> {
        let numbers = [self.blocks, 0];
        self.write(FramedRecord { numbers, body })?;
        self.blocks += 1;
        self.body_bytes += body.len() as u64;
        Ok(())
    }

    /// Syncs the blocks so far, if enough of them are unsynced. The log's syncs wait for those of a checkpoint, so one sync of
    /// a whole checkpoint would stop them for seconds.
    ///
    /// # Errors
    /// The system's error. The checkpoint must then be dropped.
    pub fn sync_if_due(&mut self) -> io::Result<()> {
        if self.end - self.synced >= SYNC_AFTER_BYTES {
            self.file.sync()?;
            self.synced = self.end;
        }
        Ok(())
    }

    /// Makes the checkpoint valid, and removes older ones. Returns its length in bytes.
    ///
    /// # Errors
    /// The system's error. The checkpoint may or may not be valid then, and older ones may still exist.
    pub fn finish(self) -> io::Result<u64> {
        let directory = self.directory;
        let sequence = self.sequence();
        let bytes = self.make_valid()?;
        remove_older(directory, sequence)?;
        Ok(bytes)
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.header.sequence
    }

    pub(crate) fn make_valid(mut self) -> io::Result<u64> {
        let numbers = [self.blocks, self.body_bytes];
        self.write(FramedRecord { numbers, body: &[] })?;
        self.file.sync()?;
        let name = FileKind::Checkpoint.name(self.header.sequence);
        self.directory.rename(UNFINISHED_CHECKPOINT, &name)?;
        self.directory.sync()?;
        Ok(self.end)
    }

    fn write(&mut self, framed: FramedRecord<'_>) -> io::Result<()> {
        self.framed.clear();
        framed.write(&mut self.framed);
        self.file.write_at(&self.framed, self.end)?;
        self.end += self.framed.len() as u64;
        Ok(())
    }
}

impl<D: Directory> Drop for CheckpointWriter<'_, D> {
    /// Removes an unfinished checkpoint, so that it takes no space that the log may need. A finished one has another name.
    fn drop(&mut self) {
        // If this fails, the next checkpoint or the next start removes the file.
        let _removed = remove_unfinished(self.directory);
    }
}

/// Removes the checkpoints before that of `sequence`.
pub(crate) fn remove_older(directory: &impl Directory, sequence: u64) -> io::Result<()> {
    for name in directory.list()? {
        let number = FileKind::Checkpoint.number(&name);
        if number.is_some_and(|number| number < sequence) {
            directory.remove(&name)?;
        }
    }
    Ok(())
}

/// Removes the file of an unfinished checkpoint.
///
/// # Errors
/// The system's error.
fn remove_unfinished<D: Directory>(directory: &D) -> io::Result<()> {
    match directory.remove(UNFINISHED_CHECKPOINT) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Passes the blocks of the checkpoint of `sequence` to `replay`. Returns its length.
pub(crate) fn read<D: Directory>(
    directory: &D,
    store: [u8; 16],
    sequence: u64,
    replay: &mut impl Replay,
) -> Result<u64, OpenError> {
    let name = FileKind::Checkpoint.name(sequence);
    let system = |cause| OpenError::system(&name, cause);
    let file = directory.open(&name).map_err(system)?;
    let bytes = file.bytes().map_err(system)?;
    let mut buffer = Vec::new();
    let head = piece(&file, &mut buffer, (0, HEADER_BYTES), bytes).map_err(system)?;
    check_header(
        &name,
        Header::decode(FileKind::Checkpoint, head),
        (store, sequence),
    )?;
    let mut at = HEADER_BYTES as u64;
    let (mut blocks, mut body_bytes) = (0, 0);
    loop {
        let offset = at;
        let damage = |what| Damage {
            file: name.clone(),
            offset,
            what,
        };
        let head = piece(&file, &mut buffer, (at, 4), bytes).map_err(system)?;
        let length = head
            .first_chunk()
            .map_or(0, |&length| u32::from_le_bytes(length));
        let framed_bytes = FRAMING_BYTES + (length as usize).min(BODY_BYTES_MAX);
        let framed = piece(&file, &mut buffer, (at, framed_bytes), bytes).map_err(system)?;
        let framed =
            FramedRecord::read(framed).ok_or_else(|| damage("a checkpoint block is damaged"))?;
        at += framed.bytes() as u64;
        if framed.body.is_empty() {
            return match framed.numbers == [blocks, body_bytes] && at == bytes {
                true => Ok(bytes),
                false => Err(damage("blocks of the checkpoint are missing"))?,
            };
        }
        if framed.numbers[0] != blocks {
            Err(damage("a block belongs to another checkpoint"))?;
        }
        blocks += 1;
        body_bytes += framed.body.len() as u64;
        let refused = |reason| OpenError::Refused {
            file: name.clone(),
            reason,
        };
        replay.block(framed.body).map_err(refused)?;
        replay.progress(framed.bytes() as u64);
    }
}

/// Reads the part `(offset, length)` of a file, or as much of it as exists.
fn piece<'b>(
    file: &impl File,
    buffer: &'b mut Vec<u8>,
    (offset, length): (u64, usize),
    file_bytes: u64,
) -> io::Result<&'b [u8]> {
    let left = usize::try_from(file_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
    buffer.resize(length.min(left), 0);
    file.read_at(buffer, offset)?;
    Ok(buffer)
}

/// Checks that a header matches the file's name and its store.
pub(crate) fn check_header(
    name: &str,
    header: Result<Header, NoHeader>,
    (store, sequence): ([u8; 16], u64),
) -> Result<(), OpenError> {
    let file = name.to_owned();
    let damage = |what| Damage {
        file: file.clone(),
        offset: 0,
        what,
    };
    match header {
        Err(NoHeader::Damaged) => Err(damage("the file's header is damaged"))?,
        Err(NoHeader::Version(found)) => Err(OpenError::Version { file, found }),
        Ok(header) if header.store != store => Err(OpenError::Foreign { file }),
        Ok(header) if header.sequence != sequence => {
            Err(damage("the file has another file's name"))?
        }
        Ok(_) => Ok(()),
    }
}
