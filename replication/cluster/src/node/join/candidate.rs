//! The state machine of a server that is not a member yet. Its inputs are the rounds of its own requests, the requests of other
//! servers, and the time.
//!
//! ```text
//!  Returning -- it was replaced --> Searching -- a seed adds it, or all seeds promise --> Decided
//! ```
//!
//! Servers that are started together ask each other, and one of them creates the cluster:
//!
//! 1. Of two servers that may create a cluster, the one with the lower address has priority, and tells the other to
//!    wait.
//! 2. When all others have answered that they know no cluster, a server asks them again, now with the intent
//!    [`Found`](Intent::Found). The same answer is now a promise: for a limited time, they neither create a cluster nor
//!    promise this to another server. So two servers that ask different sets of servers create only one cluster, if the
//!    sets overlap. The sets differ, for example, while the servers' names appear one after the other.

use super::round::{JoinedCluster, Round, cofounders, knows_no_cluster};
use crate::directory::Directory;
use crate::node::member_logins;
use crate::node::start_error::StartError;
use batchkv_protocol::join::{Intent, Membership, PROMISE_TIME};
use batchkv_protocol::{JoinAnswer, JoinRequest};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;

/// A server that wants to become a member.
#[derive(Debug)]
pub(super) struct Candidate {
    me: JoinRequest,
    stage: Stage,
}

/// The server's progress towards membership.
#[derive(Debug)]
enum Stage {
    /// The server returns with its previous directory.
    Returning {
        cluster: u128,
        server: u64,
        directory: Arc<Directory>,
    },
    /// The server knows no cluster.
    Searching(Search),
    /// The server creates a cluster, or has joined one and waits for its directory.
    Decided,
}

#[derive(Debug, Default)]
struct Search {
    /// Whether the server creates a cluster if no server knows one.
    may_bootstrap: bool,
    /// The address of the server that it left the founding to, and the end of this promise. The promise remains valid if that
    /// server restarts.
    promise: Option<(String, Instant)>,
    /// The start of the running round, if it asks for promises. None of them expires before [`PROMISE_TIME`] after it.
    founding_since: Option<Instant>,
    /// The operator gets each reason for the wait once.
    reported: BTreeSet<String>,
}

/// The next step of a server that searches for a cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Ask the seeds with this intent.
    Ask(Intent),
    /// Pass these messages to the operator, pause, and ask the seeds to join.
    Retry(Vec<String>),
    /// Start as this member.
    Join(JoinedCluster),
    /// Create a cluster, together with the servers that have promised.
    Found { cofounders: usize },
}

impl Candidate {
    pub(super) fn new(me: JoinRequest) -> Self {
        let stage = Stage::Searching(Search::default());
        Self { me, stage }
    }

    pub(super) fn return_as(&mut self, cluster: u128, server: u64, directory: Arc<Directory>) {
        self.stage = Stage::Returning {
            cluster,
            server,
            directory,
        };
    }

    /// Begins the search for a cluster.
    pub(super) fn search(&mut self, seeds: &[String], may_bootstrap: bool) -> Decision {
        if may_bootstrap && seeds.is_empty() {
            self.stage = Stage::Decided;
            return Decision::Found { cofounders: 0 };
        }
        self.stage = Stage::Searching(Search {
            may_bootstrap,
            ..Search::default()
        });
        Decision::Ask(Intent::Join)
    }

    /// Takes the result of the round that the last decision asked for.
    ///
    /// # Errors
    /// A seed will never let this server join.
    pub(super) fn end_round(&mut self, round: Round, now: Instant) -> Result<Decision, StartError> {
        let Stage::Searching(search) = &mut self.stage else {
            unreachable!("only a search asks for rounds");
        };
        let decision = search.decide(round, now)?;
        if matches!(decision, Decision::Join(_) | Decision::Found { .. }) {
            self.stage = Stage::Decided;
        }
        Ok(decision)
    }

