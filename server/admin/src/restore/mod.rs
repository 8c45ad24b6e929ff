//! Restores a backup into a cluster, which may have any numbers of servers and partitions.
//!
//! 1. The records of a cluster's backup keep their versions. Those of a single server's backup get new ones. All keep their deadlines.
//! 2. No partition assigns a version again that a lost cluster may have assigned, so a conditional put keeps its meaning.
//! 3. A restore puts each key once, with its last value, and only if the key is absent. It deletes nothing. So it may be repeated, and
//!    clients may write meanwhile. Versions cannot decide which record is newer, because those of two clusters are unrelated.
//! 4. Clients' sessions are not restored: the outcome of operations that the lost cluster did not answer stays unknown.

mod eviction_guard;
mod last_parts;
mod single_server;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, bail};
use batchkv_client::{Batch, BatchError, Client, Options, Outcome};
use batchkv_journal::is_cluster_backup;
use batchkv_protocol::group_options::VERSION_BYTES;
use batchkv_protocol::record::{Change, Expiry, Update, When, unused_versions};
use batchkv_protocol::snapshot::Part;
use batchkv_protocol::{ClusterStatus, OperatorAnswer, OperatorRequest, Refusal};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

use crate::admin_connection;
use crate::args::RestoreFlags;
use crate::backup::{Backup, persist, snapshot_path};
use crate::snapshot_file::SnapshotFile;
use crate::text_output::{cluster_id, counted};
use eviction_guard::EvictionGuard;
use last_parts::LastParts;

/// The most files that are restored at the same time: the writes of one partition are sequential.
const FILES_MAX: usize = 16;
/// How long a batch is resent when an operation in it was refused or not answered.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two attempts.
const TRY_TIME: Duration = Duration::from_millis(500);

/// The cluster that receives the records.
struct Destination {
    client: Client,
    eviction_guard: Option<EvictionGuard>,
}

