//! The requests of operators to a cluster, and the answers.
//!
//! ```text
//! OperatorRequest := tag 14 | 0                         get the status
//!                           | 1 partition server        transfer the partition's leadership to the server
//!                           | 2 server                  drain the server: move all its replicas elsewhere, then end it
//!                           | 3 server                  stop draining the server
//!                           | 4 server 0|1              remove a dead server, copy its replicas again; 1: accept data loss
//!                           | 5 replicas                set the number of replicas of each partition
//!                           | 6                         pause moves: no partition changes its servers from now on
//!                           | 7                         resume moves
//!                           | 8                         rebalance leaderships that were transferred away from this server
//!                           | 9 partition               write a consistency marker to the partition's log: each replica
//!                                                       stores its digest there
//!                           | 10 partition entry        get this server's digest at the marker `entry`
//!                           | 11 partition server 0|1   reset the partition to the server's copy of it; 1: accept data loss
//!                           | 12 0|1                    recover the directory; 1: accept data loss
//!                           | 13 partition              begin a snapshot of the partition, see `snapshot`
//!                           | 14 snapshot               get the next chunk of a snapshot that was begun on this server
//!                           | 15 partition version      the partition assigns only versions above this one from now on
//! OperatorAnswer  := tag 15 | 0 status                  the state of the cluster, as this server knows it
//!                           | 1                         done
//!                           | 2 text                    refused, with the reason
//!                           | 3 address                 ask the server at this address
//!                           | 4 entry                   the marker is at this log entry
//!                           | 5 digest                  the replica's digest at the marker
//!                           | 6 snapshot                the snapshot was begun under this number
//!                           | 7 crc bytes               a chunk with its CRC-32C; no bytes: the previous chunk was the last
//! ```
//!
//! Any server answers the requests that it can. For the others it names the server that can.

use crate::frame::Malformed;
use crate::limits::{
    ADDRESS_BYTES_MAX, ERROR_TEXT_BYTES_MAX, MEMBERS_MAX, PARTITIONS_MAX, SERVERS_MAX,
};
use wincode::{SchemaRead, SchemaWrite};

/// A request of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum OperatorRequest {
    /// Get the state of the cluster.
    Status,
    /// Transfer the leadership of a partition to another member.
    Transfer {
        /// The partition.
        partition: u32,
        /// The node id of the new leader.
        to: u64,
    },
    /// Move all replicas of a server to other servers, and then end it.
    Drain {
        /// Its node id.
        server: u64,
    },
    /// Stop draining a server.
    Undrain {
        /// Its node id.
        server: u64,
    },
    /// Remove a dead server, so that its replicas are copied to other servers.
    Remove {
        /// Its node id.
        server: u64,
        /// Also remove it if no other server has a copy of some of its partitions.
        accept_data_loss: bool,
    },
    /// Set the number of replicas of each partition.
    SetReplicas {
        /// The number of replicas.
        replicas: u32,
    },
    /// Pause moves: no partition changes its servers until [`ResumeMoves`](Self::ResumeMoves).
    PauseMoves,
    /// Resume moves: partitions change their servers again if necessary.
    ResumeMoves,
    /// Rebalance the leaderships that this server transferred to others at an operator's request.
    Rebalance,
    /// Write a consistency marker to a partition's log. Each replica stores its [`Digest`] at that entry.
    Mark {
        /// The partition.
        partition: u32,
    },
    /// Get the digest that this server's replica stored at a marker, once it has applied the marker.
    DigestAt {
        /// The partition.
        partition: u32,
        /// The log entry of the marker.
        entry: u64,
    },
    /// Serve a partition again after it lost its majority: it restarts from one server's copy.
    ResetPartition {
        /// The partition.
        partition: u32,
        /// The server's node id.
        from: u64,
        /// Accept the loss of data that only other servers had.
        accept_data_loss: bool,
    },
    /// Give the directory a leader again after it lost its majority: it restarts from the data of the live servers.
    RecoverDirectory {
        /// Accept the loss of data that only other servers had.
        accept_data_loss: bool,
    },
    /// Begin a [snapshot](crate::snapshot) of a partition, as of one entry of its log.
    Snapshot {
        /// The partition.
        partition: u32,
    },
    /// Get the next chunk of a snapshot.
    NextChunk {
        /// The snapshot's number on this server.
        snapshot: u64,
    },
    /// Make a partition assign only versions above this one, because restored records have the lower ones.
    RaiseVersions {
        /// The partition.
        partition: u32,
        /// The version.
        version: u64,
    },
    /// To be told which other clusters this server has met where it looked for its own.
    OtherClusters,
    /// Get the servers whose memory is full.
    FullServers,
}

