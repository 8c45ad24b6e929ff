//! The protocol of one connection, from bytes to bytes, without sockets or clocks.

pub(crate) mod answer_counts;
pub(crate) mod control_requests;
pub(crate) mod handshake;
pub mod operation_kind;
pub mod pipelined_request;
pub mod session;
