//! What a member reports to a poll, and the state that it keeps for that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use openraft::EntryPayload;

use crate::types::{Entry, LogId, Membership, Vote};

/// The state of one member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) vote: Vote,
    /// The last entry that it knows to be committed.
    pub(crate) committed: Option<LogId>,
    /// Whether it leads, and `committed` covers all that was committed before its term or its restart.
    pub(crate) is_current_leader: bool,
    /// The sets of voters of its applied membership, and of each later one in its log.
    pub(crate) voters: Arc<[BTreeSet<u64>]>,
}

/// Follows a member's log, so that a report needs no call to openraft.
#[derive(Debug)]
pub(crate) struct Reporter {
    node: u64,
    /// The log's last entry at the start. It may have been acknowledged before a restart.
    recovered: Option<LogId>,
    /// The highest commit index that this member has sent to another.
    announced: Cell<Option<LogId>>,
    /// The applied membership and all later ones, each with the index from which the log has it.
    memberships: RefCell<Vec<(u64, Vec<BTreeSet<u64>>)>>,
    voters: RefCell<Arc<[BTreeSet<u64>]>>,
}

impl Reporter {
    pub(crate) fn new(node: u64, recovered: Option<LogId>, applied: &Membership) -> Self {
        let sets = applied.get_joint_config();
        Self {
            node,
            recovered,
            announced: Cell::default(),
            memberships: RefCell::new(vec![(0, sets.clone())]),
            voters: RefCell::new(sets[..].into()),
        }
    }

    pub(crate) fn report(&self, vote: Vote, committed: Option<LogId>) -> Report {
        let committed = committed.max(self.announced.get());
        let is_current = committed.is_some_and(|id| id.leader_id.term == vote.leader_id.term)
            && committed >= self.recovered;
        #[cfg(feature = "mutants")]
        let is_current = is_current || mutant::is(Mutant::CommitOfOlderTerm);
        Report {
            vote,
            committed,
            is_current_leader: vote.committed
                && vote.leader_id.voted_for == self.node
                && is_current,
            voters: Arc::clone(&self.voters.borrow()),
        }
    }

    /// Called before a commit index is sent to another member.
    pub(crate) fn announces(&self, committed: Option<LogId>) {
        self.announced.set(self.announced.get().max(committed));
    }

    /// Called before `entries` are added to the log.
    pub(crate) fn appends(&self, entries: &[Entry]) {
        for entry in entries {
            if let EntryPayload::Membership(members) = &entry.payload {
                self.change(|all| {
                    all.push((entry.log_id.index, members.get_joint_config().clone()))
                });
            }
        }
    }

    /// Called when the entries from `end` on are removed.
    pub(crate) fn truncates(&self, end: u64) {
        self.change(|all| all.retain(|(index, _)| *index < end.max(1)));
    }

    /// Called when all entries up to `last` are applied; `members` is the membership at that entry.
    pub(crate) fn applied(&self, last: LogId, members: &Membership) {
        let sets = members.get_joint_config();
        if !matches!(&self.memberships.borrow()[..], [(_, known)] if known == sets) {
            self.change(|all| {
                all.retain(|(index, _)| *index > last.index);
                all.push((0, sets.clone()));
            });
        }
    }

    fn change(&self, change: impl FnOnce(&mut Vec<(u64, Vec<BTreeSet<u64>>)>)) {
        let mut all = self.memberships.borrow_mut();
        change(&mut all);
        self.voters
            .replace(all.iter().flat_map(|(_, sets)| sets.clone()).collect());
    }
}
