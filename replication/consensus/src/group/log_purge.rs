//! Keeps a member's log short.
//!
//! Openraft only drops entries that a snapshot covers. In memory a snapshot is a marker (see
//! [`crate::state_machine_adapter::StateMachineAdapter`]), so neither costs anything. The marker is set at the last applied entry.
//!
//! 1. Entries that all members have are dropped soon. Their memory is used again while it is still in the CPU's caches. The
//!    leader tells its followers which entries these are.
//! 2. While a member lags, the log grows to `log_bytes_max`. Then applied entries that exceed `log_bytes_keep` are dropped.
//! 3. A follower that needs dropped entries gets a snapshot. Entries written during that transfer are kept, up to
//!    twice the limit. Otherwise the follower would need another snapshot.
//! 4. The node's [pool](crate::log_pool) lowers these limits.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use crate::config::Config;
use crate::log_pool::LogLimits;
use crate::raft_log::SharedLog;
use crate::state_machine_adapter::Raft;
use crate::types::{LogId, Types};

/// How long openraft has for a marker or a purge before it is asked again.
const PURGE_TIMEOUT: Duration = Duration::from_millis(500);

/// Purges the log of one group until it stops.
pub(crate) async fn keep_bounded(
    raft: Raft,
    log: SharedLog,
    config: Config,
    mut applied: watch::Receiver<u64>,
) {
    // The least size of the log since the last purge.
    let mut least_bytes = 0;
    while applied.changed().await.is_ok() {
        if let Some(index) = shared(&raft, |member| log.kept_for(member)) {
            log.set_shared(index);
        }
        least_bytes = least_bytes.min(log.bytes());
        let limits = log.pooled.limits(&config);
        let last = if log.bytes() > limits.max {
            beyond_limit(&raft, &log, limits)
        } else if log.bytes() - least_bytes > limits.step {
            Some(log.shared())
        } else {
            continue;
        };
        least_bytes = log.bytes();
        let applied = *applied.borrow_and_update();
        let Some(last) = last.filter(|last| *last > 0) else {
            continue;
        };
        log.expect_purge(last.min(applied));
        if purge(&raft, last.min(applied)).await.is_none() {
            return;
        }
    }
}

/// Returns the last entry to drop from a log that exceeds its limit.
fn beyond_limit(raft: &Raft, log: &SharedLog, limits: LogLimits) -> Option<u64> {
    let last = log.purgeable(limits.keep)?;
    if log.bytes() > limits.copied_max {
        return Some(last);
    }
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    log.purgeable_beside(last, |member| {
        let matched = metrics.replication.as_ref()?.get(&member)?;
        Some(matched.as_ref().map(|id| id.index))
    })
}

/// Returns the last applied entry that all members have, or get with a snapshot. Only a leader knows it.
fn shared(raft: &Raft, snapshot_of: impl Fn(u64) -> Option<u64>) -> Option<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let position = |(member, matched): (&u64, &Option<LogId>)| {
        // A member without a known position has no entries, or finds its position after the first entry.
        matched
            .map(|id| id.index)
            .max(snapshot_of(*member))
            .unwrap_or(0)
    };
    let matched = metrics.replication.as_ref()?.iter().map(position).min()?;
    Some(matched.min(metrics.last_applied?.index))
}

#[cfg(test)]
thread_local! {
    /// Whether groups of this thread send their log from its first entry on, as if it could not be purged in time.
    pub(crate) static KEEPS_ALL: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Drops the entries that all members have, before a new member joins. If the log still started at the first entry, the new
/// member would be sent the whole log. The log is longer than the state that it produces.
pub(crate) async fn drop_shared(raft: &Raft) {
    #[cfg(test)]
    if KEEPS_ALL.get() {
        return;
    }
    if let Some(last) = shared(raft, |_| None) {
        let _stopped = purge(raft, last).await;
    }
}

/// Marks a snapshot at `last` or later, and purges the log up to `last`. Returns `None` when the group stops.
async fn purge(raft: &Raft, last: u64) -> Option<()> {
    let snapshot = |metrics: &openraft::RaftMetrics<Types>| metrics.snapshot.map(|id| id.index);
    let marked = snapshot(&raft.metrics().borrow_watched()).is_some_and(|at| at >= last);
    if !marked {
        raft.trigger().snapshot().await.ok()?;
        let wait = raft.wait(Some(PURGE_TIMEOUT));
        let _late = wait
            .metrics(|metrics| snapshot(metrics) >= Some(last), "mark")
            .await;
    }
    raft.trigger().purge_log(last).await.ok()
}
