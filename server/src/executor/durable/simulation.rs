//! A durable executor on a simulated disk. The test takes the place of the committer's thread, and no checkpoint is written.

use std::sync::Arc;

use batchkv_journal::{Durability, JournalFault};
use batchkv_simulation::disk::Faulty;
use batchkv_store::Exportable;

use super::open::restore;
use super::{DurableError, DurableExecutor};
use crate::config::Config;
use crate::executor::shared_map::SharedMap;

impl<E: Exportable> DurableExecutor<E, Arc<Faulty>> {
    /// Restores the records of the simulated directory into `engine`.
    ///
    /// # Errors
    /// If the directory's content cannot be used.
    pub fn simulated(
        config: &Config,
        durability: &Durability,
        engine: E,
    ) -> Result<Self, DurableError> {
        let disk = Arc::new(Faulty::take(&durability.directory)?);
        let durability = &Durability {
            checkpoint_after_bytes: u64::MAX,
            ..durability.clone()
        };
        Ok(Self {
            shared: restore(config, durability, disk, engine)?.shared,
            map: Arc::new(SharedMap::new(&config.map, Vec::new())),
            server_index: config.server_index,
        })
    }

    /// Makes all appended records durable.
    ///
    /// # Errors
    /// The log's fault.
    pub fn sync(&self) -> Result<(), JournalFault> {
        self.shared.log.make_durable()
    }
}
