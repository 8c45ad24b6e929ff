//! Chooses the voters of the directory's group. All servers are members of the group, but only a few vote.
//!
//! 1. A voter that drains or is gone is replaced by a server that stays, as soon as one has caught up.
//! 2. If no server can replace it, it is removed without replacement, but only while a majority of the remaining voters
//!    is alive.
//! 3. A leader that drains or is gone transfers leadership first.

use super::cluster_view::{ClusterView, is_caught_up};
use crate::placement::ServerState;
use std::collections::BTreeSet;

/// Number of voters in a cluster of at least as many servers. Smaller clusters have up to 3.
const VOTERS_MAX: usize = 5;

/// A membership change of the directory's group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirectoryChange {
    /// Copy the directory to a server.
    Add {
        /// Its id.
        server: u64,
        /// Its address for other servers.
        address: String,
    },
    /// Make these servers the voters.
    Vote(BTreeSet<u64>),
    /// Remove a gone server from the group.
    Remove(u64),
    /// Transfer leadership to a voter that stays.
    Lead(u64),
}

impl ClusterView<'_> {
    /// The next membership change of the directory's group, which its leader makes. A gone server follows the directory
    /// as long as it is alive.
    pub(super) fn members(&self) -> Option<DirectoryChange> {
        if let Some(next_leader) = self.next_leader().filter(|_| !self.stays(self.me)) {
            return Some(DirectoryChange::Lead(next_leader));
        }
        if self.directory_group.changing || self.is_gone(self.me) {
            return None;
        }
        let mut servers = self.directory.servers().iter();
        let is_member = |id| self.directory_group.members.iter().any(|it| it.id == id);
        if let Some(server) = servers.find(|it| self.follows(it.id) && !is_member(it.id)) {
            return Some(DirectoryChange::Add {
                server: server.id,
                address: server.arrival.peer_address.clone(),
            });
        }
        let voters = self
            .voters_with_replacement()
            .or_else(|| self.voters_without_leaving());
        voters
            .map(DirectoryChange::Vote)
            .or_else(|| self.obsolete_learner())
    }

    /// The voters with one new server, which replaces a leaving one if there is any.
    fn voters_with_replacement(&self) -> Option<BTreeSet<u64>> {
        let group = self.directory_group;
        let mut voters: BTreeSet<u64> = group.voters().collect();
        let leaving = self.leaving(&voters);
        // A draining leader needs a voter to transfer leadership to.
        let staying = voters.iter().filter(|id| self.stays(**id)).count();
        if leaving.is_none() && staying >= self.wanted_voters() {
            return None;
        }
        let mut learners = group.members.iter().filter(|member| !member.voter);
        let is_fit =
            |id| self.stays(id) && self.is_fit(id) && is_caught_up(id, self.directory_group);
        let newcomer = learners.find(|member| is_fit(member.id))?;
        leaving.map(|leaving| voters.remove(&leaving));
        voters.insert(newcomer.id);
        // A new cluster goes from one voter to three: with two, the death of either would end it.
        if voters.len() == 2 && self.is_founding() && self.peers.cofounders >= 2 {
            voters.insert(learners.find(|member| is_fit(member.id))?.id);
        }
        Some(voters)
    }

    /// The voters without the leaving ones, if no replacement is available.
    fn voters_without_leaving(&self) -> Option<BTreeSet<u64>> {
        let mut voters: BTreeSet<u64> = self.directory_group.voters().collect();
        self.leaving(&voters)?;
        let comes = |id| self.stays(id) && self.is_fit(id) && !voters.contains(&id);
        let is_replaced_soon = { self.directory.servers().iter() }.any(|server| comes(server.id));
        if is_replaced_soon {
            return None;
        }
        voters.retain(|id| self.stays(*id));
        let contact = voters.iter().filter(|id| self.is_alive(**id)).count();
        (voters.contains(&self.me) && 2 * contact > voters.len()).then_some(voters)
    }

    /// A learner that is gone and silent.
    fn obsolete_learner(&self) -> Option<DirectoryChange> {
        let members = self.directory_group.members.iter();
        let mut learners = members.filter(|member| !member.voter);
        let obsolete_learner = learners.find(|member| !self.follows(member.id));
        obsolete_learner.map(|member| DirectoryChange::Remove(member.id))
    }

    /// A voter other than the leader that does not stay; gone servers first.
    fn leaving(&self, voters: &BTreeSet<u64>) -> Option<u64> {
        let others = voters.iter().copied().filter(|id| *id != self.me);
        let leaving = others.filter(|id| !self.stays(*id));
        leaving.max_by_key(|id| self.is_gone(*id))
    }

    pub(super) fn wanted_voters(&self) -> usize {
        let servers = self.directory.servers().iter();
        match servers.filter(|server| self.stays(server.id)).count() {
            servers if servers >= VOTERS_MAX => VOTERS_MAX,
            servers => servers.min(3),
        }
    }

    /// Another voter that can take over leadership of the directory.
    fn next_leader(&self) -> Option<u64> {
        let group = self.directory_group;
        let is_successor = |id: &u64| {
            self.stays(*id) && *id != self.me && self.is_fit(*id) && is_caught_up(*id, group)
        };
        group.voters().find(is_successor)
    }

    fn follows(&self, server: u64) -> bool {
        !self.is_gone(server) || self.is_alive(server)
    }

    /// Whether a server neither drains nor is gone.
    pub(super) fn stays(&self, server: u64) -> bool {
        let known = self.directory.server(server);
        known.is_some_and(|it| matches!(it.state, ServerState::Joining | ServerState::Up))
    }
}
