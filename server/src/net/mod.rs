//! Sockets: accepts connections, gives each to a thread, moves its bytes, and bounds the memory of all.

pub(crate) mod accept;
pub(crate) mod admission;
pub mod budget;
pub(crate) mod connection;
pub(crate) mod connection_limit;
#[cfg(feature = "gateway")]
pub(crate) mod gateway;
pub mod listeners;
pub(crate) mod peer_addresses;
#[cfg(feature = "resp")]
pub(crate) mod redis;
pub(crate) mod socket_buffer;
pub(crate) mod threads;
