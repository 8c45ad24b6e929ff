//! The executor of a single server without a data directory.

use std::sync::Arc;

use batchkv_protocol::{AnswerSink, Counters};
use batchkv_store::{ChunkOperation, Engine, Evictor, Exportable, KeyLister, Usage};

use crate::executor::eviction::Eviction;
use crate::executor::shared_map::SharedMap;
use crate::executor::updates::{NoLog, Updater};
use crate::executor::versions::Versions;
use crate::executor::{Executor, Group, GroupDecision, owner_check};

/// Executes every group at once, if this server owns its partition.
#[derive(Debug)]
pub struct ImmediateExecutor<E> {
    engine: E,
    map: Arc<SharedMap>,
    server_index: u32,
    records: Option<fn(&E) -> &dyn Exportable>,
    max_memory_bytes: Option<u64>,
    versions: Versions,
    lister: KeyLister,
    eviction: Eviction,
}

impl<E: Engine> ImmediateExecutor<E> {
    /// Applies to `engine` the operations on partitions that `map` assigns to the server with the number
    /// `server_index`.
    #[must_use]
    pub fn new(engine: E, map: Arc<SharedMap>, server_index: u32) -> Self {
        Self {
            engine,
            map,
            server_index,
            records: None,
            max_memory_bytes: None,
            versions: Versions::after(0),
            lister: KeyLister::new(None),
            eviction: Eviction::default(),
        }
    }

    /// Tells the executor the engine's limit, for its messages.
    pub(crate) fn within(self, max_memory_bytes: Option<u64>) -> Self {
        Self {
            max_memory_bytes,
            ..self
        }
    }

    #[inline]
    fn apply_chunk(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let updater = &mut Updater {
            engine: &self.engine,
            records: self.records(),
            lister: &self.lister,
            versions: &self.versions,
            log: &NoLog,
            now: None,
            shows_versions: false,
        };
        self.engine.apply_with(chunk, answers, counters, updater)
    }
}

impl<E: Exportable> ImmediateExecutor<E> {
    /// Lets callers list the records.
    #[must_use]
    pub fn listing(self) -> Self {
        Self {
            records: Some(|engine| engine),
            ..self
        }
    }

    /// Lets a full store evict records with `evictor`, if there is one. It needs [`listing`](Self::listing).
    #[must_use]
    pub fn evicting(self, evictor: Option<Evictor>) -> Self {
        Self {
            eviction: Eviction::new(evictor),
            ..self
        }
    }
}

impl<E: Engine> Executor for ImmediateExecutor<E> {
    type Resumption = ();

    #[inline]
    fn admit(&self, group: &Group<'_>, _: bool) -> GroupDecision {
        let known = self.map.live().ownership(group.header.partition);
        owner_check(&group.header, known, self.server_index)
    }

    #[inline]
    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        if self.eviction.evictor.is_some()
            && let Some(engine) = self.records()
        {
            let partitions = self.map.live().partitioning().partitions();
            self.eviction
                .prepare(chunk, engine, partitions, |removals, results| {
                    self.apply_chunk(removals, results, &mut Counters::default());
                });
        }
        self.apply_chunk(chunk, answers, counters)
    }

    fn evictor(&self) -> Option<&Evictor> {
        self.eviction.evictor.as_ref()
    }

    fn usage(&self) -> Usage {
        self.engine.usage()
    }

    fn free_memory_bytes(&self, max_bytes: u64) -> u64 {
        batchkv_store::memory_limit::bytes_until_limit(&self.engine, max_bytes)
    }

    fn max_memory_bytes(&self) -> Option<u64> {
        self.max_memory_bytes
    }

    fn allows_clearing(&self) -> bool {
        true
    }

    fn records(&self) -> Option<&dyn Exportable> {
        self.records.map(|records| records(&self.engine))
    }
}
