//! A server and its gateway on a thread of the test.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use batchkv_gateway::{Listeners, Settings, serve};
use batchkv_security::AccessControl;
use batchkv_server::config::{Config, EngineKind};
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
    pub(crate) fn start(idle_timeout: Duration, connections_max: u64) -> Self {
        let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
        let (server, http, grpc) = (bind(), bind(), bind());
        let addresses = [&http, &grpc].map(|listener| listener.local_addr().unwrap());
        let settings = Settings {
            server: server.local_addr().unwrap().to_string(),
            access: AccessControl::default(),
            idle_timeout,
            admit: admit(connections_max),
            is_ready: Arc::new(|| true),
            describes_services: false,
        };
        let listeners = Listeners {
            http: Some(http),
            grpc: Some(grpc),
        };
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(|| {
            let runtime = runtime::Builder::new_current_thread().enable_all().build();
            runtime
                .unwrap()
                .block_on(serve_both(server, settings, listeners, stopped));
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

/// Serves until `stopped` is ready. The gateway ends first, as in the server program.
async fn serve_both(
    server: TcpListener,
    settings: Settings,
    listeners: Listeners,
    stopped: oneshot::Receiver<()>,
) {
    let (stop_server, server_stopped) = oneshot::channel::<()>();
    let gateway = async {
        let ended = serve(settings, listeners, async { drop(stopped.await) }).await;
        drop(stop_server);
        ended
    };
    let server = run(config(), server, drop, async { drop(server_stopped.await) });
    let (gateway, server) = tokio::join!(gateway, server);
    gateway.unwrap();
    assert_eq!(server.unwrap().panics, 0);
}

fn config() -> Config {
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
    }
}

/// Admits this many connections at a time.
fn admit(connections_max: u64) -> batchkv_gateway::Admit {
    struct Open(Arc<AtomicU64>);
    impl Drop for Open {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::Relaxed);
        }
    }
    let open = Arc::new(AtomicU64::new(0));
    Arc::new(move || {
        let before = open.fetch_add(1, Ordering::Relaxed);
        let guard = Open(open.clone());
        match before < connections_max {
            true => Ok(Box::new(guard)),
            false => Err(format!("{connections_max} connections are open")),
        }
    })
}
