//! The defaults of a closed loop with `--in-flight` on a cluster.
//!
//! Each task sends its share of the bound in waves, and each wave costs a round of consensus in every partition. So the bound goes
//! to few tasks, and nothing but the bound limits them.

use batchkv_protocol::limits::REQUESTS_UNANSWERED_MAX;

use crate::command::args::RunArgs;

/// By default each task gets at least this much of the bound. Smaller waves are slower.
const WAVE_OPERATIONS_MIN: usize = 16_384;

/// See the fields of the same names in `Config`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WaveLoad {
    pub(super) tasks: u32,
    pub(super) threads: usize,
    pub(super) window: usize,
}

impl WaveLoad {
    /// `None` for other loads, and if `--window` is given. On other servers the load would have so many `tasks` and `threads`.
    pub(super) fn new(args: &RunArgs, tasks: u32, threads: usize) -> Option<Self> {
        let in_flight = args.in_flight?;
        if args.rate.is_some() || args.window.is_some() {
            return None;
        }
        let mut load = Self {
            tasks,
            threads,
            window: REQUESTS_UNANSWERED_MAX,
        };
        if args.tasks.is_none() && args.num_clients.is_none() {
            let for_bound = (in_flight / WAVE_OPERATIONS_MIN).clamp(1, threads);
            // A task uses one thread, and one connection to each server.
            let named = args.threads.max(args.connections).unwrap_or(0);
            load.tasks = for_bound.max(named).min(tasks as usize) as u32;
            load.threads = threads.min(load.tasks as usize);
        }
        Some(load)
    }
}
