//! In the steady state a worker allocates nothing for an operation or a batch, and holds no more with
//! time.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use batchkv_cli::parse_with_config;

use super::*;

use crate::command::args::Args;
use crate::load::test_server;

/// The system's allocator, counted for each thread apart.
struct Counting;

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    static LIVE_BYTES: Cell<i64> = const { Cell::new(0) };
    static LIVE_HISTOGRAMS: Cell<i64> = const { Cell::new(0) };
}

/// The size of a histogram of totals. These are counted apart: a second gets that of a kind only with its first answer.
const HISTOGRAM_BYTES: i64 = 31 * 1024 * 8;

fn count(allocations: u64, bytes: i64) {
    // A thread that ends has no counts any more.
    let _ = ALLOCATIONS.try_with(|count| count.set(count.get() + allocations));
    if bytes.abs() == HISTOGRAM_BYTES {
        let _ = LIVE_HISTOGRAMS.try_with(|live| live.set(live.get() + bytes.signum()));
    } else {
        let _ = LIVE_BYTES.try_with(|live| live.set(live.get() + bytes));
    }
}

// SAFETY: every call goes to the system's allocator with the caller's own arguments; counting touches
// only cells of the thread, which allocate nothing.
#[allow(unsafe_code, reason = "an allocator cannot be written without")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(1, layout.size() as i64);
        // SAFETY: the caller keeps the allocator's contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        count(0, -(layout.size() as i64));
        // SAFETY: the caller keeps the allocator's contract.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const BATCH_SIZE: u64 = 64;
/// Allocations that a second may cost.
const SECOND_MAX: u64 = 100;

async fn next(reports: &mut UnboundedReceiver<Message>) -> Message {
    let message = reports.recv().await.expect("the worker goes on");
    if let Message::Failed(text) | Message::ServerLost(_, text) = &message {
        panic!("{text}");
    }
    message
}

async fn until_done(reports: &mut UnboundedReceiver<Message>) {
    while !matches!(next(reports).await, Message::Done | Message::Connected(_)) {}
}

/// Hears of at least `ops` operations more, and gives how many there were, and in how many seconds.
async fn until_ops(reports: &mut UnboundedReceiver<Message>, ops: u64) -> (u64, u64) {
    let (mut sum, mut seconds) = (0, 0);
    // A stall ends several seconds at once. The histograms of those that still wait would count as growth.
    while sum < ops || !reports.is_empty() {
        if let Message::Second(second) = next(reports).await {
            sum += second.interval.counts.ops();
            seconds += 1;
        }
    }
    (sum, seconds)
}

#[test]
#[ignore = "full tier"]
fn batches_allocate_nothing() {
    let flags = format!(
        "--hosts {} --records 5000 --batch-size {BATCH_SIZE} --tasks 8 --threads 1",
        test_server::start(0, 1)
    );
    let typed = ["batchkv-client"].into_iter().chain(flags.split(' '));
    let config = Config::new(&parse_with_config::<Args>(typed).unwrap().run).unwrap();
    let (report, mut reports) = unbounded_channel();
    let (commander, commands) = unbounded_channel();
    let listening = async {
        until_done(&mut reports).await;
        commander.send(Command::Load).unwrap();
        until_done(&mut reports).await;
        commander.send(Command::Run).unwrap();
        until_ops(&mut reports, 300_000).await;
        let (allocations, live_bytes) = (ALLOCATIONS.get(), LIVE_BYTES.get());
        let (ops, seconds) = until_ops(&mut reports, 1_000_000).await;
        // The open second has the total and the service, and may have reads and updates.
        let histograms = LIVE_HISTOGRAMS.get();
        assert!((2..=4).contains(&histograms), "{histograms} histograms");
        // However many seconds it takes, each has histograms of its own.
        let of_batches = (ALLOCATIONS.get() - allocations).saturating_sub(seconds * SECOND_MAX);
        let per_million = of_batches * 1_000_000 / ops;
        let grown = LIVE_BYTES.get() - live_bytes;
        let batches = ops / BATCH_SIZE;
        assert!(
            per_million < 1_000_000 / BATCH_SIZE / 4,
            "{per_million} allocations for a million operations"
        );
        // Up to 8 bytes per batch are allowed, because a connection's buffers grow when they hold more than ever before.
        assert!(
            grown < 8 * batches as i64,
            "{grown} bytes more after {batches} batches"
        );
        commander.send(Command::Stop).unwrap();
        until_done(&mut reports).await;
        commander.send(Command::Finish).unwrap();
    };
    let registry = Arc::new(ServerRegistry::new(&config.hosts));
    let working = work(&config, 1, 0, (None, &registry), report, commands);
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.unwrap(), async {
        tokio::join!(working, listening)
    });
}

#[test]
fn a_worker_that_panics_is_not_waited_for() {
    let (report, mut reports) = unbounded_channel();
    let told = PanicNotifier(report, 3);
    let worker = thread::spawn(move || {
        let _told = told;
        panic!("as a test wants it");
    });
    assert!(worker.join().is_err());
    let message = reports.try_recv().unwrap();
    assert!(matches!(message, Message::Failed(text) if text.contains("Worker 3 panicked")));
}
