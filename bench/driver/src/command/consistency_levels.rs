//! The consistency levels that a client requests from a cluster.

use batchkv_client::Reads;
use batchkv_protocol::Ack;

/// When writes are acknowledged, and which replicas answer groups without writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ConsistencyLevels {
    pub(crate) ack: Ack,
    pub(crate) reads: Reads,
}

/// The level of this name.
///
/// # Errors
/// When there is none.
pub(super) fn ack(name: &str) -> Result<Ack, String> {
    match name {
        "quorum" => Ok(Ack::Quorum),
        "all" => Ok(Ack::All),
        "leader" => Ok(Ack::Leader),
        _ => Err("allowed are quorum, all and leader".into()),
    }
}

/// The level of this name.
///
/// # Errors
/// When there is none.
pub(super) fn reads(name: &str) -> Result<Reads, String> {
    match name {
        "linearizable" => Ok(Reads::Linearizable),
        "any" => Ok(Reads::Any),
        _ => Err("allowed are linearizable and any".into()),
    }
}

impl ConsistencyLevels {
    pub(crate) fn ack_name(self) -> &'static str {
        match self.ack {
            Ack::Quorum => "quorum",
            Ack::All => "all",
            Ack::Leader => "leader",
        }
    }

    pub(crate) fn reads_name(self) -> &'static str {
        match self.reads {
            Reads::Linearizable => "linearizable",
            Reads::Any => "any",
        }
    }

    /// Whether an acknowledged write may be lost.
    pub(crate) fn may_lose(self) -> bool {
        self.ack == Ack::Leader
    }

    /// Whether an acknowledged write is never lost, and visible to every read that is sent after it.
    pub(crate) fn is_linearizable(self) -> bool {
        self.ack != Ack::Leader && self.reads == Reads::Linearizable
    }
}
