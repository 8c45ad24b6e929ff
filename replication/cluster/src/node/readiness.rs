//! Readiness: whether a server has caught up since its start, so that the next server may be stopped.
//!
//! 1. A server is ready when it votes in the group of each partition that the directory places on it, and has applied
//!    its leaders' entries. No further partition may be due for it. It stays ready, whatever other servers do later.
//! 2. A server that joined also waits until the dead servers whose replicas are replaced have left all groups. Each of
//!    them still counts towards the majority. This wait has a time limit.
//! 3. No server waits forever: the wait for a partition without a majority of its voters has a time limit, too. So
//!    servers can be started one after the other, each when the previous one is ready.
//! 4. The exception is a server whose peers have another version of the protocol: it is not ready without a majority of
//!    the servers. A rolling upgrade therefore stops at its first server, while the others still serve.

use super::cluster_view::{ClusterView, KnownLeader};
use crate::controller::placements;
use crate::directory::{Command, PartitionTarget};
use crate::limits::CAUGHT_UP_ENTRIES;
use crate::placement::ServerState;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long after its start a server waits for a partition without a majority.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after its start a server that hears no other one waits for the results of its first handshakes.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum wait for the replacement of dead servers, which are presumed dead only after `dead_after`.
const REPLACEMENT_TIMEOUT_MAX: Duration = Duration::from_secs(60);

impl ClusterView<'_> {
    /// Whether this server has all the data that it should hold. `has_joined`: the server joined since its start, so it
    /// started without data. `now` counts from the server's start.
    #[must_use]
    pub fn is_ready(&self, has_joined: bool) -> bool {
        let me = self.directory.server(self.me);
        let serves = |state| matches!(state, ServerState::Up | ServerState::Draining);
        if !me.is_some_and(|me| serves(me.state)) || !self.has_newest_directory() {
            return false;
        }
        let known = self.known_leaders();
        let partitions = (0..).zip(self.directory.partitions()).zip(&known);
        let mut partitions =
            partitions.map(|((number, wanted), known)| (number, wanted, known.as_ref()));
        partitions.all(|(number, wanted, known)| {
            self.has_replica(number, wanted, known) || self.lacks_majority(number)
        }) && (self.has_directory_leader() || self.now > MAJORITY_TIMEOUT)
            && self.may_serve()
            && !self.has_pending_placements(&known)
            && (!has_joined
                || self.is_replacement_complete()
                || self.now > self.replacement_timeout())
    }

    /// Whether the server hears a majority of the servers, or else has no sign that they refuse its version.
    pub(super) fn may_serve(&self) -> bool {
        let servers = self.directory.servers().iter().map(|server| server.id);
        let servers: Vec<u64> = servers.filter(|id| !self.is_gone(*id)).collect();
        let alive = servers.iter().filter(|id| self.is_alive(**id)).count();
        let is_refused = self.peers.has_met_other_version.load(Ordering::Relaxed);
        2 * alive > servers.len() || !is_refused && self.now >= CONTACT_TIMEOUT
    }

    /// Whether the directory has a live leader: without one no server can join.
    fn has_directory_leader(&self) -> bool {
        let leader = self.directory_group.leader;
        leader.is_some_and(|leader| self.is_alive(leader))
    }

    fn has_newest_directory(&self) -> bool {
        let mut others = self.directory.servers().iter();
        others.all(|other| {
            let message = self.peers.message(other.id);
            !self.is_alive(other.id)
                || message.is_none_or(|message| message.directory <= self.directory.version())
        })
    }

    /// Whether this server's replica of a partition votes and is as new as the leader's, or no replica is wanted here.
    fn has_replica(
        &self,
        partition: u32,
        wanted: &PartitionTarget,
        known: Option<&KnownLeader>,
    ) -> bool {
        if !wanted.replicas.contains(&self.me) {
            return !wanted.replicas.is_empty();
        }
        let leader = known.filter(|known| self.present_leader(known).is_some());
        let (Some(leader), Some(local)) = (leader, self.groups.get(&partition)) else {
            return false;
        };
        let is_applied = local.status.applied + CAUGHT_UP_ENTRIES >= leader.led.last;
        match leader.led.member(self.me) {
            Some(member) => {
                let has_log = leader.leader == self.me || member.is_caught_up();
                member.votes && has_log && is_applied
            }
            // No copy begins while moves are paused.
            None => self.directory.are_moves_paused(),
        }
    }

    /// Whether too few of a partition's voters are alive, which this server cannot change.
    fn lacks_majority(&self, partition: u32) -> bool {
        let voters = self.voters_of(partition);
        let contact = voters.iter().filter(|id| self.is_alive(**id)).count();
        !voters.is_empty() && 2 * contact <= voters.len() && self.now > MAJORITY_TIMEOUT
    }

    /// Whether placement has further partitions for this server.
    fn has_pending_placements(&self, known: &[Option<KnownLeader>]) -> bool {
        let placed = placements(self.directory, &self.controlled(known));
        placed.iter().any(|command| match command {
            Command::Place { before, after, .. } => {
                after.contains(&self.me) && !before.contains(&self.me)
            }
            _ => false,
        })
    }

    /// Whether all servers that died before this one joined have been dropped, and the directory has enough voters.
    fn is_replacement_complete(&self) -> bool {
        let mut servers = self.directory.servers().iter();
        servers.all(|server| server.id == self.me || self.peers.message(server.id).is_some())
            && self.has_voters()
    }

    fn replacement_timeout(&self) -> Duration {
        let time_limit = 2 * self.dead_after + MAJORITY_TIMEOUT;
        time_limit.min(REPLACEMENT_TIMEOUT_MAX)
    }

    /// Whether the directory has as many voters as wanted.
    pub(super) fn has_voters(&self) -> bool {
        let voters = self.directory_group.voters();
        voters.filter(|id| self.stays(*id)).count() >= self.wanted_voters()
    }
}
