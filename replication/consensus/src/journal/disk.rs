//! Syncs on the real file system. With the feature `simulation` the module `disk_simulation` replaces this one.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;

pub(super) use batchkv_journal::Disk;
use tokio::task::spawn_blocking;

use super::records::Boot;

/// Linux generates a new id at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Returns the id of the machine's current boot. If the system has none, each start counts as a boot.
pub(super) fn boot(_: &Disk) -> Boot {
    let id = fs::read_to_string(BOOT_ID).unwrap_or_default();
    let id = Boot::from_str_radix(&id.trim().replace('-', ""), 16);
    id.unwrap_or_else(|_| RandomState::new().hash_one("boot").into())
}

/// A sync that has not run yet.
pub(super) type Syncing = batchkv_journal::PendingSync<File>;

/// Runs a sync on the current thread, which has no other work; or, with `is_beside`, concurrently with its further writes.
pub(super) async fn sync(syncing: Arc<Syncing>, is_beside: bool) -> io::Result<()> {
    match is_beside {
        true => spawn_blocking(move || syncing.run()).await?,
        false => syncing.run(),
    }
}
