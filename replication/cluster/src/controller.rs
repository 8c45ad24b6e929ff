//! The controller: turns the wanted placement and the state of the groups into single membership changes.
//!
//! The controller is two pure functions. [`placements`] computes where partitions should be; the directory agrees on
//! the result. [`steps`] moves each group towards that, one membership change at a time:
//!
//! ```text
//!  learner -> copied -> voter; the same change removes the voter that it replaces -> the old one deletes its data
//!                         |
//!                         the leader transfers leadership first, if it is the one that leaves
//! ```
//!
//! 1. The controller is stateless. Both functions are called repeatedly, and a repeated step is the same step. So a
//!    controller that crashes or has stale information costs time, but no data: each group decides on its own steps.
//! 2. No step reduces a group's voters, with two exceptions: the group has more voters than wanted, or a voter's
//!    replica has stopped by a fault. Such a replica does not count until it has been copied again.
//! 3. At most [`COPIES_MAX`] partitions are copied to a server at a time, and at most as many from one.
//! 4. While moves are paused, no partition is placed elsewhere and no copy begins. Copies under way are finished.

use crate::directory::{Command, Directory};
use crate::limits::COPIES_MAX;
use crate::placement::{self, Move, Partition, ServerState};
use std::collections::{BTreeMap, BTreeSet};

/// A partition's group, as its leader reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupMembers {
    /// The leader's id; `None` when there is none, or none is known.
    pub leader: Option<u64>,
    /// Ids of the servers that vote.
    pub voters: Vec<u64>,
    /// Servers that the partition is being copied to.
    pub learners: Vec<Learner>,
    /// Servers whose replicas have stopped by a fault. They no longer follow the leader, and get no new copy before
    /// they have ended.
    pub stopped: Vec<u64>,
    /// Size of a copy, in bytes.
    pub bytes: u64,
}

/// A server that follows a group without a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Learner {
    /// Its id.
    pub server: u64,
    /// Whether its lag is small enough to become a voter.
    pub is_caught_up: bool,
}

/// A membership change to request from a partition's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipStep {
    /// Copy the partition to a server.
    AddLearner {
        /// The partition.
        partition: u32,
        /// The server.
        server: u64,
    },
    /// Make a learner a voter.
    Promote {
        /// The partition.
        partition: u32,
        /// The learner.
        server: u64,
        /// The voter that the same change removes; it then deletes its data.
        instead_of: Option<u64>,
    },
    /// Remove a surplus voter, which then deletes its data.
    RemoveVoter {
        /// The partition.
        partition: u32,
        /// The voter; never the leader.
        server: u64,
    },
    /// Remove an unwanted learner, which then deletes its data.
    RemoveLearner {
        /// The partition.
        partition: u32,
        /// The learner.
        server: u64,
    },
    /// Transfer leadership to a voter.
    Lead {
        /// The partition.
        partition: u32,
        /// The voter.
        to: u64,
    },
}

impl MembershipStep {
    /// The partition whose group takes the step.
    #[must_use]
    pub fn partition(&self) -> u32 {
        match *self {
            Self::AddLearner { partition, .. }
            | Self::Promote { partition, .. }
            | Self::RemoveVoter { partition, .. }
            | Self::RemoveLearner { partition, .. }
            | Self::Lead { partition, .. } => partition,
        }
    }
}

