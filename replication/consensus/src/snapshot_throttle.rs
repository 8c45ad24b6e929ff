//! Limits the rate of snapshot transfers from this node to members, and delays retries of failed ones.
//!
//! 1. After each chunk a transfer pauses for as long as the chunk took, from the store to its acknowledgement. It therefore
//!    uses half of the free capacity of processors and network, and less under load. A configured rate applies to all
//!    transfers of the node together. Longer pauses gain clients little, and nearly double the time of a move.
//! 2. A transfer does not pause while the log exceeds its size limit, or while the state changes almost as fast as it is
//!    sent. The member also needs the entries written meanwhile, and the log keeps only a limited number of them.
//! 3. A transfer that the receiver cannot use is repeated with a new snapshot. The delay before it doubles with each failure.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use batchkv_retry::backoff;
use tokio::time::sleep;

use crate::limits::{COPY_AGAIN_MAX, COPY_AGAIN_MIN, COPY_REST_MAX, IMPORT_IDLE_MAX};
use crate::monotonic_clock;
use crate::rpc_error::RpcError;
use crate::types::Vote;
use crate::wire::RefusedRequest;

/// The least pause. Shorter ones are added up first, because timers would make them too long.
const REST_MIN: Duration = Duration::from_millis(5);

/// The rules for sending snapshots to members.
#[derive(Clone)]
pub struct SnapshotRules {
    /// Most bytes per second of all transfers from this node together; `None` uses half of the free capacity.
    pub bytes_per_second: Option<u64>,
    /// Called for each failed transfer. It must not block.
    pub on_failure: Arc<dyn Fn(SnapshotFailure) + Send + Sync>,
}

/// A transfer that the receiver could not use, and has dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFailure {
    /// The group.
    pub group: u32,
    /// The receiving member.
    pub to: u64,
    /// The cause.
    pub reason: String,
    /// The delay before the next attempt.
    pub again_in: Duration,
}

impl Default for SnapshotRules {
    fn default() -> Self {
        Self {
            bytes_per_second: None,
            on_failure: Arc::new(|_| ()),
        }
    }
}

/// The snapshot transfers of a node.
#[derive(Default)]
pub(crate) struct SnapshotThrottle {
    rules: RefCell<SnapshotRules>,
    under_way: Cell<u32>,
    /// Number of failures since the last successful transfer, by group and member.
    failed: RefCell<HashMap<(u32, u64), u32>>,
}

impl SnapshotThrottle {
    pub(crate) fn set_rules(&self, rules: SnapshotRules) {
        self.rules.replace(rules);
    }

    pub(crate) fn begin(&self) -> ThrottledSnapshot<'_> {
        self.under_way.set(self.under_way.get() + 1);
        ThrottledSnapshot {
            copies: self,
            owed: Duration::ZERO,
        }
    }

    /// Records the result of a transfer of `group` to the member `to`. Returns when another one may begin.
    pub(crate) async fn ended(&self, group: u32, to: u64, sent: &Result<Vote, RpcError>) {
        let reason = match sent {
            Ok(_) => {
                self.failed.borrow_mut().remove(&(group, to));
                return;
            }
            // A member that is unreachable, or does not run the group yet, is tried again soon.
            Err(
                RpcError::Unsent(_)
                | RpcError::TimedOut(_)
                | RpcError::Refused(RefusedRequest::NoGroup | RefusedRequest::NoTransfer),
            ) => return,
            Err(reason) => reason.to_string(),
        };
        let again_in = {
            let mut failed = self.failed.borrow_mut();
            let times = failed.entry((group, to)).or_default();
            *times += 1;
            again_after(*times)
        };
        let on_failure = Arc::clone(&self.rules.borrow().on_failure);
        on_failure(SnapshotFailure {
            group,
            to,
            reason,
            again_in,
        });
        sleep(again_in).await;
    }
}

/// A transfer in progress.
pub(crate) struct ThrottledSnapshot<'a> {
    copies: &'a SnapshotThrottle,
    owed: Duration,
}

impl ThrottledSnapshot<'_> {
    /// Pauses after a chunk of `bytes` that was begun at `began`, unless `is_falling_behind`.
    pub(crate) async fn rest(&mut self, began: Duration, bytes: usize, is_falling_behind: bool) {
        if is_falling_behind {
            self.owed = Duration::ZERO;
            return;
        }
        let took = monotonic_clock::now().saturating_sub(began);
        let rate = self.copies.rules.borrow().bytes_per_second;
        self.owed += rest(rate, self.copies.under_way.get(), bytes, took);
        if self.owed >= REST_MIN {
            sleep(std::mem::take(&mut self.owed)).await;
        }
    }
}

impl Drop for ThrottledSnapshot<'_> {
    fn drop(&mut self) {
        let copies = self.copies;
        copies.under_way.set(copies.under_way.get() - 1);
    }
}

/// Returns the pause after a chunk of `bytes` that took `took`, if `copies` transfers share a rate.
fn rest(rate: Option<u64>, copies: u32, bytes: usize, took: Duration) -> Duration {
    match rate {
        None => took.min(COPY_REST_MAX),
        Some(rate) => {
            let due = bytes as f64 * f64::from(copies) / rate.max(1) as f64;
            let due = Duration::try_from_secs_f64(due).unwrap_or(Duration::MAX);
            // The receiver aborts a transfer whose sender is silent.
            due.saturating_sub(took).min(IMPORT_IDLE_MAX / 3)
        }
    }
}

/// Returns the delay before a transfer that has failed `times` times is repeated.
fn again_after(times: u32) -> Duration {
    backoff(COPY_AGAIN_MIN, COPY_AGAIN_MAX, times.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_copy_takes_half_of_the_time_or_its_share_of_the_rate() {
        assert_eq!(rest(None, 1, 60_000, 3 * MS), 3 * MS);
        assert_eq!(rest(None, 1, 60_000, 3000 * MS), COPY_REST_MAX);
        // 60 kB at 1 MB/s take 60 ms.
        assert_eq!(rest(Some(1_000_000), 1, 60_000, 3 * MS), 57 * MS);
        assert_eq!(rest(Some(1_000_000), 2, 60_000, 3 * MS), 117 * MS);
        assert_eq!(rest(Some(1_000_000), 1, 60_000, 70 * MS), Duration::ZERO);
        assert!(rest(Some(1), 9, 60_000, MS) < IMPORT_IDLE_MAX);
    }

    #[test]
    fn retries_back_off_up_to_a_bound() {
        let waits: Vec<_> = (1..=9).map(again_after).collect();
        assert_eq!(waits[..3], [1000 * MS, 2000 * MS, 4000 * MS]);
        assert!(waits.is_sorted());
        assert_eq!(again_after(u32::MAX), COPY_AGAIN_MAX);
    }
}
