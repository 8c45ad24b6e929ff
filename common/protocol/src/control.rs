//! All frames except requests and answers: hellos, counters, status, maps, errors and operators' requests.
//!
//! A connection begins with a [hello](mod@crate::hello), which tells the role of the peer. The server answers with its own
//! hello, or with an error if the peer's range of versions does not include the server's. Features that both hellos name are
//! enabled; unknown ones are ignored.
//!
//! Before a client closes a connection, it asks for the connection's counters. The server answers after the answers to all
//! earlier requests, so the counts of both sides can be compared exactly.
//!
//! With [`FEATURE_STATUS`] a client may ask for the server's status at any time: its clock, its machine and the CPU time of
//! its threads. The answer is a [`FullStatus`] or a [`DetailedStatus`].
//!
//! With [`FEATURE_SERVER_TIME`] every answer frame reports how long the server took, see [`answer`](crate::answer).
//!
//! With [`FEATURE_MAP`] the server may send its map at any time between two frames of answers. It sends the whole map when
//! any part of it has changed. Rules for the receiver:
//! 1. If several servers report owners of a partition, the one with the highest epoch is right.
//! 2. `version` counts the maps of one server. Its maps arrive in order on each connection, and the addresses in its last map
//!    replace the earlier ones.
//! 3. Versions from different servers cannot be compared, nor can versions from before and after a server's restart.
//!
//! With [`FEATURE_CLUSTER`] groups may use the options of a cluster, see [`group_options`](crate::group_options). A peer that
//! connected as an operator may send [`Control::OperatorRequest`]. The server answers each with one
//! [`Control::OperatorAnswer`], in the order of the requests. See [`operator`](crate::operator).
//!
//! With [`FEATURE_SCANS`] groups may scan, see [`group_options`](crate::group_options).
//!
//! An error frame is the last on its connection: the server then closes it.

use crate::buffer::SendBuffer;
use crate::frame::{LENGTH_BYTES, Malformed, TAG_LOGIN, TAG_OPERATOR_REQUEST};
use crate::hello::{ClientHello, Hello, Login, OperatorHello, PeerHello, Role, ServerHello};
pub use crate::hello::{MAGIC, VERSION};
use crate::join::{JoinAnswer, JoinRequest};
use crate::limits::{self, ADDRESS_BYTES_MAX, FRAME_BYTES, FRAME_BYTES_MAX, SERVERS_MAX};
use crate::operator::{ClusterStatus, OperatorAnswer, OperatorRequest};
use crate::partition_map::{Ownership, PartitionMap};
use crate::record::{UpdateAnswer, UpdateStatus};
use wincode::config::{Config, Configuration};
use wincode::{SchemaRead, SchemaWrite};

/// The server answers [`Control::StatusRequest`]. Peers always offer these three bits together.
pub const FEATURE_STATUS: u64 = 1 | 32 | 256;
/// The server may answer with references to earlier values, see [`answer`](crate::answer).
pub const FEATURE_REFERENCES: u64 = 2;
/// Answer frames report the server's time.
pub const FEATURE_SERVER_TIME: u64 = 4;
/// The server may send [`Control::Map`].
pub const FEATURE_MAP: u64 = 8;
/// The server is a member of a cluster: it accepts groups with [options](crate::group_options) and operators' requests.
pub const FEATURE_CLUSTER: u64 = 16;

/// A [`DetailedStatus`] also has the setting [`THREAD_TIMES_SETTING`].
pub const FEATURE_THREAD_TIMES: u64 = 1024;
/// One line for each thread of the server's process: its id, its CPU seconds so far and its name, with spaces between them.
pub const THREAD_TIMES_SETTING: &str = "thread_times";

/// A [`DetailedStatus`] also has a [`StoreState`](crate::store_state::StoreState).
pub const FEATURE_STORE_STATE: u64 = 2048;

/// The server accepts groups that [scan](crate::group_options), and a scan covers all its records.
pub const FEATURE_SCANS: u64 = 64;

/// The server knows [updates](crate::record) and [listings](crate::listing). Clients require it, and so does a cluster of a joining server.
pub const FEATURE_UPDATES: u64 = 512;
/// A joining server can apply proposals that limit their returned values. A cluster requires it once it uses such proposals.
pub const FEATURE_RETURN_LIMITS: u64 = 262_144;
const _: () = assert!(
    (FEATURE_STORE_STATE | crate::LoginPolicy::FEATURES) & crate::DurabilityLevel::FEATURES == 0
);

/// Number of operations by kind and outcome, over the whole life of a connection or a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Counters {
    /// Gets, scans and listings that were executed.
    pub gets: u64,
    /// Gets that found a value, and scans that found a record.
    pub hits: u64,
    /// Puts that took effect.
    pub puts: u64,
    /// Deletes that were executed, with or without effect.
    pub deletes: u64,
    /// Operations that were refused.
    pub refused: u64,
    /// Operations of groups that another server owns.
    pub wrong_owner: u64,
}

