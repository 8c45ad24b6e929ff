//! Access to a running server: its counters and its partition map.

use std::sync::Arc;

use crate::executor::shared_map::SharedMap;
use crate::observer::Observer;

/// A running server. The handle stays valid after the server has stopped.
#[derive(Clone)]
pub struct Handle {
    observer: Observer,
    map: Arc<SharedMap>,
}

impl Handle {
    pub(crate) fn new(observer: Observer, map: Arc<SharedMap>) -> Self {
        Self { observer, map }
    }

    /// The server's counters.
    #[must_use]
    pub fn observer(&self) -> &Observer {
        &self.observer
    }

    /// The owner of each partition. An ownership that is [offered](SharedMap::offer) to it applies from the next group
    /// on, and is sent to the clients.
    #[must_use]
    pub fn map(&self) -> &Arc<SharedMap> {
        &self.map
    }
}
