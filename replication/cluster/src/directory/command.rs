//! Commands to the directory, and their results.

use crate::codec::{self, Malformed};
use crate::incarnation::INCARNATIONS_MAX;
use crate::limits::{ADDRESS_BYTES_MAX, PARTITIONS_MAX, REPLICAS_MAX, SERVERS_MAX};
use crate::placement::ServerState;
use wincode::{SchemaRead, SchemaWrite};

const FORMAT: u8 = 1;

/// How a server introduces itself.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ServerDescription {
    /// Drawn at random when the server joins: a repeated request with the same token gets the same id. 0 once the
    /// server has returned at other addresses.
    pub token: u128,
    /// Address for clients, `host:port`, 1 to [`ADDRESS_BYTES_MAX`] bytes.
    pub address: String,
    /// Address for other servers, in the same form.
    pub peer_address: String,
    /// Equal for servers that fail together.
    pub machine: u64,
}

/// A change that is proposed to the directory's group.
///
/// Encoding, in format 1: the number of the command in this list, from 0, and its fields in their order.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Command {
    /// Creates a cluster; the first entry of its directory.
    Bootstrap {
        /// The cluster's id, drawn at random.
        cluster: u128,
        /// Number of partitions, fixed for the cluster's life.
        partitions: u32,
        /// Wanted replicas of each partition.
        replicas: u32,
        /// The first server.
        server: ServerDescription,
    },
    /// Adds a server.
    Join {
        /// The cluster that the server already belongs to, if any.
        cluster: Option<u128>,
        /// The server.
        server: ServerDescription,
    },
    /// Marks a server as ready, as draining, or as no longer draining.
    SetState {
        /// Its id.
        server: u64,
        /// [`Up`](ServerState::Up) or [`Draining`](ServerState::Draining).
        state: ServerState,
    },
    /// Declares a server gone for good. The directory does not know the members of the groups: the proposer has checked
    /// that they have others.
    Remove {
        /// Its id.
        server: u64,
        /// Allow this even if no other server holds some of its partitions.
        accept_data_loss: bool,
    },
    /// Changes the wanted number of replicas.
    SetReplicas {
        /// From 1 to [`REPLICAS_MAX`].
        replicas: u32,
    },
    /// Changes the servers that should hold a partition.
    Place {
        /// The partition.
        partition: u32,
        /// The servers that should hold it so far.
        before: Vec<u64>,
        /// The servers that should hold it from now on.
        after: Vec<u64>,
    },
    /// Recreates a partition from one server's data, after the other replicas are lost.
    Reset {
        /// The partition.
        partition: u32,
        /// The partition's incarnation before this command.
        incarnation: u64,
        /// The server that has the remaining data.
        server: u64,
    },
    /// Drops a gone server from the directory. The directory does not know the members of the groups: the proposer has
    /// checked that no group has the server as a member, and that it is silent.
    Drop {
        /// Its id.
        server: u64,
    },
    /// Pauses or resumes the moves of partitions.
    SetMoves {
        /// Whether moves are paused.
        are_paused: bool,
    },
    /// A server has returned at other addresses.
    SetAddresses {
        /// Its id.
        server: u64,
        /// Its new address for clients.
        address: String,
        /// Its new address for other servers.
        peer_address: String,
        /// See [`ServerDescription::machine`].
        machine: u64,
    },
    /// Lets leaders propose updates, for good. The proposer has checked that all servers can apply them.
    EnableUpdates {
        /// The version of the directory whose servers were checked.
        version: u64,
    },
    /// Lets leaders propose updates and [limits](crate::ReturnLimits), for good. The proposer has checked that all servers know both.
    EnableReturnLimits {
        /// The version of the directory whose servers were checked.
        version: u64,
    },
}

/// Result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum CommandResult {
    /// The server is a member.
    Joined {
        /// The cluster's id.
        cluster: u128,
        /// The server's id.
        server: u64,
        /// Whether this command assigned the id.
        is_new: bool,
    },
    /// The directory has changed.
    Done,
    /// The directory was already in the requested state.
    Unchanged,
}

