//! HTTP and gRPC access to a batchkv store, for programs without batchkv's client library.
//!
//! ```text
//!  listeners -> connections -> http -.
//!                           -> grpc -+-> operations -> store -> batchkv_client::Client -> servers
//! ```
//!
//! Start at [`serve`]. It needs nothing of a server but its address. Every operation passes `Store::execute`.

#![forbid(unsafe_code)]

mod connections;
mod fault;
mod grpc;
mod http;
mod memory;
mod operations;
mod rights;
mod store;

use std::any::Any;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use batchkv_security::AccessControl;

pub use connections::serve;

/// The sockets on which a gateway accepts connections.
#[derive(Debug, Default)]
pub struct Listeners {
    /// For HTTP/1.1.
    pub http: Option<TcpListener>,
    /// For gRPC.
    pub grpc: Option<TcpListener>,
}

/// A gateway's settings.
#[derive(Clone)]
pub struct Settings {
    /// Address of a batchkv server, `host:port`. A member of a cluster names the other members.
    pub server: String,
    /// Time limit for a request to arrive, for a connection without requests, and for a peer to read some of its responses.
    pub idle_timeout: Duration,
    /// Decides who may connect, and how the gateway connects to the server.
    pub access: AccessControl,
    /// Admits each new connection.
    pub admit: Admit,
    /// What gRPC's health service reports.
    pub is_ready: IsReady,
    /// Whether gRPC clients may ask for a description of the services.
    pub describes_services: bool,
}

/// Whether the server can take clients.
pub type IsReady = Arc<dyn Fn() -> bool + Send + Sync>;

/// Returns a guard that is dropped when the connection ends, or the reason why the connection is refused.
pub type Admit = Arc<dyn Fn() -> Result<Box<dyn Any + Send + Sync>, String> + Send + Sync>;
