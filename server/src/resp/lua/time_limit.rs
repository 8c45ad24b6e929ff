//! The time limit of scripts. It counts CPU time, so a busy machine or a suspended process stops no script.

use std::time::{Duration, Instant};

use crate::cpu_time::CpuStopwatch;

pub(super) const TIME_MAX: Duration = Duration::from_millis(250);
/// The CPU time is read at most this often, because that is a system call. Most scripts end before the first reading.
const READING_PAUSE: Duration = Duration::from_millis(1);
/// Most instructions between two checks.
const CHECK_INSTRUCTIONS_MAX: u32 = 32;
/// The bytes that the instructions between two checks may copy or compare.
const CHECK_BYTES: usize = 16 << 20;

/// The instructions until the next check, in an interpreter with this much memory. Each of them may read all of it.
pub(super) fn check_instructions(memory_bytes: usize) -> u32 {
    let instructions = CHECK_BYTES / memory_bytes.next_power_of_two();
    (instructions as u32).clamp(1, CHECK_INSTRUCTIONS_MAX)
}

/// The time of one run of a script.
pub(super) struct ScriptTime {
    next_reading: Instant,
    /// Runs from the first reading on.
    stopwatch: Option<CpuStopwatch>,
}

impl ScriptTime {
    pub(super) fn start() -> Self {
        Self {
            next_reading: Instant::now() + READING_PAUSE,
            stopwatch: None,
        }
    }

    pub(super) fn is_over(&mut self) -> bool {
        let now = Instant::now();
        if now < self.next_reading {
            return false;
        }
        self.next_reading = now + READING_PAUSE;
        self.stopwatch
            .get_or_insert_with(CpuStopwatch::start)
            .elapsed()
            > TIME_MAX
    }
}
