//! Restores the store's content from the checkpoint and the log at a start.
//!
//! A checkpoint has records that were written during its copy. The log brings back those that were deleted to free memory for them.
//! Where both might not fit, a preview first removes every key that the log writes. During the replay the store then has only
//! records that it also had at that point of the log.

use std::sync::Arc;

use batchkv_journal::{IN_FILES, LastVersion, Progress, Replay};
use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::{AnswerBuffer, Counters, Operation, PartitionMap};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation, Exportable};

use super::assignment::StoreOwner;
use super::log_record;
use crate::config::Config;

/// No record takes more memory than this many times its bytes in a file.
const MEMORY_PER_FILE_BYTE: u64 = 8;

/// Executes the rows of a checkpoint or log on an engine.
pub(super) struct LogReplay<'a, E> {
    engine: &'a E,
    map: &'a PartitionMap,
    /// The server whose records are expected.
    server: StoreOwner,
    progress: Progress,
    max_memory_bytes: Option<u64>,
    /// The length of the checkpoint and the log.
    file_bytes: u64,
    /// The highest version so far.
    pub(super) last_version: u64,
}

impl<'a, E: Exportable> LogReplay<'a, E> {
    pub(super) fn new(
        engine: &'a E,
        config: &'a Config,
        server: StoreOwner,
        notice: Arc<dyn Fn(String) + Send + Sync>,
    ) -> Self {
        Self {
            engine,
            map: &config.map,
            max_memory_bytes: config.max_memory_bytes,
            file_bytes: 0,
            server,
            progress: Progress::new(notice),
            last_version: 0,
        }
    }

    fn rows(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        let mut chunk = Vec::with_capacity(CHUNK_OPERATIONS);
        while !bytes.is_empty() {
            let row = log_record::next(&mut bytes).ok_or("it contains an invalid row")?;
            if let Some(value) = row.value.filter(|_| row.version != 0) {
                self.execute(&chunk)?;
                chunk.clear();
                let meta = Meta {
                    version: row.version,
                    deadline: row.deadline,
                };
                self.store(row.key, Record { value, meta })?;
                continue;
            }
            if let Some(key) = log_record::versioned_key(row) {
                self.execute(&chunk)?;
                chunk.clear();
                self.set_version(key, row.version)?;
                continue;
            }
            let operation = log_record::operation(row);
            let partition = self.map.partition_of(row.key);
            chunk.push(ChunkOperation::ungrouped(chunk.len(), partition, operation));
            if chunk.len() == CHUNK_OPERATIONS {
                self.execute(&chunk)?;
                chunk.clear();
            }
        }
        self.execute(&chunk)
    }

    fn execute(&mut self, chunk: &[ChunkOperation<'_>]) -> Result<(), String> {
        let (mut counters, mut kept) = (Counters::default(), AnswerBuffer::new(usize::MAX));
        self.engine.apply(chunk, &mut kept, &mut counters);
        match counters.refused {
            0 => Ok(()),
            _ => Err(self.refusal()),
        }
    }

    fn store(&mut self, key: &[u8], record: Record<'_>) -> Result<(), String> {
        self.last_version = self.last_version.max(record.meta.version);
        let partition = self.map.partition_of(key);
        let stored = self
            .engine
            .modify(partition, key.into(), &mut Vec::new(), |_| {
                Effect::Write(record)
            });
        stored.map_err(|_| self.refusal())
    }

    /// A checkpoint may already have a later record. The log then has that record's own row after this one.
    fn set_version(&mut self, key: &[u8], version: u64) -> Result<(), String> {
        self.last_version = self.last_version.max(version);
        let meta = Meta {
            version,
            deadline: 0,
        };
        let partition = self.map.partition_of(key);
        let stored =
            self.engine.modify(
                partition,
                key.into(),
                &mut Vec::new(),
                |stored| match stored {
                    Some(plain) if plain.meta == Meta::default() => {
                        Effect::Write(Record { meta, ..plain })
                    }
                    _ => Effect::Keep,
                },
            );
        stored.map_err(|_| self.refusal())
    }

    /// Why the engine has refused a row.
    fn refusal(&self) -> String {
        match self.engine.on_disk() {
            None => "the records need more memory than --max-memory allows: allow more".to_owned(),
            Some(_) => "the engine's files cannot be read".to_owned(),
        }
    }
}

impl<E: Exportable> Replay for LogReplay<'_, E> {
    fn begin(&mut self, store: [u8; 16], bytes: u64) -> Result<(), String> {
        self.progress.begin(bytes);
        self.file_bytes = bytes;
        self.server.check(store)
    }

    fn block(&mut self, body: &[u8]) -> Result<(), String> {
        if let Some(LastVersion(version)) = LastVersion::decode(body) {
            self.last_version = version;
            return Ok(());
        }
        match (self.engine.on_disk(), body == IN_FILES) {
            (None, false) => self.rows(body),
            (Some(_), true) => Ok(()),
            (None, true) => Err("its records are on disk: add --engine lsm".to_owned()),
            (Some(_), false) => {
                Err("its records are kept in memory: leave --engine lsm out".to_owned())
            }
        }
    }

    fn record(&mut self, _sequence: u64, body: &[u8]) -> Result<(), String> {
        self.rows(body)
    }

    fn wants_preview(&self) -> bool {
        let may_exceed = |max_bytes| MEMORY_PER_FILE_BYTE * self.file_bytes > max_bytes;
        let has_records = self.engine.on_disk().is_none() && self.engine.usage().records > 0;
        has_records && self.max_memory_bytes.is_some_and(may_exceed)
    }

    fn preview(&mut self, body: &[u8]) -> Result<(), String> {
        let mut chunk = Vec::with_capacity(CHUNK_OPERATIONS);
        // A row that has only a version names a key that nobody has, so its record stays.
        for key in log_record::keys(body) {
            let partition = self.map.partition_of(key);
            let delete = Operation::Delete { key: key.into() };
            chunk.push(ChunkOperation::ungrouped(chunk.len(), partition, delete));
            if chunk.len() == CHUNK_OPERATIONS {
                self.execute(&chunk)?;
                chunk.clear();
            }
        }
        self.execute(&chunk)
    }

    fn progress(&mut self, bytes: u64) {
        self.progress.add(bytes);
    }
}
