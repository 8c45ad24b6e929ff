//! The stale-read rule: a value with a correct checksum can still be wrong. A server that drops every put would return only
//! such values.
//!
//! A worker remembers its own writes, in one word per record. Operation A is *before* operation B if A's answer had arrived
//! when B was sent. Overlapping operations have no order. For one record and one worker, the rule is:
//!
//! 1. After a write or delete of the worker was acknowledged, a read never returns the loaded value, nor another run's value.
//! 2. Let F be a write or delete of the worker that was acknowledged when the read is sent. The read never returns a write of
//!    the worker that was acknowledged before F was sent.
//!
//! The rule is sound for every linearizable store, whatever other workers write meanwhile. F took effect before the read, and
//! after all writes that were acknowledged before F was sent. An overwritten value is unique and cannot return. A delete writes
//! no value, but has a sequence number of its own.
//!
//! Writes are numbered in the order of sending, so the rule needs no clock. A watermark records which writes were acknowledged
//! when F was sent: all of the worker's writes below it, to any record. The watermark is the first write of the oldest request
//! that has not ended. So the rule detects values that are at least a round trip old. A request stops the watermark for ever if
//! it never ends, or has a write of unknown outcome. This can miss stale reads, but never reports false ones.

use std::collections::{BTreeSet, VecDeque};
use std::hint::select_unpredictable;

use crate::hash;
use crate::values::Stamp;
use crate::word_table::WordTable;

/// Below this number of records, each has a word of its own and is watched.
const EACH_WATCHED_MAX: u64 = 1 << 24;
/// Of more records, this many are watched: those that were written last.
const PLACES: usize = 1 << 23;
/// Of the watched records, this many are also stored by number. They are one class of the records' hashes, which the seed
/// selects.
const SOME_MAX: usize = 1 << 16;
const SOME_ONE_IN: u64 = 64;

/// The values that a read must not return, fixed when the read is sent: loaded values, and the worker's own writes with a lower
/// sequence. 0 = nothing is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor(u32);

impl Floor {
    /// All writes of the worker below this sequence had ended when its last known write was sent; 0: nothing is known.
    pub fn sequence(self) -> u64 {
        self.0.into()
    }

    /// Whether a write or delete of the worker had been acknowledged.
    #[inline]
    pub fn is_known(self) -> bool {
        self.0 > 0
    }

    /// Whether a read with this floor must not return a value with this stamp. `writer` in `run` is the worker itself.
    #[inline]
    pub fn forbids(self, run: u16, writer: u16, stamp: Stamp) -> bool {
        // Neither the writer nor the floor can be predicted, so they select a number and not a branch. Loaded values have the
        // sequence 0.
        let sequence_min = select_unpredictable(stamp.writer == writer, self.0, self.0.min(1));
        let sequence = select_unpredictable(stamp.run == run, stamp.sequence, 0);
        sequence < u64::from(sequence_min)
    }
}

/// A request of the worker that contains writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket(u64);

/// One worker's record of its writes.
///
/// Invariants:
/// 1. `under_way` has the requests that have begun, from the oldest one that has not ended. Request `over + k` has index k,
///    with
///    the sequence of its first write and whether it has ended.
/// 2. All writes that are below both `given_up` and the first sequence of the oldest request were acknowledged.
#[derive(Clone, Debug)]
pub struct StaleReadDetector {
    /// Selects the records that are stored by number.
    seed: u64,
    words: WriteFloors,
    under_way: VecDeque<(u64, bool)>,
    over: u64,
    /// The lowest first sequence of the requests that ended without all acknowledgements.
    given_up: u64,
}

/// A floor for each watched record.
#[derive(Clone, Debug)]
enum WriteFloors {
    /// Indexed by record; records beyond the end have 0.
    Each(WordTable),
    /// Indexed by hash: the upper half identifies the record, the lower half is its floor. The second list has some of the
    /// records.
    Places(Vec<u64>, Vec<u64>),
}

impl StaleReadDetector {
    /// A worker that has not written yet, with about this many records. `seed` selects the records that are stored by number.
    pub fn new(records: u64, seed: u64) -> Self {
        let words = match records {
            0..EACH_WATCHED_MAX => WriteFloors::Each(WordTable::zeroed(
                records as usize,
                EACH_WATCHED_MAX as usize,
            )),
            _ => WriteFloors::Places(vec![0; PLACES], Vec::new()),
        };
        Self {
            seed,
            words,
            under_way: VecDeque::new(),
            over: 0,
            given_up: u64::MAX,
        }
    }

    /// Registers a request before its first write or delete is sent. That write has this `sequence` (1 or more, growing).
    pub fn begin(&mut self, sequence: u64) -> Ticket {
        self.under_way.push_back((sequence, false));
        Ticket(self.over + self.under_way.len() as u64 - 1)
    }

