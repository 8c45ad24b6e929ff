//! The size of a client's load: its tasks, their batches, and the bound on the operations in flight.
//!
//! The default load is the smallest that keeps threads and links busy. A larger one only waits in the client's queues.
//! Its batches are halved until one has at most 8 MiB, and until another store [answers them in time](crate::run::calibration).
//! On one server the default had 0.994 of the standard job's rate, in runs that were interleaved as by `compare --interleaved`.

use batchkv_workload::{Kind, Spec};

use crate::command::args::RunArgs;

/// The standard job. It completes a load of which the user names a part.
pub(super) const STANDARD_TASKS: u32 = 128;
const STANDARD_BATCH_SIZE: usize = 8192;

const DEFAULT_BATCH_SIZE: usize = 2048;
/// The values of a default batch. A store such as Redis keeps all replies in memory until the client has read them.
const DEFAULT_BATCH_BYTES_MAX: f64 = (8 << 20) as f64;
/// Enough requests for the default batches to fill 10 GbE at a round trip of 1 ms. By calculation such a link holds 9,500 operations.
const DEFAULT_TASKS_MIN: usize = 8;
/// More tasks only add latency, unless a thread would have none.
const DEFAULT_TASKS_MAX: usize = 16;
const DEFAULT_TASKS_PER_THREAD: usize = 4;
/// For servers with a log: the more requests wait, the more share an fsync or a round of consensus.
const LOGGING_TASKS: usize = 32;

/// The least window of an open loop's default tasks. It is twice their requests per round trip: see `load/send_spacing.rs`.
const SPACED_WINDOW_MIN: u32 = 48;

/// The source of a load's size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadOrigin {
    /// No flag names a load.
    Default,
    /// `-numClients` or `-batchSize`: a task has one batch, which it splits over the servers.
    Course,
    /// `--rate` without tasks, window or linger. Many tasks would each send their operations one by one.
    Rate,
    Flags,
}

/// The reason why the default load has smaller batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reduction {
    LongValues,
    SlowStore,
}

impl Reduction {
    /// The value of `reduced-load` in the result files.
    pub(super) fn cause(self) -> &'static str {
        match self {
            Self::LongValues => "long values",
            Self::SlowStore => "a slow store",
        }
    }
}

/// The smallest batch. A read-modify-write needs its get and its put in the same batch.
pub(crate) fn batch_size_min(spec: &Spec) -> usize {
    1 + usize::from(spec.mix().share(Kind::ReadModifyWrite) > 0.0)
}

/// See the fields of the same names in `Config`.
#[derive(Debug, Clone, Copy)]
pub(super) struct LoadSize {
    pub(super) origin: LoadOrigin,
    pub(super) reduction: Option<Reduction>,
    /// Whether no flag and no study has fixed the batch size.
    pub(super) is_open: bool,
    pub(super) tasks: u32,
    pub(super) batch_size: usize,
    pub(super) window: usize,
    pub(super) in_flight: Option<usize>,
}

impl LoadSize {
    /// The load of a client that may use this many `threads`.
    pub(super) fn new(args: &RunArgs, spec: &Spec, threads: usize) -> Self {
        let tasks = args.tasks.or(args.num_clients);
        let batch_size = args.batch_size.or(args.course_batch_size);
        let is_paced = args.window.is_some() || args.in_flight.is_some() || args.rate.is_some();
        if tasks.is_none() && batch_size.is_none() && !is_paced {
            return Self::by_default(args, spec, threads);
        }
        let mut load = Self {
            origin: LoadOrigin::Flags,
            reduction: None,
            is_open: false,
            tasks: tasks.unwrap_or(STANDARD_TASKS),
            batch_size: batch_size.unwrap_or(STANDARD_BATCH_SIZE),
            window: args.window.unwrap_or(1),
            in_flight: args.in_flight,
        };
        if args.rate.is_some() && args.window.is_none() {
            load.window = STANDARD_TASKS.div_ceil(load.tasks) as usize;
            if tasks.is_none() && args.linger.is_none() {
                load.origin = LoadOrigin::Rate;
                load.tasks = threads.max(args.connections.unwrap_or(1)) as u32;
                load.window = spaced_window(load.tasks);
            }
        }
        if let Some(operations) = args.in_flight {
            load.tasks = load.tasks.min(operations as u32);
        }
        let has_course_flag = args.num_clients.is_some() || args.course_batch_size.is_some();
        if has_course_flag && !is_paced {
            load.origin = LoadOrigin::Course;
            load.in_flight = Some(load.batch_size.saturating_mul(load.tasks as usize));
        }
        load
    }

    /// The tasks of the steps around the workload. They are closed loops without the open loop's wide window.
    pub(super) fn loading_tasks(&self) -> u32 {
        if self.origin == LoadOrigin::Rate {
            return self.tasks.max(STANDARD_TASKS);
        }
        self.tasks
    }

    fn by_default(args: &RunArgs, spec: &Spec, threads: usize) -> Self {
        let mut tasks = (DEFAULT_TASKS_PER_THREAD * threads).max(DEFAULT_TASKS_MIN);
        let mut batch_size = DEFAULT_BATCH_SIZE;
        if args.dedup_answers {
            // A larger batch repeats more keys.
            batch_size = STANDARD_BATCH_SIZE;
        } else if args.servers.hosts.0.len() > 1 || args.shards.is_some() {
            // A task has a request at each server.
            tasks /= 2;
        }
        let mut reduction = None;
        while batch_size as f64 * spec.value_sizes().bytes_mean() > DEFAULT_BATCH_BYTES_MAX {
            batch_size /= 2;
            reduction = Some(Reduction::LongValues);
        }
        if let Some(smaller) = args.default_batch_size.filter(|it| *it < batch_size) {
            batch_size = smaller;
            reduction = Some(Reduction::SlowStore);
        }
        let tasks = evenly(tasks.min(DEFAULT_TASKS_MAX), threads);
        // A task uses one connection to each server.
        let connections = args.connections.unwrap_or(1) as u32;
        Self {
            origin: LoadOrigin::Default,
            reduction,
            is_open: args.default_batch_size.is_none(),
            tasks: tasks.max(connections),
            batch_size,
            window: 1,
            in_flight: None,
        }
    }
}

/// The window of each of an open loop's default tasks.
pub(crate) fn spaced_window(tasks: u32) -> usize {
    STANDARD_TASKS.div_ceil(tasks).max(SPACED_WINDOW_MIN) as usize
}

/// The tasks of the default load for servers that write a log: on disk, or as members of a cluster.
pub(crate) fn tasks_for_logging_servers(threads: usize) -> u32 {
    evenly(LOGGING_TASKS, threads)
}

/// Rounds down, so that each thread has the same number of tasks, and at least one.
fn evenly(tasks: usize, threads: usize) -> u32 {
    ((tasks / threads).max(1) * threads) as u32
}
