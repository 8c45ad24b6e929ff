//! The reasons why a connection could not be made, or ended.
//!
//! Each message includes its cause. Therefore no error has a `source`, and a printed chain of errors repeats nothing.

use crate::net::system_limits::SystemLimit;
use crate::wire::operation_kind::AnswerMismatch;
use batchkv_protocol::control::NOT_A_MEMBER_YET;
use batchkv_protocol::{Malformed, MapError};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Why a connection ended. Operations without an answer are then unknown or not sent, see
/// [`LostRequest`](crate::wire::pipelined_request::LostRequest).
#[derive(Debug, thiserror::Error)]
#[error("connection to {address}: {loss}")]
pub struct ConnectionError {
    /// The server's address, as the caller wrote it.
    pub address: String,
    /// The cause.
    pub loss: Loss,
}

/// The cause of a connection's end.
#[derive(Debug, thiserror::Error)]
pub enum Loss {
    /// This client closed the connection.
    #[error("closed by this client")]
    ClosedHere,
    /// This client stopped waiting for answers and aborted the connection.
    #[error("aborted by this client while waiting for answers")]
    Abandoned,
    /// The future that moves the connection's bytes was dropped, for example with its runtime.
    #[error("the future that moves its bytes was dropped")]
    Dropped,
    /// The client is still making the connection for the first time.
    #[error("not made yet")]
    NotMade,
    /// The connection was lost, and the client is reconnecting. The value is the error of the last attempt.
    #[error("lost, not reconnected yet: {0}")]
    NotBack(Arc<ConnectError>),
    /// No server has reported the address of this server.
    #[error("it owns partitions, but no server has reported its address")]
    NoAddress,
    /// The cluster gave no final answer within this time.
    #[error("no final answer within {0:?}")]
    Unsettled(Duration),
    /// The server closed the connection between two frames.
    #[error("closed by the server")]
    ClosedByServer,
    /// The server closed the connection inside a frame.
    #[error("closed by the server in the middle of a frame")]
    CutOff,
    /// The server reported an error, which is always its last frame.
    #[error("the server says: {0}")]
    Reported(String),
    /// Reading failed.
    #[error("reading failed: {0}")]
    Read(io::Error),
    /// Writing failed.
    #[error("writing failed: {0}")]
    Write(io::Error),
    /// Requests are unanswered, and no byte has moved in either direction for this long.
    #[error("no byte moved for {0:?} although answers are due")]
    Silent(Duration),
    /// The server sent bytes that the protocol does not allow.
    #[error("the server sent a malformed frame: {0}")]
    Malformed(Malformed),
    /// The server sent a well-formed frame that the client did not ask for.
    #[error("the server unexpectedly sent {0}")]
    Unasked(&'static str),
    /// The server sent answers that do not match the requests.
    #[error("the server answered wrongly: {0}")]
    Answer(AnswerError),
}

impl From<Malformed> for Loss {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

impl From<AnswerError> for Loss {
    fn from(error: AnswerError) -> Self {
        Self::Answer(error)
    }
}

/// How answers can break the rule that each operation is answered exactly once, in order within its group. Groups and
/// operations are counted from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// No request with this id is unanswered.
    #[error("no request {id} is unanswered")]
    Request {
        /// The id in the answer.
        id: u64,
    },
    /// The request has no such group.
    #[error("group {group} of request {id}, which has {groups} so far")]
    Group {
        /// The request.
        id: u64,
        /// The group in the answer.
        group: u32,
        /// Number of groups written so far.
        groups: usize,
    },
    /// The server answered an operation twice.
    #[error("operation {first} in group {group} of request {id} again: {expected} is next")]
    Repeated {
        /// The request.
        id: u64,
        /// The group.
        group: u32,
        /// The first operation in the answer.
        first: u32,
        /// The first unanswered operation.
        expected: u32,
    },
    /// The server skipped operations.
    #[error("operation {first} in group {group} of request {id} too early: {expected} is next")]
    Gap {
        /// The request.
        id: u64,
        /// The group.
        group: u32,
        /// The first operation in the answer.
        first: u32,
        /// The first unanswered operation.
        expected: u32,
    },
    /// The server sent more answers to a group than it has operations.
    #[error("{answers} answers where group {group} of request {id} has {left} operations left")]
    TooMany {
        /// The request.
        id: u64,
        /// The group.
        group: u32,
        /// Answers in the piece.
        answers: u16,
        /// Unanswered operations in the group.
        left: usize,
    },
    /// The frame's flag "last" is missing, or is set although answers are missing.
    #[error(
        "request {id} is {}marked as done with {unanswered} operations unanswered",
        if *marked { "" } else { "not " }
    )]
    Last {
        /// The request.
        id: u64,
        /// Whether the frame had the flag.
        marked: bool,
        /// Number of operations still unanswered after that frame.
        unanswered: usize,
    },
    /// An oversize frame has more than one answer.
    #[error("an oversize frame of {answers} answers to request {id}: allowed is 1")]
    Oversize {
        /// The request.
        id: u64,
        /// Answers in the frame.
        answers: usize,
    },
    /// The answer does not fit the kind of its operation.
    #[error("operation {index} of request {id}: {wrong}")]
    Kind {
        /// The request.
        id: u64,
        /// The operation, in send order.
        index: usize,
        /// The kinds of the operation and of the answer.
        wrong: AnswerMismatch,
    },
}

