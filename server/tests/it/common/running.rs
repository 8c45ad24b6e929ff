//! A server that runs in the test's own process.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use batchkv_protocol::PartitionMap;
use batchkv_protocol::limits::BUFFER_BYTES_MAX;
use batchkv_server::Handle;
use batchkv_server::config::{Config, EngineKind};
use batchkv_server::executor::Executor;
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::stats::Snapshot;
use tokio::sync::oneshot;

pub(crate) fn config() -> Config {
    Config {
        server_index: 0,
        map: PartitionMap::fixed(256, 1).unwrap(),
        addresses: Vec::new(),
        engine: EngineKind::Partitioned, // an executor is handed over
        threads: 1,
        max_memory_bytes: None,
        buffer_bytes_max: BUFFER_BYTES_MAX,
        max_connections: 100,
        idle_timeout: Duration::from_secs(60),
        eviction: None,
        redis: Default::default(),
        description: Vec::new(),
    }
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// A running server and its handle.
pub(crate) struct Running {
    pub address: SocketAddr,
    pub handle: Handle,
    stop: oneshot::Sender<()>,
    server: JoinHandle<Snapshot>,
}

impl Running {
    pub(crate) fn start<X: Executor>(
        listener: TcpListener,
        config: Config,
        executor: impl FnOnce(Arc<SharedMap>) -> X + Send + 'static,
    ) -> Self {
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let (started, handle) = mpsc::channel();
        let server = std::thread::spawn(move || {
            let started = |handle| started.send(handle).unwrap();
            let stopped = async { drop(stopped.await) };
            let serving = batchkv_server::serve_with(config, executor, listener, started, stopped);
            runtime().block_on(serving).unwrap()
        });
        Self {
            address,
            handle: handle.recv().unwrap(),
            stop,
            server,
        }
    }

    /// Tells the server to stop, and does not wait.
    pub(crate) fn stopping(self) -> JoinHandle<Snapshot> {
        self.stop.send(()).unwrap();
        self.server
    }

    /// Stops the server and returns its totals.
    pub(crate) fn stop(self) -> Snapshot {
        self.stopping().join().unwrap()
    }
}
