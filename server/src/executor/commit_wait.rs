//! Responses that wait until their log position is as safe as promised. Their operations are executed at once.
//!
//! ```text
//!  enter -> operations are executed -> mark -> pass? -> sent
//!                                        '-> delayed, until a notification comes and it may pass
//! ```
//!
//! The answers that a session gives between [`enter`](CommitWait::enter) and [`mark`](CommitWait::mark) show no write
//! after the marked log position. A connection's answers are sent in order. A connection with many delayed answers
//! executes nothing more.

pub use batchkv_journal::ReleaseDecision;
use tokio::sync::Notify;

/// Decides when answers may be sent. Shared by all threads.
pub trait CommitWait: Send + Sync {
    /// Called before operations are executed whose answers will share one mark.
    fn enter(&self) -> LogPosition;

    /// The log position up to which the answers to operations executed since `entry` may show writes.
    fn mark(&self, entry: LogPosition) -> u64;

    /// Whether answers with this mark may be sent. The call writes the log that they wait for, or wakes the thread that does.
    fn pass(&self, mark: u64) -> ReleaseDecision;

    /// Notifies all waiting connections when more answers may be sent, or when none ever will be.
    fn notify(&self) -> &Notify;

    /// Whether connections should execute more while answers are delayed.
    fn has_capacity(&self) -> bool;
}

/// The state before operations are executed. Its number has a meaning only for the [`CommitWait`] that gave it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogPosition(pub u64);
