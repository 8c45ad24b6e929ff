//! The defaults of `--in-flight` and `--rate` on a cluster.
//!
//! Each task has a batch for each partition. With many tasks, these loads would give most batches a single operation.
//! So they come from few tasks with wide windows.

use batchkv_protocol::limits::REQUESTS_UNANSWERED_MAX;

use crate::command::args::RunArgs;
use crate::command::load_size::STANDARD_TASKS;

/// By default each task gets at least this much of `--in-flight`. Smaller waves are slower.
const WAVE_OPERATIONS_MIN: usize = 16_384;

/// See the fields of the same names in `Config`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClusterLoad {
    pub(super) tasks: u32,
    pub(super) window: usize,
    pub(super) partial_window: usize,
    pub(super) has_waves: bool,
}

impl ClusterLoad {
    /// `None` if the load is the same as on other servers, where it has so many `tasks` and `threads`.
    pub(super) fn new(args: &RunArgs, tasks: u32, threads: usize) -> Option<Self> {
        if args.window.is_some() {
            return None;
        }
        let are_tasks_named = args.tasks.is_some() || args.num_clients.is_some();
        // A task uses one thread, and one connection to each server.
        let named = args.threads.max(args.connections).unwrap_or(0);
        let fewest = |needed: usize| needed.max(named).min(tasks as usize) as u32;
        match (args.rate, args.in_flight) {
            (Some(_), _) if are_tasks_named => Some(Self::open_loop(tasks)),
            (Some(_), _) => Some(Self::open_loop(fewest(threads))),
            (None, Some(_)) if are_tasks_named => Some(Self::waves(tasks)),
            (None, Some(in_flight)) => {
                let needed = (in_flight / WAVE_OPERATIONS_MIN).clamp(1, threads);
                Some(Self::waves(fewest(needed)))
            }
            (None, None) => None,
        }
    }

    /// Nothing but `--in-flight` limits the tasks.
    fn waves(tasks: u32) -> Self {
        Self {
            tasks,
            window: REQUESTS_UNANSWERED_MAX,
            partial_window: REQUESTS_UNANSWERED_MAX,
            has_waves: true,
        }
    }

    /// The tasks together may have as many requests in flight as those of the standard job.
    fn open_loop(tasks: u32) -> Self {
        let window = STANDARD_TASKS.div_ceil(tasks) as usize;
        Self {
            tasks,
            window,
            // A full batch blocks its task when the window is full. Partial batches may use only half of the window,
            // so a silent partition blocks the task later.
            partial_window: window.div_ceil(2),
            has_waves: false,
        }
    }
}
