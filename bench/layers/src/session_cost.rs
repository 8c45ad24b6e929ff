//! Measures the server's work per operation, without sockets: a session over a loaded engine gets requests of the standard job,
//! and its answers are discarded.

use batchkv_bench::session_harness::{REQUESTS, SessionHarness, requests};
use batchkv_bench::standard_job::{OPERATIONS, spec, store};
use batchkv_cli::terminal::say;
use batchkv_server::executor::Executor as _;
use batchkv_store::{Dashmap, Engine};

use crate::mover::Weights;
use crate::timing::medians;

const ROUNDS: usize = 15;

/// The average size of the requests, and of the answers that `served` gives.
pub(crate) fn weights(requests: &[Vec<u8>], served: &mut SessionHarness<impl Engine>) -> Weights {
    let answer_bytes: usize = requests.iter().map(|request| served.feed(request)).sum();
    Weights {
        operations: OPERATIONS as u64,
        request_bytes: requests.iter().map(Vec::len).sum::<usize>() / requests.len(),
        answer_bytes: answer_bytes / requests.len(),
    }
}

/// The size of a request of the standard job and of its answer.
pub(crate) fn standard_weights() -> Weights {
    let spec = spec("zipf");
    let mut served = SessionHarness::loaded(store(), &spec);
    weights(&requests(&spec), &mut served)
}

fn feed_all(served: &mut SessionHarness<impl Engine>, requests: &[Vec<u8>]) {
    for request in requests {
        served.feed(request);
    }
}

pub(crate) fn run() {
    for (name, chooser) in [("standard job", "zipf"), ("uniform keys", "uniform")] {
        let spec = spec(chooser);
        let requests = requests(&spec);
        let mut partitioned = SessionHarness::loaded(store(), &spec);
        let mut dashmap = SessionHarness::loaded(Dashmap::new(1, None), &spec);
        let [partitioned_ns, dashmap_ns] = medians(
            ROUNDS,
            OPERATIONS * REQUESTS,
            [&mut || feed_all(&mut partitioned, &requests), &mut || {
                feed_all(&mut dashmap, &requests)
            }],
        );
        let usage = partitioned.executor.usage();
        say(format_args!(
            "{name}: partitioned {partitioned_ns:.1} ns, dashmap {dashmap_ns:.1} ns an operation"
        ));
        say(format_args!(
            "  partitioned holds {:.1} bytes a record",
            usage.memory_bytes as f64 / usage.records as f64
        ));
    }
}
