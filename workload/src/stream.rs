//! The stream of operations of one task: the hot loop of the driver.

use std::sync::Arc;

use crate::chooser::Chooser;
use crate::counters::counter_of;
use crate::inserts::Inserts;
use crate::mix::Kind;
use crate::random::Random;
use crate::spec::Spec;

/// One operation; by default a read of record 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operation {
    /// The kind of the operation.
    pub kind: Kind,
    /// Its record: `0..records`, or beyond for inserts and for records that `latest` selects after their insert. An increment
    /// has the record of a [counter](crate::counters).
    pub record: u64,
}

/// The parts of a run. Each has its own streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Before the measured window.
    WarmUp = 1,
    /// The measured window.
    Run = 2,
}

/// Identifies a stream. Streams that differ in any field are independent, but all have the same hot records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The run's seed.
    pub seed: u64,
    /// The client among the clients of the run.
    pub client: u32,
    /// The task among the tasks of the client.
    pub task: u32,
    /// The part of the run.
    pub phase: Phase,
}

/// An endless stream of operations, a few nanoseconds each.
#[derive(Clone, Debug)]
pub struct Stream {
    random: Random,
    /// See [`crate::mix::Mix::thresholds`].
    thresholds: [u64; 4],
    /// See [`crate::mix::Mix::drawn`].
    kinds: [Kind; 5],
    chooser: Arc<Chooser>,
    counters: u64,
}

impl Stream {
    /// The stream of `identity` in the workload `spec`.
    pub fn new(spec: &Spec, identity: Identity) -> Self {
        Self {
            random: Random::new(&[
                identity.seed,
                u64::from(identity.client),
                u64::from(identity.task),
                identity.phase as u64,
            ]),
            thresholds: spec.mix().thresholds(),
            kinds: spec.mix().drawn(),
            chooser: Arc::clone(spec.tables()),
            counters: spec.counters(),
        }
    }

    /// The next operation. `inserts` belongs to the worker. It numbers the inserted records, and defines the records that
    /// `latest` can select.
    pub fn next(&mut self, inserts: &mut Inserts) -> Operation {
        let mut operation = Operation::default();
        self.draw(std::slice::from_mut(&mut operation), inserts);
        operation
    }

    /// Fills `operations` with the next operations, which is faster than one call for each.
    #[inline(always)]
    pub fn draw(&mut self, operations: &mut [Operation], inserts: &mut Inserts) {
        let chooser = &*self.chooser;
        self.random = match chooser.plain_zipf() {
            // The most common chooser has its own loop, which does not test the chooser for each operation.
            Some(zipf) => self.draw_by(
                operations,
                inserts,
                #[inline(always)]
                |random, _| zipf.draw(random),
            ),
            None => self.draw_by(
                operations,
                inserts,
                #[inline(always)]
                |random, inserts| chooser.record(chooser.ranks().draw(random), inserts),
            ),
        };
        // A pass of its own, which workloads without increments do not pay for.
        if self.counters > 0 {
            for increment in operations
                .iter_mut()
                .filter(|it| it.kind == Kind::Increment)
            {
                increment.record = counter_of(increment.record, self.counters);
            }
        }
    }

    /// Returns the next state of the generator.
    #[inline(always)]
    fn draw_by(
        &self,
        operations: &mut [Operation],
        inserts: &mut Inserts,
        record: impl Fn(&mut Random, &Inserts) -> u64,
    ) -> Random {
        // A local copy stays in registers from one operation to the next.
        let mut random = self.random.clone();
        for operation in operations {
            let kind = Self::kind(&self.thresholds, &self.kinds, &mut random);
            let record = match kind {
                Kind::Insert => inserts.next_record(),
                _ => record(&mut random, inserts),
            };
            *operation = Operation { kind, record };
        }
        random
    }

    /// The next operation's kind and its rank; an insert has no rank.
    pub(crate) fn next_rank(&mut self) -> (Kind, Option<u64>) {
        let kind = Self::kind(&self.thresholds, &self.kinds, &mut self.random);
        let draws = kind != Kind::Insert;
        (
            kind,
            draws.then(|| self.chooser.ranks().draw(&mut self.random)),
        )
    }

    #[inline(always)]
    fn kind(thresholds: &[u64; 4], kinds: &[Kind; 5], random: &mut Random) -> Kind {
        let coin = random.word() >> 1;
        let reached = thresholds
            .iter()
            .map(|&threshold| usize::from(coin >= threshold));
        kinds[reached.sum::<usize>()]
    }
}
