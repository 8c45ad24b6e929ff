//! Placement: computes which servers should hold and lead which partitions. It is a pure function of the current state.
//!
//! [`plan`] finds the placement that is, in this order of priority,
//!
//! 1. complete: each partition has the wanted number of replicas, on different servers that are up,
//! 2. spread: as few replicas of a partition as possible are on the same machine,
//! 3. even: the replica counts of any two servers differ by at most one, as far as 1 and 2 allow,
//! 4. near: the move from the current placement copies the least data.
//!
//! It then assigns the leaders, again evenly and with as few transfers as possible. Both are minimum-cost flows. A unit
//! of flow is a replica that a partition must have:
//!
//! ```text
//!         wanted             the k-th costs            one           the k-th costs
//! source --------> partition ---------------> machine -----> server ----------------> sink
//!                              2k - 1 (spread)        its bytes,      2k - 1 (even)
//!                                                     if it is moved
//! ```
//!
//! A sum of squares is smallest when all terms are equal, so these edge costs spread replicas evenly. An optimal
//! placement costs nothing to keep, so the plan for it is empty. Every server plans ten times a second, so an optimal
//! placement is detected before any flow is computed. Ties are broken by a hash of partition and server. So the
//! partitions of one server have their other replicas on many different servers.
//!
//! No serving replica is removed before its replacement is ready. A draining server remains a member of the partition's
//! group until another server can replace it. A gone server does not serve, and only makes a majority harder to reach.
//! It is removed at once if no server can replace it.

mod min_cost_flow;

use self::min_cost_flow::{Cost, FlowNetwork, SINK, SOURCE};
use std::collections::{BTreeMap, BTreeSet};
use wincode::{SchemaRead, SchemaWrite};

/// Fixed cost of a move, in addition to the partition's bytes: a snapshot and four membership changes, expressed as the
/// bytes that could be copied in the same time.
const MOVE_BYTES: i64 = 1 << 20;

/// The parts of a cost that rise with each replica on the same machine, and on the same server.
const SPREAD: usize = 0;
const EVEN: usize = 1;

/// A server's state, which decides whether it may get partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum ServerState {
    /// The server has an id but is not ready yet: it gets no partitions.
    Joining,
    /// The server holds and leads partitions.
    Up,
    /// The server serves its partitions until others hold them, and gets no new ones.
    Draining,
    /// The server is dead or was removed. It is dropped when no partition has it, and never returns under its id after
    /// that.
    Gone,
}

/// A server, in the form that placement takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Server {
    /// Its node id.
    pub id: u64,
    /// Equal for servers that fail together.
    pub machine: u64,
    /// Whether it may hold anything.
    pub state: ServerState,
}

/// The current state of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partition {
    /// Ids of the servers that hold it, according to the members of its group.
    pub replicas: Vec<u64>,
    /// The leader's id, if it is known.
    pub leader: Option<u64>,
    /// Size of a copy, in bytes.
    pub bytes: u64,
}

/// One step towards a better placement. The steps of a plan can be taken one by one, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// Adds a replica.
    Add {
        /// Of this partition.
        partition: u32,
        /// On this server.
        to: u64,
    },
    /// Replaces a replica; the old one leaves when the new one is a member.
    Replace {
        /// Of this partition.
        partition: u32,
        /// The server that leaves.
        from: u64,
        /// The server that is added.
        to: u64,
    },
    /// Removes a surplus replica.
    Remove {
        /// Of this partition.
        partition: u32,
        /// From this server.
        from: u64,
    },
    /// Transfers leadership.
    Lead {
        /// Of this partition.
        partition: u32,
        /// To this replica.
        to: u64,
    },
}

/// The servers that should hold and lead a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// Ids of servers that are up, rising; fewer than wanted if there are not enough servers.
    pub replicas: Vec<u64>,
    /// One of the replicas; `None` when there is none.
    pub leader: Option<u64>,
}

/// The moves to the best placement with `wanted` replicas for each partition; none if the current placement is optimal.
#[must_use]
pub fn plan(servers: &[Server], partitions: &[Partition], wanted: usize) -> Vec<Move> {
    let assignments = assign(servers, partitions, wanted);
    let states: BTreeMap<u64, ServerState> = servers
        .iter()
        .map(|server| (server.id, server.state))
        .collect();
    let (mut moves, mut transfers) = (Vec::new(), Vec::new());
    for ((number, partition), assignment) in (0..).zip(partitions).zip(&assignments) {
        replica_moves(number, partition, assignment, wanted, &states, &mut moves);
        if partition.leader.is_some()
            && partition.leader != assignment.leader
            && let Some(to) = assignment.leader
        {
            transfers.push(Move::Lead {
                partition: number,
                to,
            });
        }
    }
    moves.extend(transfers);
    moves
}

/// The servers that should hold and lead each partition. For partitions without replicas this is the first placement.
#[must_use]
pub fn assign(servers: &[Server], partitions: &[Partition], wanted: usize) -> Vec<Assignment> {
    let up = up(servers);
    let replicas = replicas(&up, partitions, wanted);
    let leaders = leaders(&up, partitions, &replicas);
    replicas
        .into_iter()
        .zip(leaders)
        .map(|(replicas, leader)| Assignment { replicas, leader })
        .collect()
}

