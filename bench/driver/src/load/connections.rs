//! A worker's connections: to servers that each have their share of the partitions for good, or to a cluster's.

use std::num::NonZeroUsize;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use batchkv_client::error::{ConnectError, Loss};
use batchkv_client::internal::cluster::GroupSender;
use batchkv_client::internal::cluster::group_sender::{CONNECTIONS_PER_INDEX, SenderTask};
use batchkv_client::internal::connect::{
    ConnectOptions, Greeting, SILENCE_TIME, greet_all, greet_each, greet_over_pipe,
};
use batchkv_client::internal::connection::{Connection, Traffic};
use batchkv_client::internal::connection_pool::{ConnectionPool, Reconnector};
use batchkv_client::internal::host_checks::{check_hosts, check_seeds};
use batchkv_client::internal::pipelined_request::PipelinedRequest;
use batchkv_client::internal::routing_table::RoutingTable;
use batchkv_report::measurement::counts::{Account, Kinds};
use batchkv_targets::{FAILOVER_TIME, MemberInUse, Target};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, timeout, timeout_at};

use crate::command::config::Config;
use crate::load::cluster_stats::{ClusterStats, WAYS};
use crate::load::request::{Request, Submit};
use crate::load::server_registry::ServerRegistry;
use crate::load::worker::Worker;

/// Time for a cluster's server to push its first map.
const MAP_TIME: Duration = Duration::from_secs(4);

/// A worker's connections.
pub(super) struct WorkerConnections {
    /// Who owns which partition, as the connections learn it.
    pub(super) routes: Arc<RoutingTable>,
    /// Present where the servers are members of a cluster.
    pub(super) cluster: Option<Rc<ClusterStats>>,
    /// Number of connections that were made at the beginning.
    pub(super) count: usize,
    /// Whether a scan goes over all records.
    pub(super) can_scan: bool,
    /// For another store with members: the member of each connection.
    pub(super) members_in_use: Vec<MemberInUse>,
    /// Workers of the client.
    threads: usize,
    way: Routing,
    /// Gets all requests in place of the servers.
    #[cfg(test)]
    pub(super) detour: Option<Box<dyn Fn(Request)>>,
}

/// Connections with the places of their servers.
type Links<X> = Vec<(usize, Arc<Connection<X>>)>;

enum Routing {
    /// A request goes to a server, once. The connections are ordered by server; each server has at least one.
    Fixed(Links<Request>),
    /// The client library's sender chooses a connection for each group, and sends it until it is settled.
    Cluster(Arc<GroupSender<Request>>),
}

