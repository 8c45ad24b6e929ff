//! The reasons why a single operation failed.

use crate::api::batch::BatchError;
use crate::error::ConnectionError;
use batchkv_protocol::Refusal;
use batchkv_protocol::partition_map::Ownership;
use std::fmt;
use std::sync::Arc;

/// Why a [`get`](crate::Client::get), [`put`](crate::Client::put) or other single operation failed.
///
/// Only after [`Unknown`](Self::Unknown) the operation may have taken effect:
///
/// ```no_run
/// # async fn example(client: &batchkv_client::Client) {
/// if let Err(error) = client.put("fruit", "apple").await {
///     match error.may_have_taken_effect() {
///         true => eprintln!("read the record to see whether it was stored: {error}"),
///         false => eprintln!("nothing was stored: {error}"),
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum OperationError {
    /// The key or the value has a length that is not allowed. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] BatchError),
    /// The [conditional put](crate::Client::put_if) was not applied, because the record has another version.
    #[error("not stored: the record has version {found}, and the put expects another")]
    VersionMismatch {
        /// The record's version; 0 = there is no record.
        found: u64,
    },
    /// The server refused the operation.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// The server does not own the key's partition, and names this owner.
    #[error("refused: server {} owns the key's partition", .0.owner)]
    WrongOwner(Ownership),
    /// No server could be reached until the deadline, or a read has lost its connection. The operation has changed nothing.
    #[error("unavailable, and nothing was changed: {0}")]
    Unavailable(ServerFailures),
    /// A write was sent, and its answer never came. It takes effect once or not at all.
    #[error("it is unknown whether the operation took effect: {0}")]
    Unknown(ServerFailures),
}

impl OperationError {
    /// Whether the operation may have taken effect, or may do so later.
    #[must_use]
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

/// Why there is no answer: the failure that ended the operation, and the last failure of each server that is out of reach.
///
/// ```no_run
/// # async fn example(client: &batchkv_client::Client) {
/// use batchkv_client::OperationError;
///
/// if let Err(OperationError::Unavailable(failures)) = client.get("fruit").await {
///     for failure in failures.servers() {
///         eprintln!("{} is out of reach: {}", failure.address, failure.loss);
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ServerFailures(Arc<Failures>);

#[derive(Debug)]
struct Failures {
    cause: Arc<ConnectionError>,
    servers: Vec<Arc<ConnectionError>>,
}

impl ServerFailures {
    pub(crate) fn new(cause: Arc<ConnectionError>, servers: Vec<Arc<ConnectionError>>) -> Self {
        Self(Arc::new(Failures { cause, servers }))
    }

    /// The failure that ended the operation.
    #[must_use]
    pub fn cause(&self) -> &ConnectionError {
        &self.0.cause
    }

    /// The last failure of each server that is out of reach now, in the order of the servers' numbers.
    pub fn servers(&self) -> impl ExactSizeIterator<Item = &ConnectionError> {
        self.0.servers.iter().map(Arc::as_ref)
    }
}

impl fmt::Display for ServerFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = self.0.cause.to_string();
        f.write_str(&cause)?;
        let servers = self.servers().map(ToString::to_string);
        servers
            .filter(|server| *server != cause)
            .try_for_each(|server| write!(f, "; {server}"))
    }
}
