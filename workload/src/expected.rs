//! The expected share of a workload's operations for each part of the keys. It is computed from the chooser's own
//! probabilities, without sampling.

use crate::counters::counter_of;
use crate::inserts::Inserts;
use crate::mix::Kind;
use crate::spec::Spec;
use crate::worker_position::WorkerPosition;

/// The number of ranks that are computed one by one, the hottest first. Their keys represent all others.
const RANKS_MAX: u64 = 1 << 20;

/// The share of all operations, 0 to 1, that goes to each of `parts` parts of the keys; `part_of`
/// gives a key's part, below `parts`. `None` where the shares change during the run: the chooser
/// `latest` beside inserts.
/// The result is exact without inserts and up to 2^20 ranks. Inserted records and colder ranks count as if they were spread
/// like the keys of the first 2^20 records. Each of them matters little, and the error is at most 0.1 percentage points.
pub fn expected_shares(
    spec: &Spec,
    parts: usize,
    part_of: impl Fn(&[u8]) -> usize,
) -> Option<Vec<f64>> {
    let part = |record| part_of(spec.keys().key(record).as_bytes());
    let mut shares = vec![0.0; parts];
    for (record, share) in record_shares(spec)? {
        shares[part(record)] += share;
    }
    let rest = 1.0 - shares.iter().sum::<f64>();
    // A smaller rest is a rounding error.
    if rest > 1e-6 {
        let mut keys = vec![0_u32; parts];
        (0..RANKS_MAX).for_each(|record| keys[part(record)] += 1);
        for (share, keys) in shares.iter_mut().zip(keys) {
            *share += rest * f64::from(keys) / RANKS_MAX as f64;
        }
    }
    Some(shares)
}

/// The records and counters of the 2^20 hottest ranks, each with its share of all operations. Inserts and colder ranks have the
/// remaining share. `None` where the shares change during the run.
pub fn record_shares(spec: &Spec) -> Option<impl Iterator<Item = (u64, f64)>> {
    let chooser = spec.tables();
    let inserting = spec.mix().share(Kind::Insert);
    if chooser.follows_inserts() && inserting > 0.0 {
        return None;
    }
    let alone = WorkerPosition::new(0, 1, 0, 1).expect("worker 0 of client 0 of 1");
    let inserts = Inserts::new(spec.records(), alone);
    let (counting, counters) = (spec.mix().share(Kind::Increment), spec.counters());
    Some(
        (0..chooser.ranks().len().min(RANKS_MAX)).flat_map(move |rank| {
            let (record, share) = (
                chooser.record(rank, &inserts),
                chooser.ranks().probability(rank),
            );
            let counter = (counters > 0).then(|| (counter_of(record, counters), counting * share));
            std::iter::once((record, (1.0 - inserting - counting).max(0.0) * share)).chain(counter)
        }),
    )
}
