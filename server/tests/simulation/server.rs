//! One server process: a member and its sessions, on in-memory streams.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use batchkv_client::{Answers, Batch};
use batchkv_cluster::node::{JoinMode, NodeSettings, StartError};
use batchkv_consensus::LeaderCheck;
use batchkv_journal::{Durability, SyncPolicy};
use batchkv_protocol::limits::{BUFFER_BYTES_MAX, FRAME_BYTES};
use batchkv_protocol::{ReceiveBuffer, SendBuffer, Status};
use batchkv_security::AccessControl;
use batchkv_server::budget::Budget;
use batchkv_server::dispatch::{Dispatcher, Store as _};
use batchkv_server::executor::replicated::{Member, ReplicatedExecutor, Resumption};
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::native::session::{ChunkBuffer, Progress, ServerIdentity, Session};
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_simulation::net::{Listener, Stream};
use batchkv_simulation::stall;
use batchkv_store::memory_limit::engine_limit;
use batchkv_store::{Dashmap, EvictionPolicy, Evictor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::redis_port::RedisPort;

pub(crate) type Store = Dashmap;

/// How long a server must be silent before it is considered dead. Some cuts of the schedules last longer, so that live
/// servers are considered dead, too.
pub(crate) const DEAD_TIME: Duration = Duration::from_secs(3);

/// One in this many steps of a connection's thread is delayed. The largest delay is as long as a partition needs to
/// change its owner.
const BUSY_ONE_IN: u64 = 32;
const BUSY_TIME_MAX: Duration = Duration::from_millis(300);

/// The settings for the disk at `directory`. They are so small that a run has several segments and checkpoints.
pub(crate) fn durability(directory: PathBuf) -> Durability {
    Durability {
        directory,
        sync: match mutant::is(Mutant::UnsyncedAcknowledgement) {
            true => SyncPolicy::None,
            false => crate::sim_cluster::sync_policy(),
        },
        segment_bytes: 16 << 10,
        checkpoint_after_bytes: 32 << 10,
        notice: Arc::new(drop),
    }
}

/// The state that the connections of a server share.
struct Service {
    executor: Arc<ReplicatedExecutor<Store>>,
    identity: Arc<ServerIdentity>,
    budget: Arc<Budget>,
}

/// A server process. Dropping it ends the process, except for entries that other servers wait for.
pub(crate) struct Server {
    pub(crate) member: Arc<Member<Store>>,
    pub(crate) address: SocketAddr,
    /// Whether the server has lost its membership.
    pub(crate) is_lost: Rc<Cell<bool>>,
    service: Rc<Service>,
    dispatcher: Arc<Dispatcher<ReplicatedExecutor<Store>>>,
    pub(crate) redis: RedisPort<ReplicatedExecutor<Store>>,
    /// The tasks that serve its clients.
    tasks: RefCell<JoinSet<()>>,
}

/// A server's address, and the names under which others reach it.
pub(crate) struct Reached {
    pub(crate) at: SocketAddr,
    pub(crate) address: String,
    pub(crate) peer_address: String,
}

/// A server's limits, as its flags would set them.
pub(crate) struct Limits {
    pub(crate) max_memory_bytes: Option<u64>,
    pub(crate) eviction: Option<EvictionPolicy>,
    pub(crate) move_bytes_per_second: Option<u64>,
    pub(crate) dead_after: Duration,
}

impl Server {
    pub(crate) fn executor(&self) -> &ReplicatedExecutor<Store> {
        &self.service.executor
    }

    /// Becomes a member and accepts connections. `durability` has the settings of the disk, if there is one.
    pub(crate) async fn start(
        reached: Reached,
        machine: u64,
        entry: JoinMode,
        read_by: LeaderCheck,
        durability: Option<Durability>,
        limits: Limits,
    ) -> Result<Self, StartError> {
        let Limits {
            max_memory_bytes,
            eviction,
            move_bytes_per_second,
            dead_after,
        } = limits;
        let settings = NodeSettings {
            address: reached.address,
            peer_address: reached.peer_address,
            // The settings require listeners, but the simulation uses in-memory streams and accepts no connection on
            // them.
            clients: TcpListener::bind("127.0.0.1:0")?,
            peers: TcpListener::bind("127.0.0.1:0")?,
            access: AccessControl::default(),
            machine,
            entry,
            dead_after,
            move_bytes_per_second,
            max_memory_bytes,
            eviction,
            container: None,
            workers: 2,
            durability,
            notice: Arc::new(drop),
        };
        let store = move |partitions| Dashmap::new(partitions, engine_limit(max_memory_bytes));
        let member = Arc::new(Member::start(settings, store).await?);
        let (server_index, map) = member.first_map()?;
        let partitioning = map.partitioning();
        let map = Arc::new(SharedMap::new(&map, member.servers()));
        member.set_ownership_listener(map.clone());
        let evictor = eviction
            .zip(max_memory_bytes)
            .map(|(policy, max_bytes)| Evictor::new(policy, max_bytes));
        let executor =
            ReplicatedExecutor::new(&member, map.clone(), server_index, read_by, evictor);
        let executor = Arc::new(executor);
        let budget = Arc::new(Budget::new(BUFFER_BYTES_MAX));
        let dispatcher = Dispatcher::new(
            Arc::clone(&executor),
            partitioning,
            reached.at.to_string(),
            AccessControl::default(),
            Arc::clone(&budget),
            |_, _| {},
        );
        let redis = RedisPort::new(Arc::clone(&executor), Arc::clone(&dispatcher));
        let service = Rc::new(Service {
            executor,
            identity: Arc::new(ServerIdentity {
                server_index,
                threads: 1,
                map,
                status: Status::default,
                memory_bytes: 0,
                max_memory_bytes: None,
                details: None,
                clock: Instant::now,
            }),
            budget,
        });
        let mut tasks = JoinSet::new();
        let address = reached.at;
        tasks.spawn_local(accept(Listener::bind(address), Rc::clone(&service)));
        let is_lost = Rc::new(Cell::new(false));
        tasks.spawn_local(watch(Arc::clone(&member), Rc::clone(&is_lost)));
        Ok(Self {
            member,
            address,
            is_lost,
            service,
            dispatcher,
            redis,
            tasks: RefCell::new(tasks),
        })
    }

    /// Executes a batch as that of a Redis client. The channel closes if the process ends first.
    pub(crate) fn dispatch(&self, batch: Batch) -> oneshot::Receiver<Answers> {
        let (reply, answers) = oneshot::channel();
        let executed = Arc::clone(&self.dispatcher).execute(batch);
        self.tasks
            .borrow_mut()
            .spawn_local(async { _ = reply.send(executed.await) });
        answers
    }

    /// A connection without a stream. The test calls its session directly.
    pub(crate) fn connection(&self) -> Connection {
        let Service {
            identity, budget, ..
        } = &*self.service;
        Connection {
            session: Session::new(identity.clone(), budget.clone()),
            service: Rc::clone(&self.service),
            scratch: ChunkBuffer::default(),
            input: ReceiveBuffer::default(),
        }
    }
}

/// A connection without a stream: see [`Server::connection`].
pub(crate) struct Connection {
    session: Session<Resumption<Store>>,
    service: Rc<Service>,
    scratch: ChunkBuffer,
    input: ReceiveBuffer,
}

impl Connection {
    /// Passes bytes to the session, lets it execute what it can, and returns its answers.
    pub(crate) fn advance(&mut self, mut bytes: &[u8]) -> ReceiveBuffer {
        let mut out = SendBuffer::default();
        self.input.fill_from(&mut bytes);
        let (executor, scratch) = (&*self.service.executor, &mut self.scratch);
        let session = &mut self.session;
        session.advance(executor, scratch, &mut self.input, &mut out, FRAME_BYTES);
        let mut answered = ReceiveBuffer::default();
        let mut out = out.pending();
        while !out.is_empty() {
            answered.fill_from(&mut out);
        }
        answered
    }

    /// Ready when a pending group is completed.
    pub(crate) fn completed(&self) -> impl Future<Output = ()> {
        self.session.completed()
    }
}

async fn watch(member: Arc<Member<Store>>, is_lost: Rc<Cell<bool>>) {
    member.ended().await;
    is_lost.set(true);
}

async fn accept(mut listener: Listener, service: Rc<Service>) {
    let mut connections = JoinSet::new();
    while let Some(stream) = listener.accept().await {
        let service = Rc::clone(&service);
        connections.spawn_local(async move {
            // If the connection is lost, no peer is left to report it to.
            let _lost = serve(stream, &service).await;
        });
    }
}

/// Does the same as `batchkv_server::connection`, without bounds on buffers and time.
async fn serve(mut stream: Stream, service: &Service) -> io::Result<()> {
    let mut session = Session::new(service.identity.clone(), service.budget.clone());
    let mut maps = service.identity.map.subscribe();
    let (mut input, mut out) = (ReceiveBuffer::default(), SendBuffer::default());
    let mut scratch = ChunkBuffer::default();
    loop {
        stall(BUSY_ONE_IN, BUSY_TIME_MAX).await;
        let executor = &*service.executor;
        let progress = session.advance(executor, &mut scratch, &mut input, &mut out, FRAME_BYTES);
        stream.write_all(out.pending()).await?;
        out.sent(out.pending().len());
        let completed = session.completed();
        match progress {
            Progress::More => {}
            Progress::Failed => return stream.shutdown().await,
            Progress::Waiting => completed.await,
            Progress::Idle => tokio::select! {
                biased;
                () = completed => {}
                _ = maps.changed() => {}
                received = stream.read(input.spare()) => match received? {
                    0 => return Ok(()),
                    received => input.filled(received),
                },
            },
        }
    }
}
