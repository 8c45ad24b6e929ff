//! A worker's thread: makes its connections, and does what the main thread commands.

use std::io;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use batchkv_client::error::{ConnectError, Loss};
use batchkv_report::measurement::counts::Account;
use batchkv_workload::{Kind, Presence};
use tokio::runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{interval, sleep_until};

use crate::clock::{self, never};
use crate::command::config::{Config, SCANS_NEED};
use crate::command::config_error::{ConfigError, wrong};
use crate::command::consistency_levels::ConsistencyLevels;
use crate::load::connections::WorkerConnections;
use crate::load::precise_timer::PreciseTimer;
use crate::load::report::{Message, WorkerTotals};
use crate::load::server_registry::ServerRegistry;
use crate::load::task_set::TaskSet;
use crate::load::worker::Worker;

/// Names of the workers' threads begin with this.
pub(crate) const WORKER_NAME: &str = "worker-";
/// Time for the servers to give all connections' counters, also on a machine that hardly runs them. One that has stopped is
/// given up sooner, by the silence of its connections.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(25);

/// How often a worker reports its progress. The main thread waits as long as answers arrive.
const PROGRESS_TIME: Duration = Duration::from_millis(500);

/// What the main thread asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Command {
    /// Before the load: the client has this many tasks from now on.
    SetTasks(u32),
    /// Look for values that no benchmark wrote in the worker's share of the records from `first` to below `end`.
    Survey { first: u64, end: u64 },
    /// Insert no record from this one on, because the survey has not read those.
    LimitInserts(u64),
    /// Put the worker's share of the records, reset its share of the counters, and look for leftovers.
    Load,
    /// Send one batch of this size from each task to each server.
    Calibrate(usize),
    /// Before the warm-up: batches have this size from now on, because the store is slow.
    ReduceBatches(usize),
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
                ConnectError::Order { .. } | ConnectError::Maps { .. } => {
                    Message::WrongFlag(ConfigError::hosts(&config.hosts, &text))
                }
                ConnectError::Handshake {
                    address,
                    loss: Loss::Reported(reason),
                } if config.has_targets() => {
                    Message::Failed(format!("{address} cannot be measured: {reason}"))
                }
                ConnectError::TimedOut { address, time, .. } if config.has_targets() => {
                    Message::Failed(format!(
                        "{address} cannot be measured: it did not answer a new connection within {time:?}"
                    ))
                }
                _ => Message::Failed(text),
            };
            let _ = report.send(message);
            return;
        }
    };
    let meter = Rc::clone(&links);
    let has_relays = config.has_targets();
    let traffic = Box::new(move || meter.traffic(has_relays));
    let routes = Arc::clone(&links.routes);
    let mut worker = Worker::new(config, run, index, routes, traffic, presence, report);
    worker.cluster = links.cluster.clone();
    worker.members_in_use.clone_from(&links.members_in_use);
    if let Some(fault) = misfit(config, &links) {
        return worker.send(Message::WrongFlag(fault));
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
    config: Config,
    worker: &Rc<Worker>,
    links: &Rc<WorkerConnections>,
    pumps: &mut JoinSet<()>,
    mut commands: UnboundedReceiver<Command>,
) {
    let mut tasks = TaskSet::new(config, Rc::clone(worker), Rc::clone(links));
    let mut progress = interval(PROGRESS_TIME);
    loop {
        let boundary = worker.stats.borrow().boundary();
        let second_over = sleep_until(boundary.unwrap_or_else(never).into());
        tokio::select! {
            command = commands.recv() => match command {
                None => return,
                Some(Command::SetTasks(count)) => tasks.set_tasks(count),
                Some(Command::Survey { first, end }) => tasks.survey(first..end),
                Some(Command::LimitInserts(end)) => worker.inserts.borrow_mut().limit(end),
                Some(Command::Load) => tasks.load(),
                Some(Command::Calibrate(batch_size)) => tasks.calibrate(batch_size),
                Some(Command::ReduceBatches(batch_size)) => tasks.reduce_batches(batch_size),
                Some(Command::Run) => tasks.warm_up(),
                Some(Command::Measure(start, secs)) => worker.stats.borrow_mut().measure(start, secs),
                Some(Command::Count(start)) => tasks.count(start),
                Some(Command::EndCount) => end_count(worker),
                Some(Command::ReadBack) => tasks.read_back(),
                Some(Command::Close { round }) => tasks.close(round),
                Some(Command::Stop) => worker.stop(),
                Some(Command::Abort) => {
                    links.give_up();
                    pumps.abort_all();
                }
                Some(Command::Finish) => break,
            },
            Some(_) = tasks.running.join_next() => if tasks.running.is_empty() && !tasks.repeat_failed_steps() {
                let found = mem::take(&mut worker.stats.borrow_mut().user_records);
                if found.count > 0 || found.of_benchmark > 0 {
                    worker.send(Message::UserRecords(found));
                }
                report_progress(worker, &tasks);
                worker.send(Message::Done);
            },
            _ = progress.tick() => report_progress(worker, &tasks),
            () = second_over => worker.close_seconds(clock::now()),
        }
    }
    let accounts = links.settle(worker, SETTLE_TIME).await;
    links.give_up();
    let totals = totals(worker, accounts);
    worker.send(Message::Finished(Box::new(totals)));
}

fn report_progress(worker: &Worker, tasks: &TaskSet) {
    worker.send(Message::Progress(tasks.progress()));
    if worker.inserts.borrow().has_reached_limit() {
        let text = "The inserts have reached keys that the client has not checked for other values, and stop there. Use an empty \
                    store, or --overwrite with an unused --key-prefix.";
        worker.send(Message::Failed(text.to_owned()));
    }
}

/// The flag that asks for something that the servers do not have.
fn misfit(config: &Config, links: &WorkerConnections) -> Option<ConfigError> {
    let spec = &config.spec;
    let has = |kind| spec.mix().share(kind) > 0.0;
    if has(Kind::Scan) && !links.can_scan {
        return Some(config.mix_flag.wrong(SCANS_NEED));
    }
    if has(Kind::ReadModifyWrite) && links.cluster.as_ref().is_some_and(|it| !it.fits_a_group()) {
        let reason = "a cluster takes get and put of a read-modify-write in one group of at most 16 KiB; allowed are shorter values";
        return Some(wrong("value-bytes", spec.value_sizes(), reason));
    }
    let levels = config.levels;
    if links.cluster.is_none() && levels != ConsistencyLevels::default() {
        let reason =
            "these servers are in no cluster, and --ack and --reads need one; leave them out";
        if levels.ack != ConsistencyLevels::default().ack {
            return Some(wrong("ack", levels.ack_name(), reason));
        }
        return Some(wrong("reads", levels.reads_name(), reason));
    }
    None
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
        examples: mem::take(&mut stats.examples),
        late: stats.late,
        leftover: stats.leftover,
        written: worker.witness.borrow().written(),
        rest: worker.is_open_loop().then(|| stats.take_rest()),
        faults: worker
            .fault_log
            .as_ref()
            .map(|log| log.borrow().totals.clone()),
        recording: recorder.map(|recorder| recorder.borrow_mut().finish()),
    }
}

fn end_count(worker: &Worker) {
    worker.close_seconds(clock::now());
    let boundary = worker.stats.borrow().boundary();
    if let Some(boundary) = boundary {
        worker.close_seconds(boundary);
    }
    worker.stop();
}

#[cfg(test)]
#[path = "control_tests.rs"]
mod tests;
