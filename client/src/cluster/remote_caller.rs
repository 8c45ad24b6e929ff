//! The client of a server that forwards its batch. Such a client may withdraw the batch, unlike a caller in this process.

use std::fmt::Debug;

use batchkv_protocol::interruptions::CallerState;

/// The group sender checks the caller's state before it sends or resends a forwarded batch.
pub trait RemoteCaller: Debug + Send + Sync {
    /// A departure is final, and withdraws the batch.
    fn caller_state(&self) -> CallerState;

    /// The longest value that each of the batch's operations may return. The caller resends those that are refused for it.
    fn value_bytes_max(&self) -> Option<u32> {
        None
    }
}
