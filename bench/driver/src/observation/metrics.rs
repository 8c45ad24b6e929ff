//! The client's Prometheus metrics: the counts of all stages, up to the last whole second.

use std::sync::Mutex;
use std::time::Duration;

use batchkv_report::measurement::latency::{Latencies, LatencyPart};
use batchkv_telemetry::kernel_counters::process_memory_bytes;
use batchkv_telemetry::metrics::{Durations, Metric, Value};

use crate::load::interval::Interval;

/// The number of latency buckets. Bucket k ends at 2^k microseconds, the last one at 8 s.
const BUCKETS: usize = 24;

/// The names of [`Counts::by_kind`](batchkv_report::measurement::counts::Counts::by_kind).
const KINDS: [&str; 8] = [
    "read",
    "update",
    "insert",
    "read_modify_write",
    "delete",
    "scan",
    "increment",
    "compare_and_set",
];

/// The workers' counts since the run began.
#[derive(Debug, Default)]
pub(crate) struct Exposition {
    pub(crate) connections: u64,
    pub(crate) sum: Interval,
}

/// All metrics at one moment.
pub(crate) fn figures(exposition: &Mutex<Exposition>) -> Vec<Metric> {
    let exposition = exposition
        .lock()
        .expect("no thread panics while it holds the exposition");
    let metric = |name, help, value| Metric { name, help, value };
    let (sum, traffic) = (&exposition.sum, exposition.sum.volume.traffic);
    let operations = KINDS.into_iter().zip(sum.counts.by_kind());
    let bytes = vec![
        ("received", traffic.bytes_received),
        ("sent", traffic.bytes_sent),
    ];
    vec![
        metric(
            "batchkv_client_operations",
            "Answered operations; those of the load count as updates",
            Value::Counters("kind", operations.collect()),
        ),
        metric(
            "batchkv_client_misses",
            "Gets that found no value",
            Value::Counter(sum.counts.misses),
        ),
        metric(
            "batchkv_client_refusals",
            "Operations that a server refused",
            Value::Counter(sum.errors),
        ),
        metric(
            "batchkv_client_batches",
            "Requests that were queued",
            Value::Counter(sum.volume.batches),
        ),
        metric(
            "batchkv_client_bytes",
            "Bytes over all connections",
            Value::Counters("direction", bytes),
        ),
        metric(
            "batchkv_client_connections",
            "Connections made",
            Value::Gauge(exposition.connections),
        ),
        metric(
            "batchkv_client_resident_bytes",
            "Memory of the process",
            Value::Gauge(process_memory_bytes().unwrap_or(0)),
        ),
        metric(
            "batchkv_client_latency_seconds",
            "Time from an operation's generation to its answer",
            Value::Durations(durations(&sum.latencies)),
        ),
    ]
}

fn durations(latencies: &Latencies) -> Durations {
    let bound = |k: usize| Duration::from_micros(1 << k);
    let mut durations = Durations {
        buckets: (0..BUCKETS).map(|k| (bound(k), 0)).collect(),
        ..Durations::default()
    };
    for step in latencies.of(LatencyPart::Total).iter_recorded() {
        let (time, count) = (
            Duration::from_nanos(step.value_iterated_to()),
            step.count_at_value(),
        );
        let mut buckets = durations.buckets.iter_mut();
        match buckets.find(|(bound, _)| time <= *bound) {
            Some((_, sum)) => *sum += count,
            None => durations.above += count,
        }
        durations.sum += time.mul_f64(count as f64);
    }
    durations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_counted_below_their_bounds() {
        let mut recorded = Latencies::default();
        recorded.record(LatencyPart::Total, Duration::from_nanos(1_500), 10);
        recorded.record(LatencyPart::Total, Duration::from_secs(60), 2);
        let durations = durations(&recorded);
        let filled = durations.buckets.iter().filter(|(_, count)| *count > 0);
        let filled: Vec<_> = filled.copied().collect();
        assert_eq!(filled, [(Duration::from_micros(2), 10)]);
        assert_eq!(durations.above, 2);
        assert!(
            (durations.sum.as_secs_f64() / 120.0 - 1.0).abs() < 0.01,
            "{durations:?}"
        );
    }
}
