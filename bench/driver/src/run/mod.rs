//! A measured run, controlled by the main thread: connect, load, warm up, measure, read back.

pub(crate) mod build_results;
pub(crate) mod calibration;
mod closing;
mod connecting;
pub(crate) mod contract;
pub(crate) mod end_signals;
mod eviction_risk;
mod interruption;
mod interval_aggregator;
mod meeting;
mod members;
mod memory_estimate;
pub(crate) mod overwrite_guard;
mod progress;
mod recorded_rows;
mod run_outcome;
mod server_shares;
mod survey_rounds;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use batchkv_report::formats::results::Results;
use batchkv_report::verdict::MISSES_A_CLIENT;
use batchkv_targets::Contents;
use batchkv_telemetry::metrics;
use batchkv_version::{COMMIT, VERSION};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{sleep_until, timeout};

use crate::client_barrier::barrier::{Barrier, BarrierPoint, PeerDeparture};
use crate::clock::{never, unix_secs};
use crate::command::config::{Config, Overwrite};
use crate::command::config_error::ConfigError;
use crate::load::cluster_stats::DEADLINE;
use crate::load::control::{Command, SETTLE_TIME};
use crate::load::report::Message;
use crate::load::survey::UserRecords;
use crate::load::task::CATCH_UP_TIME;
use crate::observation::member_readers::MemberReaders;
use crate::observation::metrics::{Exposition, figures};
use crate::observation::sampling::ResourceSampling;
use crate::run::build_results::results;
use crate::run::end_signals::EndSignals;
use crate::run::interval_aggregator::IntervalAggregator;
use crate::run::progress::{Activity, Progress};
use crate::run::run_outcome::RunOutcome;
use crate::terminal::{counted, grouped, say};

/// The time until all clients have joined; ssh and builds take different times.
const JOIN_TIME: Duration = Duration::from_secs(60);
/// The time without an answer after which the client abandons its requests, once sending has ended.
const DRAIN_TIME: Duration = Duration::from_secs(5);
/// The same for another store, which may be a thousand times slower. Below the time that other clients wait at a barrier.
const TARGET_DRAIN_TIME: Duration = Duration::from_secs(25);
/// The longest time for which a client waits after its window, although answers still arrive.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(600);

/// The terminal shows this many different errors of another store.
const STORE_ERRORS_MAX: usize = 3;

/// If a deadline is noticed this late, the client itself did not run in the meantime.
const STOPPED_TIME: Duration = Duration::from_secs(1);

/// A run that is over, and not judged yet.
pub(crate) struct Measured {
    pub(crate) results: Results,
    /// Whether a user ended it early.
    pub(crate) interrupted: bool,
}

/// Does the run.
///
/// # Errors
/// When the run could not begin: there was no server, no other client, no thread, or no consent to overwrite.
/// Later failures are part of the results.
pub(crate) async fn run(config: Config) -> anyhow::Result<Measured> {
    let mut config = config;
    let mut signals = EndSignals::new().context("cannot wait for signals")?;
    let agreement = config.agreement();
    let address = config.barrier.as_deref();
    let join = Barrier::join(
        config.position,
        address,
        &agreement,
        JOIN_TIME,
        &config.access,
    );
    let (barrier, id) = tokio::select! {
        joined = join => joined?,
        () = signals.next() => bail!("interrupted before the run began"),
    };
    // These two depend on the run's id, which is unknown before the clients meet.
    config.draw_seed(id);
    config.draw_watch_list(id);
    let config = Arc::new(config);
    let mut run = Run::new(Arc::clone(&config), id, signals, barrier);
    run.check_targets().await?;
    let metrics = bind_metrics(&config).await?;
    if let Some(listener) = metrics {
        let has_tls = config.access.certificate_end().is_some();
        let scheme = if has_tls { "https" } else { "http" };
        say(format_args!(
            "metrics {scheme}://{}/metrics",
            listener.local_addr()?
        ));
        let exposition = Arc::clone(&run.exposition);
        let figures = move || figures(&exposition);
        let access = config.access.clone();
        let served = metrics::serve(listener, Arc::new(figures), None, access, VERSION, COMMIT);
        tokio::spawn(served);
    }
    run.guard_evicting_redis().await?;
    if let Err(error) = run.connect().await {
        run.explain_trouble().await;
        return Err(error);
    }
    run.check_memory()?;
    if config.started_store.is_some() {
        run.await_clients().await?;
    }
    run.guard_user_records().await?;
    run.fit_default_load();
    let sampling = ResourceSampling::start(&run.outcome.roster.addresses());
    say(run.config.load_text());
    let window_start = run.stages().await;
    run.finish(window_start, sampling).await
}

