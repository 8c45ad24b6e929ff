//! What programs use: the client, batches, single operations and their outcomes.

pub(crate) mod answers;
pub(crate) mod batch;
pub(crate) mod client;
pub(crate) mod client_builder;
pub mod key_pages;
pub(crate) mod operation_error;
pub(crate) mod operation_queue;
pub(crate) mod operation_queues;
pub(crate) mod options;
pub(crate) mod readable_bytes;
pub(crate) mod single_operations;
pub(crate) mod updates;
pub(crate) mod value_buffer;
