//! The time that a leader proposes for deadlines.

use batchkv_protocol::Refusal;

use super::system;

/// A member's knowledge of the time.
#[derive(Debug, Default)]
pub struct ClusterClock;

impl ClusterClock {
    /// Milliseconds since 1970.
    ///
    /// # Errors
    /// `NoUpdates` while a member may not understand proposals with a time, and `Busy` while the time is not known yet.
    pub fn now(&self) -> Result<u64, Refusal> {
        Ok(system::unix_nanos() / 1_000_000)
    }
}
