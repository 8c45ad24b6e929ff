//! The expected bytes of each partition's requests and answers, from the probabilities of a workload's keys.

use batchkv_protocol::key_placement;
use batchkv_protocol::limits::PARTITIONS_MAX;
use batchkv_workload::expected::record_shares;
use batchkv_workload::{Kind, Spec};

use super::dealing::Traffic;

/// Bytes of an operation beside key and value, and of an answer that is no value or refers to one.
const FRAMING_BYTES: f64 = 2.5;
/// A key with at most this share of the operations hardly ever repeats in a request, even in the largest.
const REPEATING_SHARE_MIN: f64 = 1e-6;

/// A workload, reduced to what decides its traffic.
pub(super) struct TrafficModel {
    /// The share of the operations of each of [`PARTITIONS_MAX`] partitions.
    shares: Vec<f64>,
    /// The placement hash and the share of each key whose value may be sent once for several gets.
    repeating: Vec<(usize, f64)>,
    batch_size: f64,
    /// The shares of the operations that get a value, and that put one.
    gets: f64,
    puts: f64,
    key_bytes: f64,
    value_bytes: f64,
}

impl TrafficModel {
    /// `None` if the hot keys change during the run.
    pub(super) fn new(spec: &Spec, dedup_batch_size: Option<usize>) -> Option<Self> {
        let (mut shares, mut repeating) = (vec![0.0; PARTITIONS_MAX as usize], Vec::new());
        for (record, share) in record_shares(spec)? {
            let place = key_placement(spec.keys().key(record).as_bytes()) as usize % shares.len();
            shares[place] += share;
            if dedup_batch_size.is_some() && share > REPEATING_SHARE_MIN {
                repeating.push((place, share));
            }
        }
        // Inserted and cold keys spread evenly.
        let rest = (1.0 - shares.iter().sum::<f64>()).max(0.0) / shares.len() as f64;
        shares.iter_mut().for_each(|share| *share += rest);
        let share = |kinds: &[Kind]| kinds.iter().map(|&kind| spec.mix().share(kind)).sum();
        let value_bytes = spec.value_sizes().bytes_mean();
        Some(Self {
            shares,
            repeating,
            batch_size: dedup_batch_size.unwrap_or(1) as f64,
            gets: share(&[Kind::Read, Kind::ReadModifyWrite, Kind::CompareAndSet]),
            puts: share(&[
                Kind::Update,
                Kind::Insert,
                Kind::ReadModifyWrite,
                Kind::CompareAndSet,
            ]),
            key_bytes: spec.record_bytes() - value_bytes,
            value_bytes,
        })
    }

    /// The share of the operations of each of this many partitions.
    pub(super) fn shares(&self, partitions: usize) -> Vec<f64> {
        let share = |first: usize| self.shares[first..].iter().step_by(partitions).sum();
        (0..partitions).map(share).collect()
    }

    /// The traffic of each partition. `server_shares` has, for each partition, its owner's share of all operations.
    pub(super) fn traffic(&self, server_shares: &[f64]) -> Vec<Traffic> {
        let request = FRAMING_BYTES + self.key_bytes + self.puts * self.value_bytes;
        let answer = FRAMING_BYTES + self.gets * self.value_bytes;
        let shares = self.shares(server_shares.len()).into_iter();
        let mut traffic: Vec<Traffic> = shares.map(|it| [it * request, it * answer]).collect();
        for &(place, share) in &self.repeating {
            let partition = place % server_shares.len();
            // The key's operations in a request follow Poisson's law. A get saves its value if it follows another get.
            let operations = self.batch_size * share / server_shares[partition];
            let following = 1.0 + (-operations).exp_m1() / operations;
            let saved = following * self.gets * (1.0 - self.puts) * self.value_bytes;
            traffic[partition][1] -= share * saved;
        }
        traffic
    }
}
