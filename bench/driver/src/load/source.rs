//! Where a task's operations come from.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;
use std::vec::IntoIter;

use batchkv_cpu::with_best_instructions;
use batchkv_workload::random::Random;
use batchkv_workload::{FormattedKeys, Identity, Kind, LoadOrder, Operation, Phase, Stream};

use crate::command::config::Config;
use crate::load::buffer::{Buffer, FillOutcome, ask, ask_one, ask_plain};
use crate::load::pacing::Open;
use crate::load::step::{Step, StepKind, wire_key};
use crate::load::worker::Worker;
use crate::load::worker_stats::Stage;

/// Operations that a closed loop draws before it asks for them: the steps from a random word to a key's
/// server wait for each other, and a processor overlaps more of them in two short loops than in a long one.
const DRAWN_AHEAD: usize = 32;
const _: () = assert!(DRAWN_AHEAD <= FormattedKeys::KEYS_MAX);

/// The closing part of a run: its tasks a worker, the operations of each, and those in a batch.
pub(super) const CLOSING_TASKS: usize = 2;
const CLOSING_OPERATIONS: usize = 4096;
const CLOSING_BATCH_SIZE: usize = 8;
/// Without histories the closing part only looks for stale reads, with fewer operations per round on the first records.
const SHORT_CLOSING_OPERATIONS: usize = 128;
const SHORT_CLOSING_RECORDS: u64 = 16;
/// Tells its random streams from those of `Phase`.
const CLOSING_STREAM: u64 = 3;
const CALIBRATION_STREAM: u64 = 1 << 32;

/// Where a task's operations come from.
#[derive(Clone)]
pub(super) enum Source {
    /// The records of the worker's share, which its tasks divide among them; ends.
    Load(Rc<RefCell<LoadOrder>>),
    /// The same for counters, with the step that resets or reads each.
    Counters(StepKind, Rc<RefCell<LoadOrder>>),
    /// The task's own stream; endless.
    Run(Rc<RefCell<TaskStream>>),
    /// Gets of this kind, of records that the worker's tasks divide among them; ends.
    Gets(StepKind, Rc<RefCell<IntoIter<u64>>>),
    /// Gets and puts outside the workload, for the closing part or the calibration of a load. Their number is fixed.
    Mixed(MixedSteps),
}

/// Gets and puts of random records from a list.
#[derive(Clone)]
pub(super) struct MixedSteps {
    records: Vec<u64>,
    put_share: f64,
    random: Random,
    /// The operations that are left.
    operations: usize,
    pub(super) batch_size: usize,
}

impl Iterator for MixedSteps {
    type Item = (StepKind, u64);

    fn next(&mut self) -> Option<Self::Item> {
        self.operations = self.operations.checked_sub(1)?;
        let is_put = self.random.unit() < self.put_share;
        let kind = if is_put {
            StepKind::Update
        } else {
            StepKind::Get
        };
        let index = self.random.below(self.records.len() as u64);
        Some((kind, self.records[index as usize]))
    }
}

impl Source {
    pub(super) fn gets(kind: StepKind, records: Vec<u64>) -> Self {
        Self::Gets(kind, Rc::new(RefCell::new(records.into_iter())))
    }

    /// The stream of the warm-up; the measured one takes its place with the window's start.
    pub(super) fn warm_up(worker: &Worker, task: u32) -> Self {
        let identity = Identity {
            seed: worker.seed,
            client: worker.client,
            task,
            phase: Phase::WarmUp,
        };
        Self::Run(Rc::new(RefCell::new(TaskStream {
            identity,
            stream: Stream::new(&worker.spec, identity),
            drawn: [Step::default(); DRAWN_AHEAD],
            key_bytes: [0; DRAWN_AHEAD],
            asked: DRAWN_AHEAD,
        })))
    }

