//! The state that all Redis connections of a server share.

use std::sync::Arc;

use super::key_queues::KeyQueues;
use super::keyspace::Cursors;
use super::scripts::Scripts;

/// Queues of keys, scripts, and cursors.
#[derive(Default)]
pub(crate) struct ServerState {
    pub(super) queues: Arc<KeyQueues>,
    pub(super) scripts: Scripts,
    pub(super) cursors: Cursors,
    pub(super) has_single_key_transactions: bool,
}

impl ServerState {
    pub(crate) fn new(has_single_key_transactions: bool) -> Arc<Self> {
        Arc::new(Self {
            has_single_key_transactions,
            ..Self::default()
        })
    }
}
