//! A worker's tasks, and how each stage of a run starts them.

use std::cell::RefCell;
use std::iter::StepBy;
use std::mem;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

use batchkv_workload::LoadOrder;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::clock;
use crate::command::config::Config;
use crate::load::connections::WorkerConnections;
use crate::load::extent::Extent;
use crate::load::leftovers;
use crate::load::pacing::{Open, Pacing};
use crate::load::schedule::Schedule;
use crate::load::source::{CLOSING_TASKS, Source};
use crate::load::step::StepKind;
use crate::load::survey;
use crate::load::task::Task;
use crate::load::worker::Worker;
use crate::load::worker_stats::Stage;

/// Records that a client reads back, unless it is to audit all.
const READ_BACK_MAX: usize = 1 << 16;

pub(super) struct TaskSet {
    config: Config,
    worker: Rc<Worker>,
    links: Rc<WorkerConnections>,
    pub(super) running: JoinSet<()>,
    /// The sources of the warm-up. Their inserts that are drawn and not yet sent must not get lost.
    sources: Vec<Source>,
}

impl TaskSet {
    pub(super) fn new(config: Config, worker: Rc<Worker>, links: Rc<WorkerConnections>) -> Self {
        Self {
            config,
            worker,
            links,
            running: JoinSet::new(),
            sources: Vec::new(),
        }
    }

    /// The client has this many tasks from now on.
    pub(super) fn set_tasks(&mut self, tasks: u32) {
        self.config.tasks = tasks;
        self.config.loading_tasks = tasks;
    }

    pub(super) fn survey(&mut self) {
        let records = survey::records(&self.config);
        let share = records
            .skip(self.worker.index())
            .step_by(self.config.threads);
        self.spawn_loaders(&Source::gets(StepKind::SurveyGet, share.collect()));
    }

    pub(super) fn load(&mut self) {
        let index = self.worker.index();
        self.worker.begin(Stage::Load);
        let sought = leftovers::sought(&self.config, index);
        self.spawn_closed(index as u32, Source::gets(StepKind::LeftoverGet, sought));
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
            self.spawn_closed(number, Source::closing(&self.worker, number, round));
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
        for number in self.numbers(self.config.loading_tasks) {
            self.spawn_closed(number, source.clone());
        }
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
            config.member.client,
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