    /// The answer to another server.
    pub(super) fn answer(&mut self, other: &JoinRequest, now: Instant) -> JoinAnswer {
        if other.token == self.me.token {
            return JoinAnswer::Yourself;
        }
        if let (Stage::Returning { cluster, .. }, Intent::Return { cluster: its, .. }) =
            (&self.stage, other.intent)
            && its == *cluster
            && let Some(refusal) = member_logins::refusal(self.me.logins, other.logins)
        {
            return refusal;
        }
        let undecided = |reason: &str| JoinAnswer::Undecided {
            reason: reason.to_owned(),
        };
        match &mut self.stage {
            Stage::Returning {
                cluster,
                server,
                directory,
            } => match other.intent {
                Intent::Return {
                    cluster: its,
                    server: id,
                } => JoinAnswer::Member {
                    cluster: *cluster,
                    server: *server,
                    peer_address: self.me.peer_address.clone(),
                    membership: match its == *cluster && directory.has_dropped(id) {
                        true => Membership::Replaced,
                        false => Membership::Unknown,
                    },
                },
                Intent::Join | Intent::Found => JoinAnswer::Wait {
                    reason: format!("it is coming back as server {server} of its cluster"),
                },
            },
            Stage::Decided => undecided("it founds a cluster, or waits for what it has joined"),
            Stage::Searching(Search {
                may_bootstrap,
                promise,
                ..
            }) => {
                let goes_first = (&self.me.address, self.me.token) < (&other.address, other.token);
                if *may_bootstrap && goes_first {
                    return undecided("it may found a cluster itself, and has not decided yet");
                }
                let is_others =
                    |(to, until): &(String, Instant)| *to != other.address && now < *until;
                if promise.as_ref().is_some_and(is_others) {
                    return undecided("it leaves the founding of a cluster to another server");
                }
                if other.intent == Intent::Found {
                    *promise = Some((other.address.clone(), now + PROMISE_TIME));
                }
                JoinAnswer::NoCluster
            }
        }
    }
}

