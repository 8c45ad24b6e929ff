//! Turns openraft's ticks off while they have nothing to do.
//!
//! Openraft wakes each group five times per heartbeat, which is most of what an idle server does. A tick sends a leader's
//! heartbeat, or starts an election if it is due. Here a leader's heartbeats have a timer of their own, and a follower needs no
//! ticks before the lease of its leader has expired.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::last_contact::LastContact;
use crate::runtime::{sleep_aligned, sleep_until_heartbeat};
use crate::state_machine_adapter::Raft;

/// Runs until the group stops.
pub(super) async fn run(
    (group, raft): (u32, Raft),
    last_contact: LastContact,
    (heartbeat, lease): (Duration, Duration),
) {
    let mut metrics = raft.server_metrics();
    loop {
        let (leads, follows) = {
            let metrics = metrics.borrow_watched();
            let is_other = |leader| leader != metrics.id;
            (
                metrics.state.is_leader(),
                metrics.current_leader.is_some_and(is_other),
            )
        };
        let lease_left = lease.checked_sub(last_contact.since()).filter(|_| follows);
        raft.runtime_config().tick(!leads && lease_left.is_none());
        if leads && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { return },
            () = sleep_until_heartbeat(group, heartbeat), if leads => {}
            () = sleep_aligned(lease_left.unwrap_or_default().max(heartbeat)), if !leads => {}
        }
    }
}
