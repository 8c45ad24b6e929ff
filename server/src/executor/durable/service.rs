//! [`run_durable`]: restores the store from a data directory, and runs a server that keeps its records there.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::Builder;
use std::time::Instant;

use batchkv_journal::notice;
use batchkv_journal::{
    CommitSchedule, Directory, Disk, DiskNotices, Durability, JournalFault, OpenError, Options,
    RecoveryReport, open,
};
use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_store::memory_limit::Reservations;
use batchkv_store::{Exportable, KeyLister};
use tokio::sync::oneshot;

use super::assignment::{self, StoreOwner};
use super::checkpoint::{Checkpointer, DurableStore};
use super::committer::Committer;
use super::key_locks::KeyLocks;
use super::log::Log;
use super::restore::LogReplay;
use super::{DurableExecutor, DurableShared};
use crate::config::Config;
use crate::executor::eviction::Eviction;
use crate::executor::shared_map::SharedMap;
use crate::executor::versions::Versions;
use crate::handle::Handle;
use crate::net::listeners::Listeners;
use crate::service::serve_with;
use crate::startup::{Server, Service, Startup};
use crate::stats::Snapshot;

/// The subdirectory of the data directory for an engine's own files.
const ENGINE_FILES: &str = "lsm";

const NOTICES: DiskNotices = DiskNotices {
    full: "the disk has no room for further writes beside a checkpoint; the server refuses them until there is room, and serves \
           reads",
    failed: "reads continue, writes are refused",
};

/// Why a server with a data directory does not serve, or ended with an error.
#[derive(Debug, thiserror::Error)]
pub enum DurableError {
    /// The directory cannot be opened or locked.
    #[error("--data-dir {}: {}", .directory.display(), taken(.cause))]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// The content of the directory cannot be used.
    #[error("--data-dir {}: {cause}", .directory.display())]
    Open {
        /// The directory.
        directory: PathBuf,
        /// The reason.
        cause: OpenError,
    },
    /// The disk failed while the server served.
    #[error("the disk failed: {0}")]
    Disk(JournalFault),
    /// The threads or the listener could not be set up.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn taken(cause: &io::Error) -> String {
    match cause.kind() {
        io::ErrorKind::WouldBlock => "another process uses it".to_owned(),
        _ => cause.to_string(),
    }
}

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
    let (config, mut shutdown) = (startup.config, startup.shutdown);
    let (read, started_from) = oneshot::channel();
    let reading = {
        let config = config.clone();
        // The receiver is gone if the server was stopped meanwhile.
        move || drop(read.send(start(&config, durability, engine)))
    };
    Builder::new().name("restore".to_owned()).spawn(reading)?;
    let started_from = tokio::select! {
        started_from = started_from => started_from,
        () = &mut shutdown => return Ok(None),
    };
    let (shared, committer) = started_from
        .map_err(|_| io::Error::other("the thread that reads the log ended in a panic"))??;
    let server_index = config.server_index;
    let executor = {
        let shared = Arc::clone(&shared);
        move |map: Arc<SharedMap>| DurableExecutor {
            shared,
            map,
            server_index,
        }
    };
    let committing = Builder::new()
        .name("commit".to_owned())
        .spawn(move || committer.run())?;
    let served = serve_with(
        config,
        executor,
        startup.listeners,
        startup.started,
        shutdown,
    )
    .await;
    shared.log.close();
    match committing.join() {
        Ok(committed) => committed.map_err(DurableError::Disk)?,
        Err(_) => Err(io::Error::other(
            "the thread that writes the log ended in a panic",
        ))?,
    }
    Ok(Some(served?))
}

/// The restored store, and the committer of its log.
type StartedStore<E> = (Arc<DurableShared<E, Arc<Disk>>>, Committer<E>);

