//! The number of connections that the limit of open files allows.

use batchkv_server::net::listeners::RESERVED_CONNECTIONS;

/// Files that the program has open besides connections: its listeners, its output, and the event queues of its
/// runtimes.
const FILES_BESIDE: u64 = 24;
/// The same for each thread that serves connections.
const FILES_PER_THREAD: u64 = 4;

/// Connections that can be open at a time with a limit of `files` open files, at least 1.
pub(crate) fn connections(files: u64, threads: usize, is_member: bool) -> u64 {
    let beside = FILES_BESIDE + FILES_PER_THREAD * threads as u64;
    // A low limit must still leave most files to clients.
    let reserve = if is_member {
        RESERVED_CONNECTIONS.min(files / 4)
    } else {
        0
    };
    files.saturating_sub(beside + reserve).max(1)
}