    /// The operations that are left, unless the source is endless.
    pub(super) fn left(&self) -> Option<usize> {
        match self {
            Self::Load(order) | Self::Counters(_, order) => Some(order.borrow().len()),
            Self::Run(_) => None,
            Self::Gets(_, records) => Some(records.borrow().len()),
            Self::Mixed(steps) => Some(steps.operations),
        }
    }

    /// One batch for each server, with the workload's share of writes. The workload's streams stay untouched.
    pub(super) fn calibration(config: &Config, task: u32, batch_size: usize) -> Self {
        let client = config.position.client.into();
        let mut random = Random::new(&[
            config.seed,
            client,
            task.into(),
            CALIBRATION_STREAM + batch_size as u64,
        ]);
        let share = |kind| config.spec.mix().share(kind);
        let put_share = if config.cache {
            // In a cold cache, a put follows each get.
            1.0 - share(Kind::Read) / 2.0
        } else if config.load {
            1.0 - share(Kind::Read)
        } else {
            // A put in place of a delete or an insert could create a record that the workload never writes.
            share(Kind::Update) + share(Kind::ReadModifyWrite) + share(Kind::CompareAndSet)
        };
        let records: Vec<u64> = if config.cache {
            // Puts of more records would warm the cache. Only this record's server gets a batch.
            vec![0; batch_size]
        } else {
            let operations = 0..batch_size * config.hosts.len();
            operations
                .map(|_| random.below(config.spec.records()))
                .collect()
        };
        Self::Mixed(MixedSteps {
            operations: records.len(),
            records,
            put_share,
            random,
            batch_size,
        })
    }

    /// Half gets and half puts of the hottest records. The batches are few and small, so that most operations have an order.
    pub(super) fn closing(config: &Config, worker: &Worker, task: u32, round: u64) -> Self {
        let hottest = worker.recorder().and_then(|it| it.borrow().hottest());
        let first = 0..worker.spec.records().min(SHORT_CLOSING_RECORDS);
        let (records, operations) = match hottest {
            Some(hottest) => (hottest, CLOSING_OPERATIONS),
            None => (first.collect(), SHORT_CLOSING_OPERATIONS),
        };
        let (client, task) = (worker.client.into(), task.into());
        let batch_size_max = config.reduction.map_or(usize::MAX, |_| config.batch_size);
        Self::Mixed(MixedSteps {
            operations: if records.is_empty() { 0 } else { operations },
            records,
            put_share: 0.5,
            random: Random::new(&[worker.seed, client, task, CLOSING_STREAM + round]),
            batch_size: CLOSING_BATCH_SIZE.min(batch_size_max),
        })
    }
}

/// A task's own stream.
pub(crate) struct TaskStream {
    identity: Identity,
    stream: Stream,
    /// What a closed loop has drawn, of which so many were asked for. What the warm-up leaves here is asked for in
    /// the run, as what it leaves in the buffers is sent there.
    drawn: [Step; DRAWN_AHEAD],
    asked: usize,
    /// For a cluster, the length of each drawn key.
    key_bytes: [u8; DRAWN_AHEAD],
}

impl TaskStream {
    /// The measured window's stream takes the warm-up's place, once it has begun.
    pub(super) fn enter_window(&mut self, worker: &Worker) {
        if self.identity.phase == Phase::WarmUp && worker.stage() != Stage::WarmUp {
            self.identity.phase = Phase::Run;
            self.stream = Stream::new(&worker.spec, self.identity);
        }
    }

    /// Asks for operations until a buffer is full, or for `operations_max` of them.
    pub(super) fn fill(
        &mut self,
        worker: &Worker,
        buffers: &mut [Buffer],
        full_steps: usize,
        mut operations_max: usize,
    ) -> FillOutcome {
        let is_plain =
            worker.cluster.is_none() && worker.spec.mix().share(Kind::ReadModifyWrite) == 0.0;
        loop {
            let ahead = &self.drawn[self.asked..];
            let ahead = &ahead[..ahead.len().min(operations_max)];
            let full = if is_plain {
                ask_plain(worker, buffers, full_steps, ahead)
            } else {
                ahead.iter().enumerate().find_map(|(at, &step)| {
                    let key_bytes = self.key_bytes[self.asked + at].into();
                    let (destination, is_full) = ask(worker, buffers, full_steps, step, key_bytes);
                    is_full.then_some((at, destination))
                })
            };
            if let Some((at, destination)) = full {
                self.asked += at + 1;
                return FillOutcome::Full(destination);
            }
            operations_max -= ahead.len();
            if operations_max == 0 {
                self.asked += ahead.len();
                return FillOutcome::Limited;
            }
            self.draw_ahead(worker);
        }
    }

