//! A task: asks for operations as its pacing says, fills its buffers, sends what is full or has waited long enough.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use batchkv_report::measurement::latency::LatencyPart;
use batchkv_workload::Kind;
use batchkv_workload::counters::FIRST_RECORD;
use tokio::time::{sleep_until, timeout_at};

use crate::clock;
use crate::command::config::Config;
use crate::load::batch_ramp::BatchRamp;
use crate::load::buffer::{Buffer, FillOutcome, ask_all};
use crate::load::connections::WorkerConnections;
use crate::load::extent::Extent;
use crate::load::inflight_budget::InflightBudget;
use crate::load::inflight_window::InflightWindow;
use crate::load::pacing::{Open, Pacing};
use crate::load::request::{LazyGeneration, Request};
use crate::load::send_spacing::SendSpacing;
use crate::load::source::Source;
use crate::load::step::StepKind;
use crate::load::survey;
use crate::load::wave_queue::WaveQueue;
use crate::load::worker::Worker;

/// Least operations in a request of the load: small batches are for latencies, which nobody measures
/// while loading.
const LOAD_BATCH_SIZE_MIN: usize = 1024;

/// Longest sleep, so that a worker's stop is seen soon.
const IDLE_TIME_MAX: Duration = Duration::from_millis(50);
/// Behind the window's end, and the longest wait for a batch to fill, an open loop has so long to send what
/// arrived in the window.
pub(crate) const CATCH_UP_TIME: Duration = Duration::from_secs(5);
/// An open loop that catches up lets the connections write after full buffers with so many steps.
const YIELD_STEPS: usize = 8192;

/// One task.
pub(super) struct Task {
    worker: Rc<Worker>,
    links: Rc<WorkerConnections>,
    source: Source,
    pacing: Pacing,
    extent: Extent,
    /// One for each destination: a server, or in a cluster the reads or the writes of a partition.
    buffers: Vec<Buffer>,
    /// Most unanswered requests to each destination.
    window: usize,
    /// The same for an open loop's buffers that are not full.
    partial_window: usize,
    /// Present with `--in-flight`, in the warm-up and the window.
    budget: Option<Rc<InflightBudget>>,
    /// Present if requests leave in waves. Each has the number of its connection.
    wave: Option<WaveQueue<(usize, Request)>>,
    /// Steps that make a buffer full.
    full_steps: usize,
    /// Present if `full_steps` follows another store's rate.
    ramp: Option<BatchRamp>,
    /// Some operations are two steps.
    pairs: bool,
    /// Some answers are followed by puts.
    puts_follow: bool,
    /// Operations are drawn when their request is written.
    is_lazy: bool,
    /// When it had last waited for a free slot, at any destination.
    unblocked_at: Instant,
    /// Steps of an open loop's full buffers since the task has yielded.
    unyielded_steps: usize,
}

/// Whether a request's operations can be drawn just before it is written. That needs a closed loop to one server, in which
/// other requests keep the connection busy meanwhile.
fn can_be_lazy(config: &Config, links: &WorkerConnections) -> bool {
    const TASKS_PER_CONNECTION_MIN: usize = 4;
    let has_one_server = config.hosts.len() == 1 && links.cluster.is_none();
    let tasks = config.tasks as usize / config.threads;
    has_one_server && config.offer.is_none() && tasks >= TASKS_PER_CONNECTION_MIN * links.count
}

