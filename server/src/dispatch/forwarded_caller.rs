//! The connection or call that waits for a forwarded batch.

use std::any::Any;
use std::sync::{Arc, Weak};
use std::time::Instant;

use batchkv_client::internal::cluster::remote_caller::RemoteCaller;
use batchkv_protocol::interruptions::{CLOSE_ARRIVAL_TIME, CallerState, Interruptions};

/// A caller withdraws its batch if it leaves, and the member was [interrupted](batchkv_protocol::interruptions) since the batch began.
#[derive(Debug)]
pub(super) struct ForwardedCaller {
    /// A weak reference to an object of the caller. The caller has left once that object is dropped.
    guard: Weak<dyn Any + Send + Sync>,
    began: Instant,
    interruptions: Arc<Interruptions>,
    value_bytes_max: Option<u32>,
}

impl ForwardedCaller {
    pub(super) fn new(
        guard: Weak<dyn Any + Send + Sync>,
        interruptions: Arc<Interruptions>,
        value_bytes_max: Option<u32>,
    ) -> Arc<Self> {
        Arc::new(Self {
            guard,
            began: now(),
            interruptions,
            value_bytes_max,
        })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.guard.strong_count() > 0
    }
}

impl RemoteCaller for ForwardedCaller {
    fn caller_state(&self) -> CallerState {
        let now = now();
        if !self.interruptions.may_have_delayed_write(self.began, now) {
            return CallerState::Connected;
        }
        if !self.is_waiting() {
            return CallerState::Departed;
        }
        let recently = now.checked_sub(CLOSE_ARRIVAL_TIME).unwrap_or(now);
        if self.interruptions.has_standstill(recently, now) {
            return CallerState::Uncertain;
        }
        CallerState::Connected
    }

    fn value_bytes_max(&self) -> Option<u32> {
        self.value_bytes_max
    }
}

/// The runtime's clock, which a simulation replaces.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
