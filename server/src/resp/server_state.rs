//! The state that all Redis connections of a server share.

use std::sync::Arc;
use std::time::Instant;

use super::client_counters::ClientCounters;
use super::key_queues::KeyQueues;
use super::keyspace::Cursors;
use super::script_sharing;
use super::scripts::Scripts;
use super::sentinel::{Discoveries, RedisPorts};
use crate::config::Config;
use crate::executor::member_api::MemberApi;

const SERVICE_NAME_DEFAULT: &str = "batchkv";

/// Queues of keys, scripts, cursors, counters and settings.
pub(crate) struct ServerState {
    pub(super) queues: Arc<KeyQueues>,
    pub(super) scripts: Arc<Scripts>,
    pub(super) cursors: Cursors,
    /// One for each thread.
    pub(super) counters: Vec<Arc<ClientCounters>>,
    pub(super) started: Instant,
    pub(super) ports: Option<RedisPorts>,
    pub(super) max_connections: Option<u64>,
    pub(super) discoveries: Discoveries,
    /// The name by which clients in Sentinel mode ask for the primary.
    pub(super) service_name: Arc<str>,
    pub(super) has_single_key_transactions: bool,
}

/// For a session without a socket.
impl Default for ServerState {
    fn default() -> Self {
        Self {
            queues: Arc::default(),
            scripts: Arc::default(),
            cursors: Cursors::default(),
            counters: vec![Arc::default()],
            started: Instant::now(),
            ports: None,
            discoveries: Discoveries::default(),
            service_name: SERVICE_NAME_DEFAULT.into(),
            max_connections: None,
            has_single_key_transactions: false,
        }
    }
}

impl ServerState {
    /// A member also offers its ports and its scripts to the others.
    pub(crate) fn new(
        config: &Config,
        ports: Option<RedisPorts>,
        member: Option<&dyn MemberApi>,
    ) -> Self {
        let scripts = Arc::<Scripts>::default();
        if let Some((member, ports)) = member.zip(ports.as_ref()) {
            member.announce_redis(ports.addresses());
            let scripts = Arc::clone(&scripts);
            member.answer_members(Box::new(move |question| {
                script_sharing::answer(&scripts, question)
            }));
        }
        Self {
            counters: (0..config.threads).map(|_| Arc::default()).collect(),
            ports,
            scripts,
            max_connections: Some(config.max_connections),
            service_name: config
                .redis
                .sentinel_name
                .as_deref()
                .unwrap_or(SERVICE_NAME_DEFAULT)
                .into(),
            has_single_key_transactions: config.redis.has_single_key_transactions,
            ..Self::default()
        }
    }
}
