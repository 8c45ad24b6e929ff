//! Builds a replica from another member's snapshot.

use super::execute::{placed, run};
use super::{Replica, ReplicaState};
use crate::client_sessions::ClientSessions;
use crate::codec;
use batchkv_protocol::Operation;
use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::snapshot::{self, Expected, Part};
use batchkv_store::{CHUNK_OPERATIONS, Exportable};
use std::sync::Arc;

/// Why a snapshot cannot be imported. The caller must clear the partition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The chunks are not a snapshot, or are out of order.
    #[error(transparent)]
    Malformed(#[from] batchkv_protocol::Malformed),
    /// The session table does not decode.
    #[error(transparent)]
    Streams(#[from] codec::Malformed),
    /// The engine has no memory for the records.
    #[error("the store's memory is at its limit, and a record of the snapshot does not fit")]
    OutOfMemory,
    /// The last chunk is missing.
    #[error("the snapshot is incomplete")]
    Unfinished,
}

/// A snapshot import in progress. Records go directly into the engine, so the partition must not be read there before
/// the import is complete.
#[derive(Debug)]
pub struct ReplicaImport<E> {
    engine: Arc<E>,
    partition: u32,
    expected: Expected,
    /// The start of a part that has not arrived completely.
    begun: Vec<u8>,
    time: u64,
    value_bytes_max: usize,
    state: Option<ReplicaState>,
}

impl<E: Exportable> ReplicaImport<E> {
    /// Starts an import, and clears `partition`.
    #[must_use]
    pub fn begin(engine: Arc<E>, partition: u32) -> Self {
        engine.clear(partition);
        Self {
            engine,
            partition,
            expected: Expected::Begin,
            begun: Vec::new(),
            time: 0,
            value_bytes_max: 0,
            state: None,
        }
    }

    /// Imports the next chunk.
    ///
    /// # Errors
    /// When the chunk does not continue the snapshot, or the engine has no memory for its records.
    pub fn take(&mut self, chunk: &[u8]) -> Result<(), ImportError> {
        let mut bytes = std::mem::take(&mut self.begun);
        bytes.extend_from_slice(chunk);
        let mut engine_chunk = Vec::new();
        let mut at = 0;
        while let Some((part, part_bytes)) = snapshot::read(self.expected, &bytes[at..])? {
            at += part_bytes;
            self.expected = Expected::Record;
            if let Part::Stored { stored, .. } = &part {
                self.value_bytes_max = self.value_bytes_max.max(stored.len());
            }
            match part {
                Part::Begin => {}
                Part::Time(time) => self.time = time,
                Part::Stored {
                    key,
                    stored,
                    deadline: 0,
                } => engine_chunk.push(Operation::Put {
                    key: key.into(),
                    value: stored,
                }),
                Part::Stored {
                    key,
                    stored,
                    deadline,
                } => {
                    self.store(&mut engine_chunk)?;
                    self.store_expiring(key, stored, deadline)?;
                }
                Part::Removed { key } => engine_chunk.push(Operation::Delete { key: key.into() }),
                Part::End {
                    applied,
                    version,
                    table,
                } => {
                    self.expected = Expected::Nothing;
                    let sessions = ClientSessions::decode(table)?;
                    self.state = Some(ReplicaState {
                        applied,
                        version,
                        time: self.time,
                        sessions,
                    });
                }
            }
            if engine_chunk.len() == CHUNK_OPERATIONS {
                self.store(&mut engine_chunk)?;
            }
        }
        self.store(&mut engine_chunk)?;
        bytes.drain(..at);
        self.begun = bytes;
        Ok(())
    }

    /// Aborts the import, and deletes the imported records.
    pub(crate) fn abandon(self) {
        self.engine.clear(self.partition);
    }

    /// Returns the replica, whose state is that of the snapshot's entry.
    ///
    /// # Errors
    /// When the snapshot is incomplete.
    pub fn finish(self) -> Result<Replica<E>, ImportError> {
        let state = self.state.ok_or(ImportError::Unfinished)?;
        Ok(Replica::with_state(
            self.engine,
            self.partition,
            state,
            self.value_bytes_max,
        ))
    }

    fn store_expiring(&self, key: &[u8], value: &[u8], deadline: u64) -> Result<(), ImportError> {
        let meta = Meta {
            version: 0,
            deadline,
        };
        let write = |_| Effect::Write(Record { value, meta });
        self.engine
            .modify(self.partition, key.into(), &mut Vec::new(), write)
            .map_err(|_| ImportError::OutOfMemory)
    }

    fn store(&self, engine_chunk: &mut Vec<Operation<'_>>) -> Result<(), ImportError> {
        let engine_chunk = placed(self.partition, engine_chunk.drain(..));
        let stored = run(&*self.engine, &engine_chunk, 0, &mut Vec::new());
        stored.map_err(|_| ImportError::OutOfMemory)
    }
}