impl Task {
    /// Task number `task` of the client.
    pub(super) fn new(
        config: &Config,
        worker: Rc<Worker>,
        links: Rc<WorkerConnections>,
        task: u32,
        source: Source,
        pacing: Pacing,
        extent: Extent,
    ) -> Self {
        let pairs = worker.spec.mix().share(Kind::ReadModifyWrite) > 0.0;
        let full_steps = match &source {
            Source::Load(_) | Source::Counters(..) => config.batch_size.max(LOAD_BATCH_SIZE_MIN),
            Source::Mixed(steps) => steps.batch_size,
            // Both halves of a read-modify-write must fit.
            Source::Run { .. } => config.batch_size - usize::from(pairs),
            Source::Gets(StepKind::SurveyGet, _) => survey::batch_size(config),
            Source::Gets(..) => config.batch_size,
        };
        let is_run = matches!(source, Source::Run(_));
        let has_ramp = config.has_targets() && !is_run && !matches!(source, Source::Mixed(_));
        let ramp = has_ramp.then(|| BatchRamp::new(config, &worker, full_steps));
        let share = |operations| Rc::new(InflightBudget::share(operations, task, config.tasks));
        let budget = config.in_flight.filter(|_| is_run).map(share);
        let is_unlimited = budget.is_none() && matches!(extent, Extent::Unlimited);
        let is_lazy = is_run && is_unlimited && can_be_lazy(config, &links);
        // A cluster's partitions are many, and groups short.
        let needs_capacity = links.cluster.is_none() && !is_lazy;
        let capacity_steps = if needs_capacity { full_steps + 1 } else { 0 };
        let is_spaced = is_run && config.offer.is_some_and(|offer| offer.linger.is_none());
        let spacing = is_spaced.then(|| SendSpacing::new(config.partial_window, clock::now()));
        let inflight = |destination| {
            InflightWindow::new(
                destination,
                links.link_of(destination, task),
                budget.clone(),
                spacing,
            )
        };
        let buffer = |destination| Buffer::new(inflight(destination), capacity_steps);
        Self {
            source,
            pacing,
            extent,
            buffers: (0..links.destinations()).map(buffer).collect(),
            window: if is_run {
                config.window
            } else {
                config.loading_window
            },
            partial_window: config.partial_window,
            budget,
            wave: (is_run && config.has_waves).then(|| WaveQueue::new(clock::now())),
            full_steps,
            ramp,
            pairs,
            puts_follow: is_run
                && (config.cache || worker.spec.mix().share(Kind::CompareAndSet) > 0.0),
            is_lazy,
            unblocked_at: clock::now(),
            unyielded_steps: 0,
            worker,
            links,
        }
    }

    /// Goes on until the source or the extent ends or the worker stops, then waits for the last answers.
    pub(super) async fn run(mut self) {
        loop {
            let from = clock::now();
            let filled = self.fill(from);
            let to = clock::now();
            let operations = self.started(from, to);
            if let Some(budget) = &self.budget {
                budget.charge(operations);
            }
            self.extent.charge(operations);
            if self.extent.left(to) == 0 {
                break;
            }
            match filled {
                // Unlike `send_full`, this leaves the partition's writes in their buffer: they need only one group in a wave.
                FillOutcome::Full(destination) if self.wave.is_some() => {
                    self.send(destination, to).await
                }
                FillOutcome::Full(destination) => self.send_full(destination, to).await,
                FillOutcome::Lazy => self.send_lazy(to).await,
                FillOutcome::AllDue => self.idle(to).await,
                FillOutcome::Limited => self.send_partial(to).await,
                FillOutcome::Ended => break,
            }
            if self.worker.is_stopping() || self.limit().is_some_and(|limit| to >= limit) {
                break;
            }
        }
        for destination in 0..self.buffers.len() {
            // What the load or the extent has left.
            if !self.buffers[destination].steps.is_empty() {
                self.send(destination, clock::now()).await;
            }
        }
        self.send_wave();
        self.give_up();
        for buffer in &self.buffers {
            buffer.inflight.wait_for_slot(1).await;
        }
    }

    /// Asks for operations that are due at `now` until a buffer is full.
    fn fill(&mut self, now: Instant) -> FillOutcome {
        let worker = Rc::clone(&self.worker);
        if let Some(ramp) = &mut self.ramp {
            self.full_steps = ramp.steps(worker.stats.borrow().ended, now);
        }
        match &mut self.source {
            Source::Load(order) => {
                let mut records = order.borrow_mut();
                let puts = records.by_ref().map(|record| (StepKind::Load, record));
                ask_all(&worker, &mut self.buffers, self.full_steps, puts)
            }
            Source::Counters(kind, order) => {
                let mut counters = order.borrow_mut();
                let steps = counters.by_ref().map(|it| (*kind, FIRST_RECORD + it));
                ask_all(&worker, &mut self.buffers, self.full_steps, steps)
            }
            Source::Gets(kind, records) => {
                let mut records = records.borrow_mut();
                let gets = records.by_ref().map(|record| (*kind, record));
                ask_all(&worker, &mut self.buffers, self.full_steps, gets)
            }
            Source::Mixed(steps) => ask_all(&worker, &mut self.buffers, self.full_steps, steps),
            Source::Run(_) if self.is_lazy => FillOutcome::Lazy,
            Source::Run(run) => {
                let mut run = run.borrow_mut();
                run.enter_window(&worker);
                let (buffers, full_steps) = (&mut self.buffers[..], self.full_steps);
                let free = self.budget.as_ref().map_or(usize::MAX, |it| it.free());
                let free = free.min(self.extent.left(now));
                match &mut self.pacing {
                    Pacing::Closed => run.fill(&worker, buffers, full_steps, free),
                    Pacing::Open(open) => {
                        run.fill_due(&worker, buffers, full_steps, free, (open, now))
                    }
                }
            }
        }
    }

