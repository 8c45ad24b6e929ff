//! Client library of batchkv, a replicated key-value store whose clients send operations in batches.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use batchkv_client::{Batch, Client, Outcome};
//!
//! let client = Client::builder().connect(&["127.0.0.1:8080"]).await?;
//!
//! // Operations that any number of tasks ask for at the same time travel together.
//! client.put("fruit", "apple").await?;
//! assert_eq!(client.get("fruit").await?.as_deref(), Some(&b"apple"[..]));
//!
//! // A program that has many operations at hand sends them as a batch.
//! let mut batch = Batch::new();
//! batch.put(b"nut", b"hazel")?.get(b"nut")?;
//! let answers = client.execute(batch).await;
//! assert_eq!(answers.get(1), Some(Outcome::Value(b"hazel")));
//! client.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```text
//!  get, put -> OperationQueue -.
//!                              v
//!  Batch -> RoutingPlan (groups by server and partition) -> PipelinedRequest -> ServerConnections -> Connection (handle)
//!             ^ built from the RoutingTable, which hellos, pushed maps and refusals update              queue |
//!  Answers <-------------------------- answers, one per operation ---------------- Session <-> IoTask <-> socket
//! ```
//!
//! The folders follow that path: `api`, then `routing` or [`cluster`], then `net` (sockets) and `wire` (bytes).
//!
//! Start with [`Client`]. The layers below it are public, too:
//! - [`pipelined_request`]: the trait of all requests that a connection sends. Implement it for full control.
//! - [`connect`] and [`connection`]: single connections.
//! - [`session`]: the protocol without a socket.
//! - [`cluster`] and [`connection_pool`]: the sender for a cluster, which resends operations, and its connections.

#![forbid(unsafe_code)]

mod api;
#[doc(hidden)]
pub mod backoff;
pub mod cluster;
pub mod error;
mod net;
mod routing;
mod wire;

pub use net::{connect, connection, connection_pool, io_task};
pub use routing::routing_table;
pub use wire::{operation_kind, pipelined_request, session};

// Second paths to the types below, and helpers of the load driver.
#[doc(hidden)]
pub use {
    api::{answers, batch, client, key_pages, operation_error},
    net::{dial, system_limits},
    routing::{grouping, host_checks},
};

pub use api::answers::{Answers, Outcome};
pub use api::batch::{Batch, BatchError};
pub use api::client::{Client, DEADLINE, Options};
pub use api::client_builder::ClientBuilder;
pub use api::key_pages::KeyPage;
pub use api::operation_error::{OperationError, ServerFailures};
pub use api::single_operations::VersionedValue;
pub use api::updates::UpdateOutcome;
pub use cluster::{Reads, Retries};
pub use error::{ConnectError, ConnectionError};
pub use net::system_limits::SystemLimit;

/// The type of returned values.
pub use bytes::Bytes;

pub use batchkv_protocol::record::{
    Change, Expiry, Returns, Update, UpdateAnswer, UpdateStatus, When,
};
pub use batchkv_protocol::{Ack, Refusal};
pub use batchkv_security::{CredentialFiles, Credentials, FileError};

/// The protocol crate; its types appear in the signatures of this crate.
pub use batchkv_protocol as protocol;
