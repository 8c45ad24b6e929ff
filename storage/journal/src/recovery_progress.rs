//! Reports the progress of a recovery.

use crate::notice;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two reports.
const PROGRESS_TIME: Duration = Duration::from_secs(1);

/// The progress of reading a directory.
pub struct Progress {
    notice: Arc<dyn Fn(String) + Send + Sync>,
    began: Instant,
    reported_at: Instant,
    bytes: u64,
    bytes_done: u64,
}

impl Progress {
    /// Starts with nothing read. `notice` is called at most once a second.
    #[must_use]
    pub fn new(notice: Arc<dyn Fn(String) + Send + Sync>) -> Self {
        let now = Instant::now();
        Self {
            notice,
            began: now,
            reported_at: now,
            bytes: 0,
            bytes_done: 0,
        }
    }

    /// Sets the total number of bytes to read.
    pub fn begin(&mut self, bytes: u64) {
        self.bytes = bytes;
    }

    /// Adds bytes that were read.
    pub fn add(&mut self, bytes: u64) {
        self.bytes_done += bytes;
        let now = Instant::now();
        let bytes_left = self.bytes.saturating_sub(self.bytes_done);
        if now - self.reported_at < PROGRESS_TIME || self.bytes_done == 0 || bytes_left == 0 {
            return;
        }
        self.reported_at = now;
        let left = bytes_left as f64 / self.bytes_done as f64;
        let secs_left = (now - self.began).as_secs_f64() * left;
        notice!(
            INFO,
            self.notice,
            "reading the data directory: {} of {} MiB, about {secs_left:.0} s left",
            self.bytes_done >> 20,
            self.bytes >> 20,
        );
    }
}
