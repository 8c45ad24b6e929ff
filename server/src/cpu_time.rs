//! Measures work by the CPU time of its thread. Wall time would also count the waits for a core on a busy machine.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// A stopwatch that must stay on its thread. Each reading is a system call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CpuStopwatch(Duration);

impl CpuStopwatch {
    pub(crate) fn start() -> Self {
        Self(thread_time())
    }

    pub(crate) fn elapsed(self) -> Duration {
        thread_time().saturating_sub(self.0)
    }
}

fn thread_time() -> Duration {
    // Simulated work takes no time, so that a seed gives the same run again.
    if cfg!(feature = "simulation") {
        return Duration::ZERO;
    }
    let time = clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID);
    time.expect("every thread has this clock").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_counts_and_waiting_does_not() {
        let time = Duration::from_millis(100);
        let stopwatch = CpuStopwatch::start();
        std::thread::sleep(time);
        assert!(stopwatch.elapsed() < time);
        assert!((0..u32::MAX).any(|_| stopwatch.elapsed() > time));
    }
}