impl WorkerConnections {
    /// Makes the connections of worker `index` in the run of this id; their pumps run among `pumps`. Whether the
    /// servers are members of a cluster is what they say; `registry` learns of it.
    ///
    /// # Errors
    /// When a server cannot be reached, or the servers are not those that the hosts make them. Of a cluster those that
    /// do not answer are done without as long as one does.
    pub(super) async fn connect(
        config: &Config,
        run: u64,
        index: usize,
        registry: &Arc<ServerRegistry>,
        pumps: &mut JoinSet<()>,
    ) -> Result<Self, ConnectError> {
        let client_id = config.position.client_id(run);
        let options = ConnectOptions {
            client_id: Some(client_id),
            dedup_answers: config.dedup_answers,
            server_time: config.server_time,
            maps: true,
            cluster: true,
            credentials: config.credentials(),
            ..ConnectOptions::default()
        };
        if config.has_targets() {
            // The relay's hello waits for an election.
            let election_time = if config.chooses_member() {
                FAILOVER_TIME
            } else {
                Duration::ZERO
            };
            let options = ConnectOptions {
                connect_time: options.connect_time + election_time,
                silence_time: FAILOVER_TIME + SILENCE_TIME,
                ..options
            };
            let mut firsts = Vec::new();
            let mut members = Vec::new();
            for target in &config.targets {
                firsts.push(greet_relay(target, &options, &mut members).await?);
            }
            return Self::fixed(config, index, &options, firsts, members, pumps).await;
        }
        let greeted = greet_each(&config.hosts, &options).await;
        let mut answered = greeted.iter().flatten();
        if let Some(member) = answered.find(|greeting| greeting.is_of_cluster()) {
            let count = connections_of(config, index, member.hello().threads as usize);
            let count = NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN);
            let each = count.saturating_mul(CONNECTIONS_PER_INDEX);
            let greeted = greeted.into_iter().map(Result::ok).collect();
            return Self::of_cluster(config, greeted, options, each, registry).await;
        }
        let firsts = greeted.into_iter().collect::<Result<_, _>>()?;
        Self::fixed(config, index, &options, firsts, Vec::new(), pumps).await
    }

    /// Connects to servers that each have their partitions for good.
    async fn fixed(
        config: &Config,
        index: usize,
        options: &ConnectOptions,
        firsts: Vec<Greeting>,
        mut members_in_use: Vec<MemberInUse>,
        pumps: &mut JoinSet<()>,
    ) -> Result<Self, ConnectError> {
        let hellos: Vec<_> = firsts.iter().map(Greeting::hello).collect();
        let map = firsts[0].map();
        check_hosts(&config.hosts, &hellos, map)?;
        let routes = Arc::new(RoutingTable::new(map));
        let can_scan = firsts.iter().all(Greeting::can_scan);
        let mut links = Vec::new();
        for (server, (host, first)) in config.hosts.iter().zip(firsts).enumerate() {
            let count = connections_of(config, index, first.hello().threads as usize);
            let mut greeted = Vec::with_capacity(count);
            if let Some(target) = config.targets.get(server) {
                for _ in 1..count {
                    greeted.push(greet_relay(target, options, &mut members_in_use).await?);
                }
            } else {
                greeted = greet_all(&vec![host; count.saturating_sub(1)], options).await?;
            }
            for greeting in [first].into_iter().chain(greeted) {
                let (connection, pump) = greeting.into_learning(Arc::clone(&routes));
                pumps.spawn_local(pump);
                #[expect(
                    clippy::arc_with_non_send_sync,
                    reason = "the library gives a cluster's connections like this"
                )]
                links.push((server, Arc::new(connection)));
            }
        }
        Ok(Self {
            routes,
            cluster: None,
            count: links.len(),
            can_scan,
            members_in_use,
            threads: config.threads,
            #[cfg(test)]
            detour: None,
            way: Routing::Fixed(links),
        })
    }

    /// Makes `each` connections to every server that is needed. The servers at some of the hosts have been `greeted`, by their
    /// places.
    async fn of_cluster(
        config: &Config,
        greeted: Vec<Option<Greeting>>,
        options: ConnectOptions,
        each: NonZeroUsize,
        registry: &Arc<ServerRegistry>,
    ) -> Result<Self, ConnectError> {
        let met = config.hosts.iter().zip(&greeted);
        let met = met.filter_map(|(host, greeting)| Some((host.as_str(), greeting.as_ref()?)));
        let met: Vec<(&str, &Greeting)> = met.collect();
        check_seeds(&met)?;
        let (first_address, first) = met[0];
        let (first_address, first_number) = (first_address.to_owned(), first.hello().server_index);
        let routes = Arc::new(RoutingTable::new(first.map()));
        for (_, greeting) in &met {
            routes.hear(greeting.map().partitions());
        }
        let count = met.len() * each.get();
        let partitions = routes.live().partitioning().partitions();
        let spawn = |reconnector: Reconnector<_>| drop(spawn_local(reconnector.keep()));
        let pool = ConnectionPool::new(options, each, true, Arc::clone(&routes), spawn);
        for (place, greeting) in greeted.into_iter().enumerate() {
            let Some(greeting) = greeting else { continue };
            registry.met(place, greeting.hello().server_index);
            pool.start(&config.hosts[place], vec![Some(greeting)]);
        }
        let told = timeout(MAP_TIME, routes.address(first_number)).await;
        told.map_err(|_| ConnectError::TimedOut {
            address: first_address,
            missing: "map of the cluster",
            time: MAP_TIME,
        })?;
        registry.named(&routes.servers());
        let spawn = |task: SenderTask<_>| drop(spawn_local(task.run()));
        let cluster = ClusterStats::new(
            Arc::clone(registry),
            config.levels,
            &config.spec,
            config.cache,
        );
        Ok(Self {
            routes,
            cluster: Some(Rc::new(cluster)),
            count,
            can_scan: false,
            members_in_use: Vec::new(),
            threads: config.threads,
            #[cfg(test)]
            detour: None,
            way: Routing::Cluster(GroupSender::new(pool, registry.newest(partitions), spawn)),
        })
    }

    /// What requests can be for: servers, or partitions that are read or written.
    pub(super) fn destinations(&self) -> usize {
        match &self.way {
            Routing::Fixed(links) => links.last().map_or(0, |(server, _)| server + 1),
            Routing::Cluster(_) => WAYS * self.routes.live().partitioning().partitions() as usize,
        }
    }

    /// Where operations go that a task has asked for together with those for `destination`.
    pub(super) fn beside(&self, destination: usize) -> Option<usize> {
        self.cluster.as_ref().map(|_| destination ^ 1)
    }

    /// The connection to `destination` that `task` uses, or which one of those to each server: tasks go round the
    /// workers first, then round a worker's connections.
    pub(super) fn link_of(&self, destination: usize, task: u32) -> usize {
        let own_task = task as usize / self.threads;
        let Routing::Fixed(links) = &self.way else {
            return own_task;
        };
        let first = links.partition_point(|(server, _)| *server < destination);
        let count = links[first..].partition_point(|(server, _)| *server == destination);
        first + own_task % count
    }

    pub(super) fn submit(&self, link: usize, request: Request) {
        #[cfg(test)]
        if let Some(detour) = &self.detour {
            return detour(request);
        }
        match &self.way {
            Routing::Fixed(links) => links[link].1.submit(request),
            Routing::Cluster(sender) => sender.send(request),
        }
    }

    /// Lets a request send its successor. A task does it, since a request ends inside its connection's code.
    pub(super) fn submitter(self: &Rc<Self>) -> Submit {
        let links = Rc::clone(self);
        Box::new(move |link, request| drop(spawn_local(async move { links.submit(link, request) })))
    }

    /// Gives up what is under way; connections whose pumps are among others' are lost with those.
    pub(super) fn give_up(&self) {
        if let Routing::Cluster(sender) = &self.way {
            sender.pool().abandon();
        }
    }

    /// What all connections have moved.
    pub(super) fn traffic(&self, has_relays: bool) -> Traffic {
        let mut sum = match &self.way {
            Routing::Fixed(links) => traffic(links.iter().map(|(_, connection)| connection)),
            Routing::Cluster(sender) => traffic(&sender.connections()),
        };
        if has_relays {
            sum.bytes_sent = batchkv_targets::traffic::sent_bytes();
            sum.bytes_received = batchkv_targets::traffic::received_bytes();
        }
        sum
    }

    /// Closes the connections, within `limit` in all, and gives both sides' counts with the server's place.
    pub(super) async fn settle(&self, worker: &Worker, limit: Duration) -> Vec<(usize, Account)> {
        match &self.way {
            Routing::Fixed(links) => settle(links.clone(), false, worker, limit).await,
            Routing::Cluster(sender) => {
                let places = self.cluster.iter().flat_map(|cluster| cluster.places());
                let links = places.zip(sender.connections());
                settle(links.collect(), true, worker, limit).await
            }
        }
    }
}

