//! Ends a run after Ctrl-C or SIGTERM. The launcher kills the client 15 s after its SIGTERM, so the waits for another store are limited.

use std::future::pending;
use std::mem;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::Run;
use crate::terminal::say;

/// The longest wait for another store's answers after the signal.
const INTERRUPTED_DRAIN_TIME: Duration = Duration::from_secs(8);
/// The longest wait for the statuses of all servers of another store, after the signal.
const INTERRUPTED_LOOK_TIME: Duration = Duration::from_secs(1);

impl Run {
    /// Ends the run early and tells the other clients that this is not a failure.
    pub(super) async fn end_by_hand(&mut self) {
        self.mark_interrupted();
        mem::take(&mut self.barrier).end_by_hand().await;
    }

    pub(super) fn mark_interrupted(&mut self) {
        self.outcome.interrupted = true;
        if self.config.has_targets() {
            self.abandon_at = Some(Instant::now() + INTERRUPTED_DRAIN_TIME);
        }
    }

    pub(super) fn abandon_after_interruption(&mut self) {
        say(format_args!(
            "warning: {} s after the interruption, the client abandons its unanswered requests; their outcome is unknown",
            INTERRUPTED_DRAIN_TIME.as_secs()
        ));
        self.abandon_requests();
    }

    /// Samples the client's threads and the servers' status. A signal before or during this call limits the wait for another store.
    pub(super) async fn look(&mut self, in_window: bool) {
        let was_interrupted = self.outcome.interrupted;
        let mut has_new_signal = false;
        let limit = async {
            if !self.config.has_targets() {
                return pending().await;
            }
            if !was_interrupted {
                self.signals.next().await;
                has_new_signal = true;
            }
            sleep(INTERRUPTED_LOOK_TIME).await;
        };
        self.outcome.snapshots.look_until(limit, in_window).await;
        if has_new_signal {
            self.end_by_hand().await;
        }
    }
}
