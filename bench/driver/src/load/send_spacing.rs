//! When an open loop without `--linger` sends a batch that is not full.
//!
//! It sends at once if nothing is unanswered. Otherwise requests are a small part of a round trip apart.
//! So batches grow with the rate, and their wait stays small beside the store's latency.

use std::time::{Duration, Instant};

/// The most requests per round trip. The wait thus adds about 2 % to a median, and 4 % to the longest latency.
const REQUESTS_PER_ROUND_TRIP: usize = 24;
/// More frequent requests cost more time in system calls than they save.
const GAP_MIN: Duration = Duration::from_micros(100);

/// The spacing of one task's requests to one destination.
#[derive(Debug, Clone, Copy)]
pub(super) struct SendSpacing {
    requests_per_round_trip: u32,
    gap: Duration,
    /// The earliest time for the next request.
    pub(super) next: Instant,
}

impl SendSpacing {
    /// At most `window` such requests may be unanswered.
    pub(super) fn new(window: usize, now: Instant) -> Self {
        Self {
            requests_per_round_trip: window.min(REQUESTS_PER_ROUND_TRIP) as u32,
            gap: GAP_MIN,
            next: now,
        }
    }

    pub(super) fn sent(&mut self, now: Instant) {
        self.next = now + self.gap;
    }

    /// The gap grows slowly, so that a few slow requests delay no others.
    pub(super) fn answered(&mut self, round_trip: Duration) {
        let wanted = round_trip / self.requests_per_round_trip;
        self.gap = wanted.clamp(GAP_MIN, self.gap + self.gap / 8);
    }

    /// Nothing is unanswered from `now` on.
    pub(super) fn idle(&mut self, now: Instant) {
        self.next = self.next.min(now);
    }
}
