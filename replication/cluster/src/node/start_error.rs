//! Errors that prevent a server from becoming a member.

use crate::directory::CommandRefusal;
use batchkv_journal::OpenError;
use std::io;
use std::path::PathBuf;

/// Why a server did not become a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The server that was asked will never let it join.
    #[error("{seed} refuses to add this server: {reason}")]
    Refused {
        /// The seed that was asked.
        seed: String,
        /// Its answer.
        reason: String,
    },
    /// The data directory cannot be used.
    #[error("--data-dir {}: {cause}", .path.display())]
    Kept {
        /// The data directory.
        path: PathBuf,
        /// The error.
        cause: OpenError,
    },
    /// The data directory belongs to another server than the one that was started.
    #[error("--data-dir {}: {reason}", .path.display())]
    Another {
        /// The data directory.
        path: PathBuf,
        /// The owner of the data, and what to do.
        reason: String,
    },
    /// The server should return to its cluster, but was never a member.
    #[error(
        "it has no data of a member of a cluster: add --join with the addresses of all servers, this one's own --advertise \
         address among them, or --bootstrap for the first server of a cluster"
    )]
    Newcomer,
    /// The directory refused its own bootstrap.
    #[error("the cluster cannot be founded: {0}")]
    Founding(CommandRefusal),
    /// Consensus did not start.
    #[error(transparent)]
    Consensus(#[from] batchkv_consensus::StartError),
    /// The cluster that it joined no longer exists: no server that was asked belongs to one. If started again, it is a
    /// new server.
    #[error("cluster {cluster:032x}, which this server has joined, no longer exists")]
    Vanished {
        /// The cluster's id.
        cluster: u128,
    },
    /// The cluster has dropped the server before it reached it. If started again, it is a new server.
    #[error(
        "the other servers do not reach this one at {peer_address}: correct --advertise, or open that port for them"
    )]
    Unreached {
        /// The address that the server has told them.
        peer_address: String,
    },
    /// The directory's group failed.
    #[error("the directory: {0}")]
    Directory(String),
    /// The system refused a socket or a thread.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl StartError {
    /// Whether the server should try to join again, as a new one. For example, its name may resolve by then.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Vanished { .. } | Self::Unreached { .. })
    }
}
