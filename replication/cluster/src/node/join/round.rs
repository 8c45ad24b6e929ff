//! The result of one round of join requests to the seeds, and its evaluation.

use crate::node::start_error::StartError;
use batchkv_protocol::JoinAnswer;
use std::cmp::max_by_key;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

/// The identity that a seed has assigned, or else the answers of all seeds.
pub(super) type Round = Result<JoinedCluster, Vec<SeedAnswers>>;
pub(super) type Answer = Result<JoinAnswer, RequestError>;

/// The identity of this server in its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::node) struct JoinedCluster {
    pub(in crate::node) cluster: u128,
    pub(super) server: u64,
    /// The directory's incarnation; 0 unless a seed has named it.
    pub(in crate::node) directory: u64,
}

/// Why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub(in crate::node) enum RequestError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it does not answer")]
    Timeout,
    #[error("it says: {0}")]
    ErrorFrame(String),
    #[error("it is not a batchkv server")]
    Protocol,
}

/// The answers of a seed that did not let the server join.
#[derive(Debug)]
pub(super) struct SeedAnswers {
    pub(super) seed: String,
    /// The answers by address, or why the name could not be resolved.
    pub(super) answers: Result<Vec<(SocketAddr, Answer)>, RequestError>,
}

impl JoinedCluster {
    /// Evaluates a further round of a server that has joined, but has received nothing at its `peer_address`.
    ///
    /// # Errors
    /// The cluster has dropped this server. Or it no longer exists: every seed answers, and none belongs to it.
    pub(super) fn confirm(self, round: Round, peer_address: &str) -> Result<(), StartError> {
        let cluster = self.cluster;
        let is_no_member = |answer: &JoinAnswer| {
            matches!(answer, JoinAnswer::NoCluster | JoinAnswer::Undecided { .. })
        };
        match round {
            Ok(again) if again == self => Ok(()),
            Ok(again) if (again.cluster, again.directory) == (cluster, self.directory) => {
                let peer_address = peer_address.to_owned();
                Err(StartError::Unreached { peer_address })
            }
            Err(seeds) if !is_unanimous(&seeds, is_no_member) => Ok(()),
            Ok(_) | Err(_) => Err(StartError::Vanished { cluster }),
        }
    }
}

/// Whether all other servers have answered that they know no cluster.
pub(super) fn knows_no_cluster(seeds: &[SeedAnswers]) -> bool {
    is_unanimous(seeds, |answer| *answer == JoinAnswer::NoCluster)
}

/// The number of other servers that know no cluster. A name's addresses of two families lead to the same servers.
pub(super) fn cofounders(seeds: &[SeedAnswers]) -> usize {
    let addresses = seeds.iter().flat_map(|seed| {
        let all = seed.answers.iter().flatten();
        let all = all.filter(|(_, answer)| matches!(answer, Ok(JoinAnswer::NoCluster)));
        let (ipv4, ipv6): (Vec<_>, Vec<_>) = all.map(|(at, _)| *at).partition(SocketAddr::is_ipv4);
        max_by_key(ipv6, ipv4, Vec::len)
    });
    addresses.collect::<BTreeSet<_>>().len()
}

/// Whether every seed has answered, at least one is another server, and the answers of all others satisfy `agrees`.
fn is_unanimous(seeds: &[SeedAnswers], agrees: impl Fn(&JoinAnswer) -> bool) -> bool {
    let answers = seeds.iter().flat_map(SeedAnswers::received);
    let mut others = answers.filter(|it| **it != JoinAnswer::Yourself).peekable();
    seeds.iter().all(SeedAnswers::is_complete) && others.peek().is_some() && others.all(agrees)
}

impl SeedAnswers {
    /// The answers that have arrived.
    pub(super) fn received(&self) -> impl Iterator<Item = &JoinAnswer> {
        self.answers.iter().flatten().flat_map(|(_, answer)| answer)
    }

    /// Whether all addresses have answered. If a name has IPv4 and IPv6 addresses, like `localhost`, one family is enough.
    fn is_complete(&self) -> bool {
        [true, false].into_iter().any(|is_ipv4| {
            let all = self.answers.iter().flatten();
            let mut family = all.filter(|(at, _)| at.is_ipv4() == is_ipv4).peekable();
            family.peek().is_some() && family.all(|(_, answer)| answer.is_ok())
        })
    }

    /// Why the seed does not let the server join now.
    ///
    /// # Errors
    /// The seed will never let it join.
    pub(super) fn reasons(&self, may_bootstrap: bool) -> Result<Vec<String>, StartError> {
        let answers = match &self.answers {
            Ok(answers) => answers,
            Err(error) => {
                let advice = "if this lasts, correct the name in --join";
                return Ok(vec![format!("{error}; {advice}")]);
            }
        };
        let is_one = answers.len() == 1;
        let mut reasons = Vec::new();
        for (address, answer) in answers {
            let reason = match answer {
                Ok(JoinAnswer::Yourself) if is_one => "it is this server itself".to_owned(),
                Ok(JoinAnswer::Yourself) => continue,
                _ => self.reason(answer, may_bootstrap)?,
            };
            reasons.push(match is_one {
                true => reason,
                false => format!("{address}: {reason}"),
            });
        }
        Ok(reasons)
    }

