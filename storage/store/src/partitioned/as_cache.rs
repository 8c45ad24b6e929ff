//! The methods by which the engine `lsm` uses a store of this engine as its cache of records.

use batchkv_cpu::with_best_instructions;
use batchkv_protocol::record::{Meta, Record};
use batchkv_protocol::{AnswerSink, Counters, Operation};

use super::Partitioned;
use super::chunk::in_chunks;
use super::get::NoValue;
use super::key::Key;
use super::slab::Slab;
use super::table::Finding;
use crate::engine::{ChunkOperation, Delegate};

/// The buckets of one sample. No table has fewer.
const SAMPLE_BUCKETS: u64 = 16;

impl Partitioned {
    /// A store for about `bytes`, whose owner evicts. Its address space depends on `bytes`, since the process may have a limit on that.
    pub(crate) fn for_cache(partitions: u32, bytes: usize) -> Self {
        Self::with_slab(partitions, Slab::with_address_space(2 * bytes, None))
    }

    /// The bytes that the store can surely hold. This is less than requested if the process had too little address space.
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.slab.address_bytes() as u64 / 2
    }

    /// Answers each get whose record is cached, and passes it to `delegate` if the record has expired. Calls `execute` for every other
    /// operation; its result says whether the answer fits. Returns the number of applied operations.
    pub(crate) fn apply_cached<A: AnswerSink>(
        &self,
        operations: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
        execute: impl Fn(&ChunkOperation<'_>, &mut A, &mut Counters, &mut dyn Delegate<A>) -> bool,
    ) -> usize {
        in_chunks(operations, |chunk| {
            with_best_instructions!(self.apply_chunk_by(
                chunk,
                answers,
                counters,
                delegate,
                |hint, placed, answers, counters, delegate| {
                    if !matches!(placed.operation, Operation::Get { .. }) {
                        return execute(placed, answers, counters, delegate);
                    }
                    let lookup = &mut self.lookup(placed.partition, hint.key);
                    match self.get(lookup, placed.position, answers, counters, delegate) {
                        Ok(fits) => fits,
                        Err(NoValue::Expired) => delegate.execute(placed, answers, counters),
                        Err(NoValue::Absent) => execute(placed, answers, counters, delegate),
                    }
                },
            ))
        })
    }

    /// Stores a record, and returns whether the key had one. If the system has no memory, the key has none afterwards.
    pub(crate) fn cache(
        &self,
        partition: u32,
        key: batchkv_protocol::Key<'_>,
        record: Record<'_>,
    ) -> bool {
        let lookup = &mut self.lookup(partition, Key::new(key, &self.secrets));
        let written = self.write_if_long(&lookup.key, record);
        let guard = lookup.lock(&self.slab);
        let was_cached = matches!(lookup.finding, Finding::Present(_));
        if self.store(lookup, guard, record, written).is_err() {
            self.remove(lookup);
        }
        was_cached
    }

    /// Calls `sink` with the partition and key of each record in a few buckets. Successive numbers choose successive tables, and
    /// then the next buckets of each table. Returns the sample's share of all buckets.
    pub(crate) fn numbered_sample(
        &self,
        number: u64,
        sink: &mut dyn FnMut(u32, &[u8], Meta),
    ) -> f64 {
        let tables = self.tables.len() as u64;
        let table = &self.tables[(number % tables) as usize];
        let partition = (table.number() >> self.table_bits) as u32;
        let buckets = table.buckets();
        let first = number / tables % buckets.div_ceil(SAMPLE_BUCKETS) * SAMPLE_BUCKETS;
        let end = buckets.min(first + SAMPLE_BUCKETS);
        self.sample_buckets(table, first..end, &mut |key, meta| {
            sink(partition, key, meta)
        });
        (end - first) as f64 / (buckets * tables) as f64
    }

    /// Removes a record, and returns its version and deadline.
    pub(crate) fn uncache(&self, partition: u32, key: batchkv_protocol::Key<'_>) -> Option<Meta> {
        let lookup = &mut self.lookup(partition, Key::new(key, &self.secrets));
        self.remove(lookup)
    }
}
