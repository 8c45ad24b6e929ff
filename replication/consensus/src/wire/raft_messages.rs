//! Converts between openraft's messages and the shorter ones on the wire.
//!
//! The wire must not follow openraft, because members of two versions form a cluster during an upgrade.

use openraft::raft::{AppendError, AppendResult, VoteRequest};

use crate::types::{LogId, Types, Vote};

/// A candidate's request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    /// The candidate's last entry.
    pub(crate) last: Option<LogId>,
    /// Whether the leader of the term before `vote` has told the candidate to take over.
    pub(crate) is_transfer: bool,
}

impl Candidacy {
    pub(crate) fn new(request: &VoteRequest<Types>) -> Self {
        Self {
            vote: request.vote,
            last: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Returns the request for a voter whose vote is `own`. Openraft must know which leader has ordered a transfer, and the wire
    /// does not say. A term has one leader, so a voter that follows a leader of the previous term names that leader.
    pub(crate) fn to_request(self, own: Vote) -> VoteRequest<Types> {
        let is_next_term = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let ends_lease = self.is_transfer && own.committed && is_next_term;
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last,
            leadership_transfer_from: ends_lease.then_some(own),
        }
    }
}

/// A follower's answer to entries or a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppendReply {
    All,
    /// The follower has accepted the entries up to this one.
    Partly(Option<LogId>),
    /// The follower lacks the entry before the first one sent.
    Conflict,
    HigherVote(Vote),
}

impl AppendReply {
    /// `last` is the request's [`last_log_id`](crate::types::last_log_id).
    pub(crate) fn new(result: &AppendResult<Types>, last: Option<LogId>) -> Self {
        match result {
            Ok(accepted) if *accepted == last => Self::All,
            Ok(accepted) => Self::Partly(*accepted),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }

    /// Returns the result of a request with the entries after `previous`, up to `last`. `None` if the answer cannot belong to
    /// that request.
    pub(crate) fn to_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Types>> {
        match self {
            Self::All => Some(Ok(last)),
            Self::Partly(accepted) => (previous..=last)
                .contains(&accepted)
                .then_some(Ok(accepted)),
            Self::Conflict => {
                previous.map(|log_id| Err(AppendError::Conflict { log_id, hint: None }))
            }
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_previous_terms_leader() {
        let leader = Vote::new_committed(4, 1);
        for (own, is_transfer, expected) in [
            (leader, true, Some(leader)),
            (leader, false, None),
            (Vote::new(4, 1), true, None),
            (Vote::new_committed(3, 1), true, None),
            (Vote::new_committed(5, 3), true, None),
            (Vote::new_committed(u64::MAX, 3), true, None),
        ] {
            let candidacy = Candidacy {
                vote: Vote::new(5, 2),
                last: None,
                is_transfer,
            };
            let request = candidacy.to_request(own);
            assert_eq!(request.leadership_transfer_from, expected, "{own}");
        }
    }

    #[test]
    fn the_leader_gets_the_followers_result() {
        let id = |index| LogId::new_term_index(1, index);
        let (previous, last) = (Some(id(3)), Some(id(6)));
        for result in [
            Ok(last),
            Ok(Some(id(4))),
            Err(AppendError::Conflict {
                log_id: id(3),
                hint: None,
            }),
            Err(AppendError::HigherVote(Vote::new(2, 1))),
        ] {
            let answer = AppendReply::new(&result, last);
            assert_eq!(answer.to_result(previous, last), Some(result));
        }
    }

    #[test]
    fn an_answer_about_entries_that_were_not_sent_has_no_result() {
        let id = |index| Some(LogId::new_term_index(1, index));
        assert_eq!(AppendReply::Partly(id(7)).to_result(id(3), id(6)), None);
        assert_eq!(AppendReply::Partly(id(2)).to_result(id(3), id(6)), None);
        assert_eq!(AppendReply::Conflict.to_result(None, id(6)), None);
    }
}
