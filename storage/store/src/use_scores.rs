//! Estimates how often and how recently each key was used, beside the engine and without locks.
//!
//! A key has two counters in one cache line, which it shares with other keys; its score is the lower one. Each use adds to the
//! score, and all scores decay as records are evicted. A score outlives its record, so a key that returns keeps its rank.

use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering::Relaxed};

use batchkv_protocol::{Key, key_placement};

/// What a use adds.
const USE: u8 = 32;
/// A hot key's counters are not written, so that all cores keep their line.
const HOT: u8 = u8::MAX - USE;
/// Each decay takes one part in this many.
const DECAY_PART: u8 = 8;
/// Each counter decays this many times while as many records are evicted as the store holds.
const DECAYS_PER_TURNOVER: f64 = 4.0;

#[derive(Debug)]
#[repr(align(64))]
struct CounterLine([AtomicU8; 64]);

/// Concurrent changes of a counter may be lost, which only blurs the estimate.
#[derive(Debug)]
pub(crate) struct UseScores {
    lines: Box<[CounterLine]>,
    /// Number of lines that have decayed so far.
    decayed: AtomicUsize,
}

impl UseScores {
    pub(crate) fn within(bytes: usize) -> Self {
        let line = |_| CounterLine([const { AtomicU8::new(0) }; 64]);
        Self {
            lines: (0..=bytes / size_of::<CounterLine>()).map(line).collect(),
            decayed: AtomicUsize::new(0),
        }
    }

    /// The lowest 12 bits of a placement choose the partition, so they are left out.
    #[inline]
    fn counters(&self, key: Key<'_>) -> [&AtomicU8; 2] {
        let hash = key_placement(key);
        let line = &self.lines[((u128::from(hash) * self.lines.len() as u128) >> 64) as usize];
        [12, 18].map(|shift| &line.0[(hash >> shift) as usize % 64])
    }

    pub(crate) fn score(&self, key: Key<'_>) -> u8 {
        let [one, other] = self.counters(key);
        one.load(Relaxed).min(other.load(Relaxed))
    }

    /// Counts a use. Returns `false` if the key is so hot that this changes nothing.
    #[inline]
    pub(crate) fn count(&self, key: Key<'_>) -> bool {
        let counters = self.counters(key);
        let [one, other] = counters.map(|counter| counter.load(Relaxed));
        let score = one.min(other);
        if score < HOT {
            counters[0].store(one.max(score + USE), Relaxed);
            counters[1].store(other.max(score + USE), Relaxed);
        }
        score < HOT
    }

    /// Lets the next counters decay, because this `share` of the records was evicted.
    pub(crate) fn decay(&self, share: f64) {
        let count =
            (share.min(1.0) * DECAYS_PER_TURNOVER * self.lines.len() as f64).ceil() as usize;
        let first = self.decayed.fetch_add(count, Relaxed);
        for counter in
            (first..first + count).flat_map(|line| &self.lines[line % self.lines.len()].0)
        {
            let score = counter.load(Relaxed);
            counter.store(score - score.div_ceil(DECAY_PART), Relaxed);
        }
    }
}
