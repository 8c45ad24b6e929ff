//! Waits for a leader's lease, without which openraft refuses writes and membership changes.
//!
//! Openraft has one heartbeat in flight per member. If a round trip takes over half of the lease, the lease of a healthy leader
//! therefore expires before each answer.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};

use crate::state_machine_adapter::Raft;
use crate::types::Types;

/// Returns at once unless this member leads, and its `lease` expired less than one more lease ago. That is the longest wait, too.
pub(super) async fn wait(raft: &Raft, lease: Duration) {
    let expired_for = |metrics: &RaftMetrics<Types>| {
        let acked = metrics.last_quorum_acked?;
        acked.elapsed().checked_sub(lease)
    };
    let expired = expired_for(&raft.metrics().borrow_watched());
    if let Some(time_left) = expired.and_then(|expired| lease.checked_sub(expired)) {
        let wait = raft.wait(Some(time_left));
        // The caller's request then fails with the reason.
        let _expired = wait.metrics(|it| expired_for(it).is_none(), "lease").await;
    }
}
