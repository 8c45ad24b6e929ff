//! A member's time for records: a leader proposes it, and every member counts times to live by it.
//!
//! It advances by the monotonic clock, from an origin that the event loop takes from `node::member_clocks`.
//! So no proposal sees a step of the wall clock before that step was compared with the other members' clocks.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use batchkv_protocol::Refusal;
use tokio::time::Instant;

use crate::directory::FeatureLevel;

const UNKNOWN: u64 = u64::MAX;

/// A member's knowledge of the time.
#[derive(Debug)]
pub struct ClusterClock {
    started: Instant,
    /// The time at `started`, in microseconds since 1970.
    origin_micros: AtomicU64,
    /// The directory's [`FeatureLevel`].
    feature_level: AtomicU8,
}

impl ClusterClock {
    pub(crate) fn new(feature_level: FeatureLevel) -> Self {
        Self {
            started: Instant::now(),
            origin_micros: UNKNOWN.into(),
            feature_level: AtomicU8::new(feature_level as u8),
        }
    }

    /// Milliseconds since 1970.
    ///
    /// # Errors
    /// `NoUpdates` while a member may not understand proposals with a time, and `Busy` while the time is not known yet.
    pub fn now(&self) -> Result<u64, Refusal> {
        if !self.has(FeatureLevel::Updates) {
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

    /// Whether all members know [`ReturnLimits`](crate::ReturnLimits).
    #[must_use]
    pub fn has_return_limits(&self) -> bool {
        self.has(FeatureLevel::ReturnLimits)
    }

    pub(crate) fn has(&self, level: FeatureLevel) -> bool {
        self.feature_level.load(Ordering::Relaxed) >= level as u8
    }

    /// Allows the proposals of this level, for good.
    pub(crate) fn enable(&self, level: FeatureLevel) {
        self.feature_level.fetch_max(level as u8, Ordering::Relaxed);
    }
}
