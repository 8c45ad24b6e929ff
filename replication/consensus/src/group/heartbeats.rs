//! Sends a leader's heartbeats at times that all groups share. Openraft's own timer would give each group other times.

use std::time::Duration;

use tokio::sync::watch;

use super::status::{Role, Status};
use crate::runtime::sleep_until_heartbeat;
use crate::state_machine_adapter::Raft;

/// Runs until the group stops.
pub(super) async fn run(
    group: u32,
    raft: Raft,
    mut status: watch::Receiver<Status>,
    interval: Duration,
) {
    while status.wait_for(|it| it.role == Role::Leader).await.is_ok() {
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
        sleep_until_heartbeat(group, interval).await;
    }
}
