//! The time since 1970 by a clock that never jumps: the machine's clock at the first call, then a monotonic one.
//!
//! The launcher names a file in `BATCHKV_CLOCK_FILE`. The first process writes its clock's origin there, and its successors after a
//! restart continue from that origin. So their rows fit together, even if the machine's clock was set in between.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, fs};

use nix::time::{ClockId, clock_gettime};

const FILE_VARIABLE: &str = "BATCHKV_CLOCK_FILE";

/// The present time.
#[must_use]
pub fn unix_time() -> Duration {
    unix_time_at(Instant::now())
}

/// The time at an instant of this process.
#[must_use]
pub fn unix_time_at(instant: Instant) -> Duration {
    static FIRST: OnceLock<(Instant, Duration)> = OnceLock::new();
    let (first, unix) = FIRST.get_or_init(first_reading);
    match instant.checked_duration_since(*first) {
        Some(after) => *unix + after,
        None => unix.saturating_sub(*first - instant),
    }
}

fn first_reading() -> (Instant, Duration) {
    let wall = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let instant = Instant::now();
    let monotonic = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from);
    let (Some(path), Ok(monotonic)) = (env::var_os(FILE_VARIABLE), monotonic) else {
        return (instant, wall);
    };
    let earlier = fs::read_to_string(&path).unwrap_or_default();
    if let Ok(origin_nanos) = earlier.parse() {
        return (instant, Duration::from_nanos(origin_nanos) + monotonic);
    }
    // If this fails, a successor begins with the machine's clock, as a process without the file does.
    let _unwritten = fs::write(&path, wall.saturating_sub(monotonic).as_nanos().to_string());
    (instant, wall)
}
