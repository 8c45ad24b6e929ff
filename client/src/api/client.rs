//! The client that programs embed: it executes batches and returns typed answers.

use crate::api::answers::Answers;
use crate::api::batch::Batch;
use crate::api::operation_queues::OperationQueues;
use crate::api::options::Options;
use crate::cluster::group_sender::CONNECTIONS_PER_INDEX;
use crate::cluster::remote_caller::RemoteCaller;
use crate::cluster::{ExactlyOnce, Retries};
use crate::error::{ConnectError, ConnectionError};
use crate::net::connect::{Greeting, greet_each, random_id};
use crate::net::connection::FinalCounts;
use crate::net::connection_pool::{ConnectionPool, Reconnector};
use crate::routing::at_most_once::AtMostOnce;
use crate::routing::host_checks::{check_hosts, check_seeds};
use crate::routing::routing_table::RoutingTable;
use crate::wire::pipelined_request::PipelinedRequest;
use batchkv_protocol::Refusal;
use std::iter;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// Longer deadlines are as good as none, and a clock could not count them.
const DEADLINE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Connections to all servers. Clones share them, and any number of operations and batches may be in flight.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use batchkv_client::Client;
///
/// let client = Client::builder().connect(&["127.0.0.1:8080"]).await?;
/// client.put("fruit", "apple").await?;
/// assert_eq!(client.get("fruit").await?.as_deref(), Some(&b"apple"[..]));
/// client.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Guarantees
/// - Each operation takes effect at most once, atomically, between the call of [`execute`](Self::execute) and its
///   answer. Operations are linearizable per key.
/// - Operations of one batch on the same key apply in the order of the batch.
/// - A batch is not atomic: a part of it may take effect.
/// - Batches that are in flight at the same time have no order. To order two batches, wait for the answers to the first
///   before you send the second.
/// - An operation with the outcome "refused" or "wrong owner" was certainly not applied.
///
/// # Lost connections
/// The client reconnects in the background. Operations that it had not sent were certainly not applied. For operations
/// that it had sent without getting an answer, it depends on the server:
/// - Outside a cluster their outcome is unknown. The client reports them as unknown and never resends them.
/// - In a cluster the client resends the group until [`Options::deadline`], also after a change of leader. It sends the
///   group to the current leader of the partition, with a sequence number that makes it take effect only once. If a
///   group may have taken effect but has no final answer by the deadline, its outcome is unknown. The client then sends
///   none of the batch's later operations on that partition.
///
/// # Partitions that move
/// Servers that push maps may change the owner of a partition. The client then resends refused groups to the next owner.
/// It finds the addresses of new servers in the maps. It reconnects to a server at the address in the newest maps.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) shared: Arc<ClientShared>,
}

#[derive(Debug)]
pub(crate) struct ClientShared {
    id: [u8; 16],
    path: SendPath,
    /// Single operations that wait for others.
    pub(crate) queues: OperationQueues,
    /// Runs the client's tasks.
    pub(crate) runtime: Handle,
}

/// How the client sends batches.
#[derive(Debug)]
enum SendPath {
    /// To servers outside a cluster.
    AtMostOnce(AtMostOnce),
    /// To a cluster.
    ExactlyOnce(ExactlyOnce),
}

