//! A server and its gateway on a thread of the test.

use std::net::{SocketAddr, TcpListener};
use std::thread::JoinHandle;
use std::time::Duration;

use batchkv_server::config::{Config, EngineKind};
use batchkv_server::net::listeners::Listeners;
use batchkv_server::net::protocol_kind::ProtocolKind;
use batchkv_server::run;
use tokio::runtime;
use tokio::sync::oneshot;

use batchkv_client::protocol::PartitionMap;
use batchkv_client::protocol::limits::BUFFER_BYTES_MAX;

/// Longer than any step of these tests takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Ends, after the requests that have arrived are answered, when it is dropped.
pub(crate) struct Gateway {
    pub(crate) http: SocketAddr,
    pub(crate) grpc: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Gateway {
    pub(crate) fn start(idle_timeout: Duration, max_connections: u64) -> Self {
        Self::with(Config {
            idle_timeout,
            max_connections,
            ..config()
        })
    }

    pub(crate) fn with(config: Config) -> Self {
        let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
        let (server, http, grpc) = (bind(), bind(), bind());
        let addresses = [&http, &grpc].map(|listener| listener.local_addr().unwrap());
        let has_reflection = false;
        let listeners = Listeners::from(server)
            .and(ProtocolKind::Http, http)
            .and(ProtocolKind::Grpc { has_reflection }, grpc);
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(|| {
            let runtime = runtime::Builder::new_current_thread().enable_all().build();
            let server = run(config, listeners, drop, async { drop(stopped.await) });
            assert_eq!(runtime.unwrap().block_on(server).unwrap().panics, 0);
        });
        Self {
            http: addresses[0],
            grpc: addresses[1],
            stop: Some(stop),
            thread: Some(thread),
        }
    }

    /// Asks the gateway to stop.
    pub(crate) fn stop(&mut self) {
        self.stop.take();
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.stop();
        let ended = self.thread.take().unwrap().join();
        if !std::thread::panicking() {
            ended.unwrap();
        }
    }
}

pub(crate) fn config() -> Config {
    Config {
        server_index: 0,
        map: PartitionMap::fixed(1, 1).unwrap(),
        addresses: Vec::new(),
        engine: EngineKind::Partitioned,
        threads: 1,
        max_memory_bytes: Some(64 << 20),
        buffer_bytes_max: BUFFER_BYTES_MAX,
        max_connections: 100,
        idle_timeout: TIMEOUT,
        eviction: None,
        redis: Default::default(),
        description: Vec::new(),
    }
}