impl Counters {
    /// Operations that were executed: gets, puts and deletes.
    #[must_use]
    pub fn executed(&self) -> u64 {
        self.gets + self.puts + self.deletes
    }

    /// Counts an update by what it has done. One that has changed nothing counts as a get.
    #[inline]
    pub fn count_update(&mut self, answer: &UpdateAnswer<'_>) {
        match answer.status {
            UpdateStatus::Stored => self.puts += 1,
            UpdateStatus::Deleted => self.deletes += 1,
            UpdateStatus::Unmet | UpdateStatus::Unchanged => {
                self.gets += 1;
                self.hits += u64::from(answer.existed);
            }
        }
    }
}

impl std::ops::AddAssign for Counters {
    fn add_assign(&mut self, other: Self) {
        self.gets += other.gets;
        self.hits += other.hits;
        self.puts += other.puts;
        self.deletes += other.deletes;
        self.refused += other.refused;
        self.wrong_owner += other.wrong_owner;
    }
}

impl std::ops::Sub for Counters {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            gets: self.gets - earlier.gets,
            hits: self.hits - earlier.hits,
            puts: self.puts - earlier.puts,
            deletes: self.deletes - earlier.deletes,
            refused: self.refused - earlier.refused,
            wrong_owner: self.wrong_owner - earlier.wrong_owner,
        }
    }
}

/// The status of a server at the time of the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Status {
    /// Nanoseconds since 1970 by the server's clock.
    pub unix_nanos: u64,
    /// An id of the machine: the same for all its programs, and almost certainly different on others; 0 if unknown.
    pub machine: u64,
    /// CPU time of each thread that serves connections, in microseconds since its start.
    pub threads_cpu_micros: Vec<u64>,
}

/// A server's status, and the memory that its records may use.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct FullStatus {
    /// The part that every server reports.
    pub status: Status,
    /// All memory of the machine in bytes; 0 if it is unknown or does not limit the records.
    pub memory_bytes: u64,
    /// The most bytes that the server's records may use, if it has such a limit.
    pub max_memory_bytes: Option<u64>,
}

/// A server's full status, and what the results of a benchmark name.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct DetailedStatus {
    /// The part that most servers report.
    pub full: FullStatus,
    /// The operations of all clients since the server's start.
    pub counters: Counters,
    /// The server's settings, each with its name: `engine`, `sync`, `file_system`, `version`, `commit`.
    pub settings: Vec<(String, String)>,
    /// The state of the server's cluster, if it is in one.
    pub cluster: Option<ClusterStatus>,
}

impl From<FullStatus> for DetailedStatus {
    /// The status of a server that reports no more.
    fn from(full: FullStatus) -> Self {
        Self {
            full,
            ..Self::default()
        }
    }
}

/// A server's whole map: the owners of all partitions and the addresses of servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct MapFrame {
    /// Increases with every map that the server sends.
    pub version: u64,
    /// The servers that may own partitions, at most [`SERVERS_MAX`].
    pub servers: Vec<ServerAddress>,
    /// The owners, indexed by partition.
    pub partitions: Vec<Ownership>,
}

/// The address of a server.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ServerAddress {
    /// The server's number, by which partitions name their owner, below [`SERVERS_MAX`].
    pub id: u32,
    /// `host:port`, at most [`ADDRESS_BYTES_MAX`] bytes.
    pub address: String,
}

impl MapFrame {
    fn check(&self) -> Result<(), Malformed> {
        let is_allowed = |server: &ServerAddress| {
            server.id < SERVERS_MAX && (1..=ADDRESS_BYTES_MAX).contains(&server.address.len())
        };
        let are_allowed =
            self.servers.len() <= SERVERS_MAX as usize && self.servers.iter().all(is_allowed);
        let partitions = PartitionMap::check(&self.partitions);
        if are_allowed && partitions.is_ok() {
            Ok(())
        } else {
            Err(Malformed::Control)
        }
    }
}

/// The text of the [`ErrorFrame`] that a server sends while it starts and does not know its cluster yet. Clients try again.
pub const NOT_A_MEMBER_YET: &str = "the server is not a member of its cluster yet: try again";

/// Why the server closes the connection.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ErrorFrame {
    /// A sentence for the user, at most [`limits::ERROR_TEXT_BYTES_MAX`] bytes.
    pub text: String,
}

