//! The start of every kind of server, and the only place that turns an [`EngineKind`] into an engine.
//!
//! ```text
//!  run          InMemory    --.                          .--> Service::serve          an engine in memory
//!  run_durable  Durability  --+--> Startup::start -------+
//!  run_member   Membership  --'    chooses the engine    '--> Service::serve_on_disk  an engine with files of its own
//! ```

use std::io;
#[cfg(feature = "lsm")]
use std::path::Path;
use std::pin::Pin;

use batchkv_store::Exportable;
use batchkv_store::memory_limit;

use crate::config::{Config, EngineKind};
use crate::net::listeners::Listeners;
use crate::service::handle::Handle;
use crate::service::memory_engine::MemoryEngine;

/// A boxed future.
pub(crate) type BoxedFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;
/// A server of kind `S`, which runs while it is polled.
pub(crate) type Server<'a, S> =
    BoxedFuture<'a, Result<<S as Service>::Totals, <S as Service>::Error>>;

/// The arguments that every kind of server starts with, without type parameters.
pub(crate) struct Startup<'a> {
    pub(crate) config: Config,
    pub(crate) listeners: Listeners,
    /// Called once, when connections are accepted.
    pub(crate) started: Box<dyn FnOnce(Handle) + 'a>,
    pub(crate) shutdown: BoxedFuture<'a, ()>,
}

/// A kind of server: it puts its executor over any engine, and serves until the shutdown.
pub(crate) trait Service: Sized + 'static {
    type Totals;
    type Error: From<io::Error>;

    /// Whether the executor admits puts before it logs them. The engine must then apply every put that it gets.
    const ADMITS_PUTS: bool = true;

    /// Calls [`Startup::start`]. This function has no type parameters, so the sessions over all engines are compiled once, in
    /// this crate, and not in each program and test that starts a server.
    fn run(self, startup: Startup<'_>) -> Server<'_, Self>;

    /// Serves with an engine in memory. `engine` creates one for a number of partitions.
    async fn serve<E: Exportable>(
        self,
        startup: Startup<'_>,
        engine: impl Fn(u32) -> E + Clone + Send + 'static,
    ) -> Result<Self::Totals, Self::Error>;

    /// Serves with an engine that `open` opens in a directory, for a number of partitions. The default refuses such engines.
    #[cfg(feature = "lsm")]
    async fn serve_on_disk<E: Exportable>(
        self,
        _startup: Startup<'_>,
        _open: impl FnOnce(&Path, u32) -> io::Result<E> + Send + 'static,
    ) -> Result<Self::Totals, Self::Error> {
        let reason = "the engine lsm needs a data directory, and cannot run in a cluster";
        Err(io::Error::new(io::ErrorKind::Unsupported, reason).into())
    }
}

impl<'a> Startup<'a> {
    pub(crate) fn new(
        config: Config,
        listeners: impl Into<Listeners>,
        started: impl FnOnce(Handle) + 'a,
        shutdown: impl Future<Output = ()> + 'a,
    ) -> Self {
        Self {
            config,
            listeners: listeners.into(),
            started: Box::new(started),
            shutdown: Box::pin(shutdown),
        }
    }

    /// Runs `service` over the configured engine.
    pub(crate) fn start<S: Service>(self, service: S) -> Server<'a, S> {
        let max = if S::ADMITS_PUTS {
            memory_limit::engine_limit(self.config.max_memory_bytes)
        } else {
            self.config.max_memory_bytes
        };
        let engine: fn(u32, Option<u64>) -> MemoryEngine = match self.config.engine {
            EngineKind::Partitioned => MemoryEngine::partitioned,
            EngineKind::Dashmap => MemoryEngine::dashmap,
            #[cfg(feature = "lsm")]
            EngineKind::Lsm(memory) => {
                return Box::pin(service.serve_on_disk(self, move |files, partitions| {
                    batchkv_store::Lsm::open(files, partitions, memory)
                }));
            }
        };
        Box::pin(service.serve(self, move |partitions| engine(partitions, max)))
    }
}
