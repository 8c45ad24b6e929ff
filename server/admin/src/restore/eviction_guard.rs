//! Stops a restore before it makes a cluster evict records, whether restored ones or those that clients have written.

use std::sync::Arc;

use anyhow::{Context, ensure};
use batchkv_client::Batch;
use batchkv_protocol::operator::ServerState;
use batchkv_protocol::store_state::StoreState;
use batchkv_protocol::{ClusterStatus, DetailedStatus};
use batchkv_store::memory_limit::put_bytes;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::spawn_blocking;

use crate::admin_connection;
use crate::backup::persist;
use crate::server_versions::details_of_members;
use crate::text_output::mebibytes;

/// Clients may fill the cluster meanwhile, so the guard asks the members again when its batches have taken this much memory.
const UNCHECKED_BYTES_MAX: u64 = 8 << 20;

/// The guard of a cluster with members that evict.
pub(super) struct EvictionGuard {
    hosts: Arc<[String]>,
    /// The memory that batches may take before the next check. A batch holds this lock until it is answered,
    /// so that each check sees the memory of all earlier batches.
    unchecked_bytes: Mutex<u64>,
}

impl EvictionGuard {
    /// `None` if no member reports that it evicts.
    ///
    /// # Errors
    /// When none of the `hosts` sends its details.
    pub(super) fn of(hosts: &[String], cluster: &ClusterStatus) -> anyhow::Result<Option<Self>> {
        let host = persist(|| admin_connection::to_any(hosts)?.details())?;
        let members = details_of_members(cluster);
        let mut states = members.values().chain([&host]).filter_map(StoreState::of);
        let evicts = states.any(|state| state.bytes_until_eviction.is_some());
        Ok(evicts.then(|| Self {
            hosts: hosts.into(),
            unchecked_bytes: Mutex::new(0),
        }))
    }

    /// Returns the permit to send `batch`.
    ///
    /// # Errors
    /// When a member might evict records for this batch, or does not tell its memory.
    pub(super) async fn admit(&self, batch: &Batch) -> anyhow::Result<MutexGuard<'_, u64>> {
        let needed = put_bytes((0..batch.len()).map(|index| batch.operation(index)));
        let mut unchecked = self.unchecked_bytes.lock().await;
        if needed > *unchecked {
            let hosts = Arc::clone(&self.hosts);
            let asked = spawn_blocking(move || persist(|| fullest_member(&hosts)));
            let (usable, address) = asked.await?.context(
                "the restore is incomplete, because the cluster may evict records and a member did not tell its memory. Make every \
                 member reachable, and run `restore --resume`. To allow evictions, run `restore --resume --accept-data-loss`",
            )?;
            ensure!(
                needed <= usable,
                "the restore is incomplete, because the cluster may evict records if it gets fuller. The next records need up to \
                 {} MiB, and {address} has {} MiB left below two thirds of its --max-memory. Add servers or raise that limit, \
                 and run `restore --resume`. To allow evictions, run `restore --resume --accept-data-loss`",
                mebibytes(needed),
                mebibytes(usable)
            );
            *unchecked = usable.min(needed + UNCHECKED_BYTES_MAX);
        }
        *unchecked -= needed;
        Ok(unchecked)
    }
}

/// The least usable memory of a member, and that member's address.
/// A leader evicts for its fullest follower, even if that one refuses puts or is silent. So every member must answer.
fn fullest_member(hosts: &[String]) -> anyhow::Result<(u64, String)> {
    let cluster = crate::status(&mut admin_connection::to_any(hosts)?)?;
    let mut members = Vec::new();
    for member in cluster
        .servers
        .iter()
        .filter(|it| it.state != ServerState::Gone)
    {
        let address = &member.address;
        let usable = usable_bytes(&admin_connection::to(address)?.details()?);
        let usable = usable.with_context(|| format!("{address} did not tell its memory"))?;
        members.push((usable, address.clone()));
    }
    let fullest = members.into_iter().min();
    fullest.context("no member has told its memory")
}

/// A member with a small limit begins to evict at about 70 % of it, and one with a large limit later. Two thirds are safe for both.
fn usable_bytes(member: &DetailedStatus) -> Option<u64> {
    let used_bytes = StoreState::of(member)?.memory_bytes;
    let max_bytes = member.full.max_memory_bytes.unwrap_or(u64::MAX);
    Some((max_bytes / 3 * 2).saturating_sub(used_bytes))
}
