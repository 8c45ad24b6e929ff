//! The engines in memory as one type, so that the executors and the cluster are compiled once for all of them.

use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::{AnswerSink, Counters, Key, Refusal};
use batchkv_store::{
    ChunkOperation, Dashmap, Delegate, DiskEngine, EarliestDeadline, Engine, ExportCursor,
    Exportable, KeyPage, Keyspace, KeyspaceCounter, MemoryUse, OutOfMemory, Partitioned, Usage,
};

#[allow(clippy::large_enum_variant, reason = "a server has one")]
pub(crate) enum MemoryEngine {
    Partitioned(Partitioned),
    Dashmap(Dashmap),
}

impl MemoryEngine {
    pub(crate) fn partitioned(partitions: u32, max_memory_bytes: Option<u64>) -> Self {
        Self::Partitioned(Partitioned::new(partitions, max_memory_bytes))
    }

    pub(crate) fn dashmap(partitions: u32, max_memory_bytes: Option<u64>) -> Self {
        Self::Dashmap(Dashmap::new(partitions, max_memory_bytes))
    }
}

macro_rules! forward {
    ($self:ident.$method:ident($($argument:ident),*)) => {
        match $self {
            MemoryEngine::Partitioned(engine) => engine.$method($($argument),*),
            MemoryEngine::Dashmap(engine) => engine.$method($($argument),*),
        }
    };
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the engine's own method"
)]
impl Engine for MemoryEngine {
    #[inline]
    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        forward!(self.apply(chunk, answers, counters))
    }

    #[inline]
    fn apply_with<A: AnswerSink>(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize {
        forward!(self.apply_with(chunk, answers, counters, delegate))
    }

    #[inline]
    fn modify<'b>(
        &self,
        partition: u32,
        key: Key<'_>,
        buffer: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        forward!(self.modify(partition, key, buffer, decide))
    }

    #[inline]
    fn prefetch(&self, chunk: &[ChunkOperation<'_>]) {
        forward!(self.prefetch(chunk))
    }

    fn usage(&self) -> Usage {
        forward!(self.usage())
    }

    fn memory_bytes(&self) -> u64 {
        forward!(self.memory_bytes())
    }

    fn memory_bounds(&self) -> MemoryUse {
        forward!(self.memory_bounds())
    }

    fn live_bytes(&self) -> u64 {
        forward!(self.live_bytes())
    }

    fn read_version_bytes(&self) -> u64 {
        forward!(self.read_version_bytes())
    }

    fn keyspace_counter(&self) -> Option<&KeyspaceCounter> {
        forward!(self.keyspace_counter())
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the engine's own method"
)]
impl Exportable for MemoryEngine {
    fn export(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], Record<'_>),
    ) -> Option<ExportCursor> {
        forward!(self.export(partition, cursor, limit_bytes, sink))
    }

    fn keys(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        page: &mut KeyPage<'_>,
    ) -> Result<Option<ExportCursor>, Refusal> {
        forward!(self.keys(partition, cursor, page))
    }

    fn sample_keys(
        &self,
        partition: u32,
        start: u64,
        length: u64,
        sink: &mut dyn FnMut(&[u8], Meta),
    ) {
        forward!(self.sample_keys(partition, start, length, sink))
    }

    fn earliest_deadline(&self, partition: u32) -> &EarliestDeadline {
        forward!(self.earliest_deadline(partition))
    }

    fn import(&self, partition: u32, key: &[u8], value: &[u8]) -> Result<(), OutOfMemory> {
        forward!(self.import(partition, key, value))
    }

    fn records(&self, partition: u32) -> u64 {
        forward!(self.records(partition))
    }

    fn keyspace(&self, partition: u32) -> Option<Keyspace> {
        forward!(self.keyspace(partition))
    }

    fn are_writes_brief(&self) -> bool {
        forward!(self.are_writes_brief())
    }

    fn begin_mass_delete(&self) {
        forward!(self.begin_mass_delete())
    }

    fn end_mass_delete(&self) {
        forward!(self.end_mass_delete())
    }

    fn clear(&self, partition: u32) {
        forward!(self.clear(partition))
    }

    fn on_disk(&self) -> Option<&dyn DiskEngine> {
        forward!(self.on_disk())
    }
}
