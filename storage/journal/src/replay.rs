//! The receiver of a recovery, and the report about it.

/// Receives the content of a journal, in the order in which it was written.
pub trait Replay {
    /// A block of the checkpoint.
    ///
    /// # Errors
    /// The reason why the block is invalid. The store then does not start.
    fn block(&mut self, body: &[u8]) -> Result<(), String>;

    /// The record with this sequence number, after all blocks. The checkpoint may already include its effect.
    ///
    /// # Errors
    /// As for a block.
    fn record(&mut self, sequence: u64, body: &[u8]) -> Result<(), String>;

    /// Whether all records go to [`preview`](Self::preview) first. It is asked after the last block.
    fn wants_preview(&self) -> bool {
        false
    }

    /// A record that [`record`](Self::record) gets later.
    ///
    /// # Errors
    /// As for a block.
    fn preview(&mut self, _body: &[u8]) -> Result<(), String> {
        Ok(())
    }

    /// Whether the checkpoint alone is a consistent state. This matters if a power loss has cut the log short before the
    /// checkpoint's position.
    fn is_whole_without_log(&self) -> bool {
        false
    }

    /// Reports that more bytes of the [total](RecoveryReport::bytes) were read.
    fn progress(&mut self, _bytes: u64) {}

    /// Called first, with the store's id and the total size of its files.
    ///
    /// # Errors
    /// The reason why the store belongs to another kind of server.
    fn begin(&mut self, _store: [u8; 16], _bytes: u64) -> Result<(), String> {
        Ok(())
    }
}

/// Passes records to [`Replay::preview`].
pub(crate) struct Preview<'a>(pub(crate) &'a mut dyn Replay);

impl Replay for Preview<'_> {
    fn block(&mut self, _body: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn record(&mut self, _sequence: u64, body: &[u8]) -> Result<(), String> {
        self.0.preview(body)
    }
}

/// The result of a recovery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The sequence number of the checkpoint, if there is one.
    pub checkpoint: Option<u64>,
    /// Its length, in bytes.
    pub checkpoint_bytes: u64,
    /// Number of records after the checkpoint.
    pub records: u64,
    /// Their size, in bytes.
    pub record_bytes: u64,
    /// Total size of the files that were read.
    pub bytes: u64,
    /// Bytes at the end of the log that were never synced, and were cut off.
    pub cut_bytes: u64,
}
