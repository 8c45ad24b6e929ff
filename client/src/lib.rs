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
//! Start with [`Client`]. The items of this page are the library's interface. Its hidden items serve batchkv's own programs, and may
//! change in any version.

// The folders follow the path of an operation: `api`, then `routing` or `cluster`, then `net` (sockets) and `wire` (bytes).
//
//  get, put -> OperationQueue -.
//                              v
//  Batch -> RoutingPlan (groups by server and partition) -> PipelinedRequest -> ServerConnections -> Connection (handle)
//             ^ built from the RoutingTable, which hellos, pushed maps and refusals update              queue |
//  Answers <-------------------------- answers, one per operation ---------------- Session <-> IoTask <-> socket

#![forbid(unsafe_code)]

mod api;
mod backoff;
mod cluster;
pub mod error;
#[doc(hidden)]
pub mod internal;
mod net;
mod routing;
mod wire;

pub use api::answers::{Answers, Outcome};
pub use api::batch::{Batch, BatchError};
pub use api::client::Client;
pub use api::client_builder::ClientBuilder;
pub use api::key_pages::KeyPage;
pub use api::operation_error::{OperationError, ServerFailures};
pub use api::options::{Options, Reads};
pub use api::single_operations::VersionedValue;
pub use api::updates::UpdateOutcome;
pub use cluster::Retries;
pub use error::{ConnectError, ConnectionError};
pub use net::connection::FinalCounts;
pub use net::system_limits::SystemLimit;

/// The type of returned values.
pub use bytes::Bytes;

pub use batchkv_protocol::group_options::ANY_VERSION;
pub use batchkv_protocol::record::{
    Change, Expiry, Returns, Update, UpdateAnswer, UpdateStatus, When,
};
pub use batchkv_protocol::{Ack, Counters, Freshness, Ownership, Records, Refusal};
pub use batchkv_security::{CredentialFiles, Credentials, FileError};

#[doc(hidden)]
pub use batchkv_protocol as protocol;
