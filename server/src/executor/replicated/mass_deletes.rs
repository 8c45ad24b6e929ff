//! Tells a member's engine of [mass deletes](Exportable::begin_mass_delete).
//!
//! A replica cannot see that deletes belong to one `FLUSHALL`. So the member watches how fast its number of records falls.

use std::sync::Weak;
use std::time::Duration;

use batchkv_store::Exportable;
use tokio::time::sleep;

use super::ReplicatedShared;

/// A mass delete lasts while each interval ends with this many fewer records.
const INTERVAL: Duration = Duration::from_millis(200);
const DELETED_RECORDS_MIN: u64 = 10_000;
/// A member must free memory at once if the free amount is below one part in this many of its live bytes, or below the minimum.
/// Both lie well above the free amount at which a cache evicts.
const FREE_PART: u64 = 12;
const FREE_BYTES_MIN: u64 = 16 << 20;

impl<E: Exportable> ReplicatedShared<E> {
    /// Runs as long as the executor lives.
    pub(super) async fn watch_for_mass_deletes(shared: Weak<Self>) {
        let mut last_records = 0;
        let mut is_running = false;
        loop {
            sleep(INTERVAL).await;
            let Some(shared) = shared.upgrade() else {
                return;
            };
            let records = shared.engine.usage().records;
            let is_due =
                records + DELETED_RECORDS_MIN <= last_records && shared.can_wait_for_memory();
            if is_due && !is_running {
                shared.engine.begin_mass_delete();
            }
            if is_running && !is_due {
                let ended = tokio::task::spawn_blocking(move || shared.engine.end_mass_delete());
                if let Err(error) = ended.await {
                    tracing::error!("the memory of deleted records was not freed: {error}");
                }
            }
            last_records = records;
            is_running = is_due;
        }
    }

    fn can_wait_for_memory(&self) -> bool {
        let wanted_bytes = (self.engine.live_bytes() / FREE_PART).max(FREE_BYTES_MIN);
        self.member_memory
            .own()
            .is_none_or(|own| own.free_memory_bytes >= wanted_bytes)
    }
}
