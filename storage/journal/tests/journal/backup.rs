//! Tests of copies of a real directory while a journal writes there.

use crate::{Bodies, OPTIONS, body};
use batchkv_journal::{CheckpointWriter, Disk, OpenError, Options, open, open_for_backup};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// Several pages, so that one is read while another is written.
const SEGMENT_BYTES: u64 = 64 << 10;
const COPIES: u64 = 40;
const RECORDS_BETWEEN_COPIES: u64 = 50;
const RECORDS_BETWEEN_IMAGES: u64 = 300;

fn directory(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    if path.exists() {
        fs::remove_dir_all(&path).expect("it is a test's");
    }
    path
}

/// Writes records, syncs and saves checkpoints until `ends` is set.
fn write(path: &Path, acknowledged: &AtomicU64, ends: &AtomicBool) {
    let disk = std::sync::Arc::new(Disk::take(path).expect("nobody else has it"));
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        ..OPTIONS
    };
    let opened = open(disk.clone(), options, &mut Bodies::default());
    let (mut journal, _) = opened.expect("it is empty");
    let (mut tail, mut last, mut checkpointed) = (journal.tail(), 0, 0);
    while !ends.load(Ordering::Relaxed) {
        for _ in 0..5 {
            last += 1;
            let durable = journal.durable();
            tail.append(durable, |bytes| bytes.extend(body(last)));
        }
        journal.sync(&tail).expect("nothing fails");
        tail.clear();
        acknowledged.store(last, Ordering::Release);
        if last >= checkpointed + RECORDS_BETWEEN_IMAGES {
            let checkpoint = CheckpointWriter::begin(&disk, journal.store(), last);
            let mut checkpoint = checkpoint.expect("nothing fails");
            for number in 1..=last {
                checkpoint.block(&body(number)).expect("nothing fails");
            }
            checkpoint.finish().expect("nothing fails");
            journal.purge(last).expect("nothing fails");
            checkpointed = last;
        }
    }
}

/// Ends the writer also when an assertion fails, so that the test does not hang.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "full tier"]
fn a_copy_beside_a_writer_has_all_that_was_acknowledged_before_it_began() {
    let [from, to] = ["copied-from", "copied-to"].map(directory);
    let (acknowledged, ends) = (AtomicU64::new(0), AtomicBool::new(false));
    thread::scope(|scope| {
        scope.spawn(|| write(&from, &acknowledged, &ends));
        let _end = EndOnDrop(&ends);
        for copy in 1..=COPIES {
            while acknowledged.load(Ordering::Acquire) < copy * RECORDS_BETWEEN_COPIES {
                thread::sleep(Duration::from_millis(1));
            }
            let before = acknowledged.load(Ordering::Acquire);
            let beside = Disk::beside(&from).expect("it is there");
            let (held, ()) = open_for_backup(&beside, || Ok(())).expect("it can be read");
            let disk = Disk::take(&to).expect("nobody else has it");
            let cut_short = held.copy(&disk, || {
                let started = open(Disk::beside(&to)?, OPTIONS, &mut Bodies::default());
                assert!(matches!(started, Err(OpenError::Refused { .. })));
                Ok(())
            });
            cut_short.expect("it can be written");
            let mut bodies = Bodies::default();
            open(disk, OPTIONS, &mut bodies).expect("a copy is whole");
            assert!(bodies.0.len() as u64 >= before);
            assert!(
                bodies
                    .0
                    .iter()
                    .zip(1..)
                    .all(|(found, number)| *found == body(number))
            );
            fs::remove_dir_all(&to).expect("nobody uses it");
        }
    });
}
