//! An exact Zipf sampler. It takes a few nanoseconds, with tables that fit into the nearest caches.
//!
//! The ranks of a [`RankDistribution`] are divided into bins: each of the first 1,024 ranks alone, the tail in segments whose
//! width is 1/64 of their first rank. A draw has three steps:
//!
//! 1. It selects a bin by an alias table, where each bin is weighted as if all its ranks were as likely as its first.
//! 2. It selects a rank of the bin evenly.
//! 3. It accepts the rank with the probability p(rank) / p(first), else it starts again.
//!
//! So accepted ranks follow the distribution exactly. All but about one draw in a hundred are accepted by comparison with
//! p(last) / p(first) alone, so probabilities are hardly ever computed. A single rank is a bin of width one, so the common path
//! has no random branch.
//!
//! The remaining errors are those of the arithmetic. A bin's share is off by less than 2^-50, and a rank's share within a
//! segment by less than 2^-28 of itself (64-bit words, up to 2^40 ranks). The tables use the portable functions of `libm`:
//! glibc's `pow` gives different bits with and without FMA, and two machines would generate different streams.

use crate::alias::{Alias, TWO_64};
use crate::distribution::RankDistribution;
use crate::hash;
use crate::random::Random;

/// Ranks that have a bin of their own.
const HEAD_RANKS: u64 = 1024;
/// A segment is one 64th of its first rank wide: 44 segments an octave.
const SEGMENT_FRACTION: u64 = 64;

/// Far above the rounding error of a ratio of probabilities. A test by bounds thus decides as the exact test does.
const ROUNDING_MAX: f64 = 1e-9;

/// Ranks `first..first + width`.
#[derive(Clone, Copy, Debug)]
struct Bin {
    first: u64,
    width: u64,
    /// p(last) / p(first), as a fraction of 2^64. Random numbers up to it accept any rank of the bin.
    squeeze: u64,
}

/// A sampler of a [`RankDistribution`].
#[derive(Clone, Debug)]
pub struct Zipf {
    law: RankDistribution,
    alias: Alias,
    bins: Vec<Bin>,
}

impl Zipf {
    /// The sampler of `law` over `0..ranks`. `ranks` is 1 to 2^40, and the number that `law` was built for.
    pub fn new(ranks: u64, law: RankDistribution) -> Self {
        let mut bins = Vec::new();
        let mut weights = Vec::new();
        let mut first = 0;
        while first < ranks {
            let wish = if first < HEAD_RANKS {
                1
            } else {
                first / SEGMENT_FRACTION
            };
            let width = wish.min(ranks - first);
            let highest = law.probability(first);
            let squeeze = if width == 1 {
                u64::MAX
            } else {
                (law.probability(first + width - 1) / highest * TWO_64) as u64
            };
            bins.push(Bin {
                first,
                width,
                squeeze,
            });
            weights.push(width as f64 * highest);
            first += width;
        }
        let alias = Alias::new(&weights);
        Self { law, alias, bins }
    }

    /// The distribution that is sampled.
    pub(crate) fn law(&self) -> &RankDistribution {
        &self.law
    }

    /// The number of ranks.
    pub(crate) fn ranks(&self) -> u64 {
        self.bins.last().map_or(0, |bin| bin.first + bin.width)
    }

    /// Samples a rank.
    #[inline(always)]
    pub fn draw(&self, random: &mut Random) -> u64 {
        loop {
            let bin = &self.bins[self.alias.pick(random.word())];
            let (offset, coin) = hash::scale(random.word(), bin.width);
            let rank = bin.first + offset;
            if coin <= bin.squeeze || self.keeps(bin.first, rank, coin) {
                return rank;
            }
        }
    }

    /// The exact test, for random numbers above the squeeze.
    #[cold]
    fn keeps(&self, first: u64, rank: u64, coin: u64) -> bool {
        if let RankDistribution::Exact { theta, .. } = self.law {
            // p(rank) / p(first) is (1 + x)^-theta, which lies between the first two partial sums of its series.
            let x = (rank - first) as f64 / (first + 1) as f64;
            let lower = 1.0 - theta * x;
            let upper = lower + theta * (theta + 1.0) / 2.0 * x * x;
            let coin = coin as f64 / TWO_64;
            if !(lower - ROUNDING_MAX..=upper + ROUNDING_MAX).contains(&coin) {
                return coin < lower;
            }
        }
        let kept = self.law.probability(rank) / self.law.probability(first);
        (coin as f64) < kept * TWO_64
    }
}

#[cfg(test)]
mod tests {
    use super::{Random, RankDistribution, Zipf};

    /// Within a segment p falls by less than 2 %, so only all segments together show whether the
    /// rejection does its work: without it their first halves get 9 standard deviations too little.
    #[test]
    fn first_halves_of_segments_are_drawn_a_little_more() {
        let ranks = 1_000_000;
        let zipf = Zipf::new(ranks, RankDistribution::exact(ranks, 0.99));
        let (mut expected_first, mut expected) = (0.0, 0.0);
        let mut half = vec![None; ranks as usize];
        for bin in zipf.bins.iter().filter(|bin| bin.width > 1) {
            for offset in 0..bin.width {
                let rank = bin.first + offset;
                let is_first = offset < bin.width / 2;
                let probability = zipf.law.probability(rank);
                expected += probability;
                expected_first += if is_first { probability } else { 0.0 };
                half[rank as usize] = Some(is_first);
            }
        }
        let mut random = Random::new(&[7]);
        let mut counts = [0_u32; 2];
        for _ in 0..10_000_000 {
            if let Some(is_first) = half[zipf.draw(&mut random) as usize] {
                counts[usize::from(is_first)] += 1;
            }
        }
        let total = f64::from(counts[0] + counts[1]);
        let off = f64::from(counts[1]) - total * expected_first / expected;
        let sigma = (total / 4.0).sqrt();
        assert!(
            off.abs() < 4.5 * sigma,
            "{} standard deviations",
            off / sigma
        );
    }
}
