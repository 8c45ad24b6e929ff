//! Requests to other servers: to join a cluster, to find members, and to forward an operator's order.
//!
//! A name may resolve to several servers, and each of them is asked. So a single name for all servers of a cluster is
//! enough.

use super::prejoin_listener::Lobby;
use super::system::{self, Stream, connect};
use super::{NodeSettings, StartError};
use batchkv_consensus::transport::race::first_to_succeed;
use batchkv_protocol::control::FEATURE_CLUSTER;
use batchkv_protocol::join::{Intent, NEWCOMER};
use batchkv_protocol::operator::{OperatorAnswer, OperatorRequest};
use batchkv_protocol::{Control, Hello, JoinAnswer, JoinRequest, ReceiveBuffer, Role, SendBuffer};
use batchkv_security::AccessControl;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

/// Timeout for resolving a name, and for a server's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a member to handle an operator's request.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two rounds of requests.
const ROUND_TIME: Duration = Duration::from_millis(200);
/// Maximum number of servers asked through one seed, when each names the next.
pub(super) const HOPS_MAX: usize = 4;

/// The identity that a cluster has assigned to this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct JoinedCluster {
    pub(super) cluster: u128,
    pub(super) server: u64,
    /// The directory's incarnation.
    pub(super) directory: u64,
}

/// Why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum JoinError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it does not answer")]
    Late,
    #[error("it says: {0}")]
    Told(String),
    #[error("it is no batchkv server")]
    Stranger,
}

/// The result of asking a seed that did not let the server join.
#[derive(Debug)]
pub(super) struct Asked {
    seed: String,
    /// The answers by address, or why the name could not be resolved.
    answers: Result<Vec<(SocketAddr, Answer)>, JoinError>,
}

type Answer = Result<JoinAnswer, JoinError>;

/// Asks `seeds`, and the servers that they name, repeatedly until one of them lets this server join. Returns `None` if
/// this server may create a cluster and no server that was asked knows one. The operator is told why it takes long,
/// each reason once.
pub(super) async fn join(
    seeds: &[String],
    request: &JoinRequest,
    may_bootstrap: bool,
    (settings, lobby): (&NodeSettings, &Lobby),
) -> Result<Option<JoinedCluster>, StartError> {
    let mut said = BTreeSet::new();
    let access = &settings.access;
    let new_cluster = JoinRequest {
        intent: Intent::Found,
        ..request.clone()
    };
    loop {
        let mut asked = match ask_seeds(seeds, request, access).await {
            Ok(joined) => return Ok(Some(joined)),
            Err(asked) => asked,
        };
        if may_bootstrap && is_nobody_in(&asked, |answer| *answer == JoinAnswer::NoCluster) {
            let began = Instant::now();
            asked = match ask_seeds(seeds, &new_cluster, access).await {
                Ok(joined) => return Ok(Some(joined)),
                Err(asked) => asked,
            };
            if is_nobody_in(&asked, |answer| *answer == JoinAnswer::NoCluster)
                && lobby.candidate().found(began, Instant::now())
            {
                return Ok(None);
            }
        }
        for asked in &asked {
            for reason in asked.reasons(may_bootstrap)? {
                let text = format!("waiting to be taken in by {}: {reason}", asked.seed);
                if said.insert(text.clone()) {
                    (settings.notice)(text);
                }
            }
        }
        sleep(ROUND_TIME).await;
    }
}

/// Asks the seeds again, for a server that has joined a cluster and hears nothing from it.
///
/// # Errors
/// The cluster has dropped this server. Or it no longer exists: every seed answers, and none belongs to it.
pub(super) async fn check_joined(
    seeds: &[String],
    request: &JoinRequest,
    joined: JoinedCluster,
    access: &AccessControl,
) -> Result<(), StartError> {
    let cluster = joined.cluster;
    let is_free = |answer: &JoinAnswer| {
        matches!(answer, JoinAnswer::NoCluster | JoinAnswer::Undecided { .. })
    };
    match ask_seeds(seeds, request, access).await {
        Ok(again) if again == joined => Ok(()),
        Ok(again) if (again.cluster, again.directory) == (cluster, joined.directory) => {
            let peer_address = request.peer_address.clone();
            Err(StartError::Unreached { peer_address })
        }
        Err(asked) if !is_nobody_in(&asked, is_free) => Ok(()),
        Ok(_) | Err(_) => Err(StartError::Vanished { cluster }),
    }
}

/// Whether servers other than this one were asked, and all their answers satisfy `is_free`. If a name has IPv4 and IPv6
/// addresses, it is enough that all addresses of one family have answered; `localhost` is such a name.
fn is_nobody_in(asked: &[Asked], is_free: impl Fn(&JoinAnswer) -> bool) -> bool {
    let is_clear = |asked: &Asked| {
        [true, false].into_iter().any(|is_ipv4| {
            let mut of_family = { asked.answers().iter() }
                .filter(|(address, _)| address.is_ipv4() == is_ipv4)
                .peekable();
            of_family.peek().is_some() && { of_family }.all(|(_, answer)| answer.is_ok())
        })
    };
    let given = asked.iter().flat_map(Asked::answers);
    let given = given.filter_map(|(_, answer)| answer.as_ref().ok());
    let mut others = given
        .filter(|answer| **answer != JoinAnswer::Yourself)
        .peekable();
    asked.iter().all(is_clear) && others.peek().is_some() && others.all(is_free)
}

