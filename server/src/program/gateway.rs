//! The settings and the thread of the [gateway](batchkv_gateway), which serves HTTP and gRPC clients.

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context as _;
use batchkv_gateway::{Listeners, Settings, serve};
use batchkv_security::AccessControl;
use batchkv_server::Observer;
use batchkv_server::config::Config;
use batchkv_server::listeners::local_address;
use tokio::runtime;
use tokio::sync::oneshot;

use crate::gateway_args::GatewayArgs;
use crate::report::complain;

/// The addresses to listen on.
#[derive(Debug)]
pub(crate) struct GatewaySettings {
    http: Option<SocketAddr>,
    grpc: Option<SocketAddr>,
    describes_services: bool,
}

impl GatewayArgs {
    /// `address` checks the address of a flag.
    pub(crate) fn validate(
        &self,
        address: impl Fn(&str, &Option<String>) -> Result<Option<SocketAddr>, String>,
    ) -> Result<GatewaySettings, String> {
        let grpc = address("--grpc-listen", &self.grpc_listen)?;
        let is_loopback = grpc.is_some_and(|address| address.ip().is_loopback());
        Ok(GatewaySettings {
            http: address("--http-listen", &self.http_listen)?,
            grpc,
            describes_services: self.grpc_reflection || is_loopback,
        })
    }
}

/// A gateway that listens and does not serve yet.
pub(crate) struct Gateway {
    listeners: Listeners,
    /// The address of each listener, with its protocol.
    pub(crate) addresses: Vec<String>,
    idle_timeout: Duration,
    connections_max: u64,
    describes_services: bool,
}

impl GatewaySettings {
    pub(crate) fn bind(&self, config: &Config) -> anyhow::Result<Gateway> {
        let mut addresses = Vec::new();
        let mut bind = |address: Option<SocketAddr>, flag: &str, protocol: &str| {
            let bound = address.map(crate::bind).transpose();
            let bound = bound.with_context(|| format!("cannot listen on {flag}"))?;
            anyhow::Ok(bound.map(|(listener, address)| {
                addresses.push(format!("{protocol}{address}"));
                listener
            }))
        };
        Ok(Gateway {
            listeners: Listeners {
                http: bind(self.http, "--http-listen", "http http://")?,
                grpc: bind(self.grpc, "--grpc-listen", "grpc ")?,
            },
            addresses,
            idle_timeout: config.idle_timeout,
            connections_max: config.max_connections,
            describes_services: self.describes_services,
        })
    }
}

impl Gateway {
    /// Starts to serve, if the gateway has a listener. This server accepts native clients at `server`.
    ///
    /// # Errors
    /// When the system cannot start a thread.
    pub(crate) fn start(
        self,
        server: SocketAddr,
        observer: Observer,
        access: AccessControl,
    ) -> io::Result<Option<GatewayThread>> {
        if self.addresses.is_empty() {
            return Ok(None);
        }
        let connections_max = self.connections_max;
        let is_ready = {
            let observer = observer.clone();
            Arc::new(move || observer.is_ready())
        };
        let session_bytes = access.session_bytes();
        let admit = move || {
            let open = observer.admit_connection(connections_max)?;
            let memory = observer.reserve_memory(session_bytes)?;
            Ok(Box::new((open, memory)) as Box<dyn Any + Send + Sync>)
        };
        let settings = Settings {
            server: local_address(server).to_string(),
            access,
            idle_timeout: self.idle_timeout,
            admit: Arc::new(admit),
            is_ready,
            describes_services: self.describes_services,
        };
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (stop, stopped) = oneshot::channel::<()>();
        let serve = move || {
            let stopped = async { drop(stopped.await) };
            if let Err(error) = runtime.block_on(serve(settings, self.listeners, stopped)) {
                complain(format_args!("the gateway has ended: {error}"));
            }
        };
        let thread = thread::Builder::new().name("gateway".to_owned());
        let thread = thread.spawn(serve)?;
        Ok(Some(GatewayThread { stop, thread }))
    }
}

/// The thread that serves the gateway's clients.
pub(crate) struct GatewayThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl GatewayThread {
    /// Answers the requests that have arrived, and accepts no more. The server must serve until then.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        // A panic was reported when it happened.
        let _ = tokio::task::spawn_blocking(|| self.thread.join()).await;
    }
}
