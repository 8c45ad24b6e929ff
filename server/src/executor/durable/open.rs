//! Opens a data directory: restores its records into an engine, and runs the thread that commits its log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::{Builder, JoinHandle};
use std::time::Instant;

use batchkv_journal::notice;
use batchkv_journal::{
    CommitSchedule, Directory, Disk, DiskNotices, Durability, ENGINE_FILES, JournalFault,
    OpenError, Options, RecoveryReport, open,
};
use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_store::memory_limit::PutReservations;
use batchkv_store::{Exportable, KeyLister};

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

const NOTICES: DiskNotices = DiskNotices {
    full: "the disk has no space for further writes beside a checkpoint; the server refuses them until there is space, and serves \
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

/// The restored store, and the committer of its log.
pub(crate) struct OpenedStore<E: Exportable> {
    shared: Arc<DurableShared<E, Arc<Disk>>>,
    committer: Committer<E>,
}

/// A store whose log is being committed.
pub(crate) struct RunningStore<E: Exportable> {
    shared: Arc<DurableShared<E, Arc<Disk>>>,
    committing: JoinHandle<Result<(), JournalFault>>,
}

impl<E: Exportable> OpenedStore<E> {
    /// Starts the committer's thread.
    pub(crate) fn start(self) -> io::Result<RunningStore<E>> {
        let Self { shared, committer } = self;
        let committing = Builder::new()
            .name("commit".to_owned())
            .spawn(move || committer.run())?;
        Ok(RunningStore { shared, committing })
    }
}

impl<E: Exportable> RunningStore<E> {
    pub(crate) fn executor(&self, map: Arc<SharedMap>, server_index: u32) -> DurableExecutor<E> {
        DurableExecutor {
            shared: Arc::clone(&self.shared),
            map,
            server_index,
        }
    }

    /// Closes the log, and waits until the committer has written the rest of it.
    pub(crate) fn close(self) -> Result<(), DurableError> {
        self.shared.log.close();
        let panicked = |_| io::Error::other("the thread that writes the log ended in a panic");
        let committed = self.committing.join().map_err(panicked)?;
        committed.map_err(DurableError::Disk)
    }
}

/// Locks the directory and restores its records into an engine. `engine` gets the path for the engine's own files, and
/// the number of partitions.
pub(crate) fn open_store<E: Exportable>(
    config: &Config,
    durability: Durability,
    engine: impl FnOnce(&Path, u32) -> io::Result<E>,
) -> Result<OpenedStore<E>, DurableError> {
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
    Ok(OpenedStore { shared, committer })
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
        reservations: PutReservations::default(),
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
