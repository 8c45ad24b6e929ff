//! When a member last stood still, was isolated, or missed a leader's heartbeats. This module reads no clock.
//!
//! During such an interruption a client may give up on a write, close its connection, and write the same key at another member.
//! The first write must not take effect after the second, so the member executes nothing more for that connection.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::{Duration, Instant};

/// The error for a client that has closed only its own side, and still reads.
pub const DEPARTURE_TEXT: &str = "the client has closed its connection, and this member or a leader stood still or was cut off. \
                                  Unanswered requests are dropped, and their outcome is unknown";
/// Time between two checks whether the client of a waiting request has departed.
pub const DEPARTURE_CHECK_TIME: Duration = Duration::from_millis(20);
/// After an interruption, the close of a departed client arrives and is noticed within this time.
pub const CLOSE_ARRIVAL_TIME: Duration = Duration::from_millis(100);
/// A longer gap between two heartbeats means that the process stood still. This limit is three heartbeat intervals.
pub const STANDSTILL_MIN: Duration = Duration::from_millis(300);
/// The kernel queues connections and requests during a standstill. The server has read them within this time afterwards.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

/// Whether a client's requests may still be executed, from the most certain case to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallerState {
    /// They may be executed.
    Connected,
    /// The member was just interrupted, and may not have noticed the client's close yet. Ask again after [`CLOSE_ARRIVAL_TIME`].
    Uncertain,
    /// The client has left, and may have written the same keys elsewhere since. Its requests must not be executed or resent.
    Departed,
}

/// The member's event loop records its heartbeats here, and all connections read them.
#[derive(Debug, Default)]
pub struct Interruptions {
    /// The first heartbeat. The other fields count microseconds since then, and 0 stands for never.
    origin: OnceLock<Instant>,
    heartbeat_micros: AtomicU64,
    resumed_micros: AtomicU64,
    isolated_micros: AtomicU64,
    silent_leader_micros: AtomicU64,
}

impl Interruptions {
    /// Records a heartbeat of the member.
    pub fn record_heartbeat(&self, now: Instant, is_isolated: bool) {
        let origin = self.origin.get_or_init(|| now);
        let micros = (now.duration_since(*origin).as_micros() as u64).max(1);
        if self.has_missed_heartbeats(now) {
            self.resumed_micros.store(micros, Release);
        }
        if is_isolated {
            self.isolated_micros.store(micros, Release);
        }
        self.heartbeat_micros.store(micros, Release);
    }

    /// Records that the leader of some partition was silent at the last heartbeat.
    pub fn record_silent_leader(&self) {
        self.silent_leader_micros
            .store(self.heartbeat_micros.load(Acquire), Release);
    }

    /// Whether a leader was silent at any time since `since`. A silent leader delays writes, but the member still reads its sockets.
    #[must_use]
    pub fn had_silent_leader(&self, since: Instant) -> bool {
        self.is_at_or_after(&self.silent_leader_micros, since)
    }

    /// Whether the caller of a write that began at `since` may have given up because of any interruption.
    #[must_use]
    pub fn may_have_delayed_write(&self, since: Instant, now: Instant) -> bool {
        self.may_have_delayed(since, now) || self.had_silent_leader(since)
    }

    /// Whether a standstill or an isolation may have delayed a request that the server has had from `since` until `now`.
    #[must_use]
    pub fn may_have_delayed(&self, since: Instant, now: Instant) -> bool {
        self.has_backlog(since, now) || self.is_at_or_after(&self.isolated_micros, since)
    }

    /// Whether the process was paused between `since` and `now`, or up to `BACKLOG_TIME` earlier.
    /// After a pause, a request can wait that long in the kernel before the server reads it.
    #[must_use]
    pub fn has_backlog(&self, since: Instant, now: Instant) -> bool {
        self.has_standstill(since.checked_sub(BACKLOG_TIME).unwrap_or(since), now)
    }

    /// Whether the member has stood still or was isolated between `since` and `now`.
    #[must_use]
    pub fn was_interrupted(&self, since: Instant, now: Instant) -> bool {
        self.has_standstill(since, now) || self.is_at_or_after(&self.isolated_micros, since)
    }

    /// Whether a standstill has ended between `since` and `now`, even if the event loop has not run again yet.
    #[must_use]
    pub fn has_standstill(&self, since: Instant, now: Instant) -> bool {
        self.has_missed_heartbeats(now) || self.is_at_or_after(&self.resumed_micros, since)
    }

    /// Whether the member was isolated at its last heartbeat.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        let isolated_micros = self.isolated_micros.load(Acquire);
        isolated_micros > 0 && isolated_micros == self.heartbeat_micros.load(Acquire)
    }

    fn has_missed_heartbeats(&self, now: Instant) -> bool {
        let last = self.time(&self.heartbeat_micros);
        last.is_some_and(|last| now.duration_since(last) > STANDSTILL_MIN)
    }

    fn is_at_or_after(&self, micros: &AtomicU64, since: Instant) -> bool {
        self.time(micros).is_some_and(|time| time >= since)
    }

    fn time(&self, micros: &AtomicU64) -> Option<Instant> {
        let micros = micros.load(Acquire);
        let origin = self.origin.get().filter(|_| micros > 0)?;
        Some(*origin + Duration::from_micros(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interruption_concerns_only_the_times_that_include_it() {
        let origin = Instant::now();
        let at = |millis| origin + Duration::from_millis(millis);
        let interruptions = Interruptions::default();
        for millis in [0, 100, 200] {
            interruptions.record_heartbeat(at(millis), false);
        }
        assert!(!interruptions.may_have_delayed(origin, at(450)));
        assert!(interruptions.has_standstill(at(1000), at(1000)));

        interruptions.record_heartbeat(at(1000), false);
        assert!(interruptions.has_standstill(at(150), at(1050)));
        assert!(!interruptions.has_standstill(at(1010), at(1050)));
        assert!(interruptions.may_have_delayed(at(1010), at(1050)));

        for millis in (1100..=2200).step_by(100) {
            interruptions.record_heartbeat(at(millis), false);
        }
        assert!(!interruptions.may_have_delayed(at(2010), at(2250)));
        interruptions.record_heartbeat(at(2300), true);
        assert!(interruptions.is_isolated());
        interruptions.record_heartbeat(at(2400), false);
        assert!(!interruptions.is_isolated());
        assert!(interruptions.may_have_delayed(at(2010), at(2450)));
        assert!(!interruptions.may_have_delayed(at(2350), at(2450)));

        assert!(!interruptions.may_have_delayed_write(at(2350), at(2450)));
        interruptions.record_silent_leader();
        assert!(interruptions.may_have_delayed_write(at(2350), at(2450)));
        assert!(!interruptions.may_have_delayed_write(at(2410), at(2450)));
        assert!(!interruptions.may_have_delayed(at(2350), at(2450)));
    }
}
