//! The reasons why a session ends, as messages for the peer.

use batchkv_protocol::control::VERSION;
use batchkv_protocol::limits::{
    ERROR_TEXT_BYTES_MAX, OPERATIONS_PER_REQUEST_MAX, REQUESTS_OPEN_MAX,
};
use batchkv_protocol::{Control, ErrorFrame, Malformed, SendBuffer};

use crate::budget::connection_limit::TooManyConnections;

/// Why a session ends. The peer gets the reason in an error frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    #[error("{0}")]
    Malformed(#[from] Malformed),
    #[error("the first frame must be a hello with the magic \"bkv1\"")]
    NoHello,
    #[error("the client speaks versions {min} to {max}; this server speaks version {VERSION}")]
    Version { min: u16, max: u16 },
    #[error("a peer said hello, but this server belongs to no cluster")]
    NoCluster,
    #[error("a peer said hello, but peers have a port of their own, which the directory names")]
    PeersElsewhere,
    #[error("this program is too old to join: it could not apply the cluster's writes; upgrade it")]
    NewcomerTooOld,
    #[error("a client may send hello once, then requests, and ask for counters and status")]
    Unexpected,
    #[error("an operator sends no operations")]
    OperatorRequest,
    #[error("a request has more than {OPERATIONS_PER_REQUEST_MAX} operations")]
    RequestTooLong,
    #[error("more than {REQUESTS_OPEN_MAX} requests were begun and not finished")]
    TooManyOpen,
    #[error("a request has the number {0} of one that is not answered yet")]
    NumberInUse(u64),
    #[error("request {0}: outcome unknown, the server aborted it")]
    Abandoned(u64),
    #[error("no user has this token: `batchkv-admin user add` makes another")]
    WrongToken,
    #[error(
        "this server has users: name the file with your token with --token-file or BATCHKV_TOKEN_FILE"
    )]
    NoToken,
    #[error("this user may not administer servers: that needs the role admin")]
    NoAdmin,
    #[error(transparent)]
    Crowded(TooManyConnections),
}

impl ProtocolError {
    /// Whether the peer may not do what it has asked for.
    pub(crate) fn is_denial(self) -> bool {
        matches!(self, Self::WrongToken | Self::NoToken | Self::NoAdmin)
    }
}

/// Appends an error frame. `text` is truncated to the frame's limit.
pub(crate) fn write_error(text: &str, out: &mut SendBuffer) {
    const UTF8_BYTES_MAX: usize = 4;
    let text = text
        .chars()
        .take(ERROR_TEXT_BYTES_MAX / UTF8_BYTES_MAX)
        .collect();
    Control::Error(ErrorFrame { text }).write(out);
}
