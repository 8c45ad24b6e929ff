//! `batchkv-client --deal`: finds an assignment of partitions under which a workload loads all servers evenly.
//!
//! ```text
//! workload's probabilities -> traffic: bytes of each partition -> dealing: owner of each partition -> server's --assignment
//!                                  ^------------------- each server's share of the operations -----'
//! ```
//!
//! The loop exists only with repeated values: the more operations a server gets, the less time a request spans, and the fewer
//! values repeat in it.

mod dealing;
mod traffic;

use batchkv_protocol::limits::{PARTITIONS_MAX, SERVERS_MAX};
use batchkv_protocol::{Ownership, PartitionMap};
use batchkv_workload::Spec;

use self::dealing::{Dealing, Traffic};
use self::traffic::TrafficModel;

/// Fewer partitions win if their busiest link carries at most this much more: each partition adds a group to every request.
const TOLERANCE: f64 = 1.004;
/// More partitions than this, or than 8 for each server, hardly improve the balance.
const PARTITIONS_TRIED_MAX: u32 = 256;
/// Rounds of the loop above.
const ROUNDS: usize = 4;

/// The value of `--deal`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DealRequest {
    servers: u32,
    /// `None`: as few as give an even load.
    partitions: Option<u32>,
}

/// Parses `SERVERS[:PARTITIONS]`.
pub(crate) fn deal_request(typed: &str) -> Result<DealRequest, String> {
    let mut numbers = typed.splitn(2, ':').map(|number| number.parse().ok());
    let request = match (numbers.next().flatten(), numbers.next()) {
        (Some(servers), partitions @ (None | Some(Some(_)))) => Some(DealRequest {
            servers,
            partitions: partitions.flatten(),
        }),
        _ => None,
    };
    let is_possible = |it: &DealRequest| {
        PartitionMap::fixed(it.partitions.unwrap_or(PARTITIONS_MAX), it.servers).is_ok()
    };
    request.filter(is_possible).ok_or_else(|| {
        format!(
            "allowed are 1 to {SERVERS_MAX} servers, and after a colon a power of two of partitions from that number to \
             {PARTITIONS_MAX}, like 4 or 4:64"
        )
    })
}

/// The map for a workload. `dedup_batch_size` is present if a request of so many operations gets each value only once.
///
/// The result is `p mod N` if that is even enough, or if the hot keys change during the run.
pub(crate) fn deal(
    spec: &Spec,
    dedup_batch_size: Option<usize>,
    request: DealRequest,
) -> PartitionMap {
    let servers = request.servers;
    let partitions = { request.partitions }.unwrap_or(PartitionMap::partitions_default(servers));
    let modulo = PartitionMap::fixed(partitions, servers).expect("checked by `deal_request`");
    let Some(model) = TrafficModel::new(spec, dedup_batch_size) else {
        return modulo;
    };
    let tried_max = (8 * servers.next_power_of_two()).clamp(PARTITIONS_TRIED_MAX, PARTITIONS_MAX);
    let counts = (0..=PARTITIONS_MAX.ilog2()).map(|power| 1 << power);
    let counts = counts.filter(|count| match request.partitions {
        Some(partitions) => *count == partitions,
        None => (servers..=tried_max).contains(count),
    });
    let owners = (0..partitions).map(|it| (it % servers) as usize).collect();
    let mut candidates = vec![rated(&model, Dealing::new(owners, servers as usize))];
    candidates.extend(counts.map(|count| even(&model, count as usize, servers as usize)));
    let least = candidates.iter().map(|it| it.0).fold(f64::MAX, f64::min);
    let chosen = candidates.iter().find(|it| it.0 <= TOLERANCE * least);
    let owners = chosen.expect("one is the least").1.owners().iter();
    let ownership = |&owner: &usize| Ownership {
        owner: owner as u32,
        epoch: 1,
    };
    PartitionMap::new(owners.map(ownership).collect()).expect("a power of two of partitions")
}

/// The best dealing of this many partitions, with the traffic of its busiest link.
fn even(model: &TrafficModel, partitions: usize, servers: usize) -> (f64, Dealing) {
    let even_shares = vec![1.0 / servers as f64; partitions];
    let mut dealing = Dealing::greedy(&model.traffic(&even_shares), servers);
    let mut best = rated(model, dealing.clone());
    for _ in 0..ROUNDS {
        dealing.improve(&traffic_under(model, &dealing));
        let next = rated(model, dealing.clone());
        if next.0 < best.0 {
            best = next;
        }
    }
    best
}

fn rated(model: &TrafficModel, dealing: Dealing) -> (f64, Dealing) {
    (dealing.peak(&traffic_under(model, &dealing)), dealing)
}

fn traffic_under(model: &TrafficModel, dealing: &Dealing) -> Vec<Traffic> {
    model.traffic(&dealing.owners_sums(&model.shares(dealing.owners().len())))
}

#[cfg(test)]
mod tests;
