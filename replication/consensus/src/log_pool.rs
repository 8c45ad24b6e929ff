//! The memory that the logs of a node's groups share.
//!
//! A log has its own limits while the pool has free memory. Beyond that, a log with more than half of its share is cut.
//! Only a log that grows is cut, so all logs together stay below one and a half pools.

use std::cell::Cell;
use std::rc::Rc;

use crate::config::Config;
use crate::limits::{COPIED_LOG_TIMES, UNAPPLIED_BYTES_MAX};

/// Entries that all members have are dropped whenever the log has grown by one part in this many of its own limit.
const SHARED_PART: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct LogPool {
    pub(crate) bytes_max: Cell<Option<usize>>,
    bytes: Cell<usize>,
    logs: Cell<usize>,
}

/// One log's part of a pool, which it returns when it is dropped.
#[derive(Debug)]
pub(crate) struct PooledLog {
    pool: Rc<LogPool>,
    bytes: Cell<usize>,
}

/// The limits of a log at one moment, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogLimits {
    /// A longer log is cut to `keep`.
    pub(crate) max: usize,
    pub(crate) keep: usize,
    /// Takes the place of `max` for the entries after a snapshot that a member was sent.
    pub(crate) copied_max: usize,
    /// The growth after which the entries that all members have are dropped.
    pub(crate) step: usize,
}

impl LogPool {
    pub(crate) fn logs(&self) -> usize {
        self.logs.get()
    }
}

impl PooledLog {
    pub(crate) fn new(pool: Rc<LogPool>) -> Self {
        pool.logs.set(pool.logs.get() + 1);
        Self {
            pool,
            bytes: Cell::new(0),
        }
    }

    pub(crate) fn set(&self, bytes: usize) {
        let others = self.pool.bytes.get() - self.bytes.replace(bytes);
        self.pool.bytes.set(others + bytes);
    }

    /// Whether the log may grow while it has so many bytes of committed entries that cannot be cut yet.
    pub(crate) fn has_capacity_beside(&self, unapplied_bytes: usize) -> bool {
        let pool_bytes = self.pool.bytes_max.get().unwrap_or(usize::MAX);
        let is_small = unapplied_bytes <= pool_bytes / self.pool.logs.get() / 4;
        unapplied_bytes <= UNAPPLIED_BYTES_MAX && (is_small || !self.is_pool_full())
    }

    pub(crate) fn is_pool_full(&self) -> bool {
        self.pool
            .bytes_max
            .get()
            .is_some_and(|max| self.pool.bytes.get() > max)
    }

    pub(crate) fn limits(&self, config: &Config) -> LogLimits {
        let pool_bytes = self.pool.bytes_max.get().unwrap_or(usize::MAX);
        let share = pool_bytes / self.pool.logs.get();
        let others = self.pool.bytes.get() - self.bytes.get();
        let within = |all: usize| all.saturating_sub(others).max(share / 2);
        // The last quarter of the pool is for members that catch up.
        let max = config.log_bytes_max.min(within(pool_bytes / 4 * 3));
        LogLimits {
            max,
            keep: config.log_bytes_keep.min(share / 4),
            copied_max: config
                .log_bytes_max
                .saturating_mul(COPIED_LOG_TIMES)
                .min(within(pool_bytes)),
            step: (config.log_bytes_max / SHARED_PART).min(share / 8),
        }
    }
}

impl Drop for PooledLog {
    fn drop(&mut self) {
        self.set(0);
        self.pool.logs.set(self.pool.logs.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const POOL_BYTES: usize = 32 << 20;

    fn logs(count: usize) -> (Rc<LogPool>, Vec<PooledLog>) {
        let pool = Rc::new(LogPool::default());
        pool.bytes_max.set(Some(POOL_BYTES));
        let logs = (0..count)
            .map(|_| PooledLog::new(Rc::clone(&pool)))
            .collect();
        (pool, logs)
    }

    #[test]
    fn one_log_may_use_the_memory_that_the_others_leave() {
        let (_, logs) = logs(16);
        assert_eq!(logs[0].limits(&Config::default()).max, 24 << 20);
    }

    proptest! {
        #[test]
        fn logs_stay_within_their_pool(count in 1..40_usize, bursts in vec((0..40_usize, 0..200, any::<bool>()), 0..100)) {
            let (pool, logs) = logs(count);
            for (number, entries, is_copied) in bursts {
                let log = &logs[number % count];
                for _ in 0..entries {
                    let limits = log.limits(&Config::default());
                    let max = if is_copied { limits.copied_max } else { limits.max };
                    let bytes = log.bytes.get() + 200_000;
                    log.set(if bytes > max { limits.keep } else { bytes });
                    prop_assert!(pool.bytes.get() <= POOL_BYTES / 2 * 3);
                }
            }
            drop(logs);
            prop_assert_eq!((pool.bytes.get(), pool.logs.get()), (0, 0));
        }
    }
}
