//! [`run_member`]: joins or founds a cluster, and runs the server as its member.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use batchkv_cluster::gossip::Load;
use batchkv_cluster::node::{EndReason, JoinMode, NodeSettings, StartError};
use batchkv_consensus::LeaderCheck;
use batchkv_journal::Durability;
use batchkv_journal::notice;
use batchkv_protocol::operator::ClusterStatus;
use batchkv_store::Exportable;
use batchkv_telemetry::{Container, machine};
use tokio::sync::oneshot;
use tokio::time::{MissedTickBehavior, interval};

use super::container_memory::OwnContainer;
use super::host_load::HostLoad;
use crate::config::Config;
use crate::executor::replicated::{Member, ReplicatedExecutor};
use crate::executor::shared_map::SharedMap;
use crate::net::listeners::Listeners;
use crate::observer::Observer;
use crate::service::handle::Handle;
use crate::service::serve_with;
use crate::service::startup::{Server, Service, Startup};
use crate::stats::Snapshot;

/// How often the server reports its load to the other servers.
const LOAD_TIME: Duration = Duration::from_secs(1);

/// How the server becomes a member, and its settings as one.
pub struct Membership {
    /// Whether it founds a cluster or joins one.
    pub entry: JoinMode,
    /// The address at which clients and other servers reach it, as `host:port`. Port 0 stands for the port on which it
    /// listens. `None`: the address on which it listens. A host name is passed on as a name.
    pub address: Option<String>,
    /// The same for the peers' port.
    pub peer_address: Option<String>,
    /// The listener for peers.
    pub peers: TcpListener,
    /// Number of replicas that the command line expects the cluster to keep. The server reports a difference.
    pub expected_replicas: Option<u32>,
    /// The same for the number of partitions.
    pub expected_partitions: Option<u32>,
    /// Settings of the data directory. `None`: the server keeps everything in memory only.
    pub durability: Option<Durability>,
    /// How a leader confirms its leadership for a read index.
    pub read_by: LeaderCheck,
    /// How long a server must be silent before its replicas are replaced.
    pub dead_after: Duration,
    /// Time limit for moving this server's replicas to other servers when it is stopped. `None`: it only transfers its
    /// leaderships.
    pub drain_within: Option<Duration>,
    /// Upper bound on the bytes per second with which this server copies partitions to others. `None`: half of the
    /// free capacity.
    pub move_bytes_per_second: Option<u64>,
    /// Receives messages for the server's operator.
    pub notice: Arc<dyn Fn(String) + Send + Sync>,
}

/// Why a member does not serve, or has stopped serving.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The server did not become a member.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The server lost its membership. Its connections were drained.
    #[error("{0}")]
    Lost(String),
    /// The server lost its membership before it had a replica, so it may join again at once.
    #[error("the cluster has dropped this server, which was silent before it had a replica")]
    DroppedWhileJoining,
    /// The threads or the listener could not be set up.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Becomes a member of a cluster and serves like [`run`](crate::run). The cluster provides the map, the addresses and
/// the server's number, which replace those of `config`. `started` is called once the server can serve any client.
///
/// When `shutdown` is ready, the server first transfers its leaderships, or moves all its replicas; see
/// [`Membership::drain_within`].
///
/// # Errors
/// If the server does not become a member, or loses its membership. Returns `None` instead of the counters if
/// `shutdown` was ready before it became a member.
pub async fn run_member(
    config: Config,
    membership: Membership,
    listeners: impl Into<Listeners>,
    started: impl FnOnce(Handle),
    shutdown: impl Future<Output = ()>,
) -> Result<Option<Snapshot>, MemberError> {
    membership
        .run(Startup::new(config, listeners, started, shutdown))
        .await
}

impl Service for Membership {
    type Totals = Option<Snapshot>;
    type Error = MemberError;

