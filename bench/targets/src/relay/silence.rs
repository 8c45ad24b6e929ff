//! Watches a member for silence. A member that is paused or cut off closes no connection, so only its silence shows the fault.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::Relay;
use crate::fault_plan::SILENCE_LIMIT;
use crate::store::{Fault, StoreProtocol};

/// The time between two looks at a member.
const TICK: Duration = Duration::from_millis(25);

impl<P: StoreProtocol> Relay<'_, P> {
    /// Serves the driver until the member refuses an operation for its role. `chosen_host` tells the member of new connections.
    ///
    /// # Errors
    /// When the member fails, is silent for too long, or has been replaced.
    pub(crate) async fn run_on_member<'h>(
        &mut self,
        chosen_host: impl Fn() -> &'h str,
    ) -> Result<(), Fault> {
        self.until_silence(|relay, context| {
            // An idle connection follows the others at once, so that it reads nothing from a deposed leader.
            if relay.is_idle() && relay.host() != chosen_host() {
                return Poll::Ready(Err(Fault::lost("another member serves the client now")));
            }
            relay.advance(context).map_ok(|_| ())
        })
        .await
    }

    /// Polls until there is a result.
    ///
    /// # Errors
    /// Those of `poll`, and when a member is silent for too long during a planned fault.
    pub(super) async fn until_silence<T>(
        &mut self,
        mut poll: impl FnMut(&mut Self, &mut Context<'_>) -> Poll<Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let faults = self.stores[0].stream.settings.run.faults.clone();
        let Some(faults) = faults.filter(|_| self.changes_members()) else {
            return poll_fn(|context| poll(self, context)).await;
        };
        // The silence is counted in ticks, so that a stall of the client itself is not blamed on the member.
        let mut silence = Duration::ZERO;
        loop {
            let reads = self.stores[0].stream.received.reads;
            if let Ok(result) = timeout(TICK, poll_fn(|context| poll(self, context))).await {
                return result;
            }
            let is_silent = !self.is_idle() && self.stores[0].stream.received.reads == reads;
            silence = if is_silent {
                silence + TICK
            } else {
                Duration::ZERO
            };
            if silence >= SILENCE_LIMIT && faults.limits_silence(Instant::now()) {
                return Err(Fault::lost(format!(
                    "the member at {} was silent for {SILENCE_LIMIT:?}, so the client has left it",
                    self.host()
                )));
            }
        }
    }
}
