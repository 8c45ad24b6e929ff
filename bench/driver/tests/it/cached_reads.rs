//! A store whose connections see only their own writes: no worker's own order is violated, so only the sample finds it.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::harness::{Scratch, client, reasons};
use batchkv_fakes::server as fake_server;

/// The window has next to no writes, so only the closing part can find the fault.
const FEW_WRITES: &str = "--mix read=0.999999,update=0.000001";
/// A request of this size has several puts.
const WRITING_BYTES_MIN: usize = 300;

/// The store answers the first request with several puts after `delay`.
fn assert_stale(workload: &str, delay: Duration) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let has_delayed = Arc::new(AtomicBool::new(false));
    let address = fake_server::start_with(listener, move |mut peer| {
        let store = fake_server::Store::default();
        peer.greet(fake_server::hello(0, 1))?;
        while let Some(body) = peer.frame()? {
            if body.len() >= WRITING_BYTES_MIN && !has_delayed.swap(true, Ordering::Relaxed) {
                thread::sleep(delay);
            }
            peer.respond(&body, &store)?;
        }
        Ok(())
    });
    let flags =
        "--records 200 --no-load --batch-size 8 --tasks 2 --threads 2 --secs 2 --warmup-secs 0";
    let scratch = Scratch::new(&format!("cached-{}", delay.as_millis()));
    let output = scratch.path().display();
    let (code, text, _) = client(&format!(
        "--hosts {address} {flags} {workload} --output {output}"
    ));
    let found = reasons(&scratch.summary(""), "stale-reads");
    assert_eq!((code, found.len()), (1, 1), "{text}");
}

#[test]
#[ignore = "full tier"]
fn reads_that_miss_the_writes_of_another_worker_are_stale() {
    assert_stale("--workload B", Duration::ZERO);
    assert_stale(FEW_WRITES, Duration::ZERO);
}

/// On a busy machine, one worker can send all its batches before the other runs.
#[test]
#[ignore = "full tier"]
fn stale_reads_are_found_if_a_worker_is_late() {
    assert_stale(FEW_WRITES, Duration::from_millis(500));
}