    fn run(self, startup: Startup<'_>) -> Server<'_, Self> {
        startup.start(self)
    }

    async fn serve<E: Exportable>(
        self,
        startup: Startup<'_>,
        engine: impl Fn(u32) -> E + Clone + Send + 'static,
    ) -> Result<Option<Snapshot>, MemberError> {
        join_and_serve(self, startup, engine).await
    }
}

async fn join_and_serve<E: Exportable>(
    membership: Membership,
    startup: Startup<'_>,
    engine: impl Fn(u32) -> E + Clone + Send + 'static,
) -> Result<Option<Snapshot>, MemberError> {
    let Startup {
        mut config,
        mut listeners,
        started,
        mut shutdown,
    } = startup;
    listeners.member_address = membership.address.clone();
    let (read_by, drain_within) = (membership.read_by, membership.drain_within);
    let member = tokio::select! {
        member = become_member(&membership, &listeners, &config, engine) => Arc::new(member?),
        () = &mut shutdown => return Ok(None),
    };
    check_expected(&membership, &member.status());
    (config.server_index, config.map) = member.first_map()?;
    config.addresses = member.servers();
    let index = config.server_index;
    let evictor = config.evictor();
    let executor = |map: Arc<SharedMap>| {
        member.set_ownership_listener(map.clone());
        ReplicatedExecutor::new(&member, map, index, read_by, evictor)
    };
    let (handle_sender, handle) = oneshot::channel();
    // A member that hands its partitions over is not ready any more.
    let (running, stopping) = tokio::sync::watch::channel(());
    let shutdown = async {
        shutdown.await;
        drop(running);
    };
    let mut ended = None;
    let ends = async {
        tokio::select! {
            () = shutdown => match drain_within {
                Some(time_limit) => ended = member.leave(time_limit).await,
                None => member.transfer_leaderships().await,
            },
            why = member.ended() => ended = Some(why),
        }
    };
    let accepting = |handle: Handle| {
        let _listens = handle_sender.send(handle);
    };
    let serving = serve_with(config, executor, listeners, accepting, ends);
    let beside = async {
        if let Ok(handle) = handle.await {
            member.ready().await;
            let observer = handle.observer().clone();
            // The observer must not keep the member alive.
            let observed = Arc::downgrade(&member);
            observer.set_readiness(move || {
                stopping.has_changed().is_ok() && observed.upgrade().is_some_and(|it| it.is_ready())
            });
            started(handle);
            publish_load(&member, &observer).await;
        }
        std::future::pending().await
    };
    let totals = tokio::select! {
        biased;
        totals = serving => totals?,
        never = beside => never,
    };
    match ended {
        Some(EndReason::Lost(reason)) => Err(MemberError::Lost(reason)),
        Some(EndReason::DroppedWhileJoining) => Err(MemberError::DroppedWhileJoining),
        Some(EndReason::Drained) | None => Ok(Some(totals)),
    }
}

/// Becomes a member. The cluster that admitted the server may cease to exist before the server appears in its
/// directory. Then the server starts again and may join another cluster.
async fn become_member<E: Exportable>(
    membership: &Membership,
    listeners: &Listeners,
    config: &Config,
    engine: impl Fn(u32) -> E + Clone + Send + 'static,
) -> Result<Member<E>, MemberError> {
    let listener = listeners.native();
    loop {
        let settings = NodeSettings {
            address: reached_at(membership.address.as_deref(), listener)?,
            access: listeners.access.clone(),
            peer_address: reached_at(membership.peer_address.as_deref(), &membership.peers)?,
            clients: listener.try_clone()?,
            peers: membership.peers.try_clone()?,
            machine: machine(),
            entry: membership.entry.clone(),
            dead_after: membership.dead_after,
            move_bytes_per_second: membership.move_bytes_per_second,
            max_memory_bytes: config.max_memory_bytes,
            eviction: config.eviction,
            container: Some(Box::new(OwnContainer(Container::here()))),
            workers: config.threads,
            durability: membership.durability.clone(),
            notice: Arc::clone(&membership.notice),
        };
        match Member::start(settings, engine.clone()).await {
            Err(error) if error.is_transient() => {
                notice!(
                    WARN,
                    membership.notice,
                    "{error}. This server starts again as a new one"
                );
            }
            member => return Ok(member?),
        }
    }
}

/// The address at which others reach `listener`: `told`, with port 0 replaced by the listener's port, or the
/// listener's own address.
fn reached_at(told: Option<&str>, listener: &TcpListener) -> io::Result<String> {
    let bound = listener.local_addr()?;
    Ok(match told {
        None => bound.to_string(),
        Some(told) => match told.strip_suffix(":0") {
            Some(host) => format!("{host}:{}", bound.port()),
            None => told.to_owned(),
        },
    })
}

/// Reports where the cluster differs from the command line. The cluster's own settings apply.
fn check_expected(membership: &Membership, status: &ClusterStatus) {
    let partitions = status.partitions.len() as u32;
    if let Some(expected) = membership.expected_replicas
        && expected != status.replicas
    {
        notice!(
            WARN,
            membership.notice,
            "--replicas {expected} changes nothing: the cluster keeps {} replicas of each partition; `batchkv-admin set \
             replicas {expected}` changes that",
            status.replicas
        );
    }
    if let Some(expected) = membership.expected_partitions
        && expected != partitions
    {
        notice!(
            WARN,
            membership.notice,
            "--partitions {expected} changes nothing: the cluster was founded with {partitions}, and that number is fixed"
        );
    }
}

/// Reports the server's load and memory use to the member periodically.
async fn publish_load<E: Exportable>(member: &Member<E>, observer: &Observer) {
    let mut ticks = interval(LOAD_TIME);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before = observer.snapshot();
    let mut host_load = HostLoad::of(Container::here());
    let mut at = ticks.tick().await;
    loop {
        let now = ticks.tick().await;
        let snapshot = observer.snapshot();
        let served = snapshot.counters - before.counters;
        let seconds = (now - at).as_secs_f64().max(f64::EPSILON);
        member.set_load(Load {
            operations_per_second: (served.executed() as f64 / seconds) as u64,
            refused_per_second: ((served.refused + served.wrong_owner) as f64 / seconds) as u64,
            records: snapshot.usage.records,
            memory_bytes: snapshot.usage.memory_bytes,
            machine_use: host_load.read(),
            // The member itself counts the other fields.
            ..Load::default()
        });
        (before, at) = (snapshot, now);
    }
}
