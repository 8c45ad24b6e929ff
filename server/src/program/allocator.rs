//! Bounds the freed memory that the allocator keeps.
//!
//! glibc gives each thread an arena, and each arena keeps about the most that it has held. With values of 1 MB and 16 threads,
//! that alone takes a member beyond 256 MiB.
#![allow(unsafe_code)]

/// The server gets one arena per this many bytes of records.
const BYTES_PER_ARENA: u64 = 128 << 20;
/// From here on glibc's own limit stays.
const ARENAS_MAX: u64 = 32;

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