async fn bind_metrics(config: &Config) -> anyhow::Result<Option<TcpListener>> {
    let Some(address) = config.metrics_listen else {
        return Ok(None);
    };
    let listener = TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("cannot listen on {address} for metrics"))?;
    Ok(Some(listener))
}

struct Run {
    config: Arc<Config>,
    workers: Vec<UnboundedSender<Command>>,
    reports: UnboundedReceiver<Message>,
    /// Keeps `reports` open until the first workers start. A closed channel would end each wait for an event at once.
    no_workers: Option<UnboundedSender<Message>>,
    signals: EndSignals,
    /// One without other clients once this client takes no further part in the barriers.
    barrier: Barrier,
    intervals: IntervalAggregator,
    exposition: Arc<Mutex<Exposition>>,
    /// The number of workers that have finished the current step.
    done: usize,
    /// The first flag that does not fit the servers.
    wrong_flag: Option<ConfigError>,
    user_records: UserRecords,
    /// What a running store held before the workers connected.
    early_contents: Option<Contents>,
    /// The user has given up the store's records, by `--overwrite` or at the terminal.
    has_consent: bool,
    /// The client has abandoned its requests. Later failures follow from that.
    has_aborted: bool,
    /// The time at which an interrupted client abandons its unanswered requests.
    abandon_at: Option<Instant>,
    /// Each worker reports a lost server, with the error of its own connection. The first report is enough.
    lost_servers: HashSet<usize>,
    /// The latest answer that a worker has reported.
    last_answer: Instant,
    progress: Progress,
    /// The errors of another store that the terminal has shown.
    store_errors: HashSet<String>,
    /// Whether a stall has led to a check of the contract, and whether a breach has explained the run's trouble.
    has_stalled: bool,
    has_diagnosis: bool,
    /// How often this client has tried a store's contract.
    diagnoses: usize,
    member_readers: Option<MemberReaders>,
    outcome: RunOutcome,
}

impl Run {
    /// A run without workers.
    fn new(config: Arc<Config>, id: u64, signals: EndSignals, barrier: Barrier) -> Self {
        let (no_workers, reports) = unbounded_channel();
        Self {
            workers: Vec::new(),
            reports,
            no_workers: Some(no_workers),
            signals,
            barrier,
            intervals: IntervalAggregator::of(&config),
            exposition: Arc::default(),
            done: 0,
            wrong_flag: None,
            user_records: UserRecords::default(),
            early_contents: None,
            has_consent: config.overwrite == Overwrite::Always,
            has_aborted: false,
            abandon_at: None,
            lost_servers: HashSet::new(),
            last_answer: Instant::now(),
            progress: Progress::new(Instant::now()),
            store_errors: HashSet::new(),
            has_stalled: false,
            has_diagnosis: false,
            diagnoses: 0,
            member_readers: None,
            outcome: RunOutcome {
                run: id,
                ..RunOutcome::default()
            },
            config,
        }
    }

