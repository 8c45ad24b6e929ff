//! Answers a chunk of plain operations before its writes are logged or applied.
//!
//! Only the answers show how much of a chunk fits into the connection's output, and only that part may enter the log.
//! But a write must be in the log before others can read it. So the engine executes the gets alone. This file answers the writes,
//! and the gets that follow a write of their key. For a chunk with deletes the caller holds the locks of the written keys.
//!
//! A get therefore takes effect before earlier writes of other keys. A caller that promises their order cuts the chunk there.

use batchkv_protocol::record::Effect;
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation, Refusal};
use batchkv_store::{ChunkOperation, Delegate, Engine};

use super::chunk_subset::ChunkSubset;
use super::key_locks::{STRIPES, stripe};
use crate::executor::clock::now_millis;

/// The answered part of a chunk.
pub(super) struct Preview<'a> {
    pub(super) answered: usize,
    /// The writes that the answers acknowledge.
    pub(super) writes: ChunkSubset<'a>,
    /// Whether the next operation is the get of an expired record. Its removal must precede later writes in the log.
    pub(super) is_at_expiry: bool,
    /// The time of the answers; 0 if none depends on it.
    pub(super) now: u64,
}

/// Answers a chunk without gets as if each delete found a record. The caller corrects those answers when it knows better.
pub(super) fn assume<'a>(writes: ChunkSubset<'a>, answers: &mut impl AnswerSink) -> Preview<'a> {
    let mut has_deletes = false;
    let answered = writes.take_while(|write| {
        if let Operation::Put { .. } = write.operation {
            return answers.answer(write.position, Answer::Stored);
        }
        has_deletes = true;
        answers.answer(write.position, Answer::Deleted { existed: true })
    });
    let answered = answered.count();
    Preview {
        answered,
        writes: ChunkSubset::writes(&writes.chunk[..answered]),
        is_at_expiry: false,
        now: if has_deletes { now_millis() } else { 0 },
    }
}

/// `scratch` is empty.
pub(super) fn answer<'a>(
    engine: &impl Engine,
    writes: ChunkSubset<'a>,
    scratch: &mut Vec<ChunkOperation<'a>>,
    answers: &mut impl AnswerSink,
    counters: &mut Counters,
) -> Preview<'a> {
    let after_writes = with_written_stripes(writes);
    let mut delegate = WrittenKeys {
        engine,
        after_writes,
        delegated: ChunkSubset::empty(writes.chunk),
        acknowledged: ChunkSubset::empty(writes.chunk),
        now: None,
        is_at_expiry: false,
    };
    scratch.extend_from_slice(writes.chunk);
    let mut candidates = after_writes.union(writes);
    while let Some(place) = candidates.next_place() {
        let key = scratch[place].operation.key();
        if writes.has(place) || writes.last_before(place, key).is_some() {
            // The engine prefetches the record of an update, and leaves the rest to its delegate.
            scratch[place].operation = Operation::Update { key, update: &[] };
            delegate.delegated.add_if(place, true);
        }
    }
    Preview {
        answered: engine.apply_with(scratch, answers, counters, &mut delegate),
        writes: delegate.acknowledged,
        is_at_expiry: delegate.is_at_expiry,
        now: delegate.now.unwrap_or(0),
    }
}

/// The operations whose keys share a lock with an earlier write.
#[inline]
fn with_written_stripes(writes: ChunkSubset<'_>) -> ChunkSubset<'_> {
    let mut found = ChunkSubset::empty(writes.chunk);
    let mut are_written = [false; STRIPES];
    for (place, placed) in writes.chunk.iter().enumerate() {
        let is_written = &mut are_written[usize::from(stripe(&placed.operation.key()))];
        found.add_if(place, *is_written);
        *is_written |= writes.has(place);
    }
    found
}

/// Answers the operations on keys that the chunk has written so far.
struct WrittenKeys<'a, 'e, E> {
    engine: &'e E,
    /// Only these can follow a write of their key.
    after_writes: ChunkSubset<'a>,
    /// Those that are still to come.
    delegated: ChunkSubset<'a>,
    acknowledged: ChunkSubset<'a>,
    now: Option<u64>,
    is_at_expiry: bool,
}

impl<'a, E: Engine> WrittenKeys<'a, '_, E> {
    fn time(&mut self) -> u64 {
        *self.now.get_or_insert_with(now_millis)
    }

    #[inline]
    fn answer_at(&mut self, place: usize) -> Answer<'a> {
        let placed = &self.delegated.chunk[place];
        if let Operation::Put { .. } = placed.operation {
            return Answer::Stored;
        }
        let mut earlier = None;
        if self.after_writes.has(place) {
            earlier = self.acknowledged.last_before(place, placed.operation.key());
        }
        match (placed.operation, earlier) {
            (Operation::Get { .. }, Some(Operation::Put { value, .. })) => Answer::Value(value),
            (Operation::Get { .. }, Some(_delete)) => Answer::Missing,
            // The earlier write was a delete whose record could not be read.
            (Operation::Get { .. }, None) => Answer::Refused(Refusal::DiskFailed),
            (_delete, Some(earlier)) => Answer::Deleted {
                existed: matches!(earlier, Operation::Put { .. }),
            },
            (_delete, None) => match self.exists(placed) {
                Ok(existed) => Answer::Deleted { existed },
                Err(reason) => Answer::Refused(reason),
            },
        }
    }

    fn exists(&mut self, placed: &ChunkOperation<'_>) -> Result<bool, Refusal> {
        let mut found = None;
        let key = placed.operation.key();
        self.engine
            .modify(placed.partition, key, &mut Vec::new(), |stored| {
                found = stored.map(|record| record.meta);
                Effect::Keep
            })?;
        Ok(found.is_some_and(|meta| !meta.is_expired(self.time())))
    }
}

impl<E: Engine, A: AnswerSink> Delegate<A> for WrittenKeys<'_, '_, E> {
    fn now(&mut self) -> u64 {
        self.time()
    }

    fn execute(
        &mut self,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        if let Operation::Get { .. } = placed.operation {
            self.is_at_expiry = true;
            return false;
        }
        let place = self
            .delegated
            .next_place()
            .expect("the engine keeps the order");
        let answer = self.answer_at(place);
        if !answers.answer(placed.position, answer) {
            return false;
        }
        match answer {
            // The engine counts them when it applies them.
            Answer::Stored | Answer::Deleted { .. } => self.acknowledged.add_if(place, true),
            Answer::Refused(_) => counters.refused += 1,
            Answer::Value(_) => {
                answers.refer(placed.operation.key().word());
                counters.gets += 1;
                counters.hits += 1;
            }
            _missing => counters.gets += 1,
        }
        true
    }
}
