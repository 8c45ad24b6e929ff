//! Sockets: accepts connections, gives each to a thread, moves its bytes, and bounds the memory of all.

pub(crate) mod accept;
pub mod budget;
pub(crate) mod connection;
pub mod listeners;
pub(crate) mod threads;
