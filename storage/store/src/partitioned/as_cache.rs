//! The engine as a cache before another engine, which has the records that this one lacks.

use batchkv_cpu::with_best_instructions;
use batchkv_protocol::record::Record;
use batchkv_protocol::{AnswerSink, Counters, Operation};

use super::Partitioned;
use super::key::Key;
use super::slab::Slab;
use super::table::Finding;
use super::window::in_windows;
use crate::engine::{Delegate, WindowOperation};

impl Partitioned {
    /// A store for about `bytes`, whose owner evicts. It reserves little address space, since the process may have a limit on that.
    pub(crate) fn as_cache(partitions: u32, bytes: usize) -> Self {
        Self::with_slab(partitions, Slab::with_address_space(2 * bytes, None))
    }

    /// Answers the gets of the records that it has, unless they have expired. `execute` gets all other operations, and returns
    /// whether the answer has room. Returns the number of applied operations.
    pub(crate) fn apply_cached<A: AnswerSink>(
        &self,
        operations: &[WindowOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
        execute: impl Fn(&WindowOperation<'_>, &mut A, &mut Counters, &mut dyn Delegate<A>) -> bool,
    ) -> usize {
        in_windows(operations, |window| {
            with_best_instructions!(self.apply_window_by(
                window,
                answers,
                counters,
                delegate,
                |hint, placed, answers, counters, delegate| {
                    if let Operation::Get { .. } = placed.operation
                        && let lookup = &mut self.lookup(placed.partition, hint.key)
                        && let Ok(fits) =
                            self.get(lookup, placed.position, answers, counters, delegate)
                    {
                        return fits;
                    }
                    execute(placed, answers, counters, delegate)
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
        let guard = lookup.lock(&self.slab);
        let was_cached = matches!(lookup.finding, Finding::Present(_));
        if self.store(lookup, guard, record, None).is_err() {
            self.remove(lookup);
        }
        was_cached
    }

    /// Removes a record, and returns whether the key had one.
    pub(crate) fn uncache(&self, partition: u32, key: batchkv_protocol::Key<'_>) -> bool {
        let lookup = &mut self.lookup(partition, Key::new(key, &self.secrets));
        self.remove(lookup).is_some()
    }
}