/// The servers that are up, by id.
fn up(servers: &[Server]) -> Vec<Server> {
    let up = servers.iter().copied();
    let mut up: Vec<Server> = up
        .filter(|server| server.state == ServerState::Up)
        .collect();
    up.sort_by_key(|server| server.id);
    up
}

/// The preferred leader of each partition among its current replicas; only servers that are up.
#[must_use]
pub fn lead(servers: &[Server], partitions: &[Partition]) -> Vec<Option<u64>> {
    let up = up(servers);
    let is_up = |id: &u64| up.iter().any(|server| server.id == *id);
    let held = partitions.iter().map(|partition| {
        let replicas = partition.replicas.iter().copied();
        replicas.filter(is_up).collect()
    });
    let held: Vec<Vec<u64>> = held.collect();
    leaders(&up, partitions, &held)
}

/// The moves from the current replicas to the assignment. No move leaves a partition fewer replicas than it had, or
/// than wanted.
fn replica_moves(
    number: u32,
    partition: &Partition,
    assignment: &Assignment,
    wanted: usize,
    states: &BTreeMap<u64, ServerState>,
    moves: &mut Vec<Move>,
) {
    let coming = assignment
        .replicas
        .iter()
        .filter(|id| !partition.replicas.contains(id));
    let mut leaving: Vec<u64> = partition
        .replicas
        .iter()
        .copied()
        .filter(|id| !assignment.replicas.contains(id))
        .collect();
    // The last ones are replaced first: gone servers, then draining ones.
    leaving.sort_by_key(|id| match states.get(id) {
        Some(ServerState::Up | ServerState::Joining) => 0,
        Some(ServerState::Draining) => 1,
        Some(ServerState::Gone) | None => 2,
    });
    let mut members = partition.replicas.len();
    for &to in coming {
        match leaving.pop() {
            Some(from) if members >= wanted => moves.push(Move::Replace {
                partition: number,
                from,
                to,
            }),
            other => {
                leaving.extend(other);
                members += 1;
                moves.push(Move::Add {
                    partition: number,
                    to,
                });
            }
        }
    }
    let is_anyone_coming = states.values().any(|it| *it == ServerState::Joining);
    let is_gone = |id: &u64| matches!(states.get(id), Some(ServerState::Gone) | None);
    while let Some(from) = leaving.pop() {
        let is_dispensable = is_gone(&from) && !is_anyone_coming && !assignment.replicas.is_empty();
        if members <= wanted && !is_dispensable {
            break;
        }
        members -= 1;
        moves.push(Move::Remove {
            partition: number,
            from,
        });
    }
}

/// The flow edge of each candidate, by server.
type Candidates = Vec<(u64, usize)>;

fn replicas(up: &[Server], partitions: &[Partition], wanted: usize) -> Vec<Vec<u64>> {
    let copies = wanted.min(up.len());
    let kept = kept_replicas(up, partitions, copies);
    kept.unwrap_or_else(|| best_replicas(up, partitions, copies))
}

/// The current replicas if they are optimal: complete, on different machines or all on the only machine, and even.
/// Every other placement would move data.
fn kept_replicas(up: &[Server], partitions: &[Partition], copies: usize) -> Option<Vec<Vec<u64>>> {
    let machine_of: BTreeMap<u64, u64> = { up.iter() }.map(|it| (it.id, it.machine)).collect();
    let machines: BTreeSet<&u64> = machine_of.values().collect();
    let apart = if machines.len() == 1 { 1 } else { copies };
    let kept = partitions.iter().map(|partition| {
        let mut replicas = partition.replicas.clone();
        replicas.sort_unstable();
        let on: Option<BTreeSet<&u64>> = replicas.iter().map(|id| machine_of.get(id)).collect();
        let is_good = replicas.len() == copies && on.is_some_and(|on| on.len() == apart);
        is_good.then_some(replicas)
    });
    let kept: Vec<Vec<u64>> = kept.collect::<Option<_>>()?;
    are_even(up, kept.iter().flatten()).then_some(kept)
}

/// Whether the counts of any two servers differ by at most one.
fn are_even<'a>(up: &[Server], ids: impl Iterator<Item = &'a u64>) -> bool {
    let mut counts: BTreeMap<u64, usize> = up.iter().map(|server| (server.id, 0)).collect();
    for id in ids {
        *counts.entry(*id).or_default() += 1;
    }
    let (least, most) = (counts.values().min(), counts.values().max());
    most.unwrap_or(&0) - least.unwrap_or(&0) <= 1
}

