//! The native protocol of one connection, from bytes to bytes, without sockets.

pub(crate) mod handshake;
pub(crate) mod open_requests;
pub(crate) mod protocol_error;
pub(crate) mod response_writer;
pub mod session;
