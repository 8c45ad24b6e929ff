//! [`run_durable`]: runs a single server that keeps its records in a data directory.

use std::io;
use std::path::Path;
use std::thread::Builder;

use batchkv_journal::Durability;
use batchkv_store::Exportable;
use tokio::sync::oneshot;

use super::handle::Handle;
use super::serve_with;
use super::startup::{Server, Service, Startup};
use crate::config::Config;
use crate::executor::durable::{DurableError, open_store};
use crate::net::listeners::Listeners;
use crate::stats::Snapshot;

/// Serves like [`run`](crate::run), with the records of the data directory, and stores all writes there.
///
/// # Errors
/// If the directory cannot be used, or the disk failed; otherwise as [`run`](crate::run). Returns `None` instead of
/// the counters if `shutdown` was ready before the directory was read.
pub async fn run_durable(
    config: Config,
    durability: Durability,
    listeners: impl Into<Listeners>,
    started: impl FnOnce(Handle),
    shutdown: impl Future<Output = ()>,
) -> Result<Option<Snapshot>, DurableError> {
    durability
        .run(Startup::new(config, listeners, started, shutdown))
        .await
}

impl Service for Durability {
    type Totals = Option<Snapshot>;
    type Error = DurableError;

    fn run(self, startup: Startup<'_>) -> Server<'_, Self> {
        startup.start(self)
    }

    async fn serve<E: Exportable>(
        self,
        startup: Startup<'_>,
        engine: impl Fn(u32) -> E + Send + 'static,
    ) -> Result<Option<Snapshot>, DurableError> {
        restore_and_serve(self, startup, move |_, partitions| Ok(engine(partitions))).await
    }

    #[cfg(feature = "lsm")]
    async fn serve_on_disk<E: Exportable>(
        self,
        startup: Startup<'_>,
        open: impl FnOnce(&Path, u32) -> io::Result<E> + Send + 'static,
    ) -> Result<Option<Snapshot>, DurableError> {
        restore_and_serve(self, startup, open).await
    }
}

async fn restore_and_serve<E: Exportable>(
    durability: Durability,
    startup: Startup<'_>,
    engine: impl FnOnce(&Path, u32) -> io::Result<E> + Send + 'static,
) -> Result<Option<Snapshot>, DurableError> {
    let Startup {
        config,
        listeners,
        started,
        mut shutdown,
    } = startup;
    let (sender, opened) = oneshot::channel();
    let opening = {
        let config = config.clone();
        // The receiver is gone if the server was stopped meanwhile.
        move || drop(sender.send(open_store(&config, durability, engine)))
    };
    Builder::new().name("restore".to_owned()).spawn(opening)?;
    let opened = tokio::select! {
        opened = opened => opened,
        () = &mut shutdown => return Ok(None),
    };
    let opened = opened
        .map_err(|_| io::Error::other("the thread that reads the log ended in a panic"))??;
    let store = opened.start()?;
    let server_index = config.server_index;
    let executor = |map| store.executor(map, server_index);
    let served = serve_with(config, executor, listeners, started, shutdown).await;
    store.close()?;
    Ok(Some(served?))
}
