//! Log time: milliseconds that only advance while a group has a leader that can write. Log time is equal on every member.
//!
//! A leader continues from the time of the previous entry with its own monotonic clock, so wall clocks are not used. An
//! expiry "after ten seconds" therefore happens at the same entry on every member. Log time does not advance while a group
//! has no leader. Entries are applied with the largest time so far, so time never goes back, even between batches of two
//! leaders.

use std::time::Duration;

/// The log time of the newest entry on this member, and the time of its arrival.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LogClock {
    time_millis: u64,
    since: Duration,
}

impl LogClock {
    /// Records an entry that arrived at `now` of this member's monotonic clock.
    pub(crate) fn observe(&mut self, time_millis: u64, now: Duration) {
        if time_millis >= self.read(now) {
            *self = Self {
                time_millis,
                since: now,
            };
        }
    }

    /// Returns the log time for an entry that is proposed at `now`.
    pub(crate) fn read(&self, now: Duration) -> u64 {
        let passed = now.saturating_sub(self.since).as_millis();
        self.time_millis
            .saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::LogClock;
    use std::time::Duration;

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn time_continues_from_the_entry_before() {
        let mut clock = LogClock::default();
        clock.observe(5_000, at(100));
        assert_eq!(clock.read(at(100)), 5_000);
        assert_eq!(clock.read(at(350)), 5_250);
    }

    #[test]
    fn an_older_entry_changes_nothing() {
        let mut clock = LogClock::default();
        clock.observe(5_000, at(100));
        clock.observe(5_100, at(300));
        assert_eq!(clock.read(at(300)), 5_200);
    }

    #[test]
    fn log_time_never_goes_back_when_read_out_of_order() {
        let mut clock = LogClock::default();
        clock.observe(5_000, at(100));
        assert_eq!(clock.read(at(50)), 5_000);
    }
}
