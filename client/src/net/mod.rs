//! Sockets: makes connections, keeps them, and moves their bytes.

pub mod connect;
pub mod connection;
pub mod connection_pool;
pub mod dial;
pub mod io_task;
pub(crate) mod server_connections;
#[cfg_attr(feature = "simulation", path = "system_simulation.rs")]
pub(crate) mod system;
pub(crate) mod system_limits;
mod transport;
