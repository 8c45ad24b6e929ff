//! A worker's thread: makes its connections, and does what the main thread commands.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use batchkv_client::error::ConnectError;
use batchkv_report::measurement::counts::Account;
use batchkv_workload::{Kind, LoadOrder, Presence};
use tokio::runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{interval, sleep_until};

use crate::clock::never;
use crate::command::config::{Config, SCANS_NEED};
use crate::command::consistency_levels::ConsistencyLevels;
use crate::load::connections::WorkerConnections;
use crate::load::extent::Extent;
use crate::load::leftovers;
use crate::load::pacing::{Open, Pacing};
use crate::load::precise_timer::PreciseTimer;
use crate::load::report::{Message, WorkerTotals};
use crate::load::schedule::Schedule;
use crate::load::server_registry::ServerRegistry;
use crate::load::source::{CLOSING_TASKS, Source};
use crate::load::step::StepKind;
use crate::load::task::Task;
use crate::load::worker::Worker;
use crate::load::worker_stats::Stage;

/// Names of the workers' threads begin with this.
pub(crate) const WORKER_NAME: &str = "worker-";
/// Records that a client reads back, unless it is to audit all.
const READ_BACK_MAX: usize = 1 << 16;
/// Time for the servers to give all connections' counters, also on a machine that hardly runs them. One that has stopped is
/// given up sooner, by the silence of its connections.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(25);

/// How often a worker reports its last answer. The main thread waits as long as answers arrive.
const PROGRESS_TIME: Duration = Duration::from_millis(500);

/// What the main thread asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Command {
    /// Before the load: the client has this many tasks from now on.
    SetTasks(u32),
    /// Put the worker's share of the records, set its share of the counters to 0, and look for leftovers.
    Load,
    /// Begin the workload, as warm-up.
    Run,
    /// Measure from this instant on, for so many seconds; then stop.
    Measure(Instant, u64),
    /// In a run by count, after the warm-up is done: send the operations from this instant on.
    Count(Instant),
    /// All workers have done their operations: hand over the open second, and stop.
    EndCount,
    /// Read back what was written.
    ReadBack,
    /// Send one round of the closing batches, of which histories are recorded.
    Close { round: u64 },
    /// Send nothing more, and let what is under way finish.
    Stop,
    /// Give up what is under way.
    Abort,
    /// Close the connections, compare counts, end.
    Finish,
}

/// Starts worker `index` and gives the way to command it; all workers share `presence`. It reports what it does, ends after
/// [`Command::Finish`] or when its commander is gone.
///
/// # Errors
/// When the system gives no thread, or no runtime for it.
pub(crate) fn start(
    config: Arc<Config>,
    run: u64,
    index: usize,
    (presence, registry): (Option<Arc<Presence>>, Arc<ServerRegistry>),
    report: UnboundedSender<Message>,
) -> io::Result<UnboundedSender<Command>> {
    let (commander, commands) = unbounded_channel();
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let told = PanicNotifier(report.clone(), index);
    let body = move || {
        let _told = told;
        let shared = (presence, &registry);
        let work = work(&config, run, index, shared, report, commands);
        LocalSet::new().block_on(&runtime, work);
    };
    let name = format!("{WORKER_NAME}{index}");
    thread::Builder::new().name(name).spawn(body)?;
    Ok(commander)
}

/// Tells the main thread when the worker's thread ends by a panic: it waits for the worker else.
struct PanicNotifier(UnboundedSender<Message>, usize);

impl Drop for PanicNotifier {
    fn drop(&mut self) {
        if thread::panicking() {
            let index = self.1;
            let text = format!("Worker {index} panicked, see the message above; please report it.");
            let _ = self.0.send(Message::Failed(text));
        }
    }
}

async fn work(
    config: &Config,
    run: u64,
    index: usize,
    (presence, registry): (Option<Arc<Presence>>, &Arc<ServerRegistry>),
    report: UnboundedSender<Message>,
    commands: UnboundedReceiver<Command>,
) {
    let mut pumps = JoinSet::new();
    let links = match WorkerConnections::connect(config, run, index, registry, &mut pumps).await {
        Ok(links) => Rc::new(links),
        Err(error) => {
            let text = error.to_string();
            let message = match error {
                ConnectError::Order { .. } | ConnectError::Maps { .. } => Message::WrongHosts(text),
                _ => Message::Failed(text),
            };
            let _ = report.send(message);
            return;
        }
    };
    let meter = Rc::clone(&links);
    let traffic = Box::new(move || meter.traffic());
    let routes = Arc::clone(&links.routes);
    let mut worker = Worker::new(config, run, index, routes, traffic, presence, report);
    worker.cluster = links.cluster.clone();
    if let Some(fault) = misfit(config, &links) {
        return worker.send(Message::WrongHosts(fault.into()));
    }
    if config.offer.is_some() {
        let timer = match PreciseTimer::new() {
            Ok(timer) => Rc::new(timer),
            Err(error) => {
                let text = format!("A worker cannot create a system timer: {error}.");
                return worker.send(Message::Failed(text));
            }
        };
        worker.timer = Some(Rc::clone(&timer));
        pumps.spawn_local(async move { timer.run().await });
    }
    let worker = Rc::new(worker);
    worker.send(Message::Connected(links.count));
    follow_commands(config.clone(), &worker, &links, &mut pumps, commands).await;
}

