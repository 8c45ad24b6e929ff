//! The connection or call that waits for a forwarded batch.

use std::any::Any;
use std::sync::{Arc, Weak};
use std::time::Instant;

use batchkv_client::internal::cluster::remote_caller::{Consent, NOTICE_TIME, RemoteCaller};
use batchkv_protocol::interruptions::Interruptions;

/// A caller withdraws its batch if it leaves, and the member was [interrupted](batchkv_protocol::interruptions) since the batch began.
#[derive(Debug)]
pub(super) struct Caller {
    /// Anything that the caller owns until it leaves.
    presence: Weak<dyn Any + Send + Sync>,
    began: Instant,
    interruptions: Arc<Interruptions>,
}

impl Caller {
    pub(super) fn new(
        presence: Weak<dyn Any + Send + Sync>,
        interruptions: Arc<Interruptions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            presence,
            began: now(),
            interruptions,
        })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.presence.strong_count() > 0
    }
}

impl RemoteCaller for Caller {
    fn consent(&self) -> Consent {
        let now = now();
        if !self.interruptions.has_any(self.began, now) {
            return Consent::Given;
        }
        if !self.is_waiting() {
            return Consent::Withdrawn;
        }
        let recently = now.checked_sub(NOTICE_TIME).unwrap_or(now);
        if self.interruptions.has_standstill(recently, now) {
            return Consent::Uncertain;
        }
        Consent::Given
    }
}

/// The runtime's clock, which a simulation replaces.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
