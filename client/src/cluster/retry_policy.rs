//! What an answer means for a group that may be resent: pure values.
//!
//! 1. A group that may have taken effect is resent with the same number only. A group that certainly did not may get another one.
//! 2. A group is settled as soon as one of its sendings is answered. Refusals that pass, and other owners, are no answers.
//! 3. At the deadline, a group that may have taken effect is unknown. For any other group the last refusal stands.
//! 4. A server that is full refuses a group before it looks up the number. That says nothing about an earlier sending.

use batchkv_protocol::partition_map::Ownership;
use batchkv_protocol::{Answer, Refusal};

/// What to do with a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryDecision {
    /// The answer is final.
    Done,
    /// Send the group again, to another owner if one was named.
    Again(Option<Ownership>),
    /// Send the group again with a number of a new session.
    NewSession,
    /// The partition cannot tell any more whether the group has taken effect.
    Unknown,
}

/// What is known of a group's sendings so far.
///
/// ```
/// use batchkv_client::Refusal;
/// use batchkv_client::internal::cluster::retry_policy::{RetryDecision, RetryPolicy};
///
/// let mut policy = RetryPolicy::default();
/// assert_eq!(policy.refused(Refusal::NoLeader), Some(RetryDecision::Again(None)));
/// policy.unanswered();
/// assert_eq!(policy.refused(Refusal::SessionExpired), Some(RetryDecision::Unknown));
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct RetryPolicy {
    /// Whether an earlier sending may have taken effect, or may still do so.
    pub(crate) may_be_applied: bool,
}

impl RetryPolicy {
    /// Registers a sending without an answer.
    pub fn unanswered(&mut self) {
        self.may_be_applied = true;
    }

    /// What the refusal of an operation means for its group, or `None` if the refusal is the operation's final answer.
    pub fn refused(&mut self, reason: Refusal) -> Option<RetryDecision> {
        match reason {
            Refusal::Unsettled => {
                self.unanswered();
                Some(RetryDecision::Again(None))
            }
            Refusal::SessionExpired | Refusal::Answered => Some(match self.may_be_applied {
                true => RetryDecision::Unknown,
                false => RetryDecision::NewSession,
            }),
            Refusal::OutOfMemory | Refusal::DiskFull | Refusal::DiskFailed => {
                self.may_be_applied.then_some(RetryDecision::Unknown)
            }
            // An earlier leader may have known that the cluster has enabled updates.
            Refusal::NoUpdates => self.may_be_applied.then_some(RetryDecision::Again(None)),
            reason => reason.passes().then_some(RetryDecision::Again(None)),
        }
    }

    /// What an operation's answer means for its group.
    pub(crate) fn decide(&mut self, answer: &Answer<'_>) -> RetryDecision {
        match *answer {
            Answer::WrongOwner(known) => RetryDecision::Again(Some(known)),
            Answer::Refused(reason) => self.refused(reason).unwrap_or(RetryDecision::Done),
            _ => RetryDecision::Done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const KNOWN: Ownership = Ownership { owner: 1, epoch: 7 };

    fn any_answer() -> impl Strategy<Value = Answer<'static>> {
        let reasons = [
            Refusal::OutOfMemory,
            Refusal::NoLeader,
            Refusal::Busy,
            Refusal::Unsettled,
            Refusal::SessionExpired,
            Refusal::Answered,
            Refusal::TooFarAhead,
            Refusal::VersionMismatch { found: 3 },
        ];
        let mut all: Vec<_> = reasons.map(Answer::Refused).into();
        all.extend([Answer::Stored, Answer::WrongOwner(KNOWN)]);
        prop::sample::select(all)
    }

    proptest! {
        /// Whatever answers come, in any order: a group that may have taken effect never gets another number.
        #[test]
        fn what_may_have_taken_effect_keeps_its_number(
            answers in prop::collection::vec(prop::option::of(any_answer()), 1..20),
        ) {
            let (mut policy, mut doubtful) = (RetryPolicy::default(), false);
            for answer in answers {
                let Some(answer) = answer else {
                    policy.unanswered();
                    doubtful = true;
                    continue;
                };
                let decision = policy.decide(&answer);
                doubtful |= answer == Answer::Refused(Refusal::Unsettled);
                prop_assert_eq!(policy.may_be_applied, doubtful);
                match decision {
                    RetryDecision::NewSession => prop_assert!(!doubtful),
                    RetryDecision::Unknown => prop_assert!(doubtful),
                    RetryDecision::Again(owner) => {
                        prop_assert_eq!(owner.is_some(), answer == Answer::WrongOwner(KNOWN));
                    }
                    RetryDecision::Done => {
                        let refusals = [Refusal::OutOfMemory, Refusal::VersionMismatch { found: 3 }];
                        let is_final = refusals.map(Answer::Refused).contains(&answer);
                        prop_assert!(is_final || answer == Answer::Stored);
                        prop_assert!(!doubtful || answer != Answer::Refused(Refusal::OutOfMemory));
                    }
                }
            }
        }
    }
}