    /// Does the load, the warm-up and the window; returns the window's start.
    async fn stages(&mut self) -> Option<Instant> {
        if !self.config.cache && !self.is_ending() {
            let begin = Instant::now();
            self.progress.begin(Activity::Load, Instant::now());
            self.command(Command::Load);
            self.all_done(None).await;
            if self.config.load && !self.is_ending() {
                let records = grouped(self.config.spec.records());
                let secs = begin.elapsed().as_secs_f64();
                say(format_args!(
                    "loaded {records} records (all clients together) in {secs:.2} s"
                ));
            }
        }
        self.meet(BarrierPoint::LOADED).await?;
        if self.config.has_calibration {
            self.calibrate().await;
            if self.is_ending() {
                return None;
            }
        }
        self.progress.begin(Activity::Workload, Instant::now());
        self.command(Command::Run);
        self.start_member_readers();
        let warm = Instant::now() + Duration::from_secs(self.config.warmup_secs);
        self.wait_until(warm).await;
        if self.config.operations.is_some() {
            self.progress.begin(Activity::Draining, Instant::now());
            self.all_done(Some(warm + self.drain_time())).await;
            self.progress.begin(Activity::Workload, Instant::now());
        }
        let Some(start) = self.meet(BarrierPoint::WARMED_UP).await else {
            self.command(Command::Stop);
            self.all_done(Some(Instant::now() + self.drain_time()))
                .await;
            return None;
        };
        // A client that comes too late measures other seconds than the others, and the verdict reports it.
        let start = start.max(Instant::now());
        if let Some(faults) = &self.config.faults {
            faults.begin(start);
        }
        match self.config.operations {
            Some(operations) => self.measure_by_count(start, operations).await,
            None => self.measure_by_time(start).await,
        }
        self.await_recovery().await;
        self.stop_member_readers().await;
        self.look(false).await;
        self.read_back().await;
        self.meet(BarrierPoint::READ_BACK).await;
        if self.config.watch_list.is_some() {
            self.closing().await;
        } else {
            self.short_closing().await;
        }
        if self.config.has_targets() && !self.is_ending() {
            self.outcome.snapshots.look_at_totals().await;
        }
        Some(start)
    }

    async fn measure_by_time(&mut self, start: Instant) {
        let secs = self.config.measured_secs;
        self.command(Command::Measure(start, secs));
        let end = start + Duration::from_secs(secs);
        self.wait_until(start).await;
        // The launcher measures the time of a run's events from this line.
        say(format_args!("measuring for {secs} s"));
        self.look(true).await;
        self.outcome.snapshots.start_delay_samples(&self.config);
        self.wait_until(end).await;
        self.look(true).await;
        self.progress.begin(Activity::Draining, Instant::now());
        self.window_done(end).await;
        self.meet(BarrierPoint::STOPPED).await;
    }

    async fn measure_by_count(&mut self, start: Instant, operations: u64) {
        let longest = Duration::from_secs(self.config.measured_secs);
        self.command(Command::Count(start));
        self.wait_until(start).await;
        say(format_args!(
            "measuring for {}",
            counted(operations as usize, "operation")
        ));
        self.look(true).await;
        self.outcome.snapshots.start_delay_samples(&self.config);
        self.window_done(start + longest).await;
        if !self.is_ending() {
            let length = self
                .last_answer
                .saturating_duration_since(start)
                .min(longest);
            // Rounded up, so that the last answer lies in the window.
            self.intervals.counted_secs =
                Some(length.as_nanos().div_ceil(1000).max(1) as f64 / 1e6);
            self.command(Command::EndCount);
        }
        self.look(true).await;
        self.meet(BarrierPoint::COUNTED).await;
    }

    /// Waits for the last answers of a window that is over by `end`.
    async fn window_done(&mut self, end: Instant) {
        // An open loop still sends the arrivals of the window, and drops those that it cannot send in time.
        let catch_up = self
            .config
            .offer
            .map(|offer| offer.linger.unwrap_or_default() + CATCH_UP_TIME);
        let sent = end + catch_up.unwrap_or_default();
        self.all_done(Some(sent + self.drain_time())).await;
    }

    /// The time for unanswered requests when sending ends. For a cluster it includes the groups' deadline.
    fn drain_time(&self) -> Duration {
        if self.outcome.roster.is_of_cluster() {
            DRAIN_TIME + DEADLINE
        } else if self.config.has_targets() {
            TARGET_DRAIN_TIME
        } else {
            DRAIN_TIME
        }
    }

