//! Reads a replica's records at a committed time of its partition. It changes nothing, and uses no clock.

use batchkv_protocol::record::{Effect, Update, decide};
use batchkv_protocol::{AnswerSink, Counters, Operation};
use batchkv_store::{Delegate, Exportable, KeyLister, PlainOnly, WindowOperation, answer_refused};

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
        window: &[WindowOperation<'_>],
        versions: bool,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        match versions {
            true => self.engine.apply_with(window, answers, counters, self),
            false => self
                .engine
                .apply_with(window, &mut Unversioned(answers), counters, self),
        }
    }
}

impl<E: Exportable, A: AnswerSink> Delegate<A> for ReplicaReader<'_, E> {
    fn now(&mut self) -> u64 {
        self.time
    }

    fn execute(
        &mut self,
        placed: &WindowOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        let (position, slot, now) = (placed.position, placed.partition, self.time);
        match placed.operation {
            Operation::List { listing, .. } => {
                let page =
                    self.lister
                        .page(self.engine, (self.partition, slot), listing, |_, meta| {
                            Ok(!meta.is_expired(now))
                        });
                KeyLister::answer(page, position, answers, counters)
            }
            Operation::Update { key, update } => {
                let update = Update::decode(update).expect("its frame is validated");
                let ([old, new, encoded], mut found) = (&mut [const { Vec::new() }; 3], None);
                let read = self.engine.modify(slot, key, old, |stored| {
                    found = stored.map(record_of);
                    Effect::Keep
                });
                match read.and_then(|()| decide(update, found, now, 0, new)) {
                    Ok((_, decided)) => {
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
