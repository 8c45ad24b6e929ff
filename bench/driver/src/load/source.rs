//! Where a task's operations come from.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;
use std::vec::IntoIter;

use batchkv_workload::random::Random;
use batchkv_workload::{Identity, Kind, LoadOrder, Operation, Phase, Stream};

use crate::load::buffer::{Buffer, FillOutcome, ask, ask_plain};
use crate::load::pacing::Open;
use crate::load::step::{Step, StepKind};
use crate::load::worker::Worker;
use crate::load::worker_stats::Stage;

/// Operations that a closed loop draws before it asks for them: the steps from a random word to a key's
/// server wait for each other, and a processor overlaps more of them in two short loops than in a long one.
const DRAWN_AHEAD: usize = 32;

/// The closing part of a run: its tasks a worker, the operations of each, and those in a batch.
pub(crate) const CLOSING_TASKS: usize = 2;
const CLOSING_OPERATIONS: usize = 4096;
pub(crate) const CLOSING_BATCH_SIZE: usize = 8;
/// Without histories the closing part only looks for stale reads, with fewer operations per round on the first records.
const SHORT_CLOSING_OPERATIONS: usize = 128;
const SHORT_CLOSING_RECORDS: u64 = 16;
/// Tells its random streams from those of `Phase`.
const CLOSING_STREAM: u64 = 3;

/// Where a task's operations come from.
#[derive(Clone)]
pub(crate) enum Source {
    /// The records of the worker's share, which its tasks divide among them; ends.
    Load(Rc<RefCell<LoadOrder>>),
    /// The same for counters, with the step that resets or reads each.
    Counters(StepKind, Rc<RefCell<LoadOrder>>),
    /// The task's own stream; endless.
    Run(Rc<RefCell<Run>>),
    /// Gets of records that were written, which the worker's tasks divide among them; ends.
    ReadBack(Rc<RefCell<IntoIter<u64>>>),
    /// Half gets, half puts of the hottest sampled records; ends.
    Closing {
        records: Vec<u64>,
        random: Random,
        operations: usize,
    },
}

impl Source {
    /// The stream of the warm-up; the measured one takes its place with the window's start.
    pub(crate) fn warm_up(worker: &Worker, task: u32) -> Self {
        let identity = Identity {
            seed: worker.seed,
            client: worker.client,
            task,
            phase: Phase::WarmUp,
        };
        Self::Run(Rc::new(RefCell::new(Run {
            identity,
            stream: Stream::new(&worker.spec, identity),
            drawn: [Operation::default(); DRAWN_AHEAD],
            asked: DRAWN_AHEAD,
        })))
    }

    /// Few and small batches, one after the other, so that most operations have an order.
    pub(crate) fn closing(worker: &Worker, task: u32, round: u64) -> Self {
        let hottest = worker.recorder().and_then(|it| it.borrow().hottest());
        let first = 0..worker.spec.records().min(SHORT_CLOSING_RECORDS);
        let (records, operations) = match hottest {
            Some(hottest) => (hottest, CLOSING_OPERATIONS),
            None => (first.collect(), SHORT_CLOSING_OPERATIONS),
        };
        let (client, task) = (worker.client.into(), task.into());
        Self::Closing {
            operations: if records.is_empty() { 0 } else { operations },
            records,
            random: Random::new(&[worker.seed, client, task, CLOSING_STREAM + round]),
        }
    }
}

/// A task's own stream.
pub(crate) struct Run {
    identity: Identity,
    stream: Stream,
    /// What a closed loop has drawn, of which so many were asked for. What the warm-up leaves here is asked for in
    /// the run, as what it leaves in the buffers is sent there.
    drawn: [Operation; DRAWN_AHEAD],
    asked: usize,
}

impl Run {
    /// The measured window's stream takes the warm-up's place, once it has begun.
    pub(crate) fn enter_window(&mut self, worker: &Worker) {
        if self.identity.phase == Phase::WarmUp && worker.stage() != Stage::WarmUp {
            self.identity.phase = Phase::Run;
            self.stream = Stream::new(&worker.spec, self.identity);
        }
    }

    /// Asks for operations until a buffer is full, or for `operations_max` of them.
    pub(crate) fn fill(
        &mut self,
        worker: &Worker,
        buffers: &mut [Buffer],
        full_steps: usize,
        mut operations_max: usize,
    ) -> FillOutcome {
        let mut inserts = worker.inserts.borrow_mut();
        let is_plain =
            worker.cluster.is_none() && worker.spec.mix().share(Kind::ReadModifyWrite) == 0.0;
        loop {
            let ahead = &self.drawn[self.asked..];
            let ahead = &ahead[..ahead.len().min(operations_max)];
            let full = match is_plain {
                true => ask_plain(worker, buffers, full_steps, ahead),
                false => ahead.iter().enumerate().find_map(|(at, &operation)| {
                    let (server, is_full) = ask(worker, buffers, full_steps, operation);
                    is_full.then_some((at, server))
                }),
            };
            if let Some((at, server)) = full {
                self.asked += at + 1;
                return FillOutcome::Full(server);
            }
            operations_max -= ahead.len();
            if operations_max == 0 {
                self.asked += ahead.len();
                return FillOutcome::Limited;
            }
            self.stream.draw(&mut self.drawn, &mut inserts);
            self.asked = 0;
        }
    }

    /// Fills `steps` with those of a request whose server is known: `full_steps`, or one more where an operation may be
    /// two. Gives how many operations they are.
    pub(crate) fn draw_steps(
        &mut self,
        worker: &Worker,
        steps: &mut Vec<Step>,
        full_steps: usize,
    ) -> usize {
        let mut inserts = worker.inserts.borrow_mut();
        let pairs = worker.spec.mix().share(Kind::ReadModifyWrite) > 0.0;
        steps.resize(full_steps + usize::from(pairs), Step::default());
        let (mut drawn, mut operations) = (0, 0);
        while drawn < full_steps {
            if self.asked == DRAWN_AHEAD {
                self.stream.draw(&mut self.drawn, &mut inserts);
                self.asked = 0;
            }
            let mut ahead = &self.drawn[self.asked..];
            if pairs {
                ahead = &ahead[..1];
                if ahead[0].kind == Kind::ReadModifyWrite {
                    steps[drawn] = worker.step(StepKind::ModifyGet, ahead[0].record);
                    drawn += 1;
                }
            }
            let places = &mut steps[drawn..];
            let count = places.len().min(ahead.len());
            for (step, &Operation { kind, record }) in places.iter_mut().zip(ahead) {
                *step = worker.step(kind.into(), record);
            }
            self.asked += count;
            (drawn, operations) = (drawn + count, operations + count);
        }
        steps.truncate(drawn);
        operations
    }

    /// Asks for operations that are due at `now` until a buffer is full, or for `operations_max` of them.
    pub(crate) fn fill_due(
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
            let operation = self.stream.next(&mut inserts);
            let (server, is_full) = ask(worker, buffers, full_steps, operation);
            // A read-modify-write is two steps.
            let buffer = &mut buffers[server];
            buffer.intended.resize(buffer.steps.len(), intended);
            if is_full {
                return FillOutcome::Full(server);
            }
        }
        match open.is_over() && buffers.iter().all(|buffer| buffer.steps.is_empty()) {
            true => FillOutcome::Ended,
            false if operations_max == 0 => FillOutcome::Limited,
            false => FillOutcome::AllDue,
        }
    }
}