impl Asked {
    fn answers(&self) -> &[(SocketAddr, Answer)] {
        self.answers.as_ref().map_or(&[], Vec::as_slice)
    }

    /// Why the seed does not let the server join now.
    fn reasons(&self, may_bootstrap: bool) -> Result<Vec<String>, StartError> {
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
                _ => self.why_not(answer, may_bootstrap)?,
            };
            reasons.push(match is_one {
                true => reason,
                false => format!("{address}: {reason}"),
            });
        }
        Ok(reasons)
    }

    fn why_not(&self, answer: &Answer, may_bootstrap: bool) -> Result<String, StartError> {
        let reason = match answer {
            Ok(JoinAnswer::Ask { address }) => {
                return Ok(format!("it names {address} again and again"));
            }
            Ok(JoinAnswer::Wait { reason } | JoinAnswer::Undecided { reason }) => {
                return Ok(reason.clone());
            }
            Ok(JoinAnswer::Refused { reason }) => reason.clone(),
            Ok(_) if may_bootstrap => return Ok("it belongs to no cluster yet".to_owned()),
            Ok(_) => {
                let advice = "it belongs to no cluster yet, and this server founds none: where it may be the first of one, name \
                              its own --advertise address in --join, too";
                return Ok(advice.to_owned());
            }
            Err(error @ (JoinError::Io(_) | JoinError::Late)) => return Ok(error.to_string()),
            Err(error @ (JoinError::Told(_) | JoinError::Stranger)) => error.to_string(),
        };
        Err(StartError::Refused {
            seed: self.seed.clone(),
            reason,
        })
    }
}

async fn ask_seeds(
    seeds: &[String],
    request: &JoinRequest,
    access: &AccessControl,
) -> Result<JoinedCluster, Vec<Asked>> {
    first_to_succeed(seeds, |seed| ask_seed(seed, request, access)).await
}

/// Asks every server that a name resolves to, until one lets this server join.
async fn ask_seed(
    seed: &str,
    request: &JoinRequest,
    access: &AccessControl,
) -> Result<JoinedCluster, Asked> {
    let asked = |answers| Asked {
        seed: seed.to_owned(),
        answers,
    };
    let addresses = lookup(seed).await.map_err(|error| asked(Err(error)))?;
    let ask = |address| async move {
        match ask_through(address, request, access).await {
            Ok(JoinAnswer::Joined {
                cluster,
                server,
                directory,
            }) => Ok(JoinedCluster {
                cluster,
                server,
                directory,
            }),
            answer => Err((address, answer)),
        }
    };
    let joined = first_to_succeed(addresses, ask).await;
    joined.map_err(|answers| asked(Ok(answers)))
}

/// Reports this server's addresses to every server that the names resolve to, and passes the answers to `contact` until
/// it returns `Break`.
pub(super) async fn track_servers(
    names: &BTreeSet<String>,
    request: &JoinRequest,
    access: &AccessControl,
    mut contact: impl FnMut(&str, &JoinAnswer) -> ControlFlow<()>,
) {
    let asking = names.iter().map(|name| ask_seed(name, request, access));
    let mut asking: FuturesUnordered<_> = asking.collect();
    while let Some(asked) = asking.next().await {
        let Err(Asked {
            seed,
            answers: Ok(answers),
        }) = asked
        else {
            continue;
        };
        for answer in answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok())
        {
            if contact(&seed, answer).is_break() {
                return;
            }
        }
    }
}

/// Sends an operator's request to the server at `address`, and returns its answer.
pub(super) async fn order(
    address: &str,
    request: OperatorRequest,
    access: &AccessControl,
) -> Result<OperatorAnswer, JoinError> {
    let addresses = lookup(address).await?;
    let stream = first_to_succeed(addresses, |address| connect(address, access)).await;
    let stream = stream.map_err(|mut errors| errors.pop().unwrap_or_else(no_address))?;
    let hello = Hello::new(Role::Operator, FEATURE_CLUSTER);
    match converse(stream, hello, Control::OperatorRequest(request)).await? {
        Control::OperatorAnswer(answer) => Ok(answer),
        _ => Err(JoinError::Stranger),
    }
}

/// Sends an operator's request to the member at `address`, and then to those that the answers name. Returns the address of the
/// member that has handled it, and its answer.
///
/// # Errors
/// Why no member has handled the request.
pub async fn ask_members(
    address: &str,
    request: OperatorRequest,
    access: &AccessControl,
) -> Result<(String, OperatorAnswer), String> {
    let mut address = address.to_owned();
    for _ in 0..HOPS_MAX {
        let answer = timeout(ORDER_TIMEOUT, order(&address, request, access)).await;
        match answer.unwrap_or(Err(JoinError::Late)) {
            Ok(OperatorAnswer::NotHere { address: next }) => address = next,
            Ok(OperatorAnswer::Refused { reason }) => return Err(reason),
            Ok(answer) => return Ok((address, answer)),
            Err(error) => return Err(format!("{address}: {error}")),
        }
    }
    Err("the leader is changing: try again".to_owned())
}

