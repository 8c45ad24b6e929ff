//! Bounds on what a peer costs before it is authenticated, and the times of this crate.

use std::time::Duration;

/// Time limit for a TLS handshake.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Most bytes of memory that a peer costs until its TLS handshake is complete. rustls bounds a handshake message to 64 KiB.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 80 << 10;
/// Bytes of memory of a TLS session: its state, and the buffer for one record. Bytes that wait in it come on top.
pub(crate) const SESSION_BYTES: usize = 32 << 10;
/// Time that a peer waits for the answer to a wrong token.
pub const FAILED_LOGIN_TIME: Duration = Duration::from_secs(1);
/// Time between two readings of a server's files.
pub(crate) const RELOAD_TIME: Duration = Duration::from_secs(10);
/// Longest token, in bytes.
pub(crate) const TOKEN_BYTES_MAX: usize = 256;
/// Time and bytes that a refused peer gets to read the reason; its input is discarded.
pub(crate) const FAREWELL_TIME: Duration = Duration::from_secs(1);
pub(crate) const FAREWELL_BYTES_MAX: usize = 64 << 10;
/// Longest certificate, key or file of users, in bytes.
pub(crate) const FILE_BYTES_MAX: u64 = 16 << 20;