impl Search {
    fn decide(&mut self, round: Round, now: Instant) -> Result<Decision, StartError> {
        let seeds = match round {
            Ok(joined) => return Ok(Decision::Join(joined)),
            Err(seeds) => seeds,
        };
        let founding_since = self.founding_since.take();
        if self.may_bootstrap && knows_no_cluster(&seeds) {
            let Some(since) = founding_since else {
                self.founding_since = Some(now);
                return Ok(Decision::Ask(Intent::Found));
            };
            let has_promised = self.promise.as_ref().is_some_and(|(_, until)| now < *until);
            if !has_promised && now < since + PROMISE_TIME {
                let cofounders = cofounders(&seeds);
                return Ok(Decision::Found { cofounders });
            }
        }
        let mut messages = Vec::new();
        for answers in &seeds {
            let message = |reason| format!("waiting to be taken in by {}: {reason}", answers.seed);
            messages.extend(
                answers
                    .reasons(self.may_bootstrap)?
                    .into_iter()
                    .map(message),
            );
        }
        messages.retain(|message| self.reported.insert(message.clone()));
        Ok(Decision::Retry(messages))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::join::round::SeedAnswers;
    use batchkv_protocol::{EvictionScope, LoginPolicy};

    fn server(number: u128, intent: Intent) -> JoinRequest {
        JoinRequest {
            token: number,
            address: format!("kv{number}:8080"),
            peer_address: format!("kv{number}:18080"),
            machine: 0,
            intent,
            durability: None,
            logins: LoginPolicy::Optional,
            eviction: EvictionScope::Nothing,
        }
    }

    fn bootstrap_server(number: u128) -> Candidate {
        let mut candidate = Candidate::new(server(number, Intent::Join));
        let first = candidate.search(&["peers:8080".to_owned()], true);
        assert_eq!(first, Decision::Ask(Intent::Join));
        candidate
    }

    /// A round in which the only seed gives this answer.
    fn round(answer: JoinAnswer) -> Round {
        Err(vec![SeedAnswers {
            seed: "peers:8080".to_owned(),
            answers: Ok(vec![(([10, 0, 0, 1], 8080).into(), Ok(answer))]),
        }])
    }

    fn decide(candidate: &mut Candidate, answer: JoinAnswer, now: Instant) -> Decision {
        candidate.end_round(round(answer), now).unwrap()
    }

    /// Whether the server founds a cluster with the promises of a round from `began` to `now`.
    fn founds(candidate: &mut Candidate, began: Instant, now: Instant) -> bool {
        let first = decide(candidate, JoinAnswer::NoCluster, began);
        assert_eq!(first, Decision::Ask(Intent::Found));
        decide(candidate, JoinAnswer::NoCluster, now) == Decision::Found { cofounders: 1 }
    }

    fn is_left_to(candidate: &mut Candidate, other: u128, intent: Intent, now: Instant) -> bool {
        candidate.answer(&server(other, intent), now) == JoinAnswer::NoCluster
    }

    #[test]
    fn of_servers_that_may_found_the_one_with_the_lowest_address_does() {
        let (mut one, mut two) = (bootstrap_server(1), bootstrap_server(2));
        let now = Instant::now();
        assert!(is_left_to(&mut two, 1, Intent::Join, now));
        assert!(!is_left_to(&mut one, 2, Intent::Join, now));
        assert_eq!(
            one.answer(&server(1, Intent::Join), now),
            JoinAnswer::Yourself
        );
        // The answer that a server knows no cluster is not a promise yet.
        assert!(founds(&mut two, now, now));
        assert!(!is_left_to(&mut two, 1, Intent::Join, now));
    }

    #[test]
    fn a_promise_to_found_no_cluster_is_given_to_one_and_ends() {
        let mut three = bootstrap_server(3);
        let now = Instant::now();
        assert!(is_left_to(&mut three, 2, Intent::Found, now));
        assert!(!is_left_to(&mut three, 1, Intent::Found, now));
        assert!(!founds(&mut three, now, now));
        let started_again = JoinRequest {
            token: 22,
            ..server(2, Intent::Found)
        };
        let answer = three.answer(&started_again, now);
        assert_eq!(answer, JoinAnswer::NoCluster);
        let later = now + PROMISE_TIME;
        assert!(is_left_to(&mut three, 1, Intent::Found, later));
        // A server whose round took too long has to ask again.
        assert!(!founds(&mut bootstrap_server(1), now, later));
    }

    #[test]
    fn a_server_that_comes_back_knows_a_cluster_and_who_was_replaced() {
        let mut back = bootstrap_server(1);
        back.return_as(77, 1, Arc::default());
        let now = Instant::now();
        let newcomer = back.answer(&server(2, Intent::Found), now);
        assert!(matches!(newcomer, JoinAnswer::Wait { .. }), "{newcomer:?}");
        let (cluster, server_id) = (77, 2);
        let intent = Intent::Return {
            cluster,
            server: server_id,
        };
        let other = back.answer(&server(2, intent), now);
        let known = JoinAnswer::Member {
            cluster,
            server: 1,
            peer_address: "kv1:18080".to_owned(),
            membership: Membership::Unknown,
        };
        assert_eq!(other, known);
    }

    #[test]
    fn of_two_returning_members_with_and_without_users_the_one_that_asks_is_refused() {
        use LoginPolicy::{NoUsers, Optional, Required};
        let returning = |cluster, number: u64, logins| JoinRequest {
            logins,
            ..server(
                number.into(),
                Intent::Return {
                    cluster,
                    server: number,
                },
            )
        };
        for own in [NoUsers, Optional, Required] {
            let mut back = Candidate::new(returning(77, 1, own));
            back.return_as(77, 1, Arc::default());
            for other in [NoUsers, Optional, Required] {
                let mut is_refused = |cluster| {
                    let answer = back.answer(&returning(cluster, 2, other), Instant::now());
                    matches!(answer, JoinAnswer::Refused { .. })
                };
                let is_conflict = matches!((own, other), (NoUsers, Required) | (Required, NoUsers));
                assert_eq!(is_refused(77), is_conflict, "{own:?}, {other:?}");
                assert!(!is_refused(78));
            }
        }
    }

    #[test]
    fn a_failed_round_for_promises_starts_over_and_each_reason_is_reported_once() {
        let (mut one, now) = (bootstrap_server(1), Instant::now());
        let busy = || JoinAnswer::Undecided {
            reason: "busy".to_owned(),
        };
        decide(&mut one, JoinAnswer::NoCluster, now);
        let message = "waiting to be taken in by peers:8080: busy".to_owned();
        assert_eq!(
            decide(&mut one, busy(), now),
            Decision::Retry(vec![message])
        );
        assert_eq!(decide(&mut one, busy(), now), Decision::Retry(vec![]));
        assert!(founds(&mut one, now, now));
    }

    #[test]
    fn a_server_that_may_not_found_waits_until_it_is_added_or_refused() {
        let (mut one, now) = (Candidate::new(server(1, Intent::Join)), Instant::now());
        assert_eq!(one.search(&[], false), Decision::Ask(Intent::Join));
        for _ in 0..2 {
            let decision = decide(&mut one, JoinAnswer::NoCluster, now);
            assert!(matches!(decision, Decision::Retry(_)), "{decision:?}");
        }
        let reason = String::new();
        let refused = one.end_round(round(JoinAnswer::Refused { reason }), now);
        assert!(matches!(refused, Err(StartError::Refused { .. })));
        let joined = JoinedCluster {
            cluster: 7,
            server: 2,
            directory: 0,
        };
        assert_eq!(
            one.end_round(Ok(joined), now).unwrap(),
            Decision::Join(joined)
        );
        assert!(!is_left_to(&mut one, 0, Intent::Found, now));
    }

    #[test]
    fn a_server_without_seeds_founds_at_once_and_promises_nothing() {
        let mut two = Candidate::new(server(2, Intent::Join));
        assert_eq!(two.search(&[], true), Decision::Found { cofounders: 0 });
        assert!(!is_left_to(&mut two, 1, Intent::Found, Instant::now()));
    }
}