fn best_replicas(up: &[Server], partitions: &[Partition], copies: usize) -> Vec<Vec<u64>> {
    let mut machines: BTreeMap<u64, usize> = BTreeMap::new();
    let mut network = FlowNetwork::new();
    let nodes = even_servers(&mut network, up, partitions.len());
    for server in up {
        *machines.entry(server.machine).or_default() += 1;
    }
    let mut candidates = Vec::new();
    for (number, partition) in (0..).zip(partitions) {
        let node = network.node();
        network.edge(SOURCE, node, copies, Cost::default());
        let pairs: BTreeMap<u64, usize> = machines
            .keys()
            .map(|machine| (*machine, network.node()))
            .collect();
        for (machine, pair) in &pairs {
            network.rising_edge(node, *pair, machines[machine].min(copies), SPREAD);
        }
        let edges = up.iter().zip(&nodes).map(|(server, node)| {
            let is_here = partition.replicas.contains(&server.id);
            let cost = cost_of(is_here, partition.bytes, number, server.id);
            let edge = network.edge(pairs[&server.machine], *node, 1, cost);
            (server.id, edge)
        });
        candidates.push(edges.collect::<Candidates>());
    }
    network.fill();
    candidates
        .iter()
        .map(|candidates| chosen(&network, candidates).collect())
        .collect()
}

fn leaders(up: &[Server], partitions: &[Partition], replicas: &[Vec<u64>]) -> Vec<Option<u64>> {
    let held = { partitions.iter().zip(replicas) }
        .map(|(partition, replicas)| partition.leader.filter(|leader| replicas.contains(leader)));
    let kept: Option<Vec<u64>> = held.collect();
    match kept.filter(|kept| are_even(up, kept.iter())) {
        Some(kept) => kept.into_iter().map(Some).collect(),
        None => best_leaders(up, partitions, replicas),
    }
}

fn best_leaders(
    up: &[Server],
    partitions: &[Partition],
    replicas: &[Vec<u64>],
) -> Vec<Option<u64>> {
    let mut network = FlowNetwork::new();
    let nodes = even_servers(&mut network, up, partitions.len());
    let mut candidates = Vec::new();
    for ((number, partition), replicas) in (0..).zip(partitions).zip(replicas) {
        let node = network.node();
        network.edge(SOURCE, node, 1, Cost::default());
        let holders = up.iter().zip(&nodes);
        let holders = holders.filter(|(server, _)| replicas.contains(&server.id));
        let edges = holders.map(|(server, holder)| {
            let leads = partition.leader == Some(server.id);
            let cost = cost_of(leads, 0, number, server.id);
            (server.id, network.edge(node, *holder, 1, cost))
        });
        candidates.push(edges.collect::<Candidates>());
    }
    network.fill();
    candidates
        .iter()
        .map(|candidates| chosen(&network, candidates).next())
        .collect()
}

/// Adds a node for each server; each further unit through a node costs more than the one before.
fn even_servers(network: &mut FlowNetwork, up: &[Server], units_max: usize) -> Vec<usize> {
    let mut add = |_| {
        let node = network.node();
        network.rising_edge(node, SINK, units_max, EVEN);
        node
    };
    up.iter().map(&mut add).collect()
}

/// The cost of placing partition `number` on `server`.
fn cost_of(is_here: bool, bytes: u64, number: u32, server: u64) -> Cost {
    let moved = if is_here {
        0
    } else {
        // The sum over all partitions stays far below the type's maximum.
        MOVE_BYTES + i64::try_from(bytes).unwrap_or(i64::MAX).min(1 << 48)
    };
    let drawn = [server.to_le_bytes(), u64::from(number).to_le_bytes()].concat();
    let draw = batchkv_protocol::key_placement(&drawn) as u16;
    Cost([0, 0, moved, i64::from(draw)])
}

fn chosen<'a>(
    network: &'a FlowNetwork,
    candidates: &'a Candidates,
) -> impl Iterator<Item = u64> + 'a {
    candidates
        .iter()
        .filter(|(_, edge)| network.flow(*edge) > 0)
        .map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// The shortcut for optimal placements gives the same result as the flows.
        #[test]
        fn an_optimal_plan_is_found(
            servers in 1..9_u64,
            machines in 1..9_u64,
            held in prop::collection::vec(0..u64::MAX, 1..12),
            copies in 1..4_usize,
        ) {
            let server = |id| Server { id, machine: id % machines, state: ServerState::Up };
            let up: Vec<Server> = (1..=servers).map(server).collect();
            let copies = copies.min(up.len());
            let partition = |drawn: &u64| Partition {
                replicas: (0..copies as u64).map(|copy| 1 + (drawn + copy) % servers).collect(),
                leader: Some(1 + drawn % servers),
                bytes: drawn % 1000,
            };
            let drawn: Vec<Partition> = held.iter().map(partition).collect();
            // Random placements are seldom even; a placement that was computed before usually is.
            let chosen = assign(&up, &drawn, copies).into_iter().zip(&drawn);
            let chosen = chosen.map(|(Assignment { replicas, leader }, before)| Partition {
                replicas,
                leader,
                bytes: before.bytes,
            });
            for partitions in [chosen.collect(), drawn.clone()] {
                let best = best_replicas(&up, &partitions, copies);
                if let Some(kept) = kept_replicas(&up, &partitions, copies) {
                    prop_assert_eq!(&kept, &best);
                }
                prop_assert_eq!(
                    leaders(&up, &partitions, &best),
                    best_leaders(&up, &partitions, &best)
                );
            }
        }
    }
}
