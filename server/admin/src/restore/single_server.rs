//! Reads the records of a server outside a cluster from its backup, or from its directory while it is stopped.
//!
//! Each key is put once, with its last value, and only if it is absent. So a repeated restore overwrites nothing. For that the
//! log is read first, and stays in memory: it overrides the checkpoint.

use std::collections::HashMap;
use std::path::Path;
use std::{io, mem};

use anyhow::{Context, anyhow, bail};
use batchkv_client::{Batch, Expiry, Update, When};
use batchkv_journal::{
    Disk, ENGINE_FILES, IN_FILES, LastVersion, LogRow, MEMBER, Replay, make_new_files_private,
    open_for_backup,
};
use batchkv_protocol::limits::PARTITIONS_MAX;
use batchkv_store::{ExportCursor, Exportable as _, Lsm, LsmFiles, LsmMemory};

use crate::data_dir;

/// A batch is sent when its keys and values have this many bytes, or when it has this many records.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_RECORDS: usize = 1 << 14;
/// The memory of the engine `lsm`, which reads each block once.
const ENGINE_BYTES: u64 = 16 << 20;

/// The last value of each key in the log, and its deadline; `None` if the key was deleted.
type LoggedValues = HashMap<Vec<u8>, (Option<Vec<u8>>, u64)>;

/// Checks that the directory is a single server's, and complete.
pub(super) fn check(path: &Path) -> anyhow::Result<()> {
    data_dir::check(path)?;
    let (files, ()) = open_for_backup(&Disk::read(path)?, || Ok(()))?;
    if files.store().is_some_and(|id| id.ends_with(&MEMBER)) {
        bail!(
            "{}: it is a cluster member's directory, and no backup: start a server with it as --data-dir, and copy its cluster \
             with `batchkv-admin --hosts HOST:PORT backup TO`",
            path.display()
        );
    }
    Ok(())
}

/// Passes all records to `send`, which returns how many of a batch it has stored. Returns the sum.
pub(super) fn restore(
    path: &Path,
    send: impl Fn(Batch) -> anyhow::Result<u64>,
) -> anyhow::Result<u64> {
    let disk = Disk::read(path)?;
    let mut logged = LoggedValues::new();
    read_rows(&disk, Source::Log, |row| {
        logged.insert(
            row.key.to_vec(),
            (row.value.map(<[u8]>::to_vec), row.deadline),
        );
        Ok(())
    })?;
    let (mut batch, mut bytes, mut restored) = (Batch::new(), 0, 0);
    let mut put = |row: LogRow<'_>| -> anyhow::Result<()> {
        if let Some(value) = row.value {
            let create = Update::put(value).when(When::Absent);
            match row.deadline {
                0 => batch.put_if(row.key, value, 0)?,
                deadline => batch.update(row.key, create.expiry(Expiry::At(deadline)))?,
            };
            bytes += row.key.len() + value.len();
        }
        if bytes >= BATCH_BYTES || batch.len() >= BATCH_RECORDS {
            restored += send(mem::take(&mut batch))?;
            bytes = 0;
        }
        Ok(())
    };
    read_rows(&disk, Source::Checkpoint, |row| {
        match logged.contains_key(row.key) {
            true => Ok(()),
            false => put(row),
        }
    })?;
    for (key, (value, deadline)) in logged {
        put(LogRow {
            deadline,
            ..LogRow::plain(&key, value.as_deref())
        })?;
    }
    Ok(restored + send(batch)?)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Checkpoint,
    Log,
}

fn read_rows(
    disk: &Disk,
    source: Source,
    take: impl FnMut(LogRow<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let path = disk.path();
    let read = batchkv_journal::check(disk, &mut RowReader { path, source, take });
    read.map(drop).with_context(|| path.display().to_string())
}

/// Passes the rows of one source to `take`.
struct RowReader<'a, F> {
    path: &'a Path,
    source: Source,
    take: F,
}

impl<F: FnMut(LogRow<'_>) -> anyhow::Result<()>> RowReader<'_, F> {
    fn read(&mut self, source: Source, mut body: &[u8]) -> anyhow::Result<()> {
        if source != self.source || LastVersion::decode(body).is_some() {
            return Ok(());
        }
        if body == IN_FILES {
            return self.read_engine();
        }
        while !body.is_empty() {
            (self.take)(LogRow::read(&mut body).context("it contains an invalid row")?)?;
        }
        Ok(())
    }

    /// The engine `lsm` writes to the files that it opens, so it gets a copy.
    fn read_engine(&mut self) -> anyhow::Result<()> {
        batchkv_cli::open_file_limit::raise_limit();
        let files = LsmFiles::hold(&self.path.join(ENGINE_FILES))?;
        let files = files.context("the engine's files are missing")?;
        make_new_files_private();
        let copy = data_dir::temporary_directory("batchkv-restore-")?;
        let unwritten = || {
            format!(
                "cannot copy the engine's files to {}; TMPDIR names another place",
                copy.path().display()
            )
        };
        files.copy(copy.path()).with_context(unwritten)?;
        self.export(copy.path())?;
        Ok(copy.close()?)
    }

    fn export(&mut self, files: &Path) -> anyhow::Result<()> {
        let (engine, partitions) = open_engine(files)?;
        for partition in 0..partitions {
            let (mut cursor, mut taken) = (Some(ExportCursor::default()), Ok(()));
            while let Some(from) = cursor.filter(|_| taken.is_ok()) {
                cursor = engine.export(partition, &from, BATCH_BYTES, &mut |key, record| {
                    if taken.is_ok() {
                        let deadline = record.meta.deadline;
                        taken = (self.take)(LogRow {
                            deadline,
                            ..LogRow::plain(key, Some(record.value))
                        });
                    }
                });
            }
            taken?;
        }
        Ok(())
    }
}

impl<F: FnMut(LogRow<'_>) -> anyhow::Result<()>> Replay for RowReader<'_, F> {
    fn block(&mut self, body: &[u8]) -> Result<(), String> {
        self.read(Source::Checkpoint, body)
            .map_err(|error| format!("{error:#}"))
    }

    fn record(&mut self, _sequence: u64, body: &[u8]) -> Result<(), String> {
        self.read(Source::Log, body)
            .map_err(|error| format!("{error:#}"))
    }
}

/// Also returns the engine's number of partitions. It is a power of two, and the engine refuses all others.
fn open_engine(files: &Path) -> anyhow::Result<(Lsm, u32)> {
    for partitions in (0..=PARTITIONS_MAX.ilog2()).map(|bits| 1 << bits) {
        match Lsm::open(files, partitions, LsmMemory::within(ENGINE_BYTES)) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            opened => return Ok((opened?, partitions)),
        }
    }
    Err(anyhow!(
        "the engine's files have an invalid number of partitions"
    ))
}