    /// Accounts for what the buffers have got since the last time: what did not arrive by a schedule was
    /// generated evenly between two instants. Returns the number of operations.
    fn started(&mut self, from: Instant, to: Instant) -> usize {
        if let Pacing::Open(open) = &mut self.pacing {
            let (fresh, ago_nanos) = open.take_fresh(to);
            self.worker.generated(to, fresh.operations, ago_nanos);
            let mut stats = self.worker.stats.borrow_mut();
            stats.arrivals().0.arrived += fresh.of_window;
            return fresh.operations;
        }
        let mut operations = 0;
        let mut started = 0;
        for buffer in &mut self.buffers {
            buffer.start_ahead(&self.worker);
            let fresh = &buffer.steps[buffer.started_steps..];
            let count = match self.pairs {
                true => fresh.iter().filter(|step| step.is_operation()).count(),
                false => fresh.len(),
            };
            // Each operation of `--in-flight` stands for a caller, who also waits for the window.
            if self.budget.is_some() || buffer.inflight.has_slot(self.window) {
                buffer.starts.add(from, to, count);
                started += count;
            } else {
                buffer.ahead += count;
            }
            buffer.started_steps = buffer.steps.len();
            operations += count;
        }
        let ago_nanos = (to - from).as_nanos() * started as u128 / 2;
        self.worker.generated(to, started, ago_nanos);
        operations
    }

