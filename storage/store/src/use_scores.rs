//! Estimates how often and how recently each key was used, beside the engine and without locks.
//!
//! A key has two counters in one cache line, which it shares with other keys; its score is the lower one. Each use adds to the
//! score, and all scores decay as records are evicted. A score outlives its record, so a key that returns keeps its rank.

use std::slice;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering::Relaxed};

use batchkv_protocol::{Key, key_placement};

use crate::engine::{CHUNK_OPERATIONS, ChunkOperation};
use crate::system::prefetch;

/// What a use adds.
const USE: u8 = 32;
/// A hot key's counters are not written, so that all cores keep their line.
const HOT: u8 = u8::MAX - USE;
/// Each decay takes one part in this many.
const DECAY_PART: u16 = 8;
/// Each counter decays this many times while as many records are evicted as the store holds.
const DECAYS_PER_TURNOVER: f64 = 4.0;

#[derive(Debug)]
#[repr(align(64))]
struct CounterLine([AtomicU8; 64]);

/// Concurrent changes of a counter may be lost, which only blurs the estimate.
#[derive(Debug)]
pub(crate) struct UseScores {
    lines: Box<[CounterLine]>,
    decayed: Box<DecayedLines>,
}

/// Number of lines that have decayed so far. It has its own cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct DecayedLines(AtomicUsize);

impl UseScores {
    pub(crate) fn within(bytes: usize) -> Self {
        let line = |_| CounterLine([const { AtomicU8::new(0) }; 64]);
        Self {
            lines: (0..=bytes / size_of::<CounterLine>()).map(line).collect(),
            decayed: Box::default(),
        }
    }

    /// The lowest 12 bits of a placement choose the partition, so they are left out.
    #[inline(always)]
    fn counters(&self, key: Key<'_>) -> [&AtomicU8; 2] {
        let hash = key_placement(key);
        let line = &self.lines[((u128::from(hash) * self.lines.len() as u128) >> 64) as usize];
        [12, 18].map(|shift| &line.0[(hash >> shift) as usize % 64])
    }

    #[inline]
    pub(crate) fn score(&self, key: Key<'_>) -> u8 {
        lower(self.counters(key))
    }

    /// Counts a use. Returns `false` if the key is so hot that this changes nothing.
    #[inline]
    pub(crate) fn count(&self, key: Key<'_>) -> bool {
        raise(self.counters(key))
    }

    pub(crate) fn count_all(&self, operations: &[ChunkOperation<'_>]) {
        for chunk in operations.chunks(CHUNK_OPERATIONS) {
            let mut pairs = [[&self.lines[0].0[0]; 2]; CHUNK_OPERATIONS];
            for (pair, placed) in pairs.iter_mut().zip(chunk) {
                *pair = self.counters(placed.operation.key());
                prefetch(slice::from_ref(pair[0]), 0);
            }
            // Drops the hot keys without a branch, which the processor could not predict.
            let mut cold = 0;
            for number in 0..chunk.len() {
                pairs[cold] = pairs[number];
                cold += usize::from(lower(pairs[number]) < HOT);
            }
            for pair in &pairs[..cold] {
                raise(*pair);
            }
        }
    }

    /// Lets the next counters decay, because this `share` of the records was evicted.
    pub(crate) fn decay(&self, share: f64) {
        let count =
            (share.min(1.0) * DECAYS_PER_TURNOVER * self.lines.len() as f64).ceil() as usize;
        let first = self.decayed.0.fetch_add(count, Relaxed);
        for line in first..first + count {
            for counter in &self.lines[line % self.lines.len()].0 {
                let kept = u16::from(counter.load(Relaxed)) * (DECAY_PART - 1) / DECAY_PART;
                counter.store(kept as u8, Relaxed);
            }
        }
    }
}

#[inline(always)]
fn lower([one, other]: [&AtomicU8; 2]) -> u8 {
    one.load(Relaxed).min(other.load(Relaxed))
}

/// Adds a use to the score of these counters, unless it is hot. Returns whether it did.
#[inline(always)]
fn raise(counters: [&AtomicU8; 2]) -> bool {
    let [one, other] = counters.map(|counter| counter.load(Relaxed));
    let score = one.min(other);
    if score < HOT {
        counters[0].store(one.max(score + USE), Relaxed);
        counters[1].store(other.max(score + USE), Relaxed);
    }
    score < HOT
}
