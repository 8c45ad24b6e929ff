//! Tests of the thread that writes a checkpoint.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use batchkv_journal::{Disk, Durability, Options, Replay, SyncPolicy, open};
use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::runtime::Builder;
use tokio::sync::Notify;

use super::{CheckpointBlocks, CheckpointSource, Checkpoints, GroupCopy, LogWriter};
use crate::types::FormerState;

/// Only ends a test that hangs.
const HANG_TIME: Duration = Duration::from_secs(60);

/// One group, whose copy ends only with an error.
#[derive(Default)]
struct EndlessSource {
    has_begun: Notify,
}

impl CheckpointSource for EndlessSource {
    fn is_starting(&self) -> bool {
        false
    }

    fn metadata(&self) -> Bytes {
        Bytes::new()
    }

    fn left(&self) -> BTreeMap<u32, FormerState> {
        BTreeMap::new()
    }

    fn groups(&self) -> Vec<u32> {
        vec![1]
    }

    fn copy(&self, _group: u32, blocks: CheckpointBlocks) -> Option<GroupCopy> {
        self.has_begun.notify_one();
        let copy = async move {
            loop {
                blocks.sync_if_due().await?;
            }
        };
        Some(copy.boxed_local())
    }
}

struct EmptyDirectory;

impl Replay for EmptyDirectory {
    fn block(&mut self, _body: &[u8]) -> Result<(), String> {
        Err("an empty directory has no checkpoint".to_owned())
    }

    fn record(&mut self, _sequence: u64, _body: &[u8]) -> Result<(), String> {
        Err("an empty directory has no records".to_owned())
    }
}

fn checkpoints(directory: &Path) -> Checkpoints {
    let durability = Durability {
        directory: directory.to_owned(),
        sync: SyncPolicy::Always,
        segment_bytes: 4096,
        checkpoint_after_bytes: 0,
        notice: Arc::new(drop),
    };
    let options = Options {
        store: [7; 16],
        segment_bytes: durability.segment_bytes,
        zeros_bytes: 0,
    };
    let disk = Arc::new(Disk::take(directory).unwrap());
    let (journal, _) = open(Arc::clone(&disk), options, &mut EmptyDirectory).unwrap();
    let (writer, _) = LogWriter::new(journal, Arc::clone(&disk), &durability, Arc::default());
    Checkpoints {
        writer,
        disk,
        store: options.store,
        durability,
    }
}

async fn cancel_during_the_copy(directory: &Path) {
    let checkpoints = checkpoints(directory);
    let source = EndlessSource::default();
    tokio::select! {
        saved = checkpoints.save(&source) => panic!("the checkpoint ended: {saved:?}"),
        () = source.has_begun.notified() => {}
    }
}

#[test]
fn a_cancelled_checkpoint_ends_its_thread_and_leaves_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_owned();
    let (cancelled, wait) = mpsc::channel();
    std::thread::spawn(move || {
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.block_on(cancel_during_the_copy(&path));
        cancelled.send(()).unwrap();
    });
    wait.recv_timeout(HANG_TIME).unwrap();
    assert!(!directory.path().join("image.new").exists());
    Disk::take(directory.path()).unwrap();
}

#[tokio::test]
async fn a_failed_checkpoint_names_the_error_of_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let checkpoints = checkpoints(directory.path());
    directory.close().unwrap();
    let saved = checkpoints.save(&EndlessSource::default()).await;
    let reason = saved.unwrap_err();
    assert!(reason.contains("No such file or directory"), "{reason}");
}
