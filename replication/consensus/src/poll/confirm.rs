//! Decides from reports whether a group has a read index. The parent module has the rules.

use std::collections::BTreeSet;

#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};

use super::report::Report;

/// A state at this index or later includes every write that was acknowledged, or read, before the read began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPoint {
    /// The read index.
    pub index: u64,
    /// The leader's term.
    pub term: u64,
    /// The leader's node id.
    pub leader: u64,
}

/// What a peer has reported about a group since the read arrived.
#[derive(Debug, Clone, Copy)]
pub(super) enum PeerReport<'a> {
    /// Nothing yet.
    Awaited,
    /// The peer did not answer, does not run the group, or may have lost entries.
    Unavailable,
    Received(&'a Report),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    Confirmed(ReadPoint),
    /// No further report can confirm the leader that this member knows.
    Failed,
    /// Further reports may still confirm it.
    Needs(AwaitedReports),
}

/// The reports that may still confirm a leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AwaitedReports {
    /// The leader, unless its report is there.
    pub(super) leader: Option<u64>,
    pub(super) followers: BTreeSet<u64>,
    /// Any `spare` of these followers may stay silent, if the others agree.
    pub(super) spare: usize,
}

/// `own` is the report of `node`, from after the read's arrival.
pub(super) fn confirm<'a>(
    node: u64,
    own: &Report,
    peers: impl Fn(u64) -> PeerReport<'a>,
) -> Confirmation {
    let (term, leader) = (own.vote.leader_id.term, own.vote.leader_id.voted_for);
    let report = |id| {
        if id == node {
            PeerReport::Received(own)
        } else {
            peers(id)
        }
    };
    let agrees =
        |id| matches!(report(id), PeerReport::Received(it) if it.vote.leader_id.term == term);
    let of_leader = match report(leader) {
        _ if !own.vote.committed => return Confirmation::Failed,
        PeerReport::Awaited => None,
        PeerReport::Received(it) if it.is_current_leader && agrees(leader) => Some(it),
        _ => return Confirmation::Failed,
    };

    // Until the leader has answered, this member's own sets say who else should be asked at once.
    let voters = &of_leader.unwrap_or(own).voters;
    let has_majority = |set: &BTreeSet<u64>| {
        set.iter()
            .filter(|id| **id == leader || agrees(**id))
            .count()
            > set.len() / 2
    };
    let is_quorum = !voters.is_empty() && voters.iter().all(has_majority);
    #[cfg(feature = "mutants")]
    let is_quorum = is_quorum || mutant::is(Mutant::UnconfirmedRead);
    if let Some(committed) = of_leader.filter(|_| is_quorum).and_then(|it| it.committed) {
        // After a majority has lost its power, this member may have applied other entries than the leader has.
        let has_diverged = own
            .committed
            .is_some_and(|own| own.index >= committed.index && own < committed);
        let index = committed.index;
        return match has_diverged {
            true => Confirmation::Failed,
            false => Confirmation::Confirmed(ReadPoint {
                index,
                term,
                leader,
            }),
        };
    }
    let is_awaited = |id: u64| matches!(report(id), PeerReport::Awaited);
    let others = voters.iter().flatten().copied();
    let spare_in = |set: &BTreeSet<u64>| {
        let may_agree = |id: &&u64| **id == leader || agrees(**id) || is_awaited(**id);
        let possible = set.iter().filter(may_agree).count();
        possible.saturating_sub(set.len() / 2 + 1)
    };
    let awaited = AwaitedReports {
        leader: Some(leader).filter(|id| is_awaited(*id)),
        followers: others
            .filter(|id| !is_quorum && *id != leader && is_awaited(*id))
            .collect(),
        spare: voters.iter().map(spare_in).min().unwrap_or(0),
    };
    if awaited.leader.is_none() && awaited.followers.is_empty() {
        return Confirmation::Failed;
    }
    Confirmation::Needs(awaited)
}

#[cfg(test)]
mod tests {
    use super::Confirmation::{Confirmed, Failed, Needs};
    use super::*;
    use crate::types::{LogId, Vote};

    const CONFIRMED: Confirmation = Confirmed(ReadPoint {
        index: 9,
        term: 5,
        leader: 1,
    });

    fn needs(leader: Option<u64>, followers: &[u64], spare: usize) -> Confirmation {
        Needs(AwaitedReports {
            leader,
            followers: followers.iter().copied().collect(),
            spare,
        })
    }

    /// Node 1 leads in term 5. `terms` has the peers that have answered; term 0 stands for an unavailable one.
    fn decide(
        node: u64,
        sets: &[&[u64]],
        terms: &[(u64, u64)],
        change: fn(u64, &mut Report),
    ) -> Confirmation {
        let report = |&(id, term): &(u64, u64)| {
            let mut report = Report {
                vote: Vote::new_committed(term, 1),
                committed: Some(LogId::new_term_index(5, 9)),
                is_current_leader: id == 1,
                voters: sets
                    .iter()
                    .map(|set| set.iter().copied().collect())
                    .collect(),
            };
            change(id, &mut report);
            report
        };
        let reports: Vec<_> = terms.iter().map(report).collect();
        confirm(node, &report(&(node, 5)), |id| {
            match terms.iter().position(|it| it.0 == id) {
                None => PeerReport::Awaited,
                Some(at) if terms[at].1 == 0 => PeerReport::Unavailable,
                Some(at) => PeerReport::Received(&reports[at]),
            }
        })
    }

    #[test]
    fn each_set_of_voters_needs_a_majority_in_the_term() {
        let decide = |node, sets, terms| decide(node, sets, terms, |_, _| {});
        let three: &[&[u64]] = &[&[1, 2, 3]];
        assert_eq!(decide(1, &[&[1]], &[]), CONFIRMED);
        assert_eq!(decide(1, three, &[]), needs(None, &[2, 3], 1));
        assert_eq!(decide(1, three, &[(2, 0)]), needs(None, &[3], 0));
        assert_eq!(decide(1, three, &[(3, 5)]), CONFIRMED);
        assert_eq!(decide(1, three, &[(2, 6), (3, 0), (4, 5)]), Failed);
        assert_eq!(decide(2, three, &[]), needs(Some(1), &[], 1));
        assert_eq!(decide(2, three, &[(1, 5)]), CONFIRMED);
        assert_eq!(decide(2, three, &[(1, 6), (3, 5)]), Failed);
        assert_eq!(decide(4, three, &[(1, 5)]), needs(None, &[2, 3], 1));
        let joint: &[&[u64]] = &[&[1, 2, 3], &[3, 4, 5]];
        assert_eq!(
            decide(2, joint, &[(1, 5), (3, 0), (4, 5)]),
            needs(None, &[5], 0)
        );
        let five: &[&[u64]] = &[&[1, 2, 3, 4, 5]];
        assert_eq!(decide(2, five, &[]), needs(Some(1), &[3, 4, 5], 2));
        assert_eq!(decide(2, joint, &[(1, 5), (4, 5), (5, 5)]), CONFIRMED);
    }

    #[test]
    fn a_follower_trusts_neither_a_new_leader_nor_its_own_state() {
        let decide = |change| decide(2, &[&[1, 2, 3]], &[(1, 5), (3, 0), (4, 0)], change);
        assert_eq!(decide(|_, it| it.is_current_leader = false), Failed);
        assert_eq!(
            decide(|id, it| it.committed = Some(LogId::new_term_index(6 - id, 9))),
            Failed
        );
        assert_eq!(
            decide(|id, it| it.voters = [[1, 3, if id == 1 { 4 } else { 2 }].into()].into()),
            Failed
        );
    }
}