    fn reason(&self, answer: &Answer, may_bootstrap: bool) -> Result<String, StartError> {
        let reason = match answer {
            Ok(JoinAnswer::Ask { address }) => {
                return Ok(format!("it keeps redirecting to {address}"));
            }
            Ok(JoinAnswer::Wait { reason } | JoinAnswer::Undecided { reason }) => {
                return Ok(reason.clone());
            }
            Ok(JoinAnswer::Refused { reason }) => reason.clone(),
            Ok(_) if may_bootstrap => return Ok("it belongs to no cluster yet".to_owned()),
            Ok(_) => {
                let advice = "it belongs to no cluster yet, and this server may not found one: to allow that, add its own \
                              --advertise address to --join";
                return Ok(advice.to_owned());
            }
            Err(error @ (RequestError::Io(_) | RequestError::Timeout)) => {
                return Ok(error.to_string());
            }
            Err(error @ (RequestError::ErrorFrame(_) | RequestError::Protocol)) => {
                error.to_string()
            }
        };
        Err(StartError::Refused {
            seed: self.seed.clone(),
            reason,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seed(answers: &[(&str, Option<JoinAnswer>)]) -> SeedAnswers {
        let answers = answers.iter().map(|(address, answer)| {
            let answer = answer.clone().ok_or(RequestError::Timeout);
            (address.parse().unwrap(), answer)
        });
        SeedAnswers {
            seed: "peers:1".to_owned(),
            answers: Ok(answers.collect()),
        }
    }

    #[test]
    fn a_cluster_is_founded_only_where_every_address_of_every_name_knows_none() {
        let none = Some(JoinAnswer::NoCluster);
        let me = Some(JoinAnswer::Yourself);
        let cluster = Some(JoinAnswer::Wait {
            reason: String::new(),
        });
        let peers = |third: &Option<JoinAnswer>| {
            seed(&[
                ("10.0.0.1:1", me.clone()),
                ("10.0.0.2:1", none.clone()),
                ("10.0.0.3:1", third.clone()),
            ])
        };
        assert!(knows_no_cluster(&[peers(&none)]));
        assert!(!knows_no_cluster(&[peers(&None)]), "one does not answer");
        assert!(!knows_no_cluster(&[peers(&cluster)]), "one knows a cluster");
        assert!(
            !knows_no_cluster(&[seed(&[("10.0.0.1:1", me.clone())])]),
            "nobody else"
        );
        let unresolved = SeedAnswers {
            seed: "kv3:1".to_owned(),
            answers: Err(RequestError::Timeout),
        };
        assert!(
            !knows_no_cluster(&[peers(&none), unresolved]),
            "a name without addresses"
        );
    }

    #[test]
    fn a_name_with_addresses_of_two_families_is_one_server() {
        let none = Some(JoinAnswer::NoCluster);
        assert!(knows_no_cluster(&[seed(&[
            ("[::1]:1", None),
            ("127.0.0.1:1", none.clone())
        ])]));
        let cluster = Some(JoinAnswer::Wait {
            reason: String::new(),
        });
        let both = [("[::1]:1", cluster), ("127.0.0.1:1", none)];
        assert!(!knows_no_cluster(&[seed(&both)]));
    }

    #[test]
    fn each_server_that_answered_is_one_cofounder() {
        let none = || Some(JoinAnswer::NoCluster);
        let me = ("10.0.0.1:1", Some(JoinAnswer::Yourself));
        let seeds = [
            seed(&[me, ("10.0.0.2:1", none()), ("10.0.0.3:1", none())]),
            seed(&[("[fd00::2]:1", none()), ("10.0.0.2:1", none())]),
            seed(&[("[fd00::4]:1", none()), ("10.0.0.4:1", None)]),
        ];
        assert_eq!(cofounders(&seeds), 3);
    }

    #[test]
    fn a_server_without_a_directory_gives_up_only_if_it_was_dropped_or_the_cluster_is_gone() {
        let id = |cluster, server, directory| JoinedCluster {
            cluster,
            server,
            directory,
        };
        let check = |round| id(7, 2, 0).confirm(round, "kv2:18080");
        let answered = |answer| Err(vec![seed(&[("10.0.0.1:1", answer)])]);
        let reason = String::new;
        assert!(check(Ok(id(7, 2, 0))).is_ok());
        assert!(check(answered(None)).is_ok());
        assert!(check(answered(Some(JoinAnswer::Wait { reason: reason() }))).is_ok());
        assert!(matches!(
            check(Ok(id(7, 3, 0))),
            Err(StartError::Unreached { .. })
        ));
        for round in [
            Ok(id(8, 2, 0)),
            Ok(id(7, 3, 1)),
            answered(Some(JoinAnswer::NoCluster)),
            answered(Some(JoinAnswer::Undecided { reason: reason() })),
        ] {
            assert!(matches!(
                check(round),
                Err(StartError::Vanished { cluster: 7 })
            ));
        }
    }
}