    /// Draws the next operations, each as the step that completes it.
    fn draw_ahead(&mut self, worker: &Worker) {
        with_best_instructions!({
            let mut operations = [Operation::default(); DRAWN_AHEAD];
            self.stream
                .draw(&mut operations, &mut worker.inserts.borrow_mut());
            self.place(worker, &operations);
        });
        self.asked = 0;
    }

    #[inline(always)]
    fn place(&mut self, worker: &Worker, operations: &[Operation; DRAWN_AHEAD]) {
        let step = |it: Operation, partition| Step::new(it.kind.into(), it.record, partition);
        let partitioning = worker.routes.live().partitioning();
        if partitioning.partitions() == 1 && worker.cluster.is_none() {
            for (drawn, operation) in self.drawn.iter_mut().zip(operations) {
                *drawn = step(*operation, 0);
            }
            return;
        }
        let mut keys = worker.keys.borrow_mut();
        for (at, key) in keys
            .format(operations.iter().map(|it| it.record))
            .iter()
            .enumerate()
        {
            let key = wire_key(key);
            self.drawn[at] = step(operations[at], partitioning.of(key));
            self.key_bytes[at] = key.len() as u8;
        }
    }

    /// Fills `steps` with those of a request whose server is known: `full_steps`, or one more where an operation may be
    /// two. Gives how many operations they are.
    pub(super) fn draw_steps(
        &mut self,
        worker: &Worker,
        steps: &mut Vec<Step>,
        full_steps: usize,
    ) -> usize {
        let pairs = worker.spec.mix().share(Kind::ReadModifyWrite) > 0.0;
        steps.clear();
        steps.reserve(full_steps + usize::from(pairs));
        let mut operations = 0;
        while steps.len() < full_steps {
            if self.asked == DRAWN_AHEAD {
                self.draw_ahead(worker);
            }
            let ahead = &self.drawn[self.asked..];
            let wanted = if pairs { 1 } else { full_steps - steps.len() };
            let count = wanted.min(ahead.len());
            if ahead[0].is(StepKind::ModifyPut) {
                steps.push(ahead[0].with_kind(StepKind::ModifyGet));
            }
            steps.extend_from_slice(&ahead[..count]);
            self.asked += count;
            operations += count;
        }
        operations
    }

    /// Asks for operations that are due at `now` until a buffer is full, or for `operations_max` of them.
    pub(super) fn fill_due(
        &mut self,
        worker: &Worker,
        buffers: &mut [Buffer],
        full_steps: usize,
        mut operations_max: usize,
        (open, now): (&mut Open, Instant),
    ) -> FillOutcome {
        open.measure(worker.span());
        let mut inserts = worker.inserts.borrow_mut();
        while operations_max > 0
            && let Some(intended) = open.take(now)
        {
            operations_max -= 1;
            let Operation { kind, record } = self.stream.next(&mut inserts);
            let (destination, is_full) = ask_one(worker, buffers, full_steps, kind.into(), record);
            // A read-modify-write is two steps.
            let buffer = &mut buffers[destination];
            buffer.intended.resize(buffer.steps.len(), intended);
            if is_full {
                return FillOutcome::Full(destination);
            }
        }
        match open.is_over() && buffers.iter().all(|buffer| buffer.steps.is_empty()) {
            true => FillOutcome::Ended,
            false if operations_max == 0 => FillOutcome::Limited,
            false => FillOutcome::AllDue,
        }
    }
}