/// Puts the records of the backup in `from` into the cluster. Returns a closing message.
pub(crate) fn restore(
    from: &Path,
    hosts: &[String],
    flags: &RestoreFlags,
) -> anyhow::Result<String> {
    let backup = is_cluster_backup(from)
        .then(|| Backup::read(from))
        .transpose()?;
    if backup.is_none() {
        single_server::check(from)?;
    }
    let mut link = admin_connection::to_any(hosts)?;
    let status = crate::status(&mut link)?;
    // Each partition needs new connections, which must not wait for a silent host every time.
    let answering_first = [&[link.address().to_owned()], hosts].concat();
    drop(link);
    if !flags.resume && has_records(&answering_first, &status)? {
        bail!(
            "the cluster has records: restore into a new one; --resume continues an interrupted restore, and keeps the records \
             that the cluster has"
        );
    }
    let eviction_guard = if flags.accept_data_loss {
        None
    } else {
        EvictionGuard::of(&answering_first, &status)?
    };
    let partitions = backup.iter().flat_map(|backup| &backup.partitions);
    let known = partitions.map(|partition| partition.version).max();
    let version = unused_versions(known.unwrap_or(0), UNIX_EPOCH.elapsed()?.as_nanos() as u64);
    for partition in 0..status.partitions.len() as u32 {
        let raise = OperatorRequest::RaiseVersions { partition, version };
        persist(|| crate::done(admin_connection::to_any(&answering_first)?, raise))?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut options = Options::default();
    options.connect.credentials = batchkv_cli::credentials::credentials();
    let destination = Arc::new(Destination {
        client: runtime.block_on(Client::connect(hosts, options))?,
        eviction_guard,
    });
    let restored = match backup {
        Some(backup) => {
            let files = (0..backup.partitions.len()).map(|number| snapshot_path(from, number));
            runtime.block_on(put_all(files, &destination))
        }
        None => single_server::restore(from, |batch| runtime.block_on(put(&destination, batch))),
    };
    // After a failure, the task of another file may be retrying a silent member. Dropping the runtime would wait for that task.
    runtime.shutdown_background();
    Ok(format!(
        "{} restored into cluster {}",
        counted(restored?, "record"),
        cluster_id(status.cluster)
    ))
}

/// Whether the cluster has a record. The status lags behind the writes, so only the leaders can confirm that it has none.
fn has_records(hosts: &[String], status: &ClusterStatus) -> anyhow::Result<bool> {
    if status.servers.iter().any(|server| server.records > 0) {
        return Ok(true);
    }
    for partition in 0..status.partitions.len() as u32 {
        if persist(|| count_records(hosts, partition))? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The records of a partition after all acknowledged writes.
fn count_records(hosts: &[String], partition: u32) -> anyhow::Result<u64> {
    let link = admin_connection::to_any(hosts)?;
    let (mut leader, answer) =
        crate::ask_with_redirects(link, OperatorRequest::Mark { partition })?;
    let OperatorAnswer::Marked { entry } = answer else {
        bail!("{}", crate::refusal(&leader, answer));
    };
    match leader.ask(OperatorRequest::DigestAt { partition, entry })? {
        OperatorAnswer::Digest(digest) => Ok(digest.records),
        other => bail!("{}", crate::refusal(&leader, other)),
    }
}

/// Puts the records of all files. Returns the number of records that were put.
async fn put_all(
    files: impl Iterator<Item = PathBuf>,
    destination: &Arc<Destination>,
) -> anyhow::Result<u64> {
    let (mut putting, mut restored) = (JoinSet::new(), 0);
    for path in files {
        if putting.len() >= FILES_MAX
            && let Some(done) = putting.join_next().await
        {
            restored += done??;
        }
        // This search holds a hash of each key of its file, so only one runs at a time.
        let searched = path.clone();
        let last_parts = spawn_blocking(move || LastParts::of(&searched)).await??;
        let destination = Arc::clone(destination);
        putting.spawn(async move {
            let restored = put_file(&destination, &path, last_parts).await;
            restored.with_context(|| path.display().to_string())
        });
    }
    while let Some(done) = putting.join_next().await {
        restored += done??;
    }
    Ok(restored)
}

async fn put_file(
    destination: &Destination,
    path: &Path,
    mut last_parts: LastParts,
) -> anyhow::Result<u64> {
    let mut file = SnapshotFile::open(path)?;
    let (mut restored, mut goes_on) = (0, true);
    while goes_on {
        let (mut batch, mut added) = (Batch::new(), Ok(()));
        goes_on = file.read_on(|part| {
            if last_parts.is_last(part) && added.is_ok() {
                added = add(&mut batch, part);
            }
        })?;
        added?;
        restored += put(destination, batch).await?;
    }
    Ok(restored)
}

/// Adds the operation that restores this part of a snapshot, if the part is a record.
fn add(batch: &mut Batch, part: Part<'_>) -> Result<(), BatchError> {
    if let Part::Stored {
        key,
        stored,
        deadline,
    } = part
        && let Some((value, version)) = stored.split_last_chunk::<VERSION_BYTES>()
    {
        let version = u64::from_le_bytes(*version);
        let create = Update::new(Change::Restore { value, version }).when(When::Absent);
        match deadline {
            0 => batch.update(key, create)?,
            _ => batch.update(key, create.expiry(Expiry::At(deadline)))?,
        };
    }
    Ok(())
}

/// Sends a batch until all of its operations have taken effect. Returns the number of records that were put. The batch may take
/// effect more than once.
async fn put(destination: &Destination, batch: Batch) -> anyhow::Result<u64> {
    let _permit = match &destination.eviction_guard {
        Some(guard) => Some(guard.admit(&batch).await?),
        None => None,
    };
    let began = Instant::now();
    loop {
        let answers = destination.client.execute(batch.clone()).await;
        let (mut restored, mut problem) = (0, None);
        for outcome in answers.iter() {
            match outcome {
                Outcome::StoredAs { .. } => restored += 1,
                // The cluster has a record with this key, or the restored one has expired.
                Outcome::Refused(Refusal::VersionMismatch { .. }) | Outcome::Deleted { .. } => {}
                Outcome::Refused(reason) => problem = Some(reason.to_string()),
                _ => problem = Some("no answer came".to_owned()),
            }
        }
        match problem {
            None => return Ok(restored),
            Some(problem) if began.elapsed() >= TIMEOUT => {
                bail!("{problem}; `restore --resume` goes on")
            }
            Some(_) => sleep(TRY_TIME).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::unused_versions;

    #[test]
    fn each_restore_skips_the_versions_of_the_one_before_even_with_a_wrong_clock() {
        let (known, second, lost_writes) = (1_800_000_000_000_000_000, 1_000_000_000, 100_000_000);
        for clock in [0, known] {
            let first = unused_versions(known, clock + second);
            assert!(first > known + lost_writes);
            assert!(unused_versions(known, clock + 2 * second) > first + lost_writes);
        }
    }
}
