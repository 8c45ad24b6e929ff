//! A worker's tasks, and how each stage of a run starts them.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::iter::StepBy;
use std::mem;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

use batchkv_workload::LoadOrder;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use crate::clock;
use crate::command::config::Config;
use crate::command::load_size::Reduction;
use crate::history::read_sample::ReadSample;
use crate::load::connections::WorkerConnections;
use crate::load::extent::Extent;
use crate::load::leftovers;
use crate::load::pacing::{Open, Pacing};
use crate::load::report::{Message, WorkerProgress};
use crate::load::schedule::Schedule;
use crate::load::source::{CLOSING_TASKS, Source};
use crate::load::step::{Step, StepKind};
use crate::load::task::Task;
use crate::load::worker::Worker;
use crate::load::worker_stats::Stage;
use crate::terminal::counted;

/// Records that a client reads back, unless it is to audit all.
pub(crate) const READ_BACK_MAX: usize = 1 << 16;
/// Failed steps outside the workload are repeated until this many rounds in a row have brought no success.
const FRUITLESS_ROUNDS_MAX: u32 = 10;
/// Each such round lengthens the pause before the next one by this time.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// A round repeats this many steps, and four more for each success of the round before. So a broken store fails soon.
const ROUND_STEPS_MIN: usize = 1024;

pub(super) struct TaskSet {
    config: Config,
    worker: Rc<Worker>,
    links: Rc<WorkerConnections>,
    pub(super) running: JoinSet<()>,
    /// The sources of the warm-up. Their inserts that are drawn and not yet sent must not get lost.
    sources: Vec<Source>,
    /// The worker's count of ended operations at which the current step is done; `None` in the workload.
    planned_end: Option<u64>,
    /// The failed steps that wait for a later round.
    failed_steps: VecDeque<Step>,
    /// The number of steps that the last round has repeated, and the rounds in a row in which all failed again.
    repeated_steps: usize,
    fruitless_rounds: u32,
}

impl TaskSet {
    pub(super) fn new(config: Config, worker: Rc<Worker>, links: Rc<WorkerConnections>) -> Self {
        Self {
            config,
            worker,
            links,
            running: JoinSet::new(),
            sources: Vec::new(),
            planned_end: None,
            failed_steps: VecDeque::new(),
            repeated_steps: 0,
            fruitless_rounds: 0,
        }
    }

    /// The client has this many tasks from now on.
    pub(super) fn set_tasks(&mut self, tasks: u32) {
        self.config.tasks = tasks;
        self.config.loading_tasks = tasks;
    }

    /// The default load has batches of this size from now on, because the store is slow.
    pub(super) fn reduce_batches(&mut self, batch_size: usize) {
        self.config.batch_size = batch_size;
        self.config.reduction = Some(Reduction::SlowStore);
        self.worker.sample.replace(ReadSample::new(&self.config));
    }

    pub(super) fn progress(&self) -> WorkerProgress {
        let stats = self.worker.stats.borrow();
        let planned_left = self.planned_end.map(|end| end.saturating_sub(stats.ended));
        WorkerProgress {
            worker: self.worker.index(),
            last_answer: stats.last_answer,
            ended: stats.ended,
            left: planned_left.unwrap_or(stats.in_progress()),
        }
    }

    /// Call it when all tasks have ended. Returns whether the step goes on, to repeat operations that have failed.
    pub(super) fn repeat_failed_steps(&mut self) -> bool {
        let failed_again = self.worker.failed_steps.take();
        let repeated = mem::take(&mut self.repeated_steps);
        let successes = repeated.saturating_sub(failed_again.len());
        let is_fruitless = repeated > 0 && successes == 0;
        self.fruitless_rounds = if is_fruitless {
            self.fruitless_rounds + 1
        } else {
            0
        };
        self.failed_steps.extend(failed_again);
        self.planned_end = None;
        if self.failed_steps.is_empty() || self.worker.is_stopping() {
            self.failed_steps.clear();
            return false;
        }
        if self.fruitless_rounds == FRUITLESS_ROUNDS_MAX {
            let failed = Vec::from(mem::take(&mut self.failed_steps));
            self.give_up(&failed);
            return false;
        }
        self.planned_end = Some(self.worker.stats.borrow().ended + self.failed_steps.len() as u64);
        self.repeated_steps = self.failed_steps.len().min(ROUND_STEPS_MIN + 4 * successes);
        let steps: Vec<Step> = self.failed_steps.drain(..self.repeated_steps).collect();
        self.repeat(&steps, ROUND_PAUSE * self.fruitless_rounds);
        true
    }

