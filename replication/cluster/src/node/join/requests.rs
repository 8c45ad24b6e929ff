//! Requests to other servers: to join a cluster, to find members, and to forward an operator's order.
//!
//! A name may resolve to several servers, and each of them is asked. So a single name for all servers of a cluster is
//! enough.

use super::round::{Answer, JoinedCluster, RequestError, Round, SeedAnswers};
use super::survey::Survey;
use crate::node::system::{self, Stream, connect};
use batchkv_consensus::transport::race::first_to_succeed;
use batchkv_protocol::control::{FEATURE_CLUSTER, FEATURE_RETURN_LIMITS, FEATURE_UPDATES};
use batchkv_protocol::join::NEWCOMER;
use batchkv_protocol::operator::{OperatorAnswer, OperatorRequest};
use batchkv_protocol::{
    Control, DurabilityLevel, Hello, JoinAnswer, JoinRequest, ReceiveBuffer, Role, SendBuffer,
};
use batchkv_security::AccessControl;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// Timeout for resolving a name, and for a server's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a member to handle an operator's request.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of servers asked through one seed, when each names the next.
pub(in crate::node) const HOPS_MAX: usize = 4;

/// Asks the seeds, until one lets this server join.
pub(super) async fn ask_seeds(
    seeds: &[String],
    request: &JoinRequest,
    access: &AccessControl,
) -> Round {
    first_to_succeed(seeds, |seed| ask_seed(seed, request, access)).await
}

/// Asks every server that a name resolves to, until one lets this server join.
async fn ask_seed(
    seed: &str,
    request: &JoinRequest,
    access: &AccessControl,
) -> Result<JoinedCluster, SeedAnswers> {
    let failed = |answers| SeedAnswers {
        seed: seed.to_owned(),
        answers,
    };
    let addresses = lookup(seed).await.map_err(|error| failed(Err(error)))?;
    let ask = |address| async move {
        match ask_with_redirects(address, request, access).await {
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
    joined.map_err(|answers| failed(Ok(answers)))
}

/// Reports this member's addresses to every server that the names resolve to. Adds their answers to `survey`, until it
/// `is_complete`.
pub(in crate::node) async fn survey(
    names: &BTreeSet<String>,
    request: &JoinRequest,
    access: &AccessControl,
    survey: &mut Survey,
    is_complete: fn(&Survey) -> bool,
) {
    let asking = names.iter().map(|name| ask_seed(name, request, access));
    let mut asking: FuturesUnordered<_> = asking.collect();
    while let Some(result) = asking.next().await {
        let Err(answers) = result else { continue };
        for answer in answers.received() {
            survey.receive(&answers.seed, answer);
            if is_complete(survey) {
                return;
            }
        }
    }
}

/// Sends an operator's request to the server at `address`, and returns its answer.
pub(in crate::node) async fn order(
    address: &str,
    request: OperatorRequest,
    access: &AccessControl,
) -> Result<OperatorAnswer, RequestError> {
    let stream = at_any_address(address, |address| connect(address, access)).await?;
    let hello = Hello::new(Role::Operator, FEATURE_CLUSTER);
    match exchange(stream, hello, Control::OperatorRequest(request)).await? {
        Control::OperatorAnswer(answer) => Ok(answer),
        _ => Err(RequestError::Protocol),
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
        match answer.unwrap_or(Err(RequestError::Timeout)) {
            Ok(OperatorAnswer::NotHere { address: next }) => address = next,
            Ok(OperatorAnswer::Refused { reason }) => return Err(reason),
            Ok(answer) => return Ok((address, answer)),
            Err(error) => return Err(format!("{address}: {error}")),
        }
    }
    Err("the leader is changing: try again".to_owned())
}

/// Resolves a name to at least one address.
async fn lookup(name: &str) -> Result<Vec<SocketAddr>, RequestError> {
    let addresses = timeout(ANSWER_TIMEOUT, system::lookup(name)).await;
    let addresses = addresses.map_err(|_| RequestError::Timeout)??;
    match addresses.is_empty() {
        true => Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address").into()),
        false => Ok(addresses),
    }
}

/// Races `attempt` over the addresses of a name. Returns the first success, or the last error.
async fn at_any_address<T, E: Into<RequestError>, F: Future<Output = Result<T, E>>>(
    name: &str,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, RequestError> {
    let result = first_to_succeed(lookup(name).await?, attempt).await;
    result.map_err(|mut errors| errors.pop().map_or(RequestError::Timeout, E::into))
}

/// Asks a server, and then the servers that the answers name.
async fn ask_with_redirects(
    address: SocketAddr,
    request: &JoinRequest,
    access: &AccessControl,
) -> Answer {
    let mut answer = ask(address, request, access).await?;
    for _ in 1..HOPS_MAX {
        let JoinAnswer::Ask { address } = &answer else {
            break;
        };
        let next = at_any_address(address, |address| ask(address, request, access));
        let wait = |cause: &dyn Display| JoinAnswer::Wait {
            reason: format!("it redirects to {address}: {cause}"),
        };
        answer = match next.await {
            // Only a member redirects, so a cluster exists. These answers would let this server found a second one.
            Ok(JoinAnswer::NoCluster | JoinAnswer::Yourself) => {
                wait(&"that server is no longer a member")
            }
            Ok(answer) => answer,
            Err(error) => wait(&error),
        };
    }
    Ok(answer)
}

async fn ask(address: SocketAddr, request: &JoinRequest, access: &AccessControl) -> Answer {
    let asking = async {
        let stream = connect(address, access).await?;
        let durability = request.durability.map_or(0, DurabilityLevel::features);
        let policies = durability | request.logins.features() | request.eviction.features();
        let hello = Hello::new(NEWCOMER, FEATURE_UPDATES | FEATURE_RETURN_LIMITS | policies);
        exchange(stream, hello, Control::JoinRequest(request.clone())).await
    };
    let answer = timeout(ANSWER_TIMEOUT, asking).await;
    match answer.unwrap_or(Err(RequestError::Timeout))? {
        Control::JoinAnswer(answer) => Ok(answer),
        _ => Err(RequestError::Protocol),
    }
}

/// Sends a hello and a request, and returns the answer to the request.
async fn exchange(
    mut stream: Stream,
    hello: Hello,
    request: Control,
) -> Result<Control, RequestError> {
    let mut out = SendBuffer::default();
    hello.write(&mut out);
    request.write(&mut out);
    stream.write_all(out.pending()).await?;
    let mut input = ReceiveBuffer::default();
    loop {
        match read_frame(&mut stream, &mut input).await? {
            Control::ServerHello(_) => {}
            Control::Error(error) => return Err(RequestError::ErrorFrame(error.text)),
            answer => return Ok(answer),
        }
    }
}

/// Reads the next frame from a peer.
pub(super) async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut ReceiveBuffer,
) -> Result<Control, RequestError> {
    loop {
        if let Some(body) = input.body().map_err(|_| RequestError::Protocol)? {
            let control = Control::decode(body).map_err(|_| RequestError::Protocol);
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
