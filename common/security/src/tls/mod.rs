//! TLS 1.3 by rustls (to other stores also 1.2), and the users that a server knows. No other module knows rustls.

mod certificate;
mod client;
mod identity;
mod other_store;
mod server;
mod session;
pub mod users;

pub(crate) use client::ClientSide;
pub(crate) use server::ServerSide;
pub(crate) use session::{TlsSession, is_no_tls};

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// A server offers this protocol (ALPN) when it connects to a port for clients, and is then shown the certificate for peers.
/// No server selects it, so one that does not know it connects as well.
const PEER_PROTOCOL: &[u8] = b"batchkv-peer";

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, and is built in half the time of what has"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
