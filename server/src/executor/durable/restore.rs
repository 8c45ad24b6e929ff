//! Restores the store's content from the checkpoint and the log at a start.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use batchkv_journal::{IN_FILES, MEMBER, Progress, Replay};
use batchkv_protocol::{AnswerBuffer, Counters, PartitionMap, Position};
use batchkv_store::{Exportable, WINDOW_OPERATIONS, WindowOperation};

use super::log_record;

/// Executes the rows of a checkpoint or log on an engine.
pub(super) struct LogReplay<'a, E> {
    engine: &'a E,
    map: &'a PartitionMap,
    /// The server whose records are expected, as encoded in the store's name.
    server: [u32; 2],
    progress: Progress,
}

impl<'a, E: Exportable> LogReplay<'a, E> {
    pub(super) fn new(
        engine: &'a E,
        map: &'a PartitionMap,
        server: [u32; 2],
        notice: Arc<dyn Fn(String) + Send + Sync>,
    ) -> Self {
        Self {
            engine,
            map,
            server,
            progress: Progress::new(notice),
        }
    }

    fn rows(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        let mut window = Vec::with_capacity(WINDOW_OPERATIONS);
        while !bytes.is_empty() {
            let row = log_record::next(&mut bytes).ok_or("it contains an invalid row")?;
            let operation = log_record::operation(row);
            window.push(WindowOperation {
                position: Position {
                    group: 0,
                    operation: window.len() as u32,
                },
                partition: self.map.partition_of(row.key),
                operation,
            });
            if window.len() == WINDOW_OPERATIONS {
                self.execute(&window)?;
                window.clear();
            }
        }
        self.execute(&window)
    }

    fn execute(&mut self, window: &[WindowOperation<'_>]) -> Result<(), String> {
        let (mut counters, mut kept) = (Counters::default(), AnswerBuffer::new(usize::MAX));
        self.engine.apply(window, &mut kept, &mut counters);
        match (counters.refused, self.engine.on_disk()) {
            (0, _) => Ok(()),
            (_, None) => {
                Err("the records need more memory than --max-memory allows: allow more".to_owned())
            }
            (_, Some(_)) => Err("the engine's files cannot be read".to_owned()),
        }
    }
}

impl<E: Exportable> Replay for LogReplay<'_, E> {
    fn begin(&mut self, store: [u8; 16], bytes: u64) -> Result<(), String> {
        self.progress.begin(bytes);
        let name = |[index, servers]: [u32; 2]| format!("server {index} of {servers}");
        match server_of(store) {
            found if found == self.server => Ok(()),
            _ if store.ends_with(&MEMBER) => {
                Err("it is a cluster member's: add --cluster".to_owned())
            }
            found => Err(format!(
                "it holds the records of {}, and this is {}",
                name(found),
                name(self.server)
            )),
        }
    }

    fn block(&mut self, body: &[u8]) -> Result<(), String> {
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

    fn progress(&mut self, bytes: u64) {
        self.progress.add(bytes);
    }
}

/// A name for a new store of server `index` of `servers`.
pub(super) fn store_name([index, servers]: [u32; 2]) -> [u8; 16] {
    let mut name = [0; 16];
    let random = RandomState::new().hash_one("store");
    name[..8].copy_from_slice(&random.to_le_bytes());
    name[8..12].copy_from_slice(&index.to_le_bytes());
    name[12..].copy_from_slice(&servers.to_le_bytes());
    name
}

/// The server whose store has this name: its index, and the number of servers.
fn server_of(store: [u8; 16]) -> [u32; 2] {
    let [.., a, b, c, d, e, f, g, h] = store;
    [
        u32::from_le_bytes([a, b, c, d]),
        u32::from_le_bytes([e, f, g, h]),
    ]
}
