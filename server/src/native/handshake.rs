//! The first frame of a connection: the peer's role, and the features that both sides use.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use batchkv_protocol::control::{
    FEATURE_CLUSTER, FEATURE_MAP, FEATURE_REFERENCES, FEATURE_RETURN_LIMITS, FEATURE_SCANS,
    FEATURE_SERVER_TIME, FEATURE_STATUS, FEATURE_STORE_STATE, FEATURE_THREAD_TIMES,
    FEATURE_UPDATES, MAGIC, THREAD_TIMES_SETTING, VERSION,
};
use batchkv_protocol::join::NEWCOMER;
use batchkv_protocol::store_state::STORE_STATE_SETTING;
use batchkv_protocol::{
    Control, DetailedStatus, DurabilityLevel, EvictionScope, FullStatus, Hello, LoginPolicy, Role,
    SendBuffer, ServerHello, ServerLimits, Status,
};
use batchkv_telemetry::ThreadTimes;

use crate::executor::member_api::MemberApi;
use crate::executor::shared_map::SharedMap;
use crate::native::protocol_error::ProtocolError;

/// The features that this server offers to every client, except partition maps.
const FEATURES: u64 = FEATURE_STATUS
    | FEATURE_THREAD_TIMES
    | FEATURE_STORE_STATE
    | FEATURE_REFERENCES
    | FEATURE_SERVER_TIME
    | FEATURE_UPDATES;

/// Returns a status in which the [full](DetailedStatus::full) one is empty.
pub struct StatusDetails(pub Box<dyn Fn() -> DetailedStatus + Send + Sync>);

impl fmt::Debug for StatusDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatusDetails")
    }
}

/// The data about a server that every peer may read.
#[derive(Debug)]
pub struct ServerIdentity {
    /// The server's index among the owners of the map.
    pub server_index: u32,
    /// Threads that serve connections.
    pub threads: u32,
    /// The owner of each partition.
    pub map: Arc<SharedMap>,
    /// Reads clock, machine and threads when a client asks for the status.
    pub status: fn() -> Status,
    /// All memory of the machine. 0 if it is unknown, or does not limit the records.
    pub memory_bytes: u64,
    /// Upper bound on the bytes of the server's records, if there is one.
    pub max_memory_bytes: Option<u64>,
    /// Reads the details of a status. Without it, statuses have none.
    pub details: Option<StatusDetails>,
    /// Read once per answer frame, if the frame reports the server's time.
    pub clock: fn() -> Instant,
}

/// The result of a hello.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HandshakeResult {
    pub(crate) role: Role,
    /// Only a joining server sends its durability, its login policy and its eviction scope.
    pub(crate) durability: Option<DurabilityLevel>,
    pub(crate) logins: LoginPolicy,
    pub(crate) eviction: EvictionScope,
    /// Answers may refer to earlier values.
    pub(crate) references: bool,
    /// Answer frames report the server's time.
    pub(crate) timed: bool,
    /// The client is sent partition maps.
    pub(crate) maps: bool,
    thread_times: bool,
    store_state: bool,
}

impl ServerIdentity {
    /// Answers a peer's hello. `member` is `None` outside a cluster, and `scans` tells whether the server supports scans.
    pub(crate) fn greet(
        &self,
        control: &Control,
        member: Option<&dyn MemberApi>,
        scans: bool,
        out: &mut SendBuffer,
    ) -> Result<HandshakeResult, ProtocolError> {
        let hello = Hello::from_control(control).ok_or(ProtocolError::NoHello)?;
        if !hello.speaks_our_version() {
            return Err(ProtocolError::Version {
                min: hello.version_min,
                max: hello.version_max,
            });
        }
        let is_member = member.is_some();
        let has_return_limits = member.is_some_and(MemberApi::has_return_limits);
        let required = FEATURE_UPDATES | (u64::from(has_return_limits) * FEATURE_RETURN_LIMITS);
        match hello.role {
            NEWCOMER if is_member && hello.features & required != required => {
                return Err(ProtocolError::NewcomerTooOld);
            }
            NEWCOMER if is_member => {}
            Role::Peer { .. } if is_member => return Err(ProtocolError::PeersElsewhere),
            Role::Peer { .. } => return Err(ProtocolError::NoCluster),
            Role::Client { .. } | Role::Operator => {}
        }
        let features = self.features(is_member) | (u64::from(scans) * FEATURE_SCANS);
        let features = hello.features & features;
        self.answer(features).write(out);
        Ok(HandshakeResult {
            role: hello.role,
            durability: DurabilityLevel::of_features(hello.features),
            logins: LoginPolicy::of_features(hello.features),
            eviction: EvictionScope::of_features(hello.features),
            references: features & FEATURE_REFERENCES != 0,
            timed: features & FEATURE_SERVER_TIME != 0,
            maps: features & FEATURE_MAP != 0,
            thread_times: features & FEATURE_THREAD_TIMES != 0,
            store_state: features & FEATURE_STORE_STATE != 0,
        })
    }

    /// The server's present status.
    pub(crate) fn status(&self, greeted: HandshakeResult) -> Control {
        let full = FullStatus {
            status: (self.status)(),
            memory_bytes: self.memory_bytes,
            max_memory_bytes: self.max_memory_bytes,
        };
        match &self.details {
            Some(StatusDetails(details)) => {
                let mut status = DetailedStatus { full, ..details() };
                if !greeted.store_state {
                    status
                        .settings
                        .retain(|(name, _)| name != STORE_STATE_SETTING);
                }
                if greeted.thread_times {
                    status
                        .settings
                        .push((THREAD_TIMES_SETTING.into(), ThreadTimes::now().to_string()));
                }
                Control::DetailedStatus(status)
            }
            None => Control::FullStatus(full),
        }
    }

    fn features(&self, is_member: bool) -> u64 {
        FEATURES
            | (u64::from(self.map.notifies_clients()) * FEATURE_MAP)
            | (u64::from(is_member) * FEATURE_CLUSTER)
    }

    fn answer(&self, features: u64) -> Control {
        let map = self.map.live().snapshot();
        Control::ServerHello(ServerHello {
            magic: MAGIC,
            version: VERSION,
            features,
            server_index: self.server_index,
            threads: self.threads,
            limits: ServerLimits::BUILT_IN,
            map_fingerprint: map.fingerprint(),
            partitions: map.partitions().to_vec(),
        })
    }
}
