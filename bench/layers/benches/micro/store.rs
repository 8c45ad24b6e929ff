//! Benchmarks of session and engine without sockets, over a million records: request frames in, response frames out.

use batchkv_bench::session_harness::{REQUESTS, SessionHarness, frames, requests};
use batchkv_bench::standard_job::{Source, map, spec, store};
use batchkv_workload::Spec;
use criterion::Criterion;

pub(crate) fn measure(criterion: &mut Criterion) {
    let mut group = crate::group(criterion, "store");
    let spec = spec("zipf");
    let mut served = SessionHarness::loaded(store(), &spec);
    for (name, requests) in [
        ("gets", requests_of(&spec, false)),
        ("puts", requests_of(&spec, true)),
        ("standard mix", requests(&spec)),
    ] {
        let mut next = requests.iter().cycle();
        group.bench_function(name, |bencher| {
            bencher.iter(|| served.feed(next.next().expect("a cycle goes on")));
        });
    }
    group.finish();
}

/// Requests with the job's keys: only puts, or only gets.
fn requests_of(spec: &Spec, is_put: bool) -> Vec<Vec<u8>> {
    let (map, mut source) = (map(), Source::new(spec));
    let mut request = || {
        let mut steps = source.steps(&map);
        steps.iter_mut().for_each(|step| step.is_put = is_put);
        frames(&steps)
    };
    (0..REQUESTS).map(|_| request()).collect()
}
