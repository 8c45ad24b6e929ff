//! The time of a member's last contact with its leader, readable from any thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::monotonic_clock;

/// A time of the monotonic clock that never goes back. Clones share the same value.
#[derive(Debug, Clone)]
pub(crate) struct LastContact(Arc<AtomicU64>);

impl LastContact {
    /// Starts with the current time, as if the leader had just been heard: a starting group has missed nothing yet.
    pub(super) fn now() -> Self {
        Self(Arc::new(AtomicU64::new(nanos(monotonic_clock::now()))))
    }

    /// Records that the leader was heard at this time.
    pub(super) fn note(&self, moment: Duration) {
        self.0.fetch_max(nanos(moment), Ordering::Relaxed);
    }

    /// Returns the time since the last contact.
    pub(super) fn since(&self) -> Duration {
        monotonic_clock::now().saturating_sub(Duration::from_nanos(self.0.load(Ordering::Relaxed)))
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
