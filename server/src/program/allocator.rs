//! Bounds the freed memory that the allocator keeps.
//!
//! glibc gives each thread an arena, and each arena keeps about the most that it has held. With values of 1 MB and 16 threads,
//! that alone takes a member beyond 256 MiB.
//!
//! glibc also keeps the free pages between an arena's blocks. They could make the kernel kill a member, or make its snapshot wait for ever.
#![allow(unsafe_code)]

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use batchkv_telemetry::kernel_counters::process_memory_bytes;

/// The server gets one arena per this many bytes of records.
const BYTES_PER_ARENA: u64 = 128 << 20;
/// From here on glibc's own limit stays.
const ARENAS_MAX: u64 = 32;

/// In a larger container free pages matter little, and a search for them could stall the server's threads.
const TRIMMED_CONTAINER_BYTES_MAX: u64 = 4 << 30;
/// With less free memory than this in its container, a member returns free pages at each check.
const TIGHT_BYTES: u64 = 64 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Returned pages cost page faults when they are used again. So a member with enough memory returns them rarely.
const TRIM_INTERVAL: Duration = Duration::from_secs(10);
/// A trim locks the allocator. The pause after it is at least this many times as long.
const PAUSE_FACTOR: u32 = 10;

/// Call it before the server's threads start.
pub(crate) fn limit_arenas(record_bytes: u64) {
    let arenas = (record_bytes / BYTES_PER_ARENA).max(1);
    if arenas >= ARENAS_MAX || std::env::var_os("MALLOC_ARENA_MAX").is_some() {
        return;
    }
    // SAFETY: the call takes two integers, and changes a setting under the allocator's own lock.
    let is_set = unsafe { nix::libc::mallopt(nix::libc::M_ARENA_MAX, arenas as i32) } == 1;
    if !is_set {
        tracing::warn!("the allocator may keep much freed memory: set MALLOC_ARENA_MAX={arenas}");
    }
}

/// Starts a thread that returns the allocator's free pages to the kernel while the container's memory is scarce.
pub(crate) fn trim_within(limit_bytes: u64) -> anyhow::Result<()> {
    if limit_bytes > TRIMMED_CONTAINER_BYTES_MAX {
        return Ok(());
    }
    let thread = thread::Builder::new().name("trim".to_owned());
    thread
        .spawn(move || keep_trimming(limit_bytes))
        .context("cannot start the thread that returns freed memory: raise the limit on threads")?;
    Ok(())
}

fn keep_trimming(limit_bytes: u64) {
    let mut last_trim = Instant::now();
    let mut last_bytes = 0;
    loop {
        thread::sleep(CHECK_INTERVAL);
        let resident_bytes = match process_memory_bytes() {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::warn!("the allocator keeps freed memory for now: {error}");
                thread::sleep(TRIM_INTERVAL);
                continue;
            }
        };
        let is_idle = std::mem::replace(&mut last_bytes, resident_bytes) == resident_bytes;
        if is_trim_due(resident_bytes, limit_bytes, last_trim.elapsed(), is_idle) {
            last_trim = Instant::now();
            // SAFETY: the call takes an integer, and returns only free pages, under the allocator's own locks.
            unsafe { nix::libc::malloc_trim(0) };
            thread::sleep(PAUSE_FACTOR * last_trim.elapsed());
        }
    }
}

fn is_trim_due(resident_bytes: u64, limit_bytes: u64, since_trim: Duration, is_idle: bool) -> bool {
    let free_bytes = limit_bytes.saturating_sub(resident_bytes);
    let is_tight = free_bytes < TIGHT_BYTES.min(limit_bytes / 4);
    if is_tight && !is_idle {
        return true;
    }
    free_bytes < limit_bytes / 2 && since_trim >= TRIM_INTERVAL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_returned_at_once_near_the_limit_and_rarely_below_it() {
        for (resident_mib, limit_mib, since_secs, is_idle, is_due) in [
            (200, 256, 0, false, true),
            (200, 256, 0, true, false),
            (150, 256, 0, false, false),
            (150, 256, 10, true, true),
            (100, 256, 10, false, false),
            (900, 1024, 0, false, false),
            (80, 128, 0, false, false),
        ] {
            let since_trim = Duration::from_secs(since_secs);
            let decided = is_trim_due(resident_mib << 20, limit_mib << 20, since_trim, is_idle);
            assert_eq!(decided, is_due, "{resident_mib} of {limit_mib} MiB");
        }
    }
}
