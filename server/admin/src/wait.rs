//! Waits until any one server of the cluster may be stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::bail;
use batchkv_protocol::health::SILENT_MILLIS;
use batchkv_protocol::store_state::StoreState;
use batchkv_protocol::{ClusterStatus, DetailedStatus};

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
        let unrest = match status_with_room(&hosts) {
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

/// Fails while a member's disk is full: its vote is worthless, even if it lacks no entry yet.
fn status_with_room(hosts: &[String]) -> anyhow::Result<ClusterStatus> {
    let mut link = admin_connection::to_any(hosts)?;
    let status = crate::status(&mut link)?;
    let members = server_versions::details_of_members(&status);
    if let Some(id) = full_disks(&link.details()?, &members).first() {
        bail!("the disk of server {id} is full");
    }
    Ok(status)
}

/// The servers with full disks that any of these sources knows. An older host knows none, and the members' own addresses may be out
/// of reach.
pub(crate) fn full_disks(
    host: &DetailedStatus,
    members: &BTreeMap<u64, DetailedStatus>,
) -> BTreeSet<u64> {
    let states = members.values().chain([host]).filter_map(StoreState::of);
    states.flat_map(|state| state.full_disks).collect()
}