/// Commands that make the directory place partitions where they should be; none when nothing is to change. `groups` has
/// all partitions, in their order.
#[must_use]
pub fn placements(directory: &Directory, groups: &[GroupMembers]) -> Vec<Command> {
    let servers = directory.placement_servers();
    let partitions = wanted_partitions(directory, groups);
    let moves = placement::plan(&servers, &partitions, directory.replicas() as usize);
    let mut after: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    for one in moves {
        let (partition, from, to) = match one {
            Move::Add { partition, to } => (partition, None, Some(to)),
            Move::Replace {
                partition,
                from,
                to,
            } => (partition, Some(from), Some(to)),
            Move::Remove { partition, from } => (partition, Some(from), None),
            Move::Lead { .. } => continue,
        };
        let wanted = &partitions[partition as usize].replicas;
        let replicas = after.entry(partition).or_insert_with(|| wanted.clone());
        replicas.retain(|id| Some(*id) != from);
        replicas.extend(to);
    }
    // A partition without any placement always gets one.
    let is_due = |partition: &u32| {
        !directory.are_moves_paused() || partitions[*partition as usize].replicas.is_empty()
    };
    after.retain(|partition, _| is_due(partition));
    let place = |(partition, after): (u32, Vec<u64>)| Command::Place {
        partition,
        before: partitions[partition as usize].replicas.clone(),
        after,
    };
    after.into_iter().map(place).collect()
}

/// The next step of each group that differs from the directory's placement; none when no group differs. `groups` has
/// all partitions, in their order. No copy to an `absent` server begins, and copies under way to it are aborted. Absent
/// voters remain voters.
#[must_use]
pub fn steps(
    directory: &Directory,
    groups: &[GroupMembers],
    absent: &BTreeSet<u64>,
) -> Vec<MembershipStep> {
    let partitions = wanted_partitions(directory, groups);
    let servers = directory.placement_servers();
    let leaders = placement::lead(&servers, &partitions);
    let mut copies = CopiesUnderWay::under_way(groups, directory.are_moves_paused());
    let mut steps = Vec::new();
    for (((number, group), partition), preferred) in (0..).zip(groups).zip(&partitions).zip(leaders)
    {
        let Some(leader) = group.leader else {
            continue;
        };
        let partition = GroupView {
            number,
            leader,
            group,
            wanted: &partition.replicas,
            directory,
            absent,
            preferred,
        };
        steps.extend(partition.next(&mut copies));
    }
    steps
}

/// The wanted replicas in the form that placement takes: a replica on its way counts as present.
fn wanted_partitions(directory: &Directory, groups: &[GroupMembers]) -> Vec<Partition> {
    let seen = |(wanted, group): (&crate::directory::PartitionTarget, &GroupMembers)| Partition {
        replicas: wanted.replicas.clone(),
        leader: group.leader,
        bytes: group.bytes,
    };
    directory
        .partitions()
        .iter()
        .zip(groups)
        .map(seen)
        .collect()
}

/// Copies under way, by server.
struct CopiesUnderWay {
    are_paused: bool,
    into: BTreeMap<u64, usize>,
    from: BTreeMap<u64, usize>,
}

impl CopiesUnderWay {
    fn under_way(groups: &[GroupMembers], are_paused: bool) -> Self {
        let mut copies = Self {
            are_paused,
            into: BTreeMap::new(),
            from: BTreeMap::new(),
        };
        for group in groups {
            let copying = group.learners.iter().filter(|one| !one.is_caught_up);
            for (learner, leader) in copying.zip(group.leader) {
                copies.count(leader, learner.server);
            }
        }
        copies
    }

    fn count(&mut self, from: u64, to: u64) {
        *self.from.entry(from).or_default() += 1;
        *self.into.entry(to).or_default() += 1;
    }

    /// Whether one more copy is allowed; if so, it is counted.
    fn begin(&mut self, from: u64, to: u64) -> bool {
        let is_free = |copies: &BTreeMap<u64, usize>, server| {
            copies.get(server).is_none_or(|count| *count < COPIES_MAX)
        };
        let is_allowed = !self.are_paused && is_free(&self.from, &from) && is_free(&self.into, &to);
        if is_allowed {
            self.count(from, to);
        }
        is_allowed
    }
}

/// A group that has a leader, with its wanted state.
struct GroupView<'a> {
    number: u32,
    leader: u64,
    group: &'a GroupMembers,
    wanted: &'a [u64],
    directory: &'a Directory,
    absent: &'a BTreeSet<u64>,
    /// The server that should lead once the replicas are in place.
    preferred: Option<u64>,
}

