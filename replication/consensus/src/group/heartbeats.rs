//! Sends a leader's heartbeats at times that all groups share. Openraft's own timer would give each group other times.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::runtime::sleep_until_heartbeat;
use crate::state_machine_adapter::Raft;

/// Runs until the group stops.
pub(super) async fn run(group: u32, raft: Raft, interval: Duration) {
    let mut metrics = raft.server_metrics();
    loop {
        let leads = metrics.borrow_watched().state.is_leader();
        if leads && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { return },
            () = sleep_until_heartbeat(group, interval), if leads => {}
        }
    }
}