    fn is_ending(&self) -> bool {
        self.outcome.interrupted || !self.outcome.failures.is_empty()
    }

    fn command(&mut self, command: Command) {
        self.done = 0;
        self.broadcast(command);
    }

    fn broadcast(&self, command: Command) {
        for worker in &self.workers {
            // A worker that has ended has reported the reason.
            let _ = worker.send(command);
        }
    }

    /// Waits until every worker has finished its step. After `deadline` the client waits only while answers arrive. It also
    /// stops waiting some time after the run began to end early.
    async fn all_done(&mut self, mut deadline: Option<Instant>) {
        let drain_time = self.drain_time();
        let last_deadline = deadline.map(|due| due + DRAIN_TIME_MAX - drain_time);
        let mut ending = false;
        while self.done < self.workers.len() {
            if self.is_ending() && !ending {
                ending = true;
                self.broadcast(Command::Stop);
                deadline = Some(Instant::now() + drain_time);
            }
            if self.event(deadline).await {
                if !ending {
                    self.explain_stall().await;
                }
                continue;
            }
            if ending {
                break;
            }
            if deadline.is_some_and(|due| due.elapsed() > STOPPED_TIME) {
                // The client itself did not run, so answers that arrived in the meantime are not late.
                deadline = Some(Instant::now() + drain_time);
                continue;
            }
            if self.last_answer.elapsed() >= drain_time {
                self.outcome.has_store_failed = true;
                self.abort(self.lack_of_answers(drain_time));
            } else if last_deadline.is_some_and(|due| due <= Instant::now()) {
                self.abort(format!(
                    "The load is too deep for these servers and links: answers still came {} s after the end ({}). Use fewer \
                     --tasks, a smaller --batch-size, or --in-flight.",
                    DRAIN_TIME_MAX.as_secs(),
                    self.config.load_text()
                ));
            } else {
                deadline = Some(self.last_answer + drain_time);
                self.barrier.send_heartbeat().await;
            }
        }
    }

    /// The reason for a run that has got no answer for `time`.
    fn lack_of_answers(&self, time: Duration) -> String {
        let targets = &self.config.targets;
        // The workers send nothing during a search for a member, so only that search sees the store's errors.
        let cause = targets.iter().find_map(|target| target.search_failure());
        format!(
            "Requests were unanswered at the end, and no answer came for {} s{}; look at the servers' logs.",
            time.as_secs(),
            cause.map(|cause| format!(": {cause}")).unwrap_or_default()
        )
    }

    /// Fails the run without waiting for more answers.
    fn abort(&mut self, reason: String) {
        self.outcome.failures.push(reason);
        self.abandon_requests();
    }

    fn abandon_requests(&mut self) {
        self.abandon_at = None;
        self.has_aborted = true;
        self.broadcast(Command::Abort);
    }

    /// Waits until `instant`, or until the run ends early.
    async fn wait_until(&mut self, instant: Instant) {
        while !self.is_ending() && self.event(Some(instant)).await {}
    }

    /// Handles one message or signal; `false` at the deadline.
    async fn event(&mut self, deadline: Option<Instant>) -> bool {
        let late = sleep_until(deadline.unwrap_or_else(never).into());
        let abandon = sleep_until(self.abandon_at.unwrap_or_else(never).into());
        tokio::select! {
            parting = self.barrier.gone() => match parting {
                PeerDeparture::ByHand => self.end_by_hand().await,
                PeerDeparture::Gone(who) => {
                    self.barrier = Barrier::default();
                    self.outcome.failures.push(format!(
                        "{MISSES_A_CLIENT} run until the end, but {who} ended early; look at its log."
                    ));
                }
            },
            report = self.reports.recv() => match report {
                Some(message) => self.take(message),
                // The channel is closed because all worker threads have ended.
                None => self.done = self.workers.len(),
            },
            () = self.signals.next(), if !self.outcome.interrupted => self.end_by_hand().await,
            () = abandon => self.abandon_after_interruption(),
            () = late => return false,
        }
        true
    }

