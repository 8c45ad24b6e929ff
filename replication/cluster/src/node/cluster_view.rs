//! A server's view of the cluster, and the facts that all decisions derive from it: which servers are alive, and which lead.

use super::peer_liveness::PeerLiveness;
use crate::controller::GroupMembers;
use crate::directory::{Directory, PartitionTarget};
use crate::gossip::{LeaderReport, LocalReplica};
use crate::limits::CAUGHT_UP_ENTRIES;
use crate::placement::ServerState;
use batchkv_consensus::{Role, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A server's view of the cluster at one moment.
#[derive(Debug)]
pub struct ClusterView<'a> {
    /// The server's id.
    pub me: u64,
    /// The server's copy of the directory.
    pub directory: &'a Directory,
    /// The gossip received from the other servers.
    pub peers: &'a PeerLiveness,
    /// The current time, by this server's monotonic clock.
    pub now: Duration,
    /// How long a server must be silent before it is presumed dead.
    pub dead_after: Duration,
    /// The groups that run on this server, or have stopped here by a fault, by partition.
    pub groups: &'a BTreeMap<u32, LocalReplica>,
    /// Status of the directory's group.
    pub directory_group: &'a Status,
    /// Partitions whose groups this server has created, with their incarnations.
    pub bootstrapped: &'a BTreeSet<(u32, u64)>,
}

/// A group's last known leader, and its report about the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KnownLeader {
    /// The leader's id.
    pub(crate) leader: u64,
    /// The leader's report.
    pub(crate) led: LeaderReport,
}

impl ClusterView<'_> {
    pub(super) fn is_gone(&self, server: u64) -> bool {
        let known = self.directory.server(server);
        known.is_none_or(|server| server.state == ServerState::Gone)
    }

    /// The leader of each partition, by the highest term that any server claims in the partition's present incarnation.
    /// The list has all partitions, in their order.
    #[must_use]
    pub(crate) fn known_leaders(&self) -> Vec<Option<KnownLeader>> {
        let partitions = self.directory.partitions();
        let mut known: Vec<Option<KnownLeader>> = vec![None; partitions.len()];
        let mut receive = |leader, led: &LeaderReport| {
            let number = led.partition as usize;
            let is_present = |wanted: &PartitionTarget| wanted.incarnation == led.incarnation;
            if partitions.get(number).is_some_and(is_present) {
                let known = &mut known[number];
                if known.as_ref().is_none_or(|old| old.led.term <= led.term) {
                    let led = led.clone();
                    *known = Some(KnownLeader { leader, led });
                }
            }
        };
        self.peers
            .leader_reports()
            .for_each(|(leader, led)| receive(leader, led));
        for (partition, local) in self.groups {
            if let Some(led) = LeaderReport::of(*partition, local) {
                receive(self.me, &led);
            }
        }
        known
    }

    /// The leader, unless it is silent or has no contact with a majority.
    pub(super) fn present_leader(&self, known: &KnownLeader) -> Option<u64> {
        let leads = self.is_alive(known.leader) && !known.led.is_alone;
        leads.then_some(known.leader)
    }

    /// The groups in the form that the controller takes. A leader that no member can follow counts as none.
    pub(super) fn controlled(&self, known_leaders: &[Option<KnownLeader>]) -> Vec<GroupMembers> {
        let group = |known: &Option<KnownLeader>| match known {
            Some(known) => GroupMembers {
                leader: self.present_leader(known),
                stopped: self.stopped(known.led.partition),
                ..known.led.group(known.leader)
            },
            None => GroupMembers::default(),
        };
        known_leaders.iter().map(group).collect()
    }

    /// The servers whose replica of a partition has stopped by a fault. They include a server that is no longer a
    /// member, until its replica has ended: if it became a member earlier, it would be removed again.
    fn stopped(&self, partition: u32) -> Vec<u64> {
        let servers = self.directory.servers().iter().map(|server| server.id);
        servers
            .filter(|server| self.has_stopped(*server, partition))
            .collect()
    }

    pub(super) fn has_stopped(&self, server: u64, partition: u32) -> bool {
        match server == self.me {
            true => self.groups.get(&partition).is_some_and(has_stopped),
            false => {
                let message = self.peers.message(server);
                message.is_some_and(|message| message.stopped.contains(&partition))
            }
        }
    }

    pub(super) fn is_alive(&self, server: u64) -> bool {
        server == self.me || self.peers.is_alive(server, self.now)
    }

    /// Whether a server can be given a partition or a leadership.
    pub(super) fn is_fit(&self, server: u64) -> bool {
        let message = self.peers.message(server);
        self.is_alive(server) && !message.is_some_and(|message| message.declines_leadership)
    }
}

/// Whether a group on this server has stopped by a fault.
pub(super) fn has_stopped(local: &LocalReplica) -> bool {
    local.status.role == Role::Stopped
}

/// Whether a member lacks only a few entries of its leader's log. `status` is the leader's.
pub(super) fn is_caught_up(server: u64, status: &Status) -> bool {
    let member = status.members.iter().find(|member| member.id == server);
    let matched = member.and_then(|member| member.matched);
    matched.is_some_and(|at| at + CAUGHT_UP_ENTRIES >= status.last)
}