/// Locks the directory and restores its records into an engine. `engine` gets the path for the engine's own files, and
/// the number of partitions.
fn start<E: Exportable>(
    config: &Config,
    durability: Durability,
    engine: impl FnOnce(&Path, u32) -> io::Result<E>,
) -> Result<StartedStore<E>, DurableError> {
    let directory = &durability.directory;
    let refused = |cause| DurableError::Directory {
        directory: directory.clone(),
        cause,
    };
    let disk = Arc::new(Disk::take(directory).map_err(refused)?);
    let partitions = config.map.partitioning().partitions();
    // An engine creates its files at once, so another server's directory is refused first.
    let owner = StoreOwner::new(config.server_index, &config.map);
    owner
        .check_directory(&disk)
        .map_err(|cause| DurableError::Open {
            directory: directory.clone(),
            cause,
        })?;
    let engine = engine(&directory.join(ENGINE_FILES), partitions).map_err(refused)?;
    let RestoredStore {
        shared,
        id,
        recovered,
    } = restore(config, &durability, Arc::clone(&disk), engine)?;
    check_files(&*shared.engine, recovered.checkpoint).map_err(refused)?;
    assignment::keep(&disk, id, &config.map).map_err(refused)?;
    let notice = durability.notice;
    let store = Arc::new(DurableStore {
        shared: Arc::clone(&shared),
        partitions,
        disk,
        id,
        stop: AtomicBool::new(false),
    });
    let mut committer = Committer {
        store: Arc::clone(&store),
        schedule: CommitSchedule::new(NOTICES, Arc::clone(&notice)),
        checkpointer: Checkpointer::new(store, notice),
    };
    // If the disk is already full, even the first write is refused.
    committer.prepare();
    Ok((shared, committer))
}

/// A store with all records of its directory.
pub(super) struct RestoredStore<E: Exportable, D: Directory> {
    pub(super) shared: Arc<DurableShared<E, D>>,
    id: [u8; 16],
    recovered: RecoveryReport,
}

/// Reads the records of the directory into the engine, and reports how many there are.
pub(super) fn restore<E: Exportable, D: Directory>(
    config: &Config,
    durability: &Durability,
    disk: D,
    engine: E,
) -> Result<RestoredStore<E, D>, DurableError> {
    let (directory, notice) = (&durability.directory, &durability.notice);
    let server = StoreOwner::new(config.server_index, &config.map);
    let options = Options {
        store: server.new_id(),
        segment_bytes: durability.segment_bytes,
        zeros_bytes: durability.sync.zeros_bytes(),
    };
    let began = Instant::now();
    let mut replay = LogReplay::new(&engine, config, server, Arc::clone(notice));
    let opened = open(disk, options, &mut replay);
    let (journal, recovered) = opened.map_err(|cause| DurableError::Open {
        directory: directory.clone(),
        cause,
    })?;
    if recovered.bytes > 0 {
        notice!(
            INFO,
            notice,
            "{}{} records read from {} ({} MiB) in {:.1} s",
            engine.on_disk().map_or("", |_| "about "),
            engine.usage().records,
            directory.display(),
            recovered.bytes >> 20,
            began.elapsed().as_secs_f64()
        );
    }
    let id = journal.store();
    let shared = Arc::new(DurableShared {
        versions: Versions::after(replay.last_version),
        key_bytes_max: engine
            .on_disk()
            .map_or(KEY_BYTES_MAX, |files| files.key_bytes_max()),
        engine: Arc::new(engine),
        max_memory_bytes: config.max_memory_bytes,
        reservations: Reservations::default(),
        key_locks: KeyLocks::new(),
        eviction: Eviction::new(config.evictor()),
        lister: KeyLister::new(Some(u128::from_le_bytes(id))),
        log: Log::new(journal, durability),
    });
    Ok(RestoredStore {
        shared,
        id,
        recovered,
    })
}

/// Checks that an engine's files contain the records that the log no longer has.
fn check_files(engine: &impl Exportable, checkpoint: Option<u64>) -> io::Result<()> {
    match engine.on_disk() {
        Some(files) if files.flushed()? < checkpoint.unwrap_or(0) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the files in {ENGINE_FILES} are missing, or older than the log"),
        )),
        _ => Ok(()),
    }
}