/// The answer to an operator's request.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum OperatorAnswer {
    /// The state of the cluster.
    Status(ClusterStatus),
    /// The request was executed.
    Done,
    /// The request was refused.
    Refused {
        /// The reason, as text of at most [`ERROR_TEXT_BYTES_MAX`] bytes.
        reason: String,
    },
    /// This server cannot execute the request, but another can.
    NotHere {
        /// The address of that server for clients and operators, `host:port`.
        address: String,
    },
    /// The consistency marker is in the log.
    Marked {
        /// Its log entry.
        entry: u64,
    },
    /// The digest of a replica at a marker.
    Digest(Digest),
    /// A snapshot was begun.
    Snapshot {
        /// The snapshot's number on this server.
        snapshot: u64,
    },
    /// A chunk of a snapshot.
    Chunk {
        /// Its CRC-32C.
        crc: u32,
        /// Its bytes; empty after the last chunk.
        bytes: Vec<u8>,
    },
    /// Servers of other clusters.
    OtherClusters(Vec<OtherCluster>),
    /// The node ids of servers whose memory is full.
    FullServers(Vec<u64>),
}

/// A server of another cluster, at an address where one of this cluster was looked for.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct OtherCluster {
    /// The address, `host:port`.
    pub address: String,
    /// The id of the cluster that the server belongs to.
    pub cluster: u128,
}

/// A digest of a replica's state. Replicas of a partition have the same digest at the same entry.
///
/// The digest sums hashes of the records, independent of their order. It does not protect against forgery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Digest {
    /// The last log entry that the replica had applied.
    pub applied: u64,
    /// Number of records.
    pub records: u64,
    /// Digest of the records with their versions.
    pub content: u64,
    /// Digest of the version counter and the table of sessions.
    pub state: u64,
}

/// The state of a cluster, as one of its servers knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ClusterStatus {
    /// The cluster's id.
    pub cluster: u128,
    /// The wanted number of replicas of each partition.
    pub replicas: u32,
    /// The number of replicas that are missing, over all partitions.
    pub missing: u32,
    /// Whether moves are paused: no partition changes its servers until an operator resumes moves.
    pub moves_paused: bool,
    /// The Raft group that stores the directory.
    pub directory: GroupStatus,
    /// The servers, at most [`SERVERS_MAX`].
    pub servers: Vec<ServerStatus>,
    /// The partitions, by their numbers, at most [`PARTITIONS_MAX`].
    pub partitions: Vec<PartitionStatus>,
}

/// One Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct GroupStatus {
    /// The node id of its leader; `None` if there is no leader, or none is known.
    pub leader: Option<u64>,
    /// Its term.
    pub term: u64,
    /// Its members: at most [`MEMBERS_MAX`] for a partition's group, all servers for the directory.
    pub members: Vec<MemberStatus>,
}

/// A member of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct MemberStatus {
    /// The server's node id.
    pub id: u64,
    /// Its role in the group.
    pub role: MemberRole,
    /// Number of log entries that it lacks, according to the leader; `None` if unknown.
    pub behind: Option<u64>,
}

