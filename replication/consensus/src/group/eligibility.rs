//! Decides whether a restarted member votes and stands for election.
//!
//! 1. It does neither until every lease that it may have granted has expired. It does not remember which leader it heard, or
//!    when.
//! 2. A member that has left the group remembers [its last entry](crate::raft_log::FormerState). It votes only for a
//!    candidate that has this entry, and stands for election once it has the entry itself.
//! 3. With the sync policies `interval` and `none` a power loss may take the newest entries of a member's log. The member
//!    then *recovers*: it does not vote until its log again matches the leader's, up to the leader's last entry when asked.
//!    It had acknowledged all lost entries to the leader of its last vote, because a vote is synced with all earlier journal
//!    records. Any leader of that term or a later one therefore has them.
//! 4. If there is no leader, recovering members may be needed to elect one. [`Recovering::floor`] decides when they may vote.
//!    They then vote only for a candidate whose log is as complete as that of every member that answered.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use super::rpc_handler::GroupRpcHandler;
use crate::monotonic_clock;
use crate::rpc::Rpc;
use crate::transport::Lane;
use crate::types::{LogId, Types};
use crate::wire::{Reply, Request, VoterState};

/// After a power loss of a majority, the other members have this many leases to answer: one of them may have a longer log.
const ANSWER_LEASES: u32 = 4;
/// A member that has not answered for this long counts as permanently lost, and entries that only it has may be lost.
const DEAD_AFTER: Duration = Duration::from_secs(30);

/// Asks a group's other members.
pub(super) struct PeerQuery {
    pub(super) rpc: Rc<Rpc>,
    pub(super) group: u32,
    pub(super) node: u64,
    /// How long a leader may rely on a member's answer; also the timeout for an answer.
    pub(super) lease: Duration,
}

/// Lets a restarted member take part in elections as soon as it may.
pub(super) async fn restore(member: &GroupRpcHandler, query: &PeerQuery) {
    if member.votes_from.get().is_some() {
        return;
    }
    tokio::time::sleep(query.lease).await;
    let began = monotonic_clock::now();
    let mut is_reported = false;
    while member.recovers.get() {
        let waited = monotonic_clock::now() - began;
        if waited > 2 * DEAD_AFTER && !std::mem::replace(&mut is_reported, true) {
            tracing::warn!(
                "after a power loss this server still lacks entries of a partition, and waits for a leader that has them: start the \
                 other servers"
            );
        }
        if query.has_recovered(member, waited).await {
            member.recovers.set(false);
            member.log.recovered();
        } else {
            tokio::time::sleep(query.lease / 4).await;
        }
    }
    member.votes_from.set(Some(member.had));
    let has_all = |_: &RaftMetrics<Types>| member.log.last() >= member.had;
    let wait = member.raft.wait(None);
    if wait.metrics(has_all, "has what it had").await.is_ok() {
        member.raft.runtime_config().elect(true);
    }
}

impl PeerQuery {
    /// Asks all other members whether this one has recovered. Until then, lets it vote as far as it may.
    async fn has_recovered(&self, member: &GroupRpcHandler, waited: Duration) -> bool {
        let (voters, leads) = {
            let metrics = member.raft.metrics();
            let metrics = metrics.borrow_watched();
            let committed = metrics.local_committed.map(|id| id.leader_id.term);
            let leads = metrics.state.is_leader() && committed == Some(metrics.current_term);
            let members = metrics.membership_config.membership();
            (members.get_joint_config().clone(), leads)
        };
        if leads {
            return true;
        }
        let answers = self.ask(&voters).await;
        let own = member.vote();
        if let Some(leader) = { answers.values() }.find(|it| it.leads && it.vote >= own) {
            // Under load the leader is always slightly ahead, so the member only has to reach the position that the leader
            // reported.
            let has_it =
                |_: &RaftMetrics<Types>| leader.last.is_some_and(|last| member.log.reaches(last));
            let wait = member.raft.wait(Some(self.lease));
            return wait.metrics(has_it, "has what it forgot").await.is_ok();
        }
        let last = member.log.last();
        let recovering = Recovering {
            node: self.node,
            last,
            has_waited: waited >= ANSWER_LEASES * self.lease,
            has_waited_long: waited >= DEAD_AFTER,
        };
        let votes_from = recovering.floor(&voters, &answers);
        member.votes_from.set(votes_from);
        let can_lead = votes_from.is_some_and(|floor| last >= floor);
        member.raft.runtime_config().elect(can_lead);
        false
    }

