//! Sorts the operations of a frame into few runs of gets and of writes, which a store's multi-key commands can join.
//!
//! ```text
//! asked   get a, put b, get c, get b, put d, get e
//! sent    get a, get c, get e | put b, put d | get b          rounds 0, 1 and 2
//! ```
//!
//! 1. Operations on one key keep their order. All operations of a frame are concurrent, so no other order is promised.
//! 2. The answers have the order of the frame.

use std::collections::VecDeque;
use std::ops::Range;

use batchkv_protocol::{Answer, Key, Operation};

use crate::held_answers::{AnswerBytes, HeldAnswer, append};
use crate::store::{Fault, Received, Reply, StoreProtocol};
use crate::text::put_key;
use crate::update::untranslatable;

/// Most operations that are sorted together: a chunk.
const CHUNK_OPERATIONS_MAX: usize = 1024;
/// A chunk's answers are held until all have come. It ends when they may have this size, judged by the longest value so far.
const CHUNK_BYTES: usize = 4 << 20;
/// Keys are told apart by this many bits of a hash. A collision only keeps more of the order.
const HASH_BITS: u32 = 12;

/// See the module.
#[derive(Debug)]
pub(crate) struct Regrouping {
    /// The chunk that is being built, and its keys and values.
    asked: Vec<Asked>,
    asked_bytes: Vec<u8>,
    /// By the hash of a key: the round of the chunk's last operation on it. Even rounds have gets, odd ones writes.
    rounds: Vec<u16>,
    value_bytes_max: usize,
    /// Of each chunk that was sent: the place of each operation among the sent ones.
    due: VecDeque<Vec<u16>>,
    /// The answers to the oldest chunk as they came, and their values. `given` of them were passed on.
    answers: Vec<HeldAnswer>,
    answer_bytes: AnswerBytes,
    given: usize,
}

#[derive(Debug)]
struct Asked {
    index: usize,
    round: u16,
    key: Range<usize>,
    /// A put's value, or an update.
    value: Option<Range<usize>>,
    is_update: bool,
}

impl Regrouping {
    pub(crate) fn new() -> Self {
        Self {
            asked: Vec::new(),
            asked_bytes: Vec::new(),
            rounds: vec![0; 1 << HASH_BITS],
            value_bytes_max: 0,
            due: VecDeque::new(),
            answers: Vec::new(),
            answer_bytes: AnswerBytes::default(),
            given: 0,
        }
    }

    /// Adds an operation to the chunk. Returns whether the chunk is full.
    #[inline(always)]
    pub(crate) fn add(&mut self, operation: Operation<'_>) -> Result<bool, Fault> {
        let key = operation.key();
        let is_write = !matches!(operation, Operation::Get { .. });
        let round = &mut self.rounds[hash(key)];
        *round += (*round ^ u16::from(is_write)) & 1;
        let key_start = self.asked_bytes.len();
        put_key(key, &mut self.asked_bytes);
        let key = key_start..self.asked_bytes.len();
        let value = match operation {
            Operation::List { .. } => return Err(untranslatable()),
            Operation::Put { value, .. } | Operation::Update { update: value, .. } => {
                self.value_bytes_max = self.value_bytes_max.max(value.len());
                Some(append(value, &mut self.asked_bytes))
            }
            _ => None,
        };
        self.asked.push(Asked {
            index: self.asked.len(),
            round: *round,
            key,
            value,
            is_update: matches!(operation, Operation::Update { .. }),
        });
        Ok(self.asked.len() == CHUNK_OPERATIONS_MAX
            || self.asked.len() * self.value_bytes_max >= CHUNK_BYTES)
    }

    /// Appends the commands of the chunk, and begins another.
    pub(crate) fn end_chunk(
        &mut self,
        protocol: &mut impl StoreProtocol,
        commands: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        if self.asked.is_empty() {
            return Ok(());
        }
        // The sort is stable, which keeps the writes of one key and round in order.
        self.asked.sort_by_key(|asked| asked.round);
        let mut places = vec![0; self.asked.len()];
        for (place, asked) in self.asked.drain(..).enumerate() {
            places[asked.index] = place as u16;
            let key = self.asked_bytes[asked.key].into();
            let operation = match asked.value.map(|value| &self.asked_bytes[value]) {
                Some(update) if asked.is_update => Operation::Update { key, update },
                Some(value) => Operation::Put { key, value },
                None if asked.round % 2 == 0 => Operation::Get { key },
                None => Operation::Delete { key },
            };
            protocol.ask(operation, commands)?;
        }
        self.due.push_back(places);
        self.asked_bytes.clear();
        self.rounds.fill(0);
        Ok(())
    }

    /// The next reply in the order of the frames; `None` until its chunk has all answers.
    ///
    /// # Errors
    /// Those of [`StoreProtocol::reply`].
    pub(crate) fn reply(
        &mut self,
        protocol: &mut impl StoreProtocol,
        received: &mut Received,
    ) -> Result<Option<Reply<'_>>, Fault> {
        if self.given > 0 && self.given == self.answers.len() {
            self.due.pop_front();
            self.answers.clear();
            self.answer_bytes.clear();
            self.given = 0;
        }
        while self.due.front().map(Vec::len) != Some(self.answers.len()) {
            match received.reply(protocol)? {
                None => return Ok(None),
                Some(Reply::Nothing) => {}
                Some(Reply::Confirmed) => return Ok(Some(Reply::Confirmed)),
                Some(Reply::Redirected) => {
                    unreachable!("a protocol that redirects joins no operations")
                }
                Some(Reply::Answer(answer)) => self.hold(answer),
            }
            let operations = self.due.front().map_or(0, Vec::len);
            received.take_values(protocol, |value| {
                let is_of_chunk = self.answers.len() < operations;
                if is_of_chunk {
                    self.hold(Answer::Value(value));
                }
                is_of_chunk
            });
        }
        let place = self.due[0][self.given];
        self.given += 1;
        let answer = self.answer_bytes.answer(&self.answers[usize::from(place)]);
        Ok(Some(Reply::Answer(answer)))
    }

    /// As [`StoreProtocol::take_values`], for the rest of a chunk of which [`reply`](Self::reply) has given an answer.
    #[inline(always)]
    pub(crate) fn take_values(&mut self, mut take: impl FnMut(&[u8]) -> bool) {
        for place in &self.due[0][self.given..] {
            match self.answer_bytes.answer(&self.answers[usize::from(*place)]) {
                Answer::Value(value) if take(value) => self.given += 1,
                _ => return,
            }
        }
    }

    #[inline(always)]
    fn hold(&mut self, answer: Answer<'_>) {
        if let Answer::Value(value) = answer {
            self.value_bytes_max = self.value_bytes_max.max(value.len());
        }
        self.answers.push(self.answer_bytes.hold(answer));
    }
}

/// Fibonacci hashing of the key's first and last word. The workload's keys differ at their ends.
#[inline(always)]
fn hash(key: Key<'_>) -> usize {
    const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;
    let last = key.last_chunk().copied().map_or(0, u64::from_be_bytes);
    let mixed = (key.word().wrapping_mul(GOLDEN) ^ last).wrapping_mul(GOLDEN);
    (mixed >> (u64::BITS - HASH_BITS)) as usize
}
