//! Detects whether a member leads as its group's only voter. Its applied state can then be read without a read index.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::{Entry, LogId, Membership, Vote};
use openraft::EntryPayload;

/// The term in which a member leads as its group's only voter and has applied every acknowledged entry. It can be read from
/// any thread. While it is set, no other member can acknowledge anything. Clones share the same value.
#[derive(Debug, Clone, Default)]
pub(crate) struct SingleVoterTerm(Arc<AtomicU64>);

impl SingleVoterTerm {
    /// Returns the term, if it is set. Terms of leaders begin with 1.
    pub(crate) fn term(&self) -> Option<u64> {
        let term = self.0.load(Ordering::Acquire);
        (term > 0).then_some(term)
    }

    fn set(&self, term: u64) {
        self.0.store(term, Ordering::Release);
    }
}

/// Keeps [`SingleVoterTerm`] correct while the log and the vote change:
///
/// 1. The term is cleared before the log has an entry, or the member casts a vote, that lets other members decide.
/// 2. The term is set when an entry of the member's own term is applied. All entries that earlier leaders acknowledged are
///    then applied, too. Entries that the log had when the group started here may have been acknowledged before the restart.
#[derive(Debug)]
pub(crate) struct SingleVoter {
    node: u64,
    term: SingleVoterTerm,
    /// The term cannot be set before this entry is applied.
    not_before: Cell<u64>,
}

impl SingleVoter {
    pub(crate) fn new(node: u64, term: SingleVoterTerm, last: Option<LogId>) -> Self {
        Self {
            node,
            term,
            not_before: Cell::new(last.map_or(0, |id| id.index)),
        }
    }

    /// Called before `vote` takes effect.
    pub(crate) fn votes(&self, vote: &Vote) {
        let leader = &vote.leader_id;
        if leader.voted_for != self.node || Some(leader.term) != self.term.term() {
            self.term.set(0);
        }
    }

    /// Called before `entries` are added to the log.
    pub(crate) fn appends(&self, entries: &[Entry]) {
        for entry in entries {
            if let EntryPayload::Membership(members) = &entry.payload
                && !self.is_only_voter(members)
            {
                self.not_before.set(entry.log_id.index);
                self.term.set(0);
            }
        }
    }

    /// Called when all entries up to `last` are applied; `members` is the membership at that entry.
    pub(crate) fn applied(&self, vote: Option<Vote>, last: LogId, members: &Membership) {
        let term = last.leader_id.term;
        let is_own =
            |vote: Vote| (vote.leader_id.voted_for, vote.leader_id.term) == (self.node, term);
        if self.term.term() != Some(term)
            && vote.is_some_and(is_own)
            && last.index >= self.not_before.get()
            && self.is_only_voter(members)
        {
            self.term.set(term);
        }
    }

    fn is_only_voter(&self, members: &Membership) -> bool {
        let mut sets = members.get_joint_config().iter();
        !members.get_joint_config().is_empty()
            && sets.all(|voters| voters.len() == 1 && voters.contains(&self.node))
    }
}