impl Client {
    /// Connects to the servers at `hosts` (`host:port`) and checks that they belong together. Which hosts to name depends on
    /// the servers:
    /// - Servers with a fixed map: all of them, in the order of their numbers.
    /// - Servers that push maps: a few of them, in any order.
    /// - A cluster: a few of its servers, in any order. At least one of them must answer.
    ///
    /// The client needs a tokio runtime of any kind with time and network enabled. It spawns one task per connection.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), batchkv_client::ConnectError> {
    /// use batchkv_client::{Client, Options};
    ///
    /// let client = Client::connect(&["127.0.0.1:8080"], Options::default()).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When a server cannot be reached, or does not fit this client or the other servers. The error names the server and
    /// both values that differ.
    pub async fn connect(
        hosts: &[impl AsRef<str>],
        mut options: Options,
    ) -> Result<Self, ConnectError> {
        let id = options.connect.client_id.unwrap_or_else(random_id);
        options.connect.client_id = Some(id);
        options.connect.maps = true;
        options.connect.cluster = true;
        options.deadline = options.deadline.min(DEADLINE_MAX);
        let found = GreetedServers::greet(hosts, &options).await?;
        let queues = OperationQueues::new(&found.routes);
        let path = match found.is_of_cluster {
            true => SendPath::ExactlyOnce(ExactlyOnce::new(found.pool(&options), options)),
            false => SendPath::AtMostOnce(AtMostOnce::new(found.pool(&options), options.deadline)),
        };
        Ok(Self {
            shared: Arc::new(ClientShared {
                id,
                path,
                queues,
                runtime: Handle::current(),
            }),
        })
    }

    /// The id that this client sends on all its connections.
    #[must_use]
    #[doc(hidden)]
    pub fn id(&self) -> [u8; 16] {
        self.shared.id
    }

    /// Executes the batch and returns the outcome of each operation.
    ///
    /// The call never fails as a whole, because a part of the batch may have taken effect. After a lost connection the
    /// outcomes of the operations that it carried say so, and [`Answers::lost`] returns the cause. The call waits up to
    /// [`Options::deadline`] for a connection that is being made again, and for the next owner of a partition.
    ///
    /// In a cluster, a small batch with writes may wait for others, while more than four such batches are in progress. Sent
    /// together they share rounds of consensus. It waits at most 30 ms, or a tenth of the deadline.
    ///
    /// Dropping the future does not cancel the batch: requests that were submitted are executed.
    ///
    /// A cluster has no scans: a batch with one is refused as a whole and not sent.
    ///
    /// ```no_run
    /// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::BatchError> {
    /// use batchkv_client::{Batch, Outcome};
    ///
    /// let mut batch = Batch::new();
    /// batch.put(b"fruit", b"apple")?.get(b"fruit")?;
    /// let answers = client.execute(batch).await;
    /// assert_eq!(answers.get(1), Some(Outcome::Value(b"apple")));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn execute(&self, batch: Batch) -> Answers {
        self.shared.execute(batch, None).await
    }

    /// As [`execute`](Self::execute), for a server that forwards the batch of one of its own clients.
    #[doc(hidden)]
    pub async fn forward(&self, batch: Batch, caller: Arc<dyn RemoteCaller>) -> Answers {
        self.shared.execute(batch, Some(caller)).await
    }

    /// Number of groups that the client has resent so far. It resends only in a cluster.
    #[must_use]
    pub fn retries(&self) -> Retries {
        match &self.shared.path {
            SendPath::AtMostOnce(_) => Retries::default(),
            SendPath::ExactlyOnce(path) => path.sender().retries(),
        }
    }

    /// Closes all connections after every submitted request is answered. Returns the final counts of client and server, one
    /// entry per connected server, in the order of the servers' numbers. Batches executed later are not sent.
    ///
    /// ```no_run
    /// # async fn example(client: batchkv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// for counts in client.close().await? {
    ///     println!("a server has executed {} operations", counts.served.executed());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The first connection that is lost or was closed before.
    pub async fn close(&self) -> Result<Vec<FinalCounts>, Arc<ConnectionError>> {
        match &self.shared.path {
            SendPath::AtMostOnce(path) => path.pool().close().await,
            SendPath::ExactlyOnce(path) => path.close().await,
        }
    }
}

impl ClientShared {
    /// See [`Client::execute`].
    pub(crate) async fn execute(
        &self,
        batch: Batch,
        remote_caller: Option<Arc<dyn RemoteCaller>>,
    ) -> Answers {
        match &self.path {
            SendPath::ExactlyOnce(_) if batch.has_scans() => {
                Answers::refused(batch.len(), Refusal::NoScans)
            }
            SendPath::AtMostOnce(path) => path.execute(batch.versions_as_updates()).await,
            SendPath::ExactlyOnce(path) => path.execute(batch, remote_caller).await,
        }
    }

