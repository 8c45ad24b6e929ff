//! A member's time for records: a leader proposes it, and every member counts times to live by it.
//!
//! It advances by the monotonic clock, from an origin that the event loop takes from `node::member_clocks`.
//! So no proposal sees a step of the wall clock before that step was compared with the other members' clocks.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use batchkv_protocol::Refusal;
use tokio::time::Instant;

const UNKNOWN: u64 = u64::MAX;

/// A member's knowledge of the time.
#[derive(Debug)]
pub struct ClusterClock {
    started: Instant,
    /// The time at `started`, in microseconds since 1970.
    origin_micros: AtomicU64,
    has_updates: AtomicBool,
}

impl ClusterClock {
    pub(crate) fn new(has_updates: bool) -> Self {
        Self {
            started: Instant::now(),
            origin_micros: UNKNOWN.into(),
            has_updates: has_updates.into(),
        }
    }

    /// Milliseconds since 1970.
    ///
    /// # Errors
    /// `NoUpdates` while a member may not understand proposals with a time, and `Busy` while the time is not known yet.
    pub fn now(&self) -> Result<u64, Refusal> {
        if !self.has_updates.load(Ordering::Relaxed) {
            return Err(Refusal::NoUpdates);
        }
        let time = self.time().ok_or(Refusal::Busy)?;
        Ok(time.as_millis() as u64)
    }

    /// The time since 1970, if it is known.
    #[must_use]
    pub fn time(&self) -> Option<Duration> {
        let origin = self.origin_micros.load(Ordering::Relaxed);
        (origin != UNKNOWN).then(|| Duration::from_micros(origin) + self.elapsed())
    }

    /// The monotonic time since the origin.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn set_origin(&self, origin: Duration) {
        self.origin_micros
            .store(origin.as_micros() as u64, Ordering::Relaxed);
    }

    /// Allows proposals with a time, for good. Returns whether they were refused so far.
    pub(crate) fn enable_updates(&self) -> bool {
        !self.has_updates.swap(true, Ordering::Relaxed)
    }
}
