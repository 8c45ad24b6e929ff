//! Builds a client from the settings that differ from the defaults.

use crate::api::client::Client;
use crate::api::options::Options;
use crate::api::options::Reads;
use crate::error::ConnectError;
use batchkv_protocol::Ack;
use batchkv_security::Credentials;
use std::num::NonZeroUsize;
use std::time::Duration;

/// Settings of a [`Client`], made by [`Client::builder`]. Each method changes one default.
///
/// ```no_run
/// # async fn example() -> Result<(), batchkv_client::ConnectError> {
/// use batchkv_client::{Client, Reads};
/// use std::time::Duration;
///
/// let client = Client::builder()
///     .deadline(Duration::from_secs(2))
///     .reads(Reads::Any)
///     .connect(&["10.0.0.1:8080", "10.0.0.2:8080"])
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct ClientBuilder {
    options: Options,
}

impl Client {
    /// Settings for a new client, which begin with the defaults.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// How long an operation may wait and retry; default 10 s. See [`Options::deadline`].
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.options.deadline = deadline;
        self
    }

    /// Number of connections to each server; default 1. See [`Options::connections_per_server`].
    pub fn connections_per_server(mut self, connections: NonZeroUsize) -> Self {
        self.options.connections_per_server = connections;
        self
    }

    /// Which replicas of a cluster serve reads; default [`Reads::Linearizable`].
    pub fn reads(mut self, reads: Reads) -> Self {
        self.options.reads = reads;
        self
    }

    /// How many replicas of a cluster must have a write before it is answered; default [`Ack::Quorum`].
    pub fn ack(mut self, ack: Ack) -> Self {
        self.options.ack = ack;
        self
    }

    /// Time limit for reaching a server; default [`CONNECT_TIME`](crate::net::connect::CONNECT_TIME).
    pub fn connect_time(mut self, time: Duration) -> Self {
        self.options.connect.connect_time = time;
        self
    }

    /// How long a server that owes answers may be silent; default [`SILENCE_TIME`](crate::net::connect::SILENCE_TIME).
    pub fn silence_time(mut self, time: Duration) -> Self {
        self.options.connect.silence_time = time;
        self
    }

    /// Connects by TLS, as the user of a token if there is one; default: plain connections.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use batchkv_client::{Client, CredentialFiles, Credentials};
    ///
    /// let files = CredentialFiles {
    ///     ca: Some("ca.pem".into()),
    ///     token: Some("token".into()),
    ///     ..CredentialFiles::default()
    /// };
    /// let client = Client::builder()
    ///     .credentials(Credentials::load(&files)?)
    ///     .connect(&["kv1:8080"])
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.options.connect.credentials = credentials;
        self
    }

    /// Connects to the servers at `hosts`, see [`Client::connect`].
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub async fn connect(self, hosts: &[impl AsRef<str>]) -> Result<Client, ConnectError> {
        Client::connect(hosts, self.options).await
    }
}

impl From<Options> for ClientBuilder {
    fn from(options: Options) -> Self {
        Self { options }
    }
}
