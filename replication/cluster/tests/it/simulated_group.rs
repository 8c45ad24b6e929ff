//! A simulated Raft group, as servers see it, without its messages.

use batchkv_cluster::controller::MembershipStep;
use batchkv_consensus::{MemberStatus, Role, Status};
use std::collections::{BTreeMap, BTreeSet};

/// A Raft group without errors.
#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    pub(crate) voters: BTreeSet<u64>,
    pub(crate) learners: BTreeSet<u64>,
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    pub(crate) last: u64,
    pub(crate) caught_up: BTreeSet<u64>,
    /// Servers whose replicas have stopped by a fault, and have not ended yet.
    pub(crate) stopped: BTreeSet<u64>,
}

impl Group {
    pub(crate) fn status(&self, at: u64) -> Status {
        let mut status = Status::default();
        if self.stopped.contains(&at) {
            status.role = Role::Stopped;
            return status;
        }
        let members = self.voters.union(&self.learners);
        let is_member = self.voters.contains(&at) || self.learners.contains(&at);
        if !is_member {
            return status;
        }
        status.role = match self.leader {
            Some(leader) if leader == at => Role::Leader,
            _ => Role::Follower,
        };
        (status.term, status.leader, status.last) = (self.term, self.leader, self.last);
        let member = |id: &u64| MemberStatus {
            id: *id,
            address: "a:1".into(),
            voter: self.voters.contains(id),
            matched: self.caught_up.contains(id).then_some(self.last),
        };
        status.members = members.map(member).collect();
        status
    }

    pub(crate) fn has_majority<S>(&self, alive: &BTreeMap<u64, S>) -> bool {
        let remember = |id: &&u64| alive.contains_key(id) && !self.stopped.contains(id);
        let votes = self.voters.iter().filter(remember);
        self.voters.is_empty() || 2 * votes.count() > self.voters.len()
    }

    /// The replica on server `at` stops by a fault, unless the group would lose the majority that has its data.
    pub(crate) fn stop<S>(&mut self, at: u64, alive: &BTreeMap<u64, S>) {
        let is_new = self.stopped.insert(at);
        if is_new && !self.has_majority(alive) {
            self.stopped.remove(&at);
            return;
        }
        self.caught_up.remove(&at);
        self.leader = self.leader.filter(|leader| *leader != at);
    }

    /// Elects a live leader, if there can be one.
    pub(crate) fn elect<S>(&mut self, alive: &BTreeMap<u64, S>, draw: usize) {
        let fit = self
            .voters
            .iter()
            .filter(|id| alive.contains_key(id) && self.caught_up.contains(id));
        let fit: Vec<u64> = fit.copied().collect();
        if self
            .leader
            .is_none_or(|leader| !alive.contains_key(&leader))
            && !fit.is_empty()
        {
            self.term += 1;
            self.last += 1;
            self.leader = Some(fit[draw % fit.len()]);
        }
    }

    /// Completes the copies to its members, on the servers that run the group.
    pub(crate) fn catch_up(&mut self, running: impl Iterator<Item = u64>) {
        let is_member = |id: &u64| {
            (self.voters.contains(id) || self.learners.contains(id)) && !self.stopped.contains(id)
        };
        let there: Vec<u64> = running.filter(is_member).collect();
        self.caught_up.extend(there);
    }

    /// The leader transfers leadership.
    pub(crate) fn lead<S>(&mut self, to: u64, alive: &BTreeMap<u64, S>) {
        assert!(self.voters.contains(&to) && self.caught_up.contains(&to));
        self.term += 1;
        // A server that was recently reported as alive may be dead by now: then the group has no leader.
        self.leader = Some(to).filter(|to| alive.contains_key(to));
    }

    /// Bootstraps the group.
    pub(crate) fn found(&mut self, by: u64) {
        self.voters.insert(by);
        self.caught_up.insert(by);
        (self.leader, self.term) = (Some(by), 1);
    }

    /// The leader, on server `at`, executes a membership change.
    pub(crate) fn take<S>(&mut self, at: u64, step: MembershipStep, alive: &BTreeMap<u64, S>) {
        assert_eq!(self.leader, Some(at), "who leads takes the steps");
        self.last += 1;
        match step {
            MembershipStep::AddLearner { server, .. } => {
                assert!(!self.voters.contains(&server));
                self.learners.insert(server);
                self.caught_up.remove(&server);
            }
            MembershipStep::Promote {
                server, instead_of, ..
            } => {
                assert!(self.learners.remove(&server) && self.caught_up.contains(&server));
                self.voters.insert(server);
                instead_of.map(|gone| self.voters.remove(&gone));
            }
            MembershipStep::RemoveVoter { server, .. } => assert!(self.voters.remove(&server)),
            MembershipStep::RemoveLearner { server, .. } => assert!(self.learners.remove(&server)),
            MembershipStep::Lead { to, .. } => self.lead(to, alive),
        }
    }
}