    /// `None` outside a cluster.
    pub(crate) fn cluster(&self) -> Option<&ExactlyOnce> {
        match &self.path {
            SendPath::AtMostOnce(_) => None,
            SendPath::ExactlyOnce(path) => Some(path),
        }
    }

    pub(crate) fn routes(&self) -> &RoutingTable {
        match &self.path {
            SendPath::AtMostOnce(path) => path.pool().routes(),
            SendPath::ExactlyOnce(path) => path.sender().pool().routes(),
        }
    }

    /// The last failure of each server that is out of reach.
    pub(crate) fn failures(&self) -> Vec<Arc<ConnectionError>> {
        match &self.path {
            SendPath::AtMostOnce(path) => path.pool().failures(),
            SendPath::ExactlyOnce(path) => path.sender().pool().failures(),
        }
    }
}

/// Servers that answered the handshake and belong together.
struct GreetedServers {
    /// The greetings of each host, one per connection; `None` if the host did not answer.
    hosts: Vec<(String, Vec<Option<Greeting>>)>,
    routes: Arc<RoutingTable>,
    is_dynamic: bool,
    is_of_cluster: bool,
}

impl GreetedServers {
    async fn greet(hosts: &[impl AsRef<str>], options: &Options) -> Result<Self, ConnectError> {
        let each = options.connections_per_server.get();
        let all: Vec<&str> = hosts
            .iter()
            .flat_map(|host| iter::repeat_n(host.as_ref(), each))
            .collect();
        let answered = greet_each(&all, &options.connect).await;
        let is_of_cluster = answered.iter().flatten().any(Greeting::is_of_cluster);
        let answered = match is_of_cluster {
            true => answered.into_iter().map(Result::ok).collect(),
            false => answered
                .into_iter()
                .map(|greeting| greeting.map(Some))
                .collect::<Result<Vec<_>, _>>()?,
        };
        let greetings: Vec<(&str, &Greeting)> = all
            .iter()
            .zip(&answered)
            .filter_map(|(host, greeting)| Some((*host, greeting.as_ref()?)))
            .collect();
        let (_, first) = greetings.first().ok_or(ConnectError::NoHosts)?;
        let is_dynamic = greetings.iter().all(|(_, greeting)| greeting.pushes_maps());
        let routes = RoutingTable::new(first.map());
        if is_dynamic {
            check_seeds(&greetings)?;
            let maps = greetings.iter().map(|(_, greeting)| greeting.map());
            maps.for_each(|map| routes.hear(map.partitions()));
        } else {
            for connection in 0..each {
                let each_host = greetings.iter().skip(connection).step_by(each);
                let hellos: Vec<_> = each_host.map(|(_, greeting)| greeting.hello()).collect();
                check_hosts(hosts, &hellos, first.map())?;
            }
        }
        let mut answered = answered.into_iter();
        let mut of_host = |host: &dyn AsRef<str>| {
            let greetings = answered.by_ref().take(each).collect();
            (host.as_ref().to_owned(), greetings)
        };
        Ok(Self {
            hosts: hosts.iter().map(|host| of_host(host)).collect(),
            routes: Arc::new(routes),
            is_dynamic,
            is_of_cluster,
        })
    }

    /// The connections to all hosts, built from the greetings.
    fn pool<X: PipelinedRequest + Send + 'static>(self, options: &Options) -> ConnectionPool<X> {
        let (connect, mut each) = (options.connect.clone(), options.connections_per_server);
        if self.is_of_cluster {
            each = each.saturating_mul(CONNECTIONS_PER_INDEX);
        }
        let spawn = |reconnector: Reconnector<X>| drop(tokio::spawn(reconnector.keep()));
        let pool = ConnectionPool::new(connect, each, self.is_dynamic, self.routes, spawn);
        for (host, greetings) in self.hosts {
            pool.start(&host, greetings);
        }
        pool
    }
}