    async fn ask(&self, voters: &[BTreeSet<u64>]) -> BTreeMap<u64, VoterState> {
        let others: BTreeSet<u64> = voters.iter().flatten().copied().collect();
        let others = others.into_iter().filter(|id| *id != self.node);
        let ask = async |id| {
            let reply = self
                .rpc
                .call(id, Lane::Urgent, self.group, Request::Ask, self.lease);
            (id, reply.await)
        };
        let answers = others.map(ask).collect::<FuturesUnordered<_>>();
        let answers = answers.filter_map(async |(id, answer)| match answer {
            Ok(Reply::VoterState(state)) => Some((id, state)),
            _ => None,
        });
        answers.collect().await
    }
}

/// A recovering member in a group without a leader.
struct Recovering {
    node: u64,
    last: Option<LogId>,
    /// Whether it has waited for [`ANSWER_LEASES`].
    has_waited: bool,
    /// Whether it has waited for [`DEAD_AFTER`].
    has_waited_long: bool,
}

impl Recovering {
    /// Returns the least last entry that a candidate must have to get this member's vote; `None` while the member does not
    /// vote.
    ///
    /// If all voters answer, one of them has each committed entry, unless a majority has lost its power. If a majority has,
    /// entries may be lost in any case. The member then waits only a few leases for others that may have them.
    fn floor(
        &self,
        voters: &[BTreeSet<u64>],
        answers: &BTreeMap<u64, VoterState>,
    ) -> Option<Option<LogId>> {
        let has_answered = |id: &u64| *id == self.node || answers.contains_key(id);
        let recovers =
            |id: &&u64| **id == self.node || answers.get(*id).is_some_and(|answer| answer.recovers);
        let is_complete = voters.iter().flatten().all(has_answered);
        let is_lost = |set: &BTreeSet<u64>| set.iter().filter(recovers).count() > set.len() / 2;
        let may_vote =
            is_complete || self.has_waited && voters.iter().any(is_lost) || self.has_waited_long;
        let lasts = answers.values().map(|answer| answer.last);
        may_vote.then(|| lasts.fold(self.last, Option::max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Vote;

    fn id(index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(1, index))
    }

    #[test]
    fn who_recovers_votes_only_where_nothing_can_be_lost_that_was_promised_to_last() {
        const WHOLE: bool = false;
        const RECOVERS: bool = true;
        let of_three = BTreeSet::from([1, 2, 3]);
        let of_five = BTreeSet::from([1, 2, 3, 4, 5]);
        type Case<'a> = (
            &'a BTreeSet<u64>,
            &'a [(u64, u64, bool)],
            [Option<Option<LogId>>; 3],
        );
        let cases: [Case<'_>; 7] = [
            // All answer: the member with the most complete log becomes leader, and has every committed entry.
            (&of_three, &[(2, 9, WHOLE), (3, 7, WHOLE)], [Some(id(9)); 3]),
            (
                &of_three,
                &[(2, 3, RECOVERS), (3, 4, RECOVERS)],
                [Some(id(5)); 3],
            ),
            // The third member may be the only one that has an entry.
            (&of_three, &[(2, 9, WHOLE)], [None, None, Some(id(9))]),
            (&of_three, &[], [None, None, Some(id(5))]),
            // A majority has lost its power.
            (
                &of_three,
                &[(2, 9, RECOVERS)],
                [None, Some(id(9)), Some(id(9))],
            ),
            (
                &of_five,
                &[(2, 9, RECOVERS), (3, 8, WHOLE)],
                [None, None, Some(id(9))],
            ),
            (
                &of_five,
                &[(2, 9, RECOVERS), (3, 8, RECOVERS)],
                [None, Some(id(9)), Some(id(9))],
            ),
        ];
        for (voters, answers, expected) in cases {
            let state = |(id_, last, recovers): &(u64, u64, bool)| {
                let state = VoterState {
                    vote: Vote::new(1, 1),
                    last: id(*last),
                    leads: false,
                    recovers: *recovers,
                };
                (*id_, state)
            };
            let answered = answers.iter().map(state).collect();
            let waits = [(false, false), (true, false), (true, true)];
            let floors = waits.map(|(has_waited, has_waited_long)| {
                let recovering = Recovering {
                    node: 1,
                    last: id(5),
                    has_waited,
                    has_waited_long,
                };
                recovering.floor(std::slice::from_ref(voters), &answered)
            });
            assert_eq!(floors, expected, "{voters:?}: {answers:?}");
        }
    }
}