    fn exposition(&self) -> MutexGuard<'_, Exposition> {
        self.exposition
            .lock()
            .expect("no thread panics while it holds the exposition")
    }

    fn take(&mut self, message: Message) {
        match message {
            Message::Connected(connections) => {
                self.exposition().connections += connections as u64;
                self.done += 1;
            }
            Message::Progress(report) => {
                self.last_answer = self.last_answer.max(report.last_answer);
                if let Some(line) = self.progress.take(&self.config, report, Instant::now()) {
                    say(line);
                }
            }
            Message::StoreError(reason) => {
                if self.store_errors.len() < STORE_ERRORS_MAX
                    && self.store_errors.insert(reason.clone())
                {
                    say(format_args!("warning: an operation has failed: {reason}"));
                }
            }
            Message::Done => self.done += 1,
            Message::Second(closed) => {
                if self.config.metrics_listen.is_some() {
                    closed.add_to(&mut self.exposition().sum);
                }
                if let Some(line) = self.intervals.add(&closed) {
                    say(line);
                }
                closed.recycle();
            }
            Message::UserRecords(found) => self.user_records.merge(found),
            Message::WrongFlag(error) => {
                self.outcome.failures.push(error.to_string());
                self.wrong_flag.get_or_insert(error);
            }
            Message::Failed(_) | Message::Unreadable(_) | Message::ServerLost(..)
                if self.has_aborted => {}
            Message::ServerLost(server, text) => {
                self.outcome.has_store_failed = true;
                if self.lost_servers.insert(server) {
                    self.outcome.failures.push(text);
                }
            }
            Message::Unreadable(text) => {
                // Members may refuse gets during an election.
                self.outcome.has_store_failed |= !self.config.chooses_member();
                self.outcome.failures.push(text);
            }
            // Several workers can report the same failure of one server.
            Message::Failed(text) if self.outcome.failures.contains(&text) => {}
            Message::Failed(text) => self.outcome.failures.push(text),
            Message::Finished(totals) => {
                if let Some(rest) = &totals.rest {
                    self.intervals.add_rest(rest);
                }
                self.outcome.workers.push(*totals);
                self.done += 1;
            }
        }
    }

    /// Closes all connections and builds the results.
    async fn finish(
        mut self,
        window_start: Option<Instant>,
        sampling: ResourceSampling,
    ) -> anyhow::Result<Measured> {
        // From here on the other clients may end at any time.
        self.barrier = Barrier::default();
        self.stop_member_readers().await;
        self.command(Command::Finish);
        let all = self.workers.len();
        let settle = async { while self.outcome.workers.len() < all && self.event(None).await {} };
        let limit = SETTLE_TIME + DRAIN_TIME;
        if timeout(limit, settle).await.is_err() {
            self.outcome.failures.push(format!(
                "All worker threads should end within {} s, but {} of {all} did not, so their counts \
                 are missing: this machine gives the program too little CPU time; stop other programs, or \
                 use fewer --connections.",
                limit.as_secs(),
                all - self.outcome.workers.len(),
            ));
        }
        self.diagnose_after_run().await;
        let mut outcome = self.outcome;
        outcome.has_wrong_order = outcome.wrong_order.is_some();
        outcome.has_store_failed |= outcome.has_wrong_order;
        outcome.failures.extend(outcome.wrong_order.take());
        outcome.start_unix_time = window_start.map_or(0.0, unix_secs) + outcome.clock.secs;
        outcome.samples = sampling.finish().await;
        for target in &self.config.targets {
            if !self.config.cache {
                outcome
                    .failures
                    .extend(target.faults(self.config.spec.ttl().is_some()));
            }
            if target.idle_closes() > 0 {
                let closes = counted(target.idle_closes() as usize, "idle connection");
                say(format_args!(
                    "warning: {target} has closed {closes}. The client has connected again, and lost no operation."
                ));
            }
        }
        Ok(Measured {
            results: results(&self.config, &self.intervals, &outcome)?,
            interrupted: outcome.interrupted,
        })
    }
}