    fn repeat(&mut self, steps: &[Step], pause: Duration) {
        for kind in [
            StepKind::Load,
            StepKind::SurveyGet,
            StepKind::Get,
            StepKind::CounterGet,
        ] {
            let of_kind = steps.iter().filter(|step| step.is(kind));
            let source = Source::gets(kind, of_kind.map(|step| step.record()).collect());
            if source.left() == Some(0) {
                continue;
            }
            for number in self.numbers(self.config.loading_tasks) {
                let task = self.task(number, source.clone(), Pacing::Closed, Extent::Unlimited);
                self.running.spawn_local(async move {
                    if !pause.is_zero() {
                        sleep(pause).await;
                    }
                    task.run().await;
                });
            }
        }
    }

    fn give_up(&self, failed: &[Step]) {
        if failed[0].is(StepKind::SurveyGet) {
            let found = &mut self.worker.stats.borrow_mut().user_records;
            for step in failed {
                found.add_unread(step.record(), || {
                    let server = self.worker.owner(step.partition());
                    let reason = self.worker.store_refusal(server);
                    reason.unwrap_or_else(|| "it got no answer".to_owned())
                });
            }
            return;
        }
        let server = self.worker.owner(failed[0].partition());
        let why = format!(
            "at least {} failed, and {FRUITLESS_ROUNDS_MAX} rounds of repetitions had no success; among them is {}: {}",
            counted(failed.len(), "record"),
            self.worker.record_text(failed[0].record()),
            self.worker.store_refusal(server).unwrap_or_default(),
        );
        if failed[0].is(StepKind::Load) {
            return self.worker.load_failed(&why);
        }
        // The launcher's bridge_recheck.py looks for the first words.
        let text = format!("Every written record must be read back, but {why}.");
        self.worker.send(Message::Unreadable(text));
    }

    /// Sends one batch of this size from each task to each server, to see how long the store needs for it.
    pub(super) fn calibrate(&mut self, batch_size: usize) {
        self.worker.stats.borrow_mut().stop(clock::now());
        for number in self.numbers(self.config.tasks) {
            self.spawn_planned(
                number,
                Source::calibration(&self.config, number, batch_size),
            );
        }
    }

    pub(super) fn survey(&mut self, records: Range<u64>) {
        let position = self.config.share(self.worker.index());
        let share = position.interleaved_share(records);
        self.spawn_loaders(&Source::gets(StepKind::SurveyGet, share.collect()));
    }

    pub(super) fn load(&mut self) {
        let index = self.worker.index();
        self.worker.begin(Stage::Load);
        let sought = leftovers::sought(&self.config, index);
        self.spawn_planned(index as u32, Source::gets(StepKind::LeftoverGet, sought));
        if self.config.load {
            let order = LoadOrder::new(self.config.spec.records(), self.config.share(index));
            self.spawn_loaders(&Source::Load(Rc::new(RefCell::new(order))));
        }
        self.visit_counters(StepKind::Load);
    }

    /// Begins the workload. In a run by time these tasks also serve the measured window.
    pub(super) fn warm_up(&mut self) {
        self.worker.begin(Stage::WarmUp);
        let begin = clock::now();
        if let Some(lifetime) = &self.worker.updates.lifetime {
            lifetime.loaded_by.set(self.config.load.then_some(begin));
        }
        let warm = Extent::Until(begin + Duration::from_secs(self.config.warmup_secs));
        let extent = self.config.operations.map_or(Extent::Unlimited, |_| warm);
        for number in self.numbers(self.config.tasks) {
            let source = Source::warm_up(&self.worker, number);
            self.sources.push(source.clone());
            let task = self.task(number, source, self.pacing(number, begin), extent.clone());
            self.running.spawn_local(task.run());
        }
    }