/// The role of a member in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum MemberRole {
    /// It has a vote.
    Voter,
    /// It receives all entries but has no vote.
    Learner,
    /// Its replica stopped because of a fault. Its data does not count until the partition is copied to it again.
    Stopped,
}

/// The state of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct PartitionStatus {
    /// How many times the partition was reset.
    pub incarnation: u64,
    /// Approximate size of its records at the leader, in bytes.
    pub bytes: u64,
    /// Its Raft group.
    pub group: GroupStatus,
}

/// The state of one server.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ServerStatus {
    /// Its node id. A server that stores nothing on disk gets a new one at each start.
    pub id: u64,
    /// Its number in partition maps, below [`SERVERS_MAX`].
    pub index: u32,
    /// Its address for clients, `host:port`.
    pub address: String,
    /// Its address for other servers, `host:port`.
    pub peer_address: String,
    /// An id of its machine, the same for all servers on it; 0 if unknown.
    pub machine: u64,
    /// Its state according to the cluster's decisions.
    pub state: ServerState,
    /// Milliseconds since its last sign of life; `None` if there was none.
    pub heard_millis: Option<u64>,
    /// Operations that it served in the last second.
    pub ops_per_sec: u64,
    /// Operations in the last second that it refused or redirected to another server. Clients resend most of them.
    pub refused_per_sec: u64,
    /// How many times it became the leader of a group in the last minute.
    pub elections: u32,
    /// Number of partitions that are being copied to it.
    pub copies: u32,
    /// Number of records that it stores.
    pub records: u64,
    /// Memory that these records use, in bytes.
    pub bytes: u64,
    /// Number of partitions that it leads.
    pub leads: u32,
    /// Number of partitions of which it has a replica.
    pub holds: u32,
    /// The load of its machine.
    pub machine_use: MachineUse,
}

/// The resources that all programs on a machine used in the last second, in percent; 0 if unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct MachineUse {
    /// Use of its cores.
    pub cpu_percent: u8,
    /// Use of its memory.
    pub memory_percent: u8,
    /// Use of its busiest network interface, relative to the interface's speed.
    pub link_percent: u8,
}

/// The state of a server in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum ServerState {
    /// It has joined but stores nothing yet.
    Joining,
    /// It serves.
    Up,
    /// Its replicas are being moved to other servers.
    Draining,
    /// It is no longer part of the cluster.
    Gone,
}

impl OperatorAnswer {
    pub(crate) fn check(&self) -> Result<(), Malformed> {
        let is_allowed = match self {
            Self::Status(status) => status.is_allowed(),
            Self::Done
            | Self::Marked { .. }
            | Self::Digest(_)
            | Self::Snapshot { .. }
            | Self::Chunk { .. }
            | Self::FullServers(_) => true,
            Self::Refused { reason } => reason.len() <= ERROR_TEXT_BYTES_MAX,
            Self::NotHere { address } => is_address(address),
            Self::OtherClusters(others) => others.iter().all(|other| is_address(&other.address)),
        };
        match is_allowed {
            true => Ok(()),
            false => Err(Malformed::Control),
        }
    }
}

impl ClusterStatus {
    fn is_allowed(&self) -> bool {
        let mut groups = self.partitions.iter().map(|partition| &partition.group);
        self.servers.len() <= SERVERS_MAX as usize
            && self.partitions.len() <= PARTITIONS_MAX as usize
            && self.servers.iter().all(ServerStatus::is_allowed)
            && self.directory.members.len() <= SERVERS_MAX as usize
            && groups.all(|group| group.members.len() <= MEMBERS_MAX)
    }
}

impl ServerStatus {
    fn is_allowed(&self) -> bool {
        self.index < SERVERS_MAX && is_address(&self.address) && is_address(&self.peer_address)
    }
}

fn is_address(address: &str) -> bool {
    (1..=ADDRESS_BYTES_MAX).contains(&address.len())
}
