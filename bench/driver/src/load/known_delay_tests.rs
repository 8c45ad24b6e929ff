//! A worker's tasks measure stores whose delays are known, on a simulated clock.
//!
//! That clock ticks in milliseconds, so the delays are long.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use batchkv_cli::parse_with_config;
use batchkv_client::internal::session::Session;
use batchkv_protocol::{
    Answer, AnswerWriter, Operation, Position, ReceiveBuffer, RequestFrame, SendBuffer,
};
use batchkv_report::measurement::latency::{Latencies, LatencyPart};
use batchkv_workload::Kind;
use tokio::runtime;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{JoinSet, LocalSet, spawn_local};
use tokio::time::{pause, sleep, timeout};

use super::connections::WorkerConnections;
use super::interval::Interval;
use super::precise_timer::PreciseTimer;
use super::report::Message;
use super::request::Request;
use super::server_registry::ServerRegistry;
use super::task_set::TaskSet;
use super::test_server;
use super::worker::Worker;
use super::worker_stats::Stage;
use crate::clock;
use crate::command::args::Args;
use crate::command::config::Config;

const DELAY: Duration = Duration::from_millis(100);
const STALL: Duration = Duration::from_millis(800);
const STALL_PERIOD: Duration = Duration::from_secs(3);
const WARM_UP: Duration = Duration::from_secs(3);
const SECS: u64 = 12;

#[derive(Debug, Clone, Copy)]
enum Delays {
    Constant,
    OneInAHundredSlow,
    SlowWrites,
    Stalls,
}

struct FakeStore {
    delays: Delays,
    began: Instant,
    requests: u64,
    /// Its own measurement after the warm-up.
    latencies: Latencies,
}

impl FakeStore {
    fn delay(&mut self, answers: &Answers) -> Duration {
        self.requests += 1;
        let age = clock::now() - self.began;
        let in_period = Duration::from_nanos((age.as_nanos() % STALL_PERIOD.as_nanos()) as u64);
        let delay = match self.delays {
            Delays::OneInAHundredSlow if self.requests.is_multiple_of(100) => 5 * DELAY,
            Delays::SlowWrites if answers.has_write => 3 * DELAY,
            Delays::Stalls => DELAY + STALL.saturating_sub(in_period),
            _ => DELAY,
        };
        if age >= WARM_UP {
            self.latencies
                .record(LatencyPart::Total, delay, answers.count);
        }
        delay
    }
}

#[derive(Default)]
struct Answers {
    bytes: SendBuffer,
    count: u64,
    has_write: bool,
}

/// Answers a request of one frame as an empty store does.
fn answer(body: &[u8]) -> Answers {
    let mut answers = Answers::default();
    let request = RequestFrame::parse(body).unwrap();
    assert!(request.last);
    let mut cursor = request.cursor();
    let mut writer = AnswerWriter::begin(&mut answers.bytes, request.id);
    let mut group = 0;
    while cursor.next_group(body).unwrap().is_some() {
        let mut operation = 0;
        while let Some(asked) = cursor.next_operation(body).unwrap() {
            let is_write = matches!(asked, Operation::Put { .. });
            let answer = if is_write {
                Answer::Stored
            } else {
                Answer::Missing
            };
            assert!(writer.answer(Position { group, operation }, answer));
            answers.has_write |= is_write;
            answers.count += 1;
            operation += 1;
        }
        group += 1;
    }
    writer.finish(true);
    answers
}

fn received(sent: &SendBuffer) -> ReceiveBuffer {
    let mut buffer = ReceiveBuffer::default();
    let mut bytes = sent.pending();
    while !bytes.is_empty() {
        buffer.fill_from(&mut bytes);
    }
    buffer
}

async fn serve(store: Rc<RefCell<FakeStore>>, request: Request) {
    let mut session = Session::new(0);
    session.enqueue(request);
    let mut sent = SendBuffer::default();
    session.produce(&mut sent, 1);
    let answers = answer(received(&sent).body().unwrap().unwrap());
    let delay = store.borrow_mut().delay(&answers);
    sleep(delay).await;
    session.feed(&mut received(&answers.bytes)).unwrap();
}

/// Runs the tasks through a warm-up and a window, and returns the sum of the window.
async fn run_worker(config: Config, links: WorkerConnections) -> Interval {
    let (report, mut reports) = unbounded_channel();
    let routes = Arc::clone(&links.routes);
    let mut worker = Worker::new(
        &config,
        1,
        0,
        routes,
        Box::new(Default::default),
        None,
        report,
    );
    // This timer never runs, so the runtime's own wakes the tasks.
    worker.timer = config.offer.map(|_| Rc::new(PreciseTimer::new().unwrap()));
    let worker = Rc::new(worker);
    let mut tasks = TaskSet::new(config, Rc::clone(&worker), Rc::new(links));
    tasks.warm_up();
    worker
        .stats
        .borrow_mut()
        .measure(clock::now() + WARM_UP, SECS);
    let ended = timeout(Duration::from_secs(10 * SECS), tasks.running.join_all());
    ended.await.expect("every request is answered");
    let mut sum = worker.stats.borrow_mut().take_rest();
    while let Ok(Message::Second(second)) = reports.try_recv() {
        if second.stage == Stage::Measured {
            second.add_to(&mut sum);
        }
    }
    sum
}