/// A frame that is neither a request nor an answer to one.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Control {
    /// See [`ClientHello`].
    ClientHello(ClientHello),
    /// See [`ServerHello`].
    ServerHello(ServerHello),
    /// Asks for the connection's [`Counters`].
    CountersRequest,
    /// See [`Counters`].
    Counters(Counters),
    /// See [`ErrorFrame`].
    Error(ErrorFrame),
    /// Asks for the server's status. Earlier programs answered with the tag 8, so no frame may have that tag.
    #[wincode(tag = 7)]
    StatusRequest,
    /// See [`PeerHello`].
    #[wincode(tag = 10)]
    PeerHello(PeerHello),
    /// See [`OperatorHello`].
    #[wincode(tag = 11)]
    OperatorHello(OperatorHello),
    /// See [`MapFrame`].
    #[wincode(tag = 12)]
    Map(MapFrame),
    /// See [`OperatorRequest`].
    #[wincode(tag = 14)]
    OperatorRequest(OperatorRequest),
    /// See [`OperatorAnswer`].
    #[wincode(tag = 15)]
    OperatorAnswer(OperatorAnswer),
    /// See [`FullStatus`].
    #[wincode(tag = 16)]
    FullStatus(FullStatus),
    /// See [`Login`].
    #[wincode(tag = 17)]
    Login(Login),
    /// See [`DetailedStatus`].
    #[wincode(tag = 18)]
    DetailedStatus(DetailedStatus),
    /// See [`JoinRequest`].
    #[wincode(tag = 20)]
    JoinRequest(JoinRequest),
    /// See [`JoinAnswer`].
    #[wincode(tag = 21)]
    JoinAnswer(JoinAnswer),
}

/// bincode's `standard()` configuration. A forged count reserves at most `RESERVE_BYTES`.
fn standard<const RESERVE_BYTES: usize>() -> impl Config {
    Configuration::default()
        .with_varint_encoding()
        .with_preallocation_size_limit::<RESERVE_BYTES>()
}

impl Control {
    /// Appends the frame to `out`, after the bytes that are pending.
    pub fn write(&self, out: &mut SendBuffer) {
        let body = wincode::config::serialize(self, standard::<{ usize::MAX }>())
            .expect("control values have no encoding that fails");
        let frame_start = out.begin_frame(LENGTH_BYTES + body.len());
        out.put(&body);
        out.end_frame(frame_start);
    }

    /// Decodes a body of kind [`Control`](crate::frame::Kind::Control).
    ///
    /// # Errors
    /// When the body is not exactly one such value, a text is too long, or a map or a status is invalid.
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        let decoded = match body.first() {
            Some(&tag) if tag >= TAG_OPERATOR_REQUEST && tag != TAG_LOGIN => {
                wincode::config::deserialize_exact(body, standard::<FRAME_BYTES_MAX>())
            }
            _ => wincode::config::deserialize_exact(body, standard::<FRAME_BYTES>()),
        };
        let control = decoded.map_err(|_| Malformed::Control)?;
        match &control {
            Self::Error(error) if error.text.len() > limits::ERROR_TEXT_BYTES_MAX => {
                Err(Malformed::Control)
            }
            Self::Map(map) => map.check().map(|()| control),
            Self::OperatorAnswer(answer) => answer.check().map(|()| control),
            Self::JoinRequest(request) => request.check().map(|()| control),
            _ => Ok(control),
        }
    }
}

impl Hello {
    /// Appends the frame to `out`, after the bytes that are pending.
    pub fn write(&self, out: &mut SendBuffer) {
        Control::from(*self).write(out);
    }

    /// The hello in a control frame; `None` if the frame is another one, or its magic is wrong.
    #[must_use]
    pub fn from_control(control: &Control) -> Option<Self> {
        let (magic, hello) = match control {
            Control::ClientHello(said) => (said.magic, Self::from(said)),
            Control::PeerHello(said) => (said.magic, Self::from(said)),
            Control::OperatorHello(said) => (said.magic, Self::from(said)),
            _ => return None,
        };
        (magic == MAGIC).then_some(hello)
    }
}

impl From<Hello> for Control {
    fn from(hello: Hello) -> Self {
        let Hello {
            version_min,
            version_max,
            features,
            role,
        } = hello;
        let magic = MAGIC;
        match role {
            Role::Client { id } => Self::ClientHello(ClientHello {
                magic,
                version_min,
                version_max,
                features,
                client_id: id,
            }),
            Role::Peer { cluster, from, to } => Self::PeerHello(PeerHello {
                magic,
                version_min,
                version_max,
                features,
                cluster,
                from,
                to,
            }),
            Role::Operator => Self::OperatorHello(OperatorHello {
                magic,
                version_min,
                version_max,
                features,
            }),
        }
    }
}

impl OperatorAnswer {
    /// An answer with this status, or a refusal if the status is too large for a frame.
    #[must_use]
    pub fn status(status: ClusterStatus) -> Self {
        let (servers, partitions) = (status.servers.len(), status.partitions.len());
        let answer = Self::Status(status);
        match answer.body_bytes() + LENGTH_BYTES <= FRAME_BYTES_MAX {
            true => answer,
            false => Self::Refused {
                reason: format!(
                    "a status of {servers} servers and {partitions} partitions is too large for a frame"
                ),
            },
        }
    }

    fn body_bytes(&self) -> usize {
        let mut out = SendBuffer::default();
        Control::OperatorAnswer(self.clone()).write(&mut out);
        out.pending().len() - LENGTH_BYTES
    }
}