/// Why the client could not connect to a server, or to a set of servers.
///
/// ```
/// use batchkv_client::{Client, ConnectError};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let none: [&str; 0] = [];
/// let error = Client::builder().connect(&none).await.unwrap_err();
/// assert!(matches!(error, ConnectError::NoHosts));
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The list of hosts is empty.
    #[error("the list of hosts is empty: name at least one server as host:port")]
    NoHosts,
    /// The client could not reach anything at the address.
    #[error("no batchkv server at {address}: {error}")]
    Unreachable {
        /// The address, as the caller wrote it.
        address: String,
        /// The operating system's error.
        error: io::Error,
    },
    /// A system limit on the client's machine prevents the connection, whether or not a server is at the address.
    #[error("cannot connect to {address}: {limit}")]
    Limit {
        /// The address, as the caller wrote it.
        address: String,
        /// The limit.
        limit: SystemLimit,
    },
    /// The server did not answer in time.
    #[error("no batchkv server at {address}: no {missing} within {time:?}")]
    TimedOut {
        /// The address, as the caller wrote it.
        address: String,
        /// The missing step: an address for the name, a connection, or a hello.
        missing: &'static str,
        /// The time limit.
        time: Duration,
    },
    /// Something listens at the address, but it does not say hello as a batchkv server does.
    #[error("no batchkv server at {address}: {loss}")]
    Handshake {
        /// The address, as the caller wrote it.
        address: String,
        /// What happened instead.
        loss: Loss,
    },
    /// This client cannot work with the server's hello.
    #[error("the server at {address} does not fit this client: {fault}")]
    Hello {
        /// The address, as the caller wrote it.
        address: String,
        /// The part that does not fit.
        fault: HelloError,
    },
    /// The client reconnected, but another server answered, or the same one with another partition map.
    #[error(
        "{address} {}; create a new client, or restart this program", change_of_server(*meant, *found)
    )]
    Another {
        /// The address that the client reconnected to.
        address: String,
        /// The number of the server that the client expected.
        meant: u32,
        /// The number of the server that answered.
        found: u32,
    },
    /// The servers do not fit the list of hosts.
    #[error(
        "the list of hosts does not fit the servers: {address} is number {index} of {hosts} (from 0) \
         in the list, and says that it is server {server_index} of {servers}"
    )]
    Order {
        /// The server's address.
        address: String,
        /// Its index in the list.
        index: usize,
        /// Length of the list.
        hosts: usize,
        /// The index that the server reports.
        server_index: u32,
        /// The number of servers that the server reports.
        servers: u32,
    },
    /// Two servers have different partition maps.
    #[error(
        "the servers do not fit together: {first_address} has {first_partitions} partitions (map \
         {first_fingerprint:016x}), {address} has {partitions} (map {fingerprint:016x}); start all with the \
         same --servers, --partitions and --assignment"
    )]
    Maps {
        /// The first server of the list.
        first_address: String,
        /// Its number of partitions.
        first_partitions: usize,
        /// Its map's fingerprint.
        first_fingerprint: u64,
        /// The first server that differs from it.
        address: String,
        /// Its number of partitions.
        partitions: usize,
        /// Its map's fingerprint.
        fingerprint: u64,
    },
}

fn change_of_server(meant: u32, found: u32) -> String {
    if meant == found {
        return "now has another number of partitions, or another assignment of them".into();
    }
    format!(
        "was server {meant}; now server {found} is there, perhaps with another number of partitions"
    )
}

impl ConnectError {
    /// Whether the server is there, but does not know its cluster yet.
    pub(crate) fn is_starting(&self) -> bool {
        let Self::Handshake { loss, .. } = self else {
            return false;
        };
        matches!(loss, Loss::Reported(text) if text == NOT_A_MEMBER_YET)
    }

    /// Turns the system's `error` on connecting to `address` into a [`ConnectError`].
    pub(crate) fn unreachable(address: &str, error: io::Error) -> Self {
        match SystemLimit::behind(&error) {
            Some(limit) => Self::limit(address, limit),
            None => Self::Unreachable {
                address: address.to_owned(),
                error,
            },
        }
    }

    pub(crate) fn limit(address: &str, limit: SystemLimit) -> Self {
        Self::Limit {
            address: address.to_owned(),
            limit,
        }
    }
}

/// The part of a server's hello that this client cannot work with.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The first bytes are not the protocol's.
    #[error("its hello begins with {0:?}, not with \"bkv1\"")]
    Magic([u8; 4]),
    /// The server chose a version that the client did not offer.
    #[error("it speaks version {server}, this client version {client}")]
    Version {
        /// The server's version.
        server: u16,
        /// The client's version.
        client: u16,
    },
    /// The server enabled features that the client did not offer.
    #[error("it enabled features {0:#x}, which were not offered")]
    Features(u64),
    /// The server lacks features that the client requires.
    #[error(
        "it lacks the features {0:#x}, so upgrade it: 0x2 is repeated answers sent once, 0x4 the server's time, 0x200 updates"
    )]
    MissingFeatures(u64),
    /// The server accepts less than this client may send.
    #[error("it accepts {what} up to {server}, this client sends up to {client}")]
    Limit {
        /// Which limit.
        what: &'static str,
        /// The server's limit.
        server: u32,
        /// The client's limit.
        client: u32,
    },
    /// The server's partition map is invalid.
    #[error("its partition map is wrong: {0}")]
    Map(MapError),
    /// The fingerprint in the hello is not that of the map in the hello.
    #[error("it calls its map {said:016x}, which has the fingerprint {actual:016x}")]
    Fingerprint {
        /// The fingerprint in the hello.
        said: u64,
        /// The fingerprint of the map in the hello.
        actual: u64,
    },
}
