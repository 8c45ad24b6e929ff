//! What a task has asked for and not sent: a buffer a server, or two a partition of a cluster.

use std::mem;
use std::rc::Rc;

use crate::clock;
use crate::load::cluster_stats::destination;
use crate::load::inflight_window::InflightWindow;
use crate::load::start_times::StartTimes;
use crate::load::step::{Step, StepKind, wire_key};
use crate::load::worker::Worker;

/// The open buffer for one server, or for what reads or writes one partition of a cluster, in the order in which
/// operations were asked for.
pub(super) struct Buffer {
    pub(super) inflight: Rc<InflightWindow>,
    pub(super) steps: Vec<Step>,
    /// A cluster's: what the steps take in a group at most, in bytes.
    pub(super) bytes: usize,
    /// A closed loop's: when the steps' operations began.
    pub(super) starts: StartTimes,
    /// An open loop's: when each step was to arrive, in nanoseconds since the schedule's zero.
    pub(super) intended: Vec<u64>,
    /// Steps whose operations are in `starts` or `ahead`.
    pub(super) started_steps: usize,
    /// A closed loop's operations that were generated while the window was full. No caller waits for them yet.
    pub(super) ahead: usize,
}

/// Why a task asks for no more operations for now.
pub(super) enum FillOutcome {
    /// This destination's buffer is full.
    Full(usize),
    /// The buffer stays empty: the next request draws its operations when it is written.
    Lazy,
    /// The next operation has not arrived.
    AllDue,
    /// The task has generated as many operations as it was allowed to.
    Limited,
    /// There are no more.
    Ended,
}

impl Buffer {
    /// An empty one, with a capacity of so many steps.
    pub(super) fn new(inflight: InflightWindow, capacity_steps: usize) -> Self {
        Self {
            inflight: Rc::new(inflight),
            steps: Vec::with_capacity(capacity_steps),
            bytes: 0,
            starts: StartTimes::default(),
            intended: Vec::new(),
            started_steps: 0,
            ahead: 0,
        }
    }

    /// Whether the buffer is too full for another operation. `full_steps` is its limit in steps.
    #[inline]
    pub(super) fn is_full(&self, worker: &Worker, full_steps: usize) -> bool {
        let cluster = worker.cluster.as_ref();
        self.steps.len() >= full_steps || cluster.is_some_and(|it| it.is_full(self.bytes))
    }

    /// Operations that were generated ahead count as started when the window got a free slot.
    pub(super) fn start_ahead(&mut self, worker: &Worker) {
        let Some(freed) = self.inflight.freed().filter(|_| self.ahead > 0) else {
            return;
        };
        let operations = mem::take(&mut self.ahead);
        self.starts.add(freed, freed, operations);
        let now = clock::now();
        worker.generated(
            now,
            operations,
            (now - freed).as_nanos() * operations as u128,
        );
    }

    /// When its first operation was to arrive.
    pub(super) fn first(&self) -> Option<u64> {
        self.intended.first().copied()
    }
}

/// Puts steps into their destinations' buffers until one is full or there are no more.
pub(super) fn ask_all(
    worker: &Worker,
    buffers: &mut [Buffer],
    full_steps: usize,
    steps: impl Iterator<Item = (StepKind, u64)>,
) -> FillOutcome {
    for (kind, record) in steps {
        let (destination, is_full) = ask_one(worker, buffers, full_steps, kind, record);
        if is_full {
            return FillOutcome::Full(destination);
        }
    }
    FillOutcome::Ended
}

/// As [`ask`], for an operation whose partition is not known yet.
pub(super) fn ask_one(
    worker: &Worker,
    buffers: &mut [Buffer],
    full_steps: usize,
    kind: StepKind,
    record: u64,
) -> (usize, bool) {
    let mut keys = worker.keys.borrow_mut();
    let key = wire_key(&keys.format(std::iter::once(record))[0]);
    let step = Step::new(kind, record, worker.routes.live().partitioning().of(key));
    ask(worker, buffers, full_steps, step, key.len())
}

/// Puts the operation that `step` completes into the buffer of its destination; gives that, and whether the buffer is full. Only a
/// cluster needs `key_bytes`.
#[inline(always)]
pub(super) fn ask(
    worker: &Worker,
    buffers: &mut [Buffer],
    full_steps: usize,
    step: Step,
    key_bytes: usize,
) -> (usize, bool) {
    if step.is(StepKind::ModifyPut) {
        push(
            worker,
            buffers,
            full_steps,
            step.with_kind(StepKind::ModifyGet),
            key_bytes,
        );
    }
    push(worker, buffers, full_steps, step, key_bytes)
}

/// As [`ask`] for operations of one step each, outside a cluster. Stops when a buffer is full, and gives the index of the last
/// operation and that buffer's server.
#[inline(never)]
pub(super) fn ask_plain(
    worker: &Worker,
    buffers: &mut [Buffer],
    full_steps: usize,
    asked: &[Step],
) -> Option<(usize, usize)> {
    let table = worker.routes.live();
    let last = buffers.len() - 1;
    for (at, &step) in asked.iter().enumerate() {
        let owner = table.ownership(step.partition()).map_or(0, |it| it.owner);
        let server = last.min(owner as usize);
        let steps = &mut buffers[server].steps;
        steps.push(step);
        if steps.len() >= full_steps {
            return Some((at, server));
        }
    }
    None
}

// Into the loop of each source: a call costs every operation 30 instructions.
#[inline(always)]
fn push(
    worker: &Worker,
    buffers: &mut [Buffer],
    full_steps: usize,
    step: Step,
    key_bytes: usize,
) -> (usize, bool) {
    let partition = step.partition();
    if let Some(cluster) = &worker.cluster {
        let destination = destination(partition, step.kind());
        let buffer = &mut buffers[destination];
        buffer.steps.push(step);
        buffer.bytes += cluster.step_bytes(step.kind(), key_bytes);
        return (destination, buffer.is_full(worker, full_steps));
    }
    let server = worker.owner(partition);
    let steps = &mut buffers[server].steps;
    steps.push(step);
    (server, steps.len() >= full_steps)
}