/// Starts a relay to the target in this worker, and connects to it. For a target with members, it appends a handle to `members`
/// that tells which member this connection uses.
async fn greet_relay(
    target: &Target,
    options: &ConnectOptions,
    members: &mut Vec<MemberInUse>,
) -> Result<Greeting, ConnectError> {
    let (pipe, member) = target.connect(options.client_id.expect("a run has an id"));
    if !target.members().is_empty() {
        members.push(member);
    }
    greet_over_pipe(pipe, &target.to_string(), options).await
}

fn traffic<'a, X: PipelinedRequest + 'a>(
    connections: impl IntoIterator<Item = &'a Arc<Connection<X>>>,
) -> Traffic {
    let mut sum = Traffic::default();
    for connection in connections {
        sum += connection.traffic();
    }
    sum
}

/// Closes connections side by side. A connection to a cluster may be lost before or while it closes, since a member can end or
/// stand still at any moment.
async fn settle<X: PipelinedRequest + 'static>(
    links: Links<X>,
    is_of_cluster: bool,
    worker: &Worker,
    limit: Duration,
) -> Vec<(usize, Account)> {
    let deadline = Instant::now() + limit;
    let closing = links.into_iter().map(|(server, connection)| {
        let had_ended = connection.lost().is_some();
        let closed = Arc::clone(&connection);
        let counts = spawn_local(async move { timeout_at(deadline, closed.close()).await });
        (server, connection, had_ended, counts)
    });
    let closing: Vec<_> = closing.collect();
    let mut accounts = Vec::with_capacity(closing.len());
    for (number, (server, connection, had_ended, counts)) in closing.into_iter().enumerate() {
        let counts = counts.await.ok().and_then(Result::ok).and_then(Result::ok);
        let cause = connection.lost().filter(|_| is_of_cluster);
        let is_lost = cause.is_some_and(|cause| match cause.loss {
            Loss::ClosedHere => false,
            Loss::ClosedByServer | Loss::CutOff | Loss::Silent(_) => true,
            Loss::Read(_) | Loss::Write(_) | Loss::Abandoned | Loss::Dropped => true,
            // An error or a wrong frame in place of the counts shows a broken member, and excuses nothing.
            _ => had_ended,
        });
        let answered = counts.map_or_else(|| connection.answered(), |counts| counts.answered);
        let (address, index) = (connection.address(), worker.index());
        let account = Account {
            name: format!("{address}, connection {number} of worker {index}"),
            answered: Kinds::from(answered),
            unknown: worker.unknown(number),
            served: counts.map(|counts| Kinds::from(counts.served)),
            is_lost,
        };
        accounts.push((server, account));
    }
    accounts
}

/// How many of the client's connections to a server of so many threads worker `index` makes.
fn connections_of(config: &Config, index: usize, server_threads: usize) -> usize {
    let default = server_threads.max(config.threads);
    let total = config.connections.unwrap_or(default);
    total / config.threads + usize::from(index < total % config.threads)
}