impl CommandResult {
    pub(super) fn is_change(self) -> bool {
        matches!(self, Self::Done | Self::Joined { is_new: true, .. })
    }
}

/// Why a command changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite, thiserror::Error)]
pub enum CommandRefusal {
    /// No cluster has been bootstrapped here.
    #[error("there is no cluster yet: start its first server with --bootstrap")]
    NotBootstrapped,
    /// The cluster exists.
    #[error("there is a cluster already, {cluster:032x}: join it")]
    AlreadyBootstrapped {
        /// Its id.
        cluster: u128,
    },
    /// The server's data belongs to another cluster.
    #[error("this is cluster {cluster:032x}, and the server has data of another")]
    OtherCluster {
        /// This cluster's id.
        cluster: u128,
    },
    /// All indices are in use.
    #[error("a cluster has at most {SERVERS_MAX} servers: remove one that is gone")]
    TooManyServers,
    /// No server had this id, or it was dropped.
    #[error("there is no server {server}")]
    UnknownServer {
        /// The requested id.
        server: u64,
    },
    /// There is no such partition.
    #[error("there is no partition {partition}")]
    UnknownPartition {
        /// The requested number.
        partition: u32,
    },
    /// This command cannot change the server's state in this way.
    #[error("a server that is {before:?} cannot become {after:?} by this command")]
    NotFromHere {
        /// Its state.
        before: ServerState,
        /// The requested state.
        after: ServerState,
    },
    /// A server may drain only if enough others remain for the wanted replicas.
    #[error(
        "{replicas} replicas of each partition are wanted, and {others} other servers are up: add a server first, or \
         want fewer replicas"
    )]
    TooFewOthers {
        /// Other servers that are up.
        others: u32,
        /// Wanted replicas.
        replicas: u32,
    },
    /// Only servers that are up get partitions.
    #[error("server {server} is not up")]
    NotUp {
        /// Its id.
        server: u64,
    },
    /// Two replicas of a partition on one server.
    #[error("server {server} is named twice")]
    NamedTwice {
        /// Its id.
        server: u64,
    },
    /// No other server holds some of its partitions.
    #[error(
        "no other server holds {partitions} of the server's partitions: their data would be lost, which --accept-data-loss allows"
    )]
    LastCopy {
        /// Number of such partitions.
        partitions: u32,
    },
    /// The state was changed by another command: read it again.
    #[error("it was changed concurrently: check the status and try again")]
    Changed,
    /// Invalid number of partitions.
    #[error("{0} partitions: must be a power of two, from 1 to {PARTITIONS_MAX}")]
    Partitions(u32),
    /// Invalid number of replicas.
    #[error("{0} replicas: must be from 1 to {REPLICAS_MAX}")]
    Replicas(u32),
    /// The command does not decode: a newer program proposed it.
    #[error("the command is not known here")]
    Malformed,
    /// An address is empty or too long.
    #[error("an address has 1 to {ADDRESS_BYTES_MAX} bytes, not {0}")]
    Address(u32),
    /// A partition has a maximum number of incarnations.
    #[error("the partition was recreated {INCARNATIONS_MAX} times, which is the maximum")]
    TooManyIncarnations,
    /// Only gone servers can be dropped.
    #[error("server {server} is not gone")]
    NotGone {
        /// Its id.
        server: u64,
    },
}

impl ServerDescription {
    pub(super) fn check(&self) -> Result<(), CommandRefusal> {
        for address in [&self.address, &self.peer_address] {
            if !(1..=ADDRESS_BYTES_MAX).contains(&address.len()) {
                return Err(CommandRefusal::Address(address.len() as u32));
            }
        }
        Ok(())
    }
}

impl Command {
    /// Encodes the command.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(FORMAT, self)
    }

    /// Decodes an [encoded](Self::encode) command.
    ///
    /// # Errors
    /// When the bytes have another format, are truncated, corrupt or followed by others.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        codec::decode("command to the directory", FORMAT, bytes)
    }
}