impl GroupView<'_> {
    fn next(&self, copies: &mut CopiesUnderWay) -> Option<MembershipStep> {
        if self.wanted.is_empty() {
            return None;
        }
        let partition = self.number;
        let (voters, stopped) = (&self.group.voters, &self.group.stopped);
        let is_coming =
            |id: &&u64| !voters.contains(id) && !stopped.contains(id) && self.is_fit(**id);
        let coming: Vec<u64> = self.wanted.iter().filter(is_coming).copied().collect();
        let mut learners = self.group.learners.iter();
        if let Some(stray) = learners.find(|learner| !coming.contains(&learner.server)) {
            let server = stray.server;
            return Some(MembershipStep::RemoveLearner { partition, server });
        }
        let is_dead_weight = |id: &&u64| **id != self.leader && stopped.contains(id);
        if let Some(&server) = voters.iter().find(is_dead_weight) {
            return Some(MembershipStep::RemoveVoter { partition, server });
        }
        if let Some(learner) = self.group.learners.first() {
            return learner.is_caught_up.then(|| self.promote(learner.server));
        }
        if let Some(&server) = coming.first() {
            let begins = copies.begin(self.leader, server);
            return begins.then_some(MembershipStep::AddLearner { partition, server });
        }
        self.shrink().or_else(|| self.balance())
    }

    fn is_fit(&self, id: u64) -> bool {
        let server = self.directory.server(id);
        server.is_some_and(|server| server.state == ServerState::Up) && !self.absent.contains(&id)
    }

    /// Voters that should leave: gone servers first, the leader last.
    fn leaving(&self) -> Vec<u64> {
        let voters = self.group.voters.iter().copied();
        let mut leaving: Vec<u64> = voters.filter(|id| !self.wanted.contains(id)).collect();
        leaving.sort_by_key(|id| {
            let is_alive = self
                .directory
                .server(*id)
                .is_some_and(|server| server.state != ServerState::Gone);
            (*id == self.leader, is_alive)
        });
        leaving
    }

    /// A voter that stays and can become leader.
    fn next_leader(&self) -> Option<u64> {
        let stays = |id: &u64| {
            *id != self.leader
                && self.wanted.contains(id)
                && !self.group.stopped.contains(id)
                && self.is_fit(*id)
        };
        let preferred = self.preferred.filter(|id| self.group.voters.contains(id));
        let voters = self.group.voters.iter().copied();
        preferred.into_iter().chain(voters).find(stays)
    }

    fn promote(&self, server: u64) -> MembershipStep {
        let partition = self.number;
        let is_full = self.group.voters.len() >= self.wanted.len();
        let instead_of = self.leaving().first().copied().filter(|_| is_full);
        match (instead_of, self.next_leader()) {
            (Some(leader), Some(to)) if leader == self.leader => {
                MembershipStep::Lead { partition, to }
            }
            // No other voter can lead yet: the new one can, once it votes.
            (Some(leader), None) if leader == self.leader => MembershipStep::Promote {
                partition,
                server,
                instead_of: None,
            },
            _ => MembershipStep::Promote {
                partition,
                server,
                instead_of,
            },
        }
    }

    /// Removes surplus voters once all wanted servers vote.
    fn shrink(&self) -> Option<MembershipStep> {
        let partition = self.number;
        let server = *self.leaving().first()?;
        if self.group.voters.len() <= self.wanted.len() {
            return None;
        }
        if server == self.leader {
            return self
                .next_leader()
                .map(|to| MembershipStep::Lead { partition, to });
        }
        Some(MembershipStep::RemoveVoter { partition, server })
    }

    fn balance(&self) -> Option<MembershipStep> {
        let partition = self.number;
        let to = self.preferred.filter(|to| self.is_fit(*to))?;
        let is_due = to != self.leader && self.group.voters.contains(&to);
        is_due.then_some(MembershipStep::Lead { partition, to })
    }
}
