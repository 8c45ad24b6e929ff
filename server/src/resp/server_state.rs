//! The state that all Redis connections of a server share.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use super::client_counters::ClientCounters;
use super::key_queues::KeyQueues;
use super::keyspace::Cursors;
use super::scripts::Scripts;
use super::sentinel::RedisPorts;
use crate::config::Config;
use crate::executor::member_api::MemberApi;
use crate::net::listeners::Listeners;

/// Queues of keys, scripts, cursors, counters and settings.
pub(crate) struct ServerState {
    pub(super) queues: Arc<KeyQueues>,
    pub(super) scripts: Scripts,
    pub(super) cursors: Cursors,
    /// One for each thread.
    pub(super) counters: Vec<Arc<ClientCounters>>,
    pub(super) started: Instant,
    pub(super) ports: Option<RedisPorts>,
    pub(super) max_connections: Option<u64>,
    pub(super) has_single_key_transactions: bool,
}

/// For a session without a socket.
impl Default for ServerState {
    fn default() -> Self {
        Self {
            queues: Arc::default(),
            scripts: Scripts::default(),
            cursors: Cursors::default(),
            counters: vec![Arc::default()],
            started: Instant::now(),
            ports: None,
            max_connections: None,
            has_single_key_transactions: false,
        }
    }
}

impl ServerState {
    /// A member also announces its Redis port to the others.
    pub(crate) fn new(
        config: &Config,
        listeners: &Listeners,
        member: Option<&dyn MemberApi>,
    ) -> io::Result<Arc<Self>> {
        let ports = RedisPorts::of(listeners)?;
        if let Some((member, ports)) = member.zip(ports.as_ref()) {
            member.announce_redis(ports.addresses());
        }
        Ok(Arc::new(Self {
            counters: (0..config.threads).map(|_| Arc::default()).collect(),
            ports,
            max_connections: Some(config.max_connections),
            has_single_key_transactions: listeners.has_single_key_transactions,
            ..Self::default()
        }))
    }
}
