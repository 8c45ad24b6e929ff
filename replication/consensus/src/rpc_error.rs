//! The errors of a request to another node.

use std::time::Duration;

use crate::limits::CHUNK_TRIES_MAX;
use crate::transport::SendError;
use crate::wire::{RefusedRequest, Reply};

/// Why a request has no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RpcError {
    #[error(transparent)]
    Unsent(#[from] SendError),
    #[error("no reply within {0:?}")]
    TimedOut(Duration),
    #[error(transparent)]
    Refused(RefusedRequest),
    #[error("this leader has no majority, and pauses so that the others can elect another")]
    Paused,
    #[error("the reply does not match the request")]
    UnexpectedReply,
    #[error("a chunk arrived damaged {CHUNK_TRIES_MAX} times")]
    Damaged,
    #[error("that server could not store it, and its log has the reason")]
    ChunkRefused,
}

/// Returns the error of a call, or [`RpcError::UnexpectedReply`] if the reply has the wrong kind.
pub(crate) fn error_of(reply: Result<Reply, RpcError>) -> RpcError {
    reply.err().unwrap_or(RpcError::UnexpectedReply)
}
