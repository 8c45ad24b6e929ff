//! Waits until any one server of the cluster may be stopped.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::bail;
use batchkv_protocol::ClusterStatus;
use batchkv_protocol::health::SILENT_MILLIS;

use crate::shortages::Shortages;
use crate::{admin_connection, server_versions};

/// Time between two status requests.
const LOOK_TIME: Duration = Duration::from_millis(250);
/// How long the cluster must be healthy without interruption: a server that was just killed does not count as silent yet.
const CALM_TIME: Duration = Duration::from_millis(SILENT_MILLIS + 500);

/// Returns the status as soon as any one server may be stopped. Asks the `hosts` in turn: so a server that is restarting delays
/// nothing, and every server's view counts.
///
/// # Errors
/// The reason that still forbids a stop when `time_limit` is over.
pub(crate) fn wait(hosts: &[String], time_limit: Duration) -> anyhow::Result<ClusterStatus> {
    let mut hosts = hosts.to_vec();
    let (began, mut calm_since) = (Instant::now(), None);
    loop {
        let looked_at = Instant::now();
        let unrest = match status_without_shortage(&hosts) {
            Ok(status) => match status.unrest() {
                None if looked_at - *calm_since.get_or_insert(looked_at) >= CALM_TIME => {
                    return Ok(status);
                }
                unrest => unrest,
            },
            Err(error) => Some(format!("{error:#}")),
        };
        if let Some(reason) = unrest {
            calm_since = None;
            if began.elapsed() >= time_limit {
                bail!(
                    "no server may be stopped yet, after {} s: {reason}",
                    time_limit.as_secs()
                );
            }
        }
        hosts.rotate_left(1);
        sleep(LOOK_TIME);
    }
}

/// Fails while a member lacks memory or disk space. A full disk makes its vote worthless, even if it lacks no entry yet.
fn status_without_shortage(hosts: &[String]) -> anyhow::Result<ClusterStatus> {
    let mut link = admin_connection::to_any(hosts)?;
    let status = crate::status(&mut link)?;
    let members = server_versions::details_of_members(&status);
    let shortages = Shortages::of(&link.details()?, &members);
    if let Some(id) = shortages.full_disks.first() {
        let details: String = shortages
            .all_sentences()
            .map(|it| format!("\n{it}"))
            .collect();
        bail!("the disk of server {id} is full{details}");
    }
    if let Some(sentence) = shortages.waiting_snapshots.first() {
        bail!("{sentence}");
    }
    Ok(status)
}
