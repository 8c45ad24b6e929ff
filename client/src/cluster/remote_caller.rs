//! The client of a server that forwards its batch. Such a client may withdraw the batch, unlike a caller in this process.

use std::fmt::Debug;
use std::time::Duration;

/// After a standstill, the server's connections notice within this time which of their peers have left.
pub const NOTICE_TIME: Duration = Duration::from_millis(100);

/// Whether a batch may still be sent. For several batches the greatest value counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consent {
    /// It may be sent.
    Given,
    /// The server has just stood still, and may not have noticed yet that the caller has left.
    Uncertain,
    /// The caller may have written the same keys elsewhere since, so the batch must not be sent or resent.
    Withdrawn,
}

/// The sender asks it before each sending of a forwarded batch.
pub trait RemoteCaller: Debug + Send + Sync {
    /// A withdrawal is final.
    fn consent(&self) -> Consent;
}
