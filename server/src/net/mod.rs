//! Sockets: accepts connections, gives each to a thread, and moves its bytes.

pub(crate) mod accept;
pub(crate) mod admission;
pub(crate) mod connection;
mod departure_check;
pub(crate) mod dyn_executor;
#[cfg(feature = "gateway")]
pub(crate) mod gateway;
mod keepalive;
pub mod listeners;
pub mod protocol_kind;
#[cfg(feature = "resp")]
pub(crate) mod redis;
mod refusal;
mod starting;
pub(crate) mod threads;