    /// Sends the operations of a run by count from `start` on.
    pub(super) fn count(&mut self, start: Instant) {
        let secs = self.config.measured_secs;
        self.worker.stats.borrow_mut().measure(start, secs);
        let numbers = self.numbers(self.config.tasks);
        // The tasks of an open loop share theirs: else the rate would fall as one after the other ends.
        let shared = Extent::operations(
            numbers
                .clone()
                .map(|it| self.config.operations_of(it))
                .sum(),
        );
        for (number, source) in numbers.zip(mem::take(&mut self.sources)) {
            let own = Extent::operations(self.config.operations_of(number));
            let extent = self.config.offer.map_or(own, |_| shared.clone());
            let task = self.task(number, source, self.pacing(number, start), extent);
            let worker = Rc::clone(&self.worker);
            self.running.spawn_local(async move {
                wait_for_window(&worker, start).await;
                task.run().await;
            });
        }
    }

    pub(super) fn read_back(&mut self) {
        let records = self
            .worker
            .begin_reading_back(READ_BACK_MAX / self.config.threads);
        self.spawn_loaders(&Source::gets(StepKind::Get, records));
        self.visit_counters(StepKind::CounterGet);
    }

    /// Sends one round of the closing batches.
    pub(super) fn close(&mut self, round: u64) {
        self.worker.begin_closing();
        for number in self.numbers(u32::MAX).take(CLOSING_TASKS) {
            self.spawn_planned(
                number,
                Source::closing(&self.config, &self.worker, number, round),
            );
        }
    }

    /// Sends a step of this kind for each counter in the worker's share.
    fn visit_counters(&mut self, kind: StepKind) {
        let counters = self.config.spec.counters();
        if counters > 0 {
            let order = LoadOrder::new(counters, self.config.share(self.worker.index()));
            self.spawn_loaders(&Source::Counters(kind, Rc::new(RefCell::new(order))));
        }
    }

    /// Starts the worker's share of the loading tasks, which use up `source` together.
    fn spawn_loaders(&mut self, source: &Source) {
        self.plan(source);
        for number in self.numbers(self.config.loading_tasks) {
            self.spawn_closed(number, source.clone());
        }
    }

    /// Starts a task that has `source` to itself.
    fn spawn_planned(&mut self, number: u32, source: Source) {
        self.plan(&source);
        self.spawn_closed(number, source);
    }

    /// Adds the source's operations to those of the current step.
    fn plan(&mut self, source: &Source) {
        let start = self.planned_end.unwrap_or(self.worker.stats.borrow().ended);
        self.planned_end = source.left().map(|left| start + left as u64);
    }

    fn spawn_closed(&mut self, number: u32, source: Source) {
        let task = self.task(number, source, Pacing::Closed, Extent::Unlimited);
        self.running.spawn_local(task.run());
    }

    fn task(&self, number: u32, source: Source, pacing: Pacing, extent: Extent) -> Task {
        let worker = Rc::clone(&self.worker);
        let links = Rc::clone(&self.links);
        Task::new(&self.config, worker, links, number, source, pacing, extent)
    }

    /// This worker's numbers among so many tasks of the client.
    fn numbers(&self, tasks: u32) -> StepBy<Range<u32>> {
        (self.worker.index() as u32..tasks).step_by(self.config.threads)
    }

    /// How task `number` begins operations from `begin` on.
    fn pacing(&self, number: u32, begin: Instant) -> Pacing {
        let config = &self.config;
        let Some(offer) = &config.offer else {
            return Pacing::Closed;
        };
        let schedule = Schedule::new(
            offer,
            number,
            config.tasks,
            config.seed,
            config.position.client,
        );
        Pacing::Open(Open::new(schedule, begin, offer.linger.unwrap_or_default()))
    }
}

async fn wait_for_window(worker: &Worker, start: Instant) {
    // A timer takes up to a millisecond, also if it is due.
    if clock::now() < start {
        sleep_until(start.into()).await;
    }
    worker.close_seconds(clock::now());
}