/// Obeys the main thread until it commands the end, or is gone.
async fn follow_commands(
    mut config: Config,
    worker: &Rc<Worker>,
    links: &Rc<WorkerConnections>,
    pumps: &mut JoinSet<()>,
    mut commands: UnboundedReceiver<Command>,
) {
    let mut tasks = JoinSet::new();
    let mut sources = Vec::new();
    let mut progress = interval(PROGRESS_TIME);
    let report_last_answer = || worker.send(Message::LastAnswer(worker.stats.borrow().last_answer));
    loop {
        let boundary = worker.stats.borrow().boundary();
        let second_over = sleep_until(boundary.unwrap_or_else(never).into());
        tokio::select! {
            command = commands.recv() => match command {
                None => return,
                Some(Command::Finish) => break,
                Some(Command::Abort) => {
                    links.give_up();
                    pumps.abort_all();
                }
                Some(Command::SetTasks(tasks)) => {
                    config.tasks = tasks;
                    config.loading_tasks = tasks;
                }
                Some(command) => obey(command, &config, (worker, links), &mut tasks, &mut sources),
            },
            Some(_) = tasks.join_next() => if tasks.is_empty() {
                report_last_answer();
                worker.send(Message::Done);
            },
            _ = progress.tick() => report_last_answer(),
            () = second_over => worker.close_seconds(Instant::now()),
        }
    }
    let accounts = links.settle(worker, SETTLE_TIME).await;
    links.give_up();
    let totals = totals(worker, accounts);
    worker.send(Message::Finished(Box::new(totals)));
}

/// What the run asks for that its servers do not have.
fn misfit(config: &Config, links: &WorkerConnections) -> Option<&'static str> {
    let has = |kind| config.spec.mix().share(kind) > 0.0;
    match &links.cluster {
        _ if has(Kind::Scan) && !links.can_scan => Some(SCANS_NEED),
        _ if config.spec.needs_updates() && !links.has_updates => Some(
            "a server is too old for --ttl, incr, cas and F-atomic; upgrade all servers, or leave these out",
        ),
        Some(cluster) if has(Kind::ReadModifyWrite) && !cluster.has_room() => Some(
            "a cluster takes get and put of a read-modify-write in one group of at most 16 KiB; allowed are shorter \
             --value-bytes",
        ),
        None if config.levels != ConsistencyLevels::default() => {
            Some("these servers are in no cluster, and --ack and --reads need one; leave them out")
        }
        _ => None,
    }
}

/// What the worker's life came to.
fn totals(worker: &Worker, accounts: Vec<(usize, Account)>) -> WorkerTotals {
    worker.settle_ledger();
    let mut stats = worker.stats.borrow_mut();
    let recorder = worker.recorder();
    WorkerTotals {
        cluster: worker.cluster.as_ref().map(|it| it.figures(&accounts)),
        map: worker.routes.live().snapshot(),
        accounts,
        checks: stats.checks,
        increments: *worker.updates.audit.borrow(),
        examples: std::mem::take(&mut stats.examples),
        late: stats.late,
        leftover: stats.leftover,
        written: worker.witness.borrow().written(),
        rest: worker.is_open_loop().then(|| stats.take_rest()),
        recording: recorder.map(|recorder| recorder.borrow_mut().finish()),
    }
}

