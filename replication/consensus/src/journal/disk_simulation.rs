//! Replaces `disk` under the feature `simulation`: files in memory, with delayed syncs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

pub(super) use batchkv_simulation::disk::Faulty as Disk;
use batchkv_simulation::disk::Open;
use batchkv_simulation::{below, up_to};
use tokio::time::sleep;

use super::records::Boot;

/// Returns the id of the machine's current boot.
pub(super) fn boot(disk: &Disk) -> Boot {
    disk.boot().into()
}

const SYNC_TIME_MAX: Duration = Duration::from_millis(2);
/// The longest time of a slow sync. One sync in `LATE_ONE_IN` is slow.
const LATE_TIME_MAX: Duration = Duration::from_millis(200);
const LATE_ONE_IN: u64 = 50;

/// A sync that has not run yet.
pub(super) type Syncing = batchkv_journal::PendingSync<Open>;

pub(super) async fn sync(syncing: Arc<Syncing>, _: bool) -> io::Result<()> {
    let longest = match below(LATE_ONE_IN) {
        0 => LATE_TIME_MAX,
        _ => SYNC_TIME_MAX,
    };
    sleep(up_to(longest)).await;
    syncing.run()
}
