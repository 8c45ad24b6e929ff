//! This process's clock, in seconds since 1970: it starts with the system clock's time and advances with a steady clock. The
//! samples of this program use the same clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use batchkv_telemetry::steady_clock::unix_time_at;

/// The time by which workers pace and measure. Tests can pause it.
#[inline]
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Nanoseconds since 1970 at an instant of this process, to compare instants exactly.
pub(crate) fn unix_nanos(instant: Instant) -> u64 {
    u64::try_from(unix_time_at(instant).as_nanos()).unwrap_or(u64::MAX)
}

/// Seconds since 1970 at an instant of this process.
pub(crate) fn unix_secs(instant: Instant) -> f64 {
    unix_time_at(instant).as_secs_f64()
}

/// The instant of this process at a time. A time too far away gives the present one.
pub(crate) fn instant_at(unix_secs: f64) -> Instant {
    let now = Instant::now();
    let after_secs = unix_secs - self::unix_secs(now);
    let apart = Duration::try_from_secs_f64(after_secs.abs()).unwrap_or_default();
    let moved = match after_secs < 0.0 {
        true => now.checked_sub(apart),
        false => now.checked_add(apart),
    };
    moved.unwrap_or(now)
}

/// An instant that no run lives to see, for waits without an end.
pub(crate) fn never() -> Instant {
    Instant::now() + Duration::from_secs(1 << 25)
}

/// The seconds by which the system clock has moved against this clock, forward or back. They include settings during the
/// run and gradual corrections.
pub(crate) fn wall_strayed_secs() -> f64 {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH);
    wall.unwrap_or_default().as_secs_f64() - unix_secs(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instants_and_times_are_the_same_moments() {
        let now = Instant::now();
        for secs in [-2.0, 0.0, 3.0] {
            let there = instant_at(unix_secs(now) + secs);
            let apart = unix_secs(there) - unix_secs(now);
            assert!((apart - secs).abs() < 1e-6, "{apart} {secs}");
        }
        assert!(instant_at(f64::INFINITY) >= now);
        let later = now + Duration::from_nanos(5);
        assert_eq!(unix_nanos(later) - unix_nanos(now), 5);
        assert!(wall_strayed_secs().abs() < 60.0);
    }
}