/// `sources` keeps those of the warm-up, whose inserts that are drawn and not yet sent must not get lost.
fn obey(
    command: Command,
    config: &Config,
    (worker, links): (&Rc<Worker>, &Rc<WorkerConnections>),
    tasks: &mut JoinSet<()>,
    sources: &mut Vec<Source>,
) {
    let index = worker.index();
    let numbers = (index as u32..config.tasks).step_by(config.threads);
    let loaders = (index as u32..config.loading_tasks).step_by(config.threads);
    let mut spawn = |number, source, pacing, extent| {
        let (worker, links) = (Rc::clone(worker), Rc::clone(links));
        let task = Task::new(
            config,
            Rc::clone(&worker),
            links,
            number,
            source,
            pacing,
            extent,
        );
        tasks.spawn_local(async move {
            if let Command::Count(start) = command {
                wait_for_window(&worker, start).await;
            }
            task.run().await;
        });
    };
    match command {
        Command::Load => {
            worker.begin(Stage::Load);
            let sought = Source::gets(StepKind::LeftoverGet, leftovers::sought(config, index));
            spawn(index as u32, sought, Pacing::Closed, Extent::Unlimited);
            let order = LoadOrder::new(config.spec.records(), config.share(index));
            let records = config
                .load
                .then(|| Source::Load(Rc::new(RefCell::new(order))));
            for source in records
                .into_iter()
                .chain(counters(config, index, StepKind::Load))
            {
                for number in loaders.clone() {
                    spawn(number, source.clone(), Pacing::Closed, Extent::Unlimited);
                }
            }
        }
        Command::Run => {
            worker.begin(Stage::WarmUp);
            let begin = Instant::now();
            if let Some(lifetime) = &worker.updates.lifetime {
                lifetime.loaded_by.set(config.load.then_some(begin));
            }
            let warm = Extent::Until(begin + Duration::from_secs(config.warmup_secs));
            let extent = config.operations.map_or(Extent::Unlimited, |_| warm);
            for number in numbers {
                let source = Source::warm_up(worker, number);
                sources.push(source.clone());
                spawn(
                    number,
                    source,
                    pacing(config, number, begin),
                    extent.clone(),
                );
            }
        }
        Command::Count(start) => {
            worker
                .stats
                .borrow_mut()
                .measure(start, config.measured_secs);
            // The tasks of an open loop share theirs: else the rate would fall as one after the other ends.
            let shared =
                Extent::operations(numbers.clone().map(|it| config.operations_of(it)).sum());
            for (number, source) in numbers.zip(sources.drain(..)) {
                let own = Extent::operations(config.operations_of(number));
                let extent = config.offer.map_or(own, |_| shared.clone());
                spawn(number, source, pacing(config, number, start), extent);
            }
        }
        Command::EndCount => end_count(worker),
        Command::ReadBack => {
            let records = worker.begin_reading_back(READ_BACK_MAX / config.threads);
            let records = Source::gets(StepKind::Get, records);
            for source in [records]
                .into_iter()
                .chain(counters(config, index, StepKind::CounterGet))
            {
                for number in loaders.clone() {
                    spawn(number, source.clone(), Pacing::Closed, Extent::Unlimited);
                }
            }
        }
        Command::Close { round } => {
            worker.begin_closing();
            for number in (index as u32..).step_by(config.threads).take(CLOSING_TASKS) {
                spawn(
                    number,
                    Source::closing(worker, number, round),
                    Pacing::Closed,
                    Extent::Unlimited,
                );
            }
        }
        Command::Measure(start, secs) => {
            worker.stats.borrow_mut().measure(start, secs);
        }
        Command::Stop => worker.stop(),
        Command::SetTasks(_) | Command::Abort | Command::Finish => {
            unreachable!("the caller obeys these itself")
        }
    }
}

/// A step of this kind on each counter in the share of worker `index`; `None` without increments.
fn counters(config: &Config, index: usize, kind: StepKind) -> Option<Source> {
    let counters = Some(config.spec.counters()).filter(|it| *it > 0)?;
    let order = LoadOrder::new(counters, config.share(index));
    Some(Source::Counters(kind, Rc::new(RefCell::new(order))))
}

async fn wait_for_window(worker: &Worker, start: Instant) {
    // A timer takes up to a millisecond, also if it is due.
    if Instant::now() < start {
        sleep_until(start.into()).await;
    }
    worker.close_seconds(Instant::now());
}

fn end_count(worker: &Worker) {
    worker.close_seconds(Instant::now());
    let boundary = worker.stats.borrow().boundary();
    if let Some(boundary) = boundary {
        worker.close_seconds(boundary);
    }
    worker.stop();
}

/// How task `number` begins operations from `begin` on.
fn pacing(config: &Config, number: u32, begin: Instant) -> Pacing {
    let Some(offer) = &config.offer else {
        return Pacing::Closed;
    };
    let (seed, client) = (config.seed, config.member.client);
    let schedule = Schedule::new(offer, number, config.tasks, seed, client);
    Pacing::Open(Open::new(schedule, begin, offer.linger))
}

#[cfg(test)]
#[path = "control_tests.rs"]
mod tests;