/// Returns the driver's measurement and the store's.
fn measure(delays: Delays, servers: u32, flags: &str) -> (Interval, Latencies) {
    // These servers only greet.
    let hosts = Vec::from_iter((0..servers).map(|index| test_server::start(index, servers)));
    let line = format!(
        "batchkv-client --hosts {} --records 1000 --chooser uniform --threads 1 {flags}",
        hosts.join(",")
    );
    let args = parse_with_config::<Args>(line.split(' ')).unwrap();
    let config = Config::new(&args.run).unwrap();
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.unwrap(), async {
        let registry = Arc::new(ServerRegistry::new(&hosts));
        let links = WorkerConnections::connect(&config, 1, 0, &registry, &mut JoinSet::new()).await;
        let mut links = links.unwrap();
        pause();
        // From here on the clock stands on a tick.
        sleep(DELAY).await;
        let store = Rc::new(RefCell::new(FakeStore {
            delays,
            began: clock::now(),
            requests: 0,
            latencies: Latencies::default(),
        }));
        let served = Rc::clone(&store);
        links.detour = Some(Box::new(move |request| {
            drop(spawn_local(serve(Rc::clone(&served), request)))
        }));
        let measured = run_worker(config, links).await;
        (measured, store.borrow().latencies.clone())
    })
}

fn percentile(latencies: &Latencies, share: f64) -> Duration {
    Duration::from_nanos(latencies.of(LatencyPart::Total).value_at_quantile(share))
}

#[track_caller]
fn assert_near(found: Duration, expected: Duration, case: &str) {
    let ratio = found.div_duration_f64(expected);
    assert!(
        (0.9..1.1).contains(&ratio),
        "{case}: {found:?} instead of {expected:?}"
    );
}

#[test]
#[ignore = "full tier"]
fn percentiles_are_those_that_the_store_measures() {
    for delays in [
        Delays::Constant,
        Delays::OneInAHundredSlow,
        Delays::SlowWrites,
    ] {
        for (servers, flags) in [
            (1, "--tasks 1 --batch-size 1"),
            (1, "--tasks 8 --batch-size 4"),
            (1, "--tasks 2 --batch-size 4 --window 3"),
            (2, "--tasks 3 --batch-size 1"),
            (1, "--in-flight 1"),
            (1, "--rate 20"),
            (1, "--rate 1000"),
            (1, "--rate 1000 --tasks 1"),
            (1, "--rate 1000 --connections 4"),
            (2, "--rate 200 --arrivals poisson"),
        ] {
            let case = format!("{delays:?}, {servers} servers, {flags}");
            let (measured, own) = measure(delays, servers, flags);
            // The p99 itself lies on the step of one request in a hundred.
            for share in [0.5, 0.98, 0.998] {
                assert_near(
                    percentile(&measured.latencies, share),
                    percentile(&own, share),
                    &case,
                );
            }
            let total = measured.latencies.of(LatencyPart::Total);
            let sum = Duration::from_nanos(total.len() * total.mean() as u64);
            assert_near(
                Duration::from_nanos(measured.progress_nanos as u64),
                sum,
                &case,
            );
        }
    }
}

#[test]
fn each_kind_of_operation_has_its_own_latency() {
    for flags in ["--tasks 8 --batch-size 1", "--rate 100 --batch-size 1"] {
        let (measured, _) = measure(Delays::SlowWrites, 1, flags);
        let mut operations = 0;
        for (kind, delay) in [(Kind::Read, DELAY), (Kind::Update, 3 * DELAY)] {
            let totals = measured.latencies.of_kind(kind).unwrap();
            operations += totals.len();
            assert_near(Duration::from_nanos(totals.min()), delay, flags);
            assert_near(Duration::from_nanos(totals.max()), delay, flags);
        }
        assert_eq!(operations, measured.latencies.of(LatencyPart::Total).len());
    }
}

#[test]
fn a_read_of_a_cache_ends_with_its_fill() {
    for flags in ["--tasks 2 --batch-size 1", "--rate 2"] {
        let (measured, _) = measure(
            Delays::SlowWrites,
            1,
            &format!("{flags} --cache --workload C"),
        );
        let reads = measured.latencies.of_kind(Kind::Read).unwrap();
        assert_near(Duration::from_nanos(reads.min()), 4 * DELAY, flags);
        assert_near(Duration::from_nanos(reads.max()), 4 * DELAY, flags);
        assert!(measured.latencies.of_kind(Kind::Update).is_none());
    }
}

#[test]
fn an_open_loop_shows_stalls_as_their_schedule_implies() {
    for flags in ["--rate 50", "--rate 1000 --arrivals poisson"] {
        let (measured, _) = measure(Delays::Stalls, 1, flags);
        assert_near(percentile(&measured.latencies, 0.5), DELAY, flags);
        assert_near(
            percentile(&measured.latencies, 0.99),
            DELAY + STALL - STALL_PERIOD / 100,
            flags,
        );
    }
}

#[test]
fn waits_of_callers_count() {
    for flags in [
        "--rate 2 --linger 100",
        "--in-flight 2 --tasks 1 --batch-size 1",
    ] {
        let (measured, _) = measure(Delays::Constant, 1, flags);
        assert_near(percentile(&measured.latencies, 0.5), 2 * DELAY, flags);
    }
}

#[test]
fn only_a_busy_connection_lets_a_batch_fill() {
    for (flags, is_busy) in [("--rate 5", false), ("--rate 1000", true)] {
        let (measured, _) = measure(Delays::Constant, 1, flags);
        assert_eq!(
            measured.latencies.of(LatencyPart::Fill).max() > 0,
            is_busy,
            "{flags}"
        );
    }
}
