//! Checks and copies a server's data directory.

use std::path::Path;
use std::{fs, io, iter};

use anyhow::{Context, anyhow, bail};
use batchkv_journal::{
    ASSIGNMENT_FILE, Disk, ENGINE_FILES, IN_FILES, LOGIN_MARKER, LogRow, MEMBER, Replay,
    is_cluster_backup, open_for_backup,
};
use batchkv_store::{FilesReport, LsmFiles, check_lsm};
use tempfile::TempDir;

use crate::backup::Backup;
use crate::target::TargetDirectory;
use crate::text_output::{counted, mebibytes};

/// Reads a stopped server's directory without writing there. Returns a description of its content.
pub(crate) fn check(path: &Path) -> anyhow::Result<String> {
    if is_cluster_backup(path) {
        return Ok(Backup::read(path)?.description(path));
    }
    let disk = Disk::read(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            anyhow!("no server keeps its records there, and it is no backup")
        }
        io::ErrorKind::WouldBlock => {
            anyhow!("a server uses it: stop it first, or use a copy that `backup` makes")
        }
        _ => error.into(),
    });
    let disk = disk.with_context(|| path.display().to_string())?;
    let mut content = JournalContent::default();
    let found = batchkv_journal::check(&disk, &mut content);
    let found = found.with_context(|| path.display().to_string())?;
    let files = path.join(ENGINE_FILES);
    let engine = check_engine(&files)?;
    let checkpoint = match (found.checkpoint, engine) {
        (None, _) => String::new(),
        (Some(_), _) if !content.are_in_files => {
            format!("{} in a checkpoint, ", counted(content.records, "record"))
        }
        (Some(sequence), Some(engine)) if engine.flushed >= sequence => {
            format!("{} records in the engine's files, ", engine.records)
        }
        _ => bail!("{}: missing, or older than the log", files.display()),
    };
    let cut = match found.cut_bytes {
        0 => String::new(),
        bytes => {
            format!("; the next start truncates {bytes} bytes of a write that a crash interrupted")
        }
    };
    let counts = if content.is_member {
        "a cluster member's replicas".to_owned()
    } else {
        format!(
            "{checkpoint}{} in the log",
            counted(content.writes, "write")
        )
    };
    let mebibytes = mebibytes(found.checkpoint_bytes + found.record_bytes);
    Ok(format!(
        "{}: {counts}, {mebibytes} MiB of log and checkpoint: all checksums match{cut}",
        path.display()
    ))
}

/// Reads all files of the engine `lsm`, if it has any.
fn check_engine(files: &Path) -> anyhow::Result<Option<FilesReport>> {
    if !files
        .try_exists()
        .with_context(|| files.display().to_string())?
    {
        return Ok(None);
    }
    // The engine needs to write beside its files, so it gets links to them.
    let scratch = temporary_directory("batchkv-check-")?;
    let links = scratch.path().join(ENGINE_FILES);
    check_lsm(files, &links).with_context(|| {
        format!(
            "{}, read through links in {}",
            files.display(),
            links.display()
        )
    })
}

/// A new directory in `TMPDIR`, which ends with the value.
pub(crate) fn temporary_directory(prefix: &str) -> anyhow::Result<TempDir> {
    TempDir::with_prefix(prefix)
        .context("cannot make a temporary directory; TMPDIR names another place")
}

/// Copies a server's directory, which may be in use, and checks the copy. Returns a description of its content.
pub(crate) fn backup(path: &Path, to: &Path) -> anyhow::Result<String> {
    let disk = Disk::beside(path).map_err(|error| match error.kind() {
        _ if is_cluster_backup(path) => {
            anyhow!("it is a cluster's backup, and no data directory: copy it with `cp -a`")
        }
        io::ErrorKind::NotFound => anyhow!("no server keeps its records there"),
        _ => error.into(),
    });
    let disk = disk.with_context(|| path.display().to_string())?;
    // The engine may have many files.
    batchkv_cli::open_file_limit::raise_limit();
    let held = open_for_backup(&disk, || LsmFiles::hold(&path.join(ENGINE_FILES)));
    let (journal, engine) = held.with_context(|| path.display().to_string())?;
    if journal
        .store()
        .is_some_and(|store| store.ends_with(&MEMBER))
    {
        bail!(
            "{}: it is a cluster member's, and a member that starts from a copy could vote twice; copy the whole cluster \
             with `batchkv-admin --hosts HOST:PORT backup TO`",
            path.display()
        );
    }
    let target = TargetDirectory::take(to)?;
    let copied = || -> anyhow::Result<String> {
        let beside = || {
            copy_if_present(path, to, ASSIGNMENT_FILE)?;
            copy_if_present(path, to, LOGIN_MARKER)?;
            engine.map_or(Ok(()), |engine| {
                engine.copy(&to.join(ENGINE_FILES)).map(drop)
            })
        };
        let copied = Disk::take(to).and_then(|disk| journal.copy(&disk, beside));
        copied.with_context(|| format!("cannot copy {} to {}", path.display(), to.display()))?;
        check(to)
    };
    copied().inspect_err(|_| target.clear())
}

/// Copies the file `name` durably from one directory to another.
fn copy_if_present(from: &Path, to: &Path, name: &str) -> io::Result<()> {
    let copy = to.join(name);
    match fs::copy(from.join(name), &copy) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        copied => copied.and_then(|_| fs::File::open(&copy)?.sync_all()),
    }
}

/// The content of a journal. The counts mean nothing for a member, whose journal has another format.
#[derive(Default)]
struct JournalContent {
    is_member: bool,
    /// The records of the checkpoint, and the writes after it.
    records: u64,
    writes: u64,
    /// Whether the records are in an engine's own files.
    are_in_files: bool,
}

impl Replay for JournalContent {
    fn begin(&mut self, store: [u8; 16], _bytes: u64) -> Result<(), String> {
        self.is_member = store.ends_with(&MEMBER);
        Ok(())
    }

    fn block(&mut self, body: &[u8]) -> Result<(), String> {
        self.records += count_rows(body);
        self.are_in_files = body == IN_FILES;
        Ok(())
    }

    fn record(&mut self, _sequence: u64, body: &[u8]) -> Result<(), String> {
        self.writes += count_rows(body);
        Ok(())
    }
}

fn count_rows(mut body: &[u8]) -> u64 {
    iter::from_fn(|| LogRow::read(&mut body)).count() as u64
}
