//! The handshake: the first frame of each side.
//!
//! The first frame's tag tells whether the peer is a client (0), another server of the cluster (10) or an operator (11). Each
//! hello names the supported versions and the offered features. The server answers all of them with the same
//! [`ServerHello`], or with an error.
//!
//! ```text
//! ClientHello   := tag  0 | magic | lowest version | highest version | features | client id: 16 bytes
//! PeerHello     := tag 10 | magic | lowest version | highest version | features | cluster | from | to
//! OperatorHello := tag 11 | magic | lowest version | highest version | features
//! Login         := tag 17 | token
//! ```
//!
//! A user of a server with users sends a login before its hello. Only TLS connections carry tokens, and servers without TLS do not
//! know the frame. A wrong token ends the connection.

use crate::limits;
use crate::partition_map::Ownership;
use std::fmt;
use wincode::{SchemaRead, SchemaWrite};

/// The first bytes of every hello.
pub const MAGIC: [u8; 4] = *b"bkv1";
/// The only version of the protocol that this crate supports.
pub const VERSION: u16 = 1;

/// The role of the peer that connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A client, which sends operations.
    Client {
        /// The client's id, the same on all its connections.
        id: [u8; 16],
    },
    /// Another server of the cluster.
    Peer {
        /// The cluster that the peer belongs to.
        cluster: u128,
        /// The peer's node id.
        from: u64,
        /// The node id of the server that the peer expects to reach.
        to: u64,
    },
    /// An operator, which watches and controls the server and sends no operations.
    Operator,
}

/// The first frame of the peer that connects, for all roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello {
    /// Lowest supported version.
    pub version_min: u16,
    /// Highest supported version.
    pub version_max: u16,
    /// Offered feature bits.
    pub features: u64,
    /// The peer's role.
    pub role: Role,
}

impl Hello {
    /// The hello of a program that supports only this crate's version.
    #[must_use]
    pub fn new(role: Role, features: u64) -> Self {
        Self {
            version_min: VERSION,
            version_max: VERSION,
            features,
            role,
        }
    }

    /// Whether the peer supports this crate's version.
    #[must_use]
    pub fn speaks_our_version(&self) -> bool {
        (self.version_min..=self.version_max).contains(&VERSION)
    }
}

/// A client's hello, as in its frame.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ClientHello {
    /// [`MAGIC`].
    pub magic: [u8; 4],
    /// Lowest version that the client supports.
    pub version_min: u16,
    /// Highest version that the client supports.
    pub version_max: u16,
    /// Feature bits that the client offers.
    pub features: u64,
    /// The client's id, the same on all its connections.
    pub client_id: [u8; 16],
}

/// A peer's hello, as in its frame; see [`Role::Peer`].
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct PeerHello {
    /// [`MAGIC`].
    pub magic: [u8; 4],
    /// Lowest version that the peer supports.
    pub version_min: u16,
    /// Highest version that the peer supports.
    pub version_max: u16,
    /// Feature bits that the peer offers.
    pub features: u64,
    /// The cluster that the peer belongs to.
    pub cluster: u128,
    /// The peer's node id.
    pub from: u64,
    /// The node id of the server that the peer expects to reach.
    pub to: u64,
}

/// An operator's hello, as in its frame.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct OperatorHello {
    /// [`MAGIC`].
    pub(crate) magic: [u8; 4],
    /// Lowest version that the operator's program supports.
    pub(crate) version_min: u16,
    /// Highest version that it supports.
    pub(crate) version_max: u16,
    /// Feature bits that it offers.
    pub(crate) features: u64,
}

/// A user's token, as in its frame.
#[derive(Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Login {
    /// The token.
    pub token: String,
}

impl fmt::Debug for Login {
    /// Shows no token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login")
    }
}

impl From<&ClientHello> for Hello {
    fn from(said: &ClientHello) -> Self {
        Self {
            version_min: said.version_min,
            version_max: said.version_max,
            features: said.features,
            role: Role::Client { id: said.client_id },
        }
    }
}

impl From<&PeerHello> for Hello {
    fn from(said: &PeerHello) -> Self {
        Self {
            version_min: said.version_min,
            version_max: said.version_max,
            features: said.features,
            role: Role::Peer {
                cluster: said.cluster,
                from: said.from,
                to: said.to,
            },
        }
    }
}

impl From<&OperatorHello> for Hello {
    fn from(said: &OperatorHello) -> Self {
        Self {
            version_min: said.version_min,
            version_max: said.version_max,
            features: said.features,
            role: Role::Operator,
        }
    }
}

/// The server's first frame, the same for all roles.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ServerHello {
    /// [`MAGIC`].
    pub magic: [u8; 4],
    /// The version of the protocol on this connection.
    pub version: u16,
    /// Enabled feature bits: those that both sides named.
    pub features: u64,
    /// The server's index among the owners of the map.
    pub server_index: u32,
    /// Threads that serve connections.
    pub threads: u32,
    /// The server's limits.
    pub limits: ServerLimits,
    /// Fingerprint of the map, see [`PartitionMap::fingerprint`](crate::PartitionMap::fingerprint).
    pub map_fingerprint: u64,
    /// The map, indexed by partition.
    pub partitions: Vec<Ownership>,
}

/// The limits of a server for requests; see [`limits`] for the units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ServerLimits {
    /// Longest key in bytes.
    pub key_bytes: u32,
    /// Longest value in bytes.
    pub value_bytes: u32,
    /// Most operations in one request.
    pub operations_per_request: u32,
    /// Longest frame of several operations in bytes.
    pub frame_bytes: u32,
}

impl ServerLimits {
    /// The limits that this crate is built with.
    pub const BUILT_IN: Self = Self {
        key_bytes: limits::KEY_BYTES_MAX as u32,
        value_bytes: limits::VALUE_BYTES_MAX as u32,
        operations_per_request: limits::OPERATIONS_PER_REQUEST_MAX as u32,
        frame_bytes: limits::REQUEST_FRAME_BYTES as u32,
    };
}
