//! Stops a restore before it makes a cluster evict records, whether restored ones or those that clients have written.

use std::sync::Arc;

use anyhow::ensure;
use batchkv_client::Batch;
use batchkv_protocol::ClusterStatus;
use batchkv_protocol::store_state::StoreState;
use batchkv_store::memory_limit::put_bytes;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::spawn_blocking;

use crate::server_versions::details_of_members;

/// A member evicts to keep about a fifth of its memory free. The rest of this quarter covers a follower that lags by a batch.
const RESERVE_PART: u64 = 4;

/// The guard of a cluster with members that evict.
pub(super) struct EvictionGuard {
    cluster: Arc<ClusterStatus>,
    /// Only one batch is in flight, so that each check sees the memory of all earlier batches.
    in_flight: Mutex<()>,
}

impl EvictionGuard {
    /// `None` if no member evicts.
    pub(super) fn of(cluster: &ClusterStatus) -> Option<Self> {
        usable_bytes(cluster).map(|_| Self {
            cluster: Arc::new(cluster.clone()),
            in_flight: Mutex::new(()),
        })
    }

    /// Returns the permit to send `batch`.
    ///
    /// # Errors
    /// When a member might evict records for this batch.
    pub(super) async fn admit(&self, batch: &Batch) -> anyhow::Result<MutexGuard<'_, ()>> {
        let permit = self.in_flight.lock().await;
        let cluster = Arc::clone(&self.cluster);
        let usable = spawn_blocking(move || usable_bytes(&cluster)).await?;
        let needed = put_bytes((0..batch.len()).map(|index| batch.operation(index)));
        ensure!(
            usable.is_none_or(|usable| needed <= usable),
            "the restore is incomplete: the next records would fill a member beyond three quarters of its --max-memory, and \
             its --when-full would then delete records. Add servers or raise that limit, and go on with `restore --resume`. \
             With --accept-data-loss, the cluster may evict any records instead"
        );
        Ok(permit)
    }
}

/// The memory that the fullest evicting member can fill without an eviction. `None` if no member reports that it evicts.
fn usable_bytes(cluster: &ClusterStatus) -> Option<u64> {
    let of_member = |state: StoreState| {
        let free_bytes = state.bytes_until_eviction?;
        let reserve = (state.memory_bytes + free_bytes) / RESERVE_PART;
        Some(free_bytes.saturating_sub(reserve))
    };
    let members = details_of_members(cluster);
    let states = members.values().filter_map(StoreState::of);
    states.filter_map(of_member).min()
}
