//! Backs up a cluster: a directory with one snapshot for each partition, and a list that makes the backup complete.
//!
//! ```text
//! DIR/partition-0.snapshot ..   see `batchkv_protocol::snapshot`
//! DIR/backup.json               written last, and says what each of them holds
//! ```
//!
//! Each snapshot shows its partition at one log entry. The snapshots of two partitions may be moments apart.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use batchkv_journal::CLUSTER_BACKUP_LIST as LIST;
use batchkv_protocol::{OperatorAnswer, OperatorRequest};
use serde::{Deserialize, Serialize};

use crate::admin_connection;
use crate::snapshot_file::{self, Summary};
use crate::target::TargetDirectory;
use crate::text_output::{cluster_id, counted, mebibytes};

/// The format version of the list and of the snapshots.
const FORMAT: u32 = 1;
/// How long failed steps are retried: leaders may change and servers may restart meanwhile.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two attempts.
const TRY_TIME: Duration = Duration::from_millis(500);

/// The list of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Backup {
    format: u32,
    /// The cluster's id.
    cluster: String,
    /// A summary of each partition's snapshot.
    pub(crate) partitions: Vec<Summary>,
}

/// The context of an error while a file is written. Such an error is not retried.
#[derive(Debug)]
struct CannotWrite(PathBuf);

impl fmt::Display for CannotWrite {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "cannot write {}", self.0.display())
    }
}

/// The path of a partition's snapshot.
pub(crate) fn snapshot_path(directory: &Path, partition: usize) -> PathBuf {
    directory.join(format!("partition-{partition}.snapshot"))
}

impl Backup {
    /// Reads the list in `directory`, and all snapshots that it names.
    ///
    /// # Errors
    /// When the backup is missing or incomplete.
    pub(crate) fn read(directory: &Path) -> anyhow::Result<Self> {
        let path = directory.join(LIST);
        let list = fs::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                anyhow::anyhow!("it is missing, so the backup was cut short: make another")
            }
            _ => error.into(),
        });
        let list = list.with_context(|| path.display().to_string())?;
        let backup: Self =
            serde_json::from_slice(&list).with_context(|| path.display().to_string())?;
        if backup.format != FORMAT {
            let (path, found) = (path.display(), backup.format);
            bail!("{path}: its format is version {found}, and this program reads version {FORMAT}");
        }
        for (partition, listed) in backup.partitions.iter().enumerate() {
            let path = snapshot_path(directory, partition);
            if snapshot_file::summary(&path)? != *listed {
                bail!("{}: it is damaged", path.display());
            }
        }
        Ok(backup)
    }

    /// Describes the backup in `directory`, for people.
    pub(crate) fn description(&self, directory: &Path) -> String {
        let bytes = self.partitions.iter().map(|partition| partition.bytes);
        format!(
            "{}: {} of cluster {}, {} MiB: all checksums match; each partition is a snapshot of one moment during the backup",
            directory.display(),
            counted(self.partitions.len() as u64, "partition"),
            self.cluster,
            mebibytes(bytes.sum()),
        )
    }

    /// Writes the list, which completes the backup.
    fn write(&self, directory: &Path) -> anyhow::Result<()> {
        let (new, path) = (directory.join("backup.new"), directory.join(LIST));
        let mut file = File::create(&new)?;
        file.write_all(format!("{:#}\n", serde_json::to_value(self)?).as_bytes())?;
        file.sync_all()?;
        fs::rename(new, path)?;
        Ok(File::open(directory)?.sync_all()?)
    }
}

/// Copies each partition of the cluster to `to` while clients write, and reads the copy. Returns a description of it.
pub(crate) fn take(hosts: &[String], to: &Path) -> anyhow::Result<String> {
    // The status comes first, so that a wrong host leaves no new directory.
    let status = crate::status(&mut admin_connection::to_any(hosts)?)?;
    let target = TargetDirectory::take(to)?;
    let copied = || -> anyhow::Result<String> {
        let copy_one = |partition| {
            let path = snapshot_path(to, partition);
            let copied = persist(|| copy(hosts, partition as u32, &path));
            copied.with_context(|| format!("partition {partition}"))
        };
        let partitions = (0..status.partitions.len()).map(copy_one);
        let backup = Backup {
            format: FORMAT,
            cluster: cluster_id(status.cluster),
            partitions: partitions.collect::<Result<_, _>>()?,
        };
        backup.write(to).context(CannotWrite(to.join(LIST)))?;
        Ok(backup.description(to))
    };
    copied().inspect_err(|_| target.clear())
}

/// Copies one partition from its leader, and reads the copy.
fn copy(hosts: &[String], partition: u32, path: &Path) -> anyhow::Result<Summary> {
    let begin = OperatorRequest::Snapshot { partition };
    let (mut link, begun) = crate::ask_with_redirects(admin_connection::to_any(hosts)?, begin)?;
    let OperatorAnswer::Snapshot { snapshot } = begun else {
        bail!("{}", crate::refusal(&link, begun));
    };
    let unwritten = || CannotWrite(path.to_owned());
    let (mut file, mut sent) = (File::create(path).with_context(unwritten)?, 0);
    loop {
        match link.ask(OperatorRequest::NextChunk { snapshot })? {
            OperatorAnswer::Chunk { crc, bytes } if crc32c::crc32c(&bytes) != crc => {
                bail!("a chunk from {} arrived damaged", link.address())
            }
            OperatorAnswer::Chunk { bytes, .. } if bytes.is_empty() => break,
            OperatorAnswer::Chunk { bytes, .. } => {
                file.write_all(&bytes).with_context(unwritten)?;
                sent = crc32c::crc32c_append(sent, &bytes);
            }
            refused => bail!("{}", crate::refusal(&link, refused)),
        }
    }
    file.sync_all().with_context(unwritten)?;
    let written = snapshot_file::summary(path)?;
    match written.crc32c == sent {
        true => Ok(written),
        false => bail!("{}: it is damaged", path.display()),
    }
}

/// Retries an attempt that may succeed later.
pub(crate) fn persist<T>(attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut until = None;
    loop {
        let error = match attempt() {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let until = *until.get_or_insert_with(|| Instant::now() + TIMEOUT);
        if Instant::now() >= until || error.is::<CannotWrite>() {
            return Err(error);
        }
        sleep(TRY_TIME);
    }
}