async fn lookup(name: &str) -> Result<Vec<SocketAddr>, JoinError> {
    let addresses = timeout(ANSWER_TIMEOUT, system::lookup(name)).await;
    let addresses = addresses.map_err(|_| JoinError::Late)??;
    match addresses.is_empty() {
        true => Err(no_address().into()),
        false => Ok(addresses),
    }
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

/// Asks a server, and then the servers that the answers name.
async fn ask_through(address: SocketAddr, request: &JoinRequest, access: &AccessControl) -> Answer {
    let mut answer = ask(address, request, access).await?;
    for _ in 1..HOPS_MAX {
        let JoinAnswer::Ask { address } = &answer else {
            break;
        };
        let next = async {
            let addresses = lookup(address).await?;
            let next = first_to_succeed(addresses, |address| ask(address, request, access)).await;
            next.map_err(|mut errors| errors.pop().unwrap_or(JoinError::Late))
        };
        answer = next.await.unwrap_or_else(|error| JoinAnswer::Wait {
            reason: format!("it names {address}: {error}"),
        });
    }
    Ok(answer)
}

async fn ask(address: SocketAddr, request: &JoinRequest, access: &AccessControl) -> Answer {
    let conversation = async {
        let stream = connect(address, access).await?;
        let ask = Control::JoinRequest(request.clone());
        converse(stream, Hello::new(NEWCOMER, 0), ask).await
    };
    let answer = timeout(ANSWER_TIMEOUT, conversation).await;
    match answer.unwrap_or(Err(JoinError::Late))? {
        Control::JoinAnswer(answer) => Ok(answer),
        _ => Err(JoinError::Stranger),
    }
}

/// Sends a hello and a request, and returns the answer to the request.
async fn converse(mut stream: Stream, hello: Hello, ask: Control) -> Result<Control, JoinError> {
    let mut out = SendBuffer::default();
    hello.write(&mut out);
    ask.write(&mut out);
    stream.write_all(out.pending()).await?;
    let mut input = ReceiveBuffer::default();
    loop {
        match next(&mut stream, &mut input).await? {
            Control::ServerHello(_) => {}
            Control::Error(error) => return Err(JoinError::Told(error.text)),
            answer => return Ok(answer),
        }
    }
}

/// Reads the next frame from a peer.
pub(super) async fn next(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut ReceiveBuffer,
) -> Result<Control, JoinError> {
    loop {
        if let Some(body) = input.body().map_err(|_| JoinError::Stranger)? {
            let control = Control::decode(body).map_err(|_| JoinError::Stranger);
            input.consume();
            return control;
        }
        let received = stream.read(input.spare()).await?;
        if received == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        input.filled(received);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(answers: &[(&str, Option<JoinAnswer>)]) -> Asked {
        let answers = answers.iter().map(|(address, answer)| {
            let answer = answer.clone().ok_or(JoinError::Late);
            (address.parse().unwrap(), answer)
        });
        Asked {
            seed: "peers:1".to_owned(),
            answers: Ok(answers.collect()),
        }
    }

    fn is_free(asked: &[Asked]) -> bool {
        is_nobody_in(asked, |answer| *answer == JoinAnswer::NoCluster)
    }

    #[test]
    fn a_cluster_is_founded_only_where_every_address_of_every_name_knows_none() {
        let none = Some(JoinAnswer::NoCluster);
        let me = Some(JoinAnswer::Yourself);
        let cluster = Some(JoinAnswer::Wait {
            reason: String::new(),
        });
        let peers = |third: &Option<JoinAnswer>| {
            asked(&[
                ("10.0.0.1:1", me.clone()),
                ("10.0.0.2:1", none.clone()),
                ("10.0.0.3:1", third.clone()),
            ])
        };
        assert!(is_free(&[peers(&none)]));
        assert!(!is_free(&[peers(&None)]), "one does not answer");
        assert!(!is_free(&[peers(&cluster)]), "one knows a cluster");
        assert!(
            !is_free(&[asked(&[("10.0.0.1:1", me.clone())])]),
            "nobody else"
        );
        let unresolved = Asked {
            seed: "kv3:1".to_owned(),
            answers: Err(JoinError::Late),
        };
        assert!(
            !is_free(&[peers(&none), unresolved]),
            "a name without addresses"
        );
    }

    #[test]
    fn a_name_with_addresses_of_two_families_is_one_server() {
        let none = Some(JoinAnswer::NoCluster);
        assert!(is_free(&[asked(&[
            ("[::1]:1", None),
            ("127.0.0.1:1", none.clone())
        ])]));
        let cluster = Some(JoinAnswer::Wait {
            reason: String::new(),
        });
        let both = [("[::1]:1", cluster), ("127.0.0.1:1", none)];
        assert!(!is_free(&[asked(&both)]));
    }
}
