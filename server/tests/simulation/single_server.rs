//! One server process outside a cluster, with a Redis port. It runs on machine 0.

use std::sync::Arc;
use std::time::Duration;

use batchkv_protocol::PartitionMap;
use batchkv_protocol::limits::BUFFER_BYTES_MAX;
use batchkv_security::AccessControl;
use batchkv_server::config::{Config, EngineKind};
use batchkv_server::dispatch::Dispatcher;
use batchkv_server::executor::durable::DurableExecutor;
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::executor::{Executor, ImmediateExecutor};
use batchkv_simulation::disk::Faulty;
use batchkv_simulation::up_to;
use batchkv_store::memory_limit::engine_limit;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::redis_port::RedisPort;
use crate::server::{Store, durability};
use crate::sim_cluster::{PARTITIONS, SimCluster, disk};

pub(crate) const LIMIT_BYTES: u64 = 48 << 10;
const SYNC_TIME_MAX: Duration = Duration::from_millis(8);

/// Dropping it ends the process.
pub(crate) enum SingleServer {
    InMemory(RedisPort<ImmediateExecutor<Store>>),
    Durable {
        port: RedisPort<DurableExecutor<Store, Arc<Faulty>>>,
        _committer: JoinSet<()>,
    },
}

impl SingleServer {
    /// Starts a server with the disk, the memory limit and the eviction of this world.
    pub(crate) fn start(world: &SimCluster) -> Self {
        let config = Config {
            server_index: 0,
            map: PartitionMap::fixed(PARTITIONS, 1).unwrap(),
            addresses: Vec::new(),
            engine: EngineKind::Dashmap,
            threads: 1,
            max_memory_bytes: world.has_memory_limits.then_some(LIMIT_BYTES),
            buffer_bytes_max: u64::MAX,
            max_connections: u64::MAX,
            idle_timeout: Duration::MAX,
            eviction: world.eviction.get(),
            redis: Default::default(),
            description: Vec::new(),
        };
        if !world.has_disks {
            let engine = Store::new(PARTITIONS, config.max_memory_bytes);
            let map = Arc::new(SharedMap::new(&config.map, Vec::new()));
            let executor = ImmediateExecutor::new(engine, map, 0)
                .listing()
                .evicting(config.evictor());
            return Self::InMemory(port(&config, Arc::new(executor)));
        }
        let engine = Store::new(PARTITIONS, engine_limit(config.max_memory_bytes));
        let executor = DurableExecutor::simulated(&config, &durability(disk(0)), engine);
        let executor = Arc::new(executor.unwrap());
        let port = port(&config, Arc::clone(&executor));
        let mut committer = JoinSet::new();
        committer.spawn_local(async move {
            loop {
                sleep(up_to(SYNC_TIME_MAX)).await;
                executor.sync().unwrap();
            }
        });
        Self::Durable {
            port,
            _committer: committer,
        }
    }

    /// See [`RedisPort::send`].
    pub(crate) fn send(&self, request: &[u8], pause: Duration) -> oneshot::Receiver<Vec<u8>> {
        match self {
            Self::InMemory(port) => port.send(request, pause),
            Self::Durable { port, .. } => port.send(request, pause),
        }
    }
}

fn port<X: Executor>(config: &Config, executor: Arc<X>) -> RedisPort<X> {
    let partitioning = config.map.partitioning();
    let dispatcher = Dispatcher::new(
        Arc::clone(&executor),
        partitioning,
        String::new(),
        AccessControl::default(),
        Arc::new(batchkv_server::budget::Budget::new(BUFFER_BYTES_MAX)),
        |_, _| {},
    );
    RedisPort::new(executor, dispatcher)
}
