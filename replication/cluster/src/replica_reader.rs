//! Reads a replica's records at a committed time of its partition. It changes nothing.
//!
//! That time alone decides which records are expired. It stands still on an idle partition, so times to live count by a clock.

use batchkv_protocol::record::{Effect, Update, decide};
use batchkv_protocol::{AnswerSink, Counters, Operation};
#[cfg(feature = "simulation")]
use batchkv_simulation::answer_mutant::{self, AnswerMutant};
use batchkv_store::{ChunkOperation, Delegate, Exportable, KeyLister, PlainOnly, answer_refused};

use crate::cluster_clock::ClusterClock;
use crate::versioned_values::{Unversioned, record_of};

/// Executes gets, listings, and updates that only read.
#[derive(Debug)]
pub struct ReplicaReader<'a, E> {
    /// The engine with the records.
    pub engine: &'a E,
    /// Checks the cursors of listings.
    pub lister: &'a KeyLister,
    /// The partition as clients know it; operations name its slot.
    pub partition: u32,
    /// The partition's time, from before the records are read. At a later time a record could seem expired whose deadline was
    /// extended meanwhile.
    pub time: u64,
}

impl<E: Exportable> ReplicaReader<'_, E> {
    /// As [`Engine::apply`](batchkv_store::Engine::apply). With `versions`, a get's value is followed by its version.
    #[inline]
    pub fn read(
        &mut self,
        chunk: &[ChunkOperation<'_>],
        versions: bool,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.timed_by(None).read(chunk, versions, answers, counters)
    }

    /// A reader that reports times to live by `clock`, where that is ahead of the partition's time.
    #[inline]
    #[must_use]
    pub fn timed_by<'r>(&'r self, clock: Option<&'r ClusterClock>) -> TimedReader<'r, E> {
        TimedReader {
            replica: self,
            clock,
        }
    }
}

impl<E: Exportable, A: AnswerSink> Delegate<A> for ReplicaReader<'_, E> {
    fn now(&mut self) -> u64 {
        self.time
    }

    fn execute(
        &mut self,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        self.timed_by(None).execute(placed, answers, counters)
    }
}

/// See [`ReplicaReader::timed_by`].
#[derive(Debug)]
pub struct TimedReader<'a, E> {
    replica: &'a ReplicaReader<'a, E>,
    clock: Option<&'a ClusterClock>,
}

impl<E: Exportable> TimedReader<'_, E> {
    /// As [`ReplicaReader::read`].
    #[inline]
    pub fn read(
        &mut self,
        chunk: &[ChunkOperation<'_>],
        versions: bool,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let engine = self.replica.engine;
        if versions {
            engine.apply_with(chunk, answers, counters, self)
        } else {
            engine.apply_with(chunk, &mut Unversioned(answers), counters, self)
        }
    }

    fn ttl_millis(&self, deadline: u64) -> u64 {
        let now = self.clock.and_then(ClusterClock::time).unwrap_or_default();
        #[cfg(feature = "simulation")]
        if answer_mutant::is(AnswerMutant::StaleTimeToLive) {
            return deadline.saturating_sub(self.replica.time);
        }
        deadline.saturating_sub(self.replica.time.max(now.as_millis() as u64))
    }
}

impl<E: Exportable, A: AnswerSink> Delegate<A> for TimedReader<'_, E> {
    fn now(&mut self) -> u64 {
        self.replica.time
    }

    fn execute(
        &mut self,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        let ReplicaReader {
            engine,
            lister,
            partition,
            time: now,
        } = *self.replica;
        let ChunkOperation {
            position,
            partition: slot,
            ..
        } = *placed;
        match placed.operation {
            Operation::List { listing, .. } => {
                let page = lister.page(engine, (partition, slot), listing, |_, meta| {
                    Ok(!meta.is_expired(now))
                });
                KeyLister::answer(page, position, answers, counters)
            }
            Operation::Update { key, update } => {
                let update = Update::decode(update).expect("its frame is validated");
                let ([old, new, encoded], mut found) = (&mut [const { Vec::new() }; 3], None);
                let read = engine.modify(slot, key, old, |stored| {
                    found = stored.map(record_of);
                    Effect::Keep
                });
                match read.and_then(|()| decide(update, found, now, 0, new)) {
                    Ok((_, mut decided)) => {
                        decided.ttl_millis = self.ttl_millis(decided.meta.deadline);
                        let fits = answers.answer(position, decided.to_answer(encoded));
                        if fits {
                            counters.count_update(&decided);
                        }
                        fits
                    }
                    Err(reason) => answer_refused(position, reason, answers, counters),
                }
            }
            _ => PlainOnly { now }.execute(placed, answers, counters),
        }
    }
}
