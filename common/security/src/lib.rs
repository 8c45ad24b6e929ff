//! Who may connect to a server, and what each peer may do: TLS, users and their roles.
//!
//! ```text
//!  server   socket -> AccessControl::admit -> SecureStream, PeerAccess -> session, which asks what its peer may do
//!  client   Credentials::connect -> SecureStream
//!                                      '-> tls::TlsSession  received bytes -> plain bytes -> sealed bytes, without I/O
//! ```
//!
//! - [`AccessControl`] is the one place where a server lets a connection in, whatever its protocol.
//! - [`text_file`] is the one reader of files that people save.
//! - Only the module `tls` knows rustls. `no_tls.rs` replaces it in a program that was built without the feature `tls`.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]
// The types of `no_tls.rs` have no values, so what would use them is never reached.
#![cfg_attr(not(feature = "tls"), allow(dead_code, unreachable_code))]

mod access;
mod blocking;
mod credentials;
mod file_error;
mod limits;
mod login;
mod rights;
mod server_settings;
mod stream;
pub mod text_file;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
mod tls;

pub use access::{AccessControl, LoginFailed, PeerAccess, Rejected, part};
pub use blocking::BlockingStream;
pub use credentials::{CredentialFiles, Credentials};
pub use file_error::FileError;
pub use limits::{FAILED_LOGIN_TIME, HANDSHAKE_TIME_MAX};
pub use rights::Rights;
pub use server_settings::{CLUSTER_AUTHORITY, ListenerKind, PeerSettings, ServerFiles};
pub use stream::SecureStream;
#[cfg(feature = "tls")]
pub use tls::users;

/// Whether this program was built with TLS and users.
pub const IS_BUILT_IN: bool = cfg!(feature = "tls");
