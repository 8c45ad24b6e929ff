//! Stops a restore before it makes a cluster evict records, whether restored ones or those that clients have written.

use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use batchkv_client::Batch;
use batchkv_protocol::ClusterStatus;
use batchkv_protocol::operator::ServerState;
use batchkv_protocol::store_state::StoreState;
use batchkv_store::memory_limit::put_bytes;
use tokio::sync::{Mutex, RwLock, RwLockReadGuard};
use tokio::task::spawn_blocking;

use crate::admin_connection;
use crate::backup::persist;
use crate::server_versions::details_of_members;
use crate::text_output::mebibytes;

/// The guard checks the members again after it has admitted this many bytes, because other clients may also be writing.
const UNCHECKED_BYTES_MAX: u64 = 8 << 20;
/// Other restores may be filling the same memory. So the unchecked bytes are also limited to the free memory divided by this number.
const FREE_MEMORY_DIVISOR: u64 = 8;

/// The guard of a cluster with members that evict.
pub(super) struct EvictionGuard {
    hosts: Arc<[String]>,
    /// The memory that batches may take before the next check. No batch is admitted while a check holds this lock.
    unchecked_bytes: Mutex<u64>,
    /// Each batch holds a read lock until it is answered. A check takes the write lock, so it sees the memory of all earlier batches.
    batches_in_flight: RwLock<()>,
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
            batches_in_flight: RwLock::new(()),
        }))
    }

    /// Returns the permit to send `batch`.
    ///
    /// # Errors
    /// When a member might evict records for this batch, or does not report its memory use.
    pub(super) async fn admit(&self, batch: &Batch) -> anyhow::Result<RwLockReadGuard<'_, ()>> {
        let needed_bytes = put_bytes((0..batch.len()).map(|index| batch.operation(index)));
        let mut unchecked_bytes = self.unchecked_bytes.lock().await;
        if needed_bytes > *unchecked_bytes {
            let _all_answered = self.batches_in_flight.write().await;
            let spare_bytes = self.spare_bytes_after(needed_bytes).await?;
            *unchecked_bytes = UNCHECKED_BYTES_MAX.min(spare_bytes / FREE_MEMORY_DIVISOR);
        } else {
            *unchecked_bytes -= needed_bytes;
        }
        Ok(self.batches_in_flight.read().await)
    }

    /// Asks the members, and returns the memory that they can still fill without evictions after `needed_bytes` more.
    async fn spare_bytes_after(&self, needed_bytes: u64) -> anyhow::Result<u64> {
        let hosts = Arc::clone(&self.hosts);
        let asked = spawn_blocking(move || persist(|| MemoryUse::of_cluster(&hosts)));
        let memory = asked.await?.map_err(|cause| {
            anyhow!(
                "the restore is incomplete, because the cluster may evict records and a member did not report its memory use \
                 ({cause:#}). Make that member reachable, or `remove` it if it is dead. Then run `restore --resume`. \
                 To allow evictions, run `restore --resume --accept-data-loss`"
            )
        })?;
        // A member with a small limit begins to evict at about 70 % of it, and one with a large limit later.
        let safe_bytes = memory.max_bytes / 3 * 2;
        let total_bytes = memory.used_bytes + needed_bytes;
        ensure!(
            total_bytes <= safe_bytes,
            "the restore is incomplete, because the cluster may evict records if it gets fuller. With the next records, a member \
             would hold up to {} MiB. That is over two thirds of the smallest --max-memory, {} MiB on {}. Raise the members' \
             limits or add servers, and run `restore --resume`. To allow evictions, run `restore --resume --accept-data-loss`",
            mebibytes(total_bytes),
            mebibytes(memory.max_bytes),
            memory.address
        );
        Ok(safe_bytes - total_bytes)
    }
}

/// The memory limit of the server at `address`, and the memory that its records are expected to take.
struct MemoryUse {
    address: String,
    used_bytes: u64,
    max_bytes: u64,
}

impl MemoryUse {
    fn of_member(address: &str) -> anyhow::Result<Self> {
        let details = admin_connection::to(address)?.details()?;
        let state = StoreState::of(&details);
        let state = state.with_context(|| format!("{address} sent no state of its store"))?;
        Ok(Self {
            address: address.to_owned(),
            used_bytes: state.memory_bytes,
            max_bytes: details.full.max_memory_bytes.unwrap_or(u64::MAX),
        })
    }

    /// Combines the smallest limit of any member with the highest use of any member.
    /// A member that lags reports less than it will hold, and the leaders evict for it when it has caught up.
    /// The leaders also evict for a member that refuses puts or is silent, so every member must answer.
    fn of_cluster(hosts: &[String]) -> anyhow::Result<Self> {
        let cluster = crate::status(&mut admin_connection::to_any(hosts)?)?;
        let members = cluster
            .servers
            .iter()
            .filter(|it| it.state != ServerState::Gone)
            .map(|it| Self::of_member(&it.address))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let used_bytes = members.iter().map(|it| it.used_bytes).max().unwrap_or(0);
        let smallest = members.into_iter().min_by_key(|it| it.max_bytes);
        let smallest = smallest.context("the status lists no member")?;
        Ok(Self {
            used_bytes,
            ..smallest
        })
    }
}