    /// Registers that each write of the request was acknowledged, or refused. No read may return a refused write.
    pub fn end(&mut self, ticket: Ticket) {
        let place = ticket.0.checked_sub(self.over);
        if let Some(request) = place.and_then(|place| self.under_way.get_mut(place as usize)) {
            request.1 = true;
        }
        while let Some((_, true)) = self.under_way.front() {
            self.under_way.pop_front();
            self.over += 1;
        }
    }

    /// Registers that the client no longer waits for the request, although some of its writes were not acknowledged.
    pub fn give_up(&mut self, ticket: Ticket) {
        let place = ticket.0.checked_sub(self.over);
        if let Some((first, _)) = place.and_then(|place| self.under_way.get(place as usize)) {
            self.given_up = self.given_up.min(*first);
        }
        self.end(ticket);
    }

    /// The lowest sequence of a request that ended without all acknowledgements. Its writes may still take effect.
    pub fn given_up(&self) -> Option<u64> {
        (self.given_up < u64::MAX).then_some(self.given_up)
    }

    /// The requests of all writes below this sequence have ended; `next` is the sequence of the next write.
    pub fn over_below(&self, next: u64) -> u64 {
        self.under_way.front().map_or(next, |(first, _)| *first)
    }

    /// Call this before a write or delete of a request that has [begun](Self::begin) is sent with this `sequence`. Keep the
    /// result until the answer arrives.
    #[inline]
    pub fn write_sent(&self, sequence: u64) -> Floor {
        let first = self.over_below(sequence).min(self.given_up);
        Floor(u32::try_from(first).unwrap_or(u32::MAX))
    }

    /// Registers that the write or delete was acknowledged; `floor` is the result of [`write_sent`](Self::write_sent).
    #[inline]
    pub fn write_acknowledged(&mut self, record: u64, floor: Floor) {
        match &mut self.words {
            WriteFloors::Each(table) => table.raise(record as usize, floor.0),
            WriteFloors::Places(places, some) => {
                let (place, name) = place_of(record);
                let is_drawn = (name ^ self.seed).is_multiple_of(SOME_ONE_IN);
                if is_drawn && some.len() < SOME_MAX && places[place] >> 32 != name {
                    some.push(record);
                }
                let before = match places[place] {
                    word if word >> 32 == name => word as u32,
                    _ => 0,
                };
                places[place] = name << 32 | u64::from(before.max(floor.0));
            }
        }
    }

    /// Call this before gets of these records are sent. Keep the elements that it adds to `floors` until the answers arrive.
    #[inline]
    pub fn reads_sent(&self, records: impl Iterator<Item = u64>, floors: &mut Vec<Floor>) {
        match &self.words {
            WriteFloors::Each(table) => {
                let words = table.words();
                floors.extend(records.map(|record| {
                    let word = words.get(record as usize);
                    Floor(word.copied().map_or(0, u32::from_ne_bytes))
                }));
            }
            WriteFloors::Places(places, _) => floors.extend(records.map(|record| {
                let (place, name) = place_of(record);
                let word = places[place];
                Floor(if word >> 32 == name { word as u32 } else { 0 })
            })),
        }
    }

    /// The number of records that the worker wrote, as far as it is known.
    pub fn written(&self) -> u64 {
        let count = match &self.words {
            WriteFloors::Each(table) => table.values().filter(|floor| *floor > 0).count(),
            WriteFloors::Places(places, _) => {
                places.iter().filter(|word| **word as u32 > 0).count()
            }
        };
        count as u64
    }

    /// About `most` of the records that the worker wrote, as far as they are known: those of `first`, and a random sample of
    /// the others, which the seed selects.
    pub fn sample(&self, most: usize, first: &[u64]) -> Vec<u64> {
        let mut floors = Vec::with_capacity(first.len());
        self.reads_sent(first.iter().copied(), &mut floors);
        let known = first
            .iter()
            .zip(&floors)
            .filter(|(_, floor)| floor.is_known());
        let mut chosen: BTreeSet<u64> = known.map(|(record, _)| *record).collect();
        let others = self.written().saturating_sub(chosen.len() as u64);
        let share = most.saturating_sub(chosen.len()) as f64 / (others as f64).max(1.0);
        // A share of 1 or more covers every hash.
        let hash_max = (share * u64::MAX as f64) as u64;
        let is_drawn = |record: &u64| hash::words(&[self.seed, *record]) <= hash_max;
        match &self.words {
            WriteFloors::Each(table) => {
                let written = (0..).zip(table.values()).filter(|(_, floor)| *floor > 0);
                chosen.extend(written.map(|(record, _)| record).filter(is_drawn));
            }
            WriteFloors::Places(_, some) => chosen.extend(some.iter().take(most)),
        }
        chosen.into_iter().collect()
    }
}

/// A record's index among the hashed ones, and the 32 bits that identify it there.
#[inline]
fn place_of(record: u64) -> (usize, u64) {
    let hash = hash::mix(record ^ hash::GOLDEN);
    (hash as usize % PLACES, hash >> 32)
}