    /// Sends what has waited long enough and has a free slot, then waits until there is something to do.
    async fn idle(&mut self, now: Instant) {
        let Pacing::Open(open) = &self.pacing else {
            return;
        };
        let window = self.partial_window;
        // An empty buffer may get the next arrival.
        let first = |buffer: &Buffer| {
            let arrival = buffer.first().or(open.next_arrival())?;
            Some(open.spaced(arrival, buffer.inflight.next_partial()))
        };
        let overdue =
            |buffer: &Buffer| !buffer.steps.is_empty() && open.is_overdue(first(buffer), now);
        let ready = |buffer: &Buffer| overdue(buffer) && buffer.inflight.has_slot(window);
        if let Some(destination) = self.buffers.iter().position(ready) {
            return self.send(destination, now).await;
        }
        let waiting = self.buffers.iter().filter(|buffer| !overdue(buffer));
        let firsts = waiting.filter_map(first);
        let missing = |buffer: &Buffer| self.full_steps - buffer.steps.len();
        let missing_steps = self.buffers.iter().map(missing).min().unwrap_or(0);
        let longest = now + IDLE_TIME_MAX;
        let wake = open.wake(firsts, missing_steps);
        let wake = wake.map_or(longest, |wake| wake.min(longest));
        let mut sleep = pin!(sleep_until(wake.into()));
        let can_send = |cx: &mut Context<'_>| {
            self.buffers.iter().any(|buffer| {
                let inflight = &buffer.inflight;
                if overdue(buffer) {
                    return inflight.poll_slot(window, cx).is_ready();
                }
                // The last answer ends the spacing.
                inflight.next_partial() > Some(now) && inflight.poll_slot(1, cx).is_ready()
            })
        };
        let mut timer = pin!(self.worker.timer(wake));
        poll_fn(|cx| {
            if can_send(cx) || timer.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            sleep.as_mut().poll(cx)
        })
        .await;
    }

    /// When an open loop gives up what it could not send: some time behind the window's end.
    fn limit(&self) -> Option<Instant> {
        let Pacing::Open(open) = &self.pacing else {
            return None;
        };
        let (_, end) = self.worker.span()?;
        Some(end + open.linger() + CATCH_UP_TIME)
    }

    /// Waits for a slot in a window, or for the budget; false when that came too late. What arrives in the meantime
    /// is asked for afterwards, with the times for which it was intended.
    async fn in_time(&self, wait: impl Future<Output = ()>) -> bool {
        match self.limit() {
            Some(limit) => timeout_at(limit.into(), wait).await.is_ok(),
            None => {
                wait.await;
                true
            }
        }
    }

    /// The budget is used up at `now`, so no buffer can grow: sends those whose windows have a free slot, and waits for a request's
    /// end. The other buffers grow while their requests are answered. So do all buffers, until their wave is due.
    async fn send_partial(&mut self, now: Instant) {
        if let (Some(wave), Some(budget)) = (&mut self.wave, &self.budget) {
            let buffered = self.buffers.iter().map(|it| it.steps.len()).sum();
            let departure = wave.departure(now, buffered);
            if now < departure {
                let _refund_or_departure = timeout_at(departure.into(), budget.available()).await;
                return;
            }
        }
        for destination in 0..self.buffers.len() {
            let buffer = &self.buffers[destination];
            if !buffer.steps.is_empty() && buffer.inflight.has_slot(self.window) {
                self.send(destination, now).await;
            }
        }
        self.send_wave();
        // A worker that stops has sent nothing to wait for.
        if let Some(budget) = self.budget.as_ref().filter(|_| !self.worker.is_stopping()) {
            self.in_time(budget.available()).await;
            self.unblocked_at = clock::now();
        }
    }

    /// Sends a buffer that is full at `full`. In a closed loop, which has no longest wait, what was asked for beside it
    /// goes along: else rare writes would fill their buffers for seconds.
    async fn send_full(&mut self, destination: usize, full: Instant) {
        self.send(destination, full).await;
        if self.window > 1 && matches!(self.pacing, Pacing::Open(_)) {
            self.unyielded_steps += self.full_steps;
            if self.unyielded_steps >= YIELD_STEPS {
                self.unyielded_steps = 0;
                tokio::task::yield_now().await;
            }
        }
        if let (Pacing::Closed, Some(beside)) = (&self.pacing, self.links.beside(destination))
            && !self.buffers[beside].steps.is_empty()
        {
            self.send(beside, full).await;
        }
    }

    /// Sends a buffer, in a closed loop full at `full`, once its window has a free slot.
    async fn send(&mut self, destination: usize, full: Instant) {
        if let Some((inflight, ready)) = self.take_slot(destination, full).await {
            let steps = self.buffers[destination].steps.len();
            let link = inflight.link;
            let request = self.request(destination, inflight, ready);
            self.submit(link, request, steps).await;
        }
    }

    /// Sends the only server a request that was asked for at `asked`, and has no operations yet.
    async fn send_lazy(&mut self, asked: Instant) {
        if let Some((inflight, asked)) = self.take_slot(0, asked).await
            && let Source::Run(run) = &self.source
        {
            let lazy = LazyGeneration {
                run: Rc::clone(run),
                full_steps: self.full_steps,
            };
            let link = inflight.link;
            let request = Request::lazy(Rc::clone(&self.worker), inflight, lazy, asked);
            self.submit(link, request, 0).await;
        }
    }

    /// Waits for a slot in a destination's window, and takes it. `None` if it comes too late, or the worker stops.
    /// Also returns when the request was ready: in a closed loop at `full`, unless it was generated ahead.
    async fn take_slot(
        &mut self,
        destination: usize,
        full: Instant,
    ) -> Option<(Rc<InflightWindow>, Instant)> {
        let inflight = Rc::clone(&self.buffers[destination].inflight);
        let must_wait = !inflight.has_slot(self.window);
        if must_wait {
            // The window may be full of requests that wait for their wave.
            self.send_wave();
        }
        if !self.in_time(inflight.wait_for_slot(self.window)).await || self.worker.is_stopping() {
            return None;
        }
        // Meanwhile those for other destinations waited as well.
        self.unblocked_at = self.unblocked_at.max(inflight.unblocked_at());
        let is_ahead = self.buffers[destination].ahead > 0 || self.is_lazy && must_wait;
        let ready = match (&self.pacing, inflight.freed()) {
            (Pacing::Open(open), _) => self.ready(open, destination),
            (Pacing::Closed, Some(freed)) if is_ahead => full.max(freed),
            (Pacing::Closed, _) => full,
        };
        self.buffers[destination].start_ahead(&self.worker);
        inflight.enter();
        Some((inflight, ready))
    }

    /// Passes a request of so many steps to connection `link`, or to the next wave.
    async fn submit(&mut self, link: usize, mut request: Request, steps: usize) {
        if self.puts_follow {
            request.allow_puts(self.links.submitter());
        }
        let Some(wave) = &mut self.wave else {
            return self.links.submit(link, request);
        };
        wave.push((link, request), steps);
        if wave.is_full() {
            self.send_wave();
            // The connections run on this thread, and write nothing while the task generates operations.
            tokio::task::yield_now().await;
        }
    }

    /// Sends the requests that wait for their wave.
    fn send_wave(&mut self) {
        let Some(wave) = &mut self.wave else {
            return;
        };
        for ((link, mut request), ticket) in wave.take(clock::now()) {
            request.wave = Some(ticket);
            self.links.submit(link, request);
        }
    }

    /// A request of what is in a destination's buffer.
    fn request(
        &mut self,
        destination: usize,
        inflight: Rc<InflightWindow>,
        ready: Instant,
    ) -> Request {
        let schedule_begin = match &self.pacing {
            Pacing::Closed => None,
            Pacing::Open(open) => Some(open.begin()),
        };
        let buffer = &mut self.buffers[destination];
        let mut memory = self.worker.spare.borrow_mut().pop().unwrap_or_default();
        if self.budget.is_some() {
            memory.charged = buffer.steps.iter().filter(|it| it.is_operation()).count();
        }
        self.worker
            .group(&mut buffer.steps, &mut buffer.intended, &mut memory);
        buffer.steps.clear();
        buffer.bytes = 0;
        buffer.intended.clear();
        mem::swap(&mut buffer.starts, &mut memory.starts);
        buffer.started_steps = 0;
        Request::new(
            Rc::clone(&self.worker),
            inflight,
            memory,
            ready,
            schedule_begin,
        )
    }

    /// When an open loop's buffer was ready; notes whom its operations have waited for since.
    fn ready(&self, open: &Open, destination: usize) -> Instant {
        let buffer = &self.buffers[destination];
        let last = buffer.intended.last().copied();
        let is_spent = self.budget.as_ref().is_some_and(|it| it.free() == 0);
        let is_spent = is_spent || self.extent.left(clock::now()) == 0;
        let last = last.filter(|_| is_spent || buffer.is_full(&self.worker, self.full_steps));
        let first = open.spaced(buffer.first().unwrap_or(0), buffer.inflight.next_partial());
        let ready = open.ready(first, last);
        let operations = buffer.steps.iter().zip(&buffer.intended);
        let operations = operations.filter(|(step, _)| step.is_operation());
        let intended = operations.map(|(_, intended)| *intended);
        let waits = open.waits(intended, ready, self.unblocked_at, clock::now());
        self.worker.stats.borrow_mut().arrivals().0.add(&waits);
        open.instant(ready)
    }

    /// Counts what an open loop could not send, which took at least until now.
    fn give_up(&mut self) {
        let Pacing::Open(open) = &mut self.pacing else {
            return;
        };
        open.measure(self.worker.span());
        let now = clock::now();
        self.worker.close_seconds(now);
        let mut stats = self.worker.stats.borrow_mut();
        let Some((start, end)) = stats.span else {
            return;
        };
        // Most of these operations were never drawn, so each kind gets its share of the mix.
        let mix = self.worker.spec.mix();
        let mut dropped = 0;
        let mut given_up = |intended: Instant, count: u64| {
            if start <= intended && intended < end {
                let (arrivals, latencies) = stats.arrivals();
                arrivals.dropped += count;
                let waited = now.saturating_duration_since(intended);
                latencies.record(LatencyPart::Total, waited, count);
                for kind in Kind::ALL {
                    let share = |all: u64| (mix.share(kind) * all as f64).round() as u64;
                    latencies.record_kind(kind, waited, share(dropped + count) - share(dropped));
                }
                dropped += count;
            }
        };
        for buffer in &self.buffers {
            let operations = buffer.steps.iter().zip(&buffer.intended);
            for (_, nanos) in operations.filter(|(step, _)| step.is_operation()) {
                given_up(open.instant(*nanos), 1);
            }
        }
        if self.extent.left(now) > 0 {
            open.give_up(now, given_up);
        }
        let (fresh, ago_nanos) = open.take_fresh(now);
        stats.generated(now, fresh.operations as u64, ago_nanos);
        stats.arrivals().0.arrived += fresh.of_window;
    }
}
