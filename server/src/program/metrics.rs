//! The server's counters as metrics for Prometheus.

use std::time::Duration;

use batchkv_protocol::Refusal;
use batchkv_protocol::health::Health;
use batchkv_security::AccessControl;
use batchkv_server::Observer;
use batchkv_server::stats::{CloseReason, SERVICE_BUCKETS, ServiceTimes, Snapshot};
use batchkv_telemetry::kernel_counters::process_memory_bytes;
use batchkv_telemetry::metrics::{Durations, Metric, Value};

/// All metrics of a server at this moment.
pub(crate) fn metrics(observer: &Observer, access: &AccessControl) -> Vec<Metric> {
    let now = &observer.snapshot();
    let cluster = observer.cluster().map(|status| status.health());
    let mut metrics = of_operations(now);
    metrics.extend(cluster.iter().flat_map(of_the_cluster));
    for (name, help, servers) in [
        (
            "batchkv_cluster_full_servers",
            "Servers whose memory is full: their partitions refuse puts",
            &now.full_servers,
        ),
        (
            "batchkv_cluster_full_disks",
            "Servers whose disk is full: partitions that need them refuse puts",
            &now.full_disks,
        ),
    ] {
        metrics.extend(
            servers
                .as_ref()
                .map(|full| metric(name, help, Value::Gauge(full.len() as u64))),
        );
    }
    metrics.extend(of_connections(now));
    metrics.extend(of_the_store(now));
    metrics.push(metric(
        "batchkv_server_memory_full",
        "1 while the server's memory is so full that it refuses puts, or at least the longest ones",
        Value::Gauge(now.is_memory_full.into()),
    ));
    metrics.extend(of_the_disk(now.disk_refusal));
    metrics.extend(of_access(access));
    metrics
}

fn of_the_disk(refusal: Option<Refusal>) -> [Metric; 2] {
    let gauge = |reason| Value::Gauge((refusal == Some(reason)).into());
    [
        metric(
            "batchkv_server_disk_full",
            "1 while the server's disk has no space for further writes",
            gauge(Refusal::DiskFull),
        ),
        metric(
            "batchkv_server_disk_failed",
            "1 after a write to the server's disk has failed: it refuses writes until it is restarted",
            gauge(Refusal::DiskFailed),
        ),
    ]
}

/// Metrics of a server with TLS.
fn of_access(access: &AccessControl) -> Vec<Metric> {
    let Some(end) = access.certificate_end() else {
        return Vec::new();
    };
    vec![
        metric(
            "batchkv_server_certificate_end_seconds",
            "Earliest expiry of the server's certificates and their authorities, in seconds since 1970",
            Value::Gauge(end),
        ),
        metric(
            "batchkv_server_failed_logins",
            "Tokens that belonged to no user",
            Value::Counter(access.failed_logins()),
        ),
    ]
}

fn metric(name: &'static str, help: &'static str, value: Value) -> Metric {
    Metric { name, help, value }
}

/// Metrics of the whole cluster, as this server knows it.
fn of_the_cluster(health: &Health) -> Vec<Metric> {
    let gauges = [
        (
            "batchkv_cluster_leaderless_partitions",
            "Partitions without a leader",
            health.leaderless,
        ),
        (
            "batchkv_cluster_partitions_without_majority",
            "Partitions without a live majority: they wait for its return, or for reset-partition",
            health.majority_lost,
        ),
        (
            "batchkv_cluster_missing_replicas",
            "Replicas that the cluster should have and lacks",
            health.missing,
        ),
        (
            "batchkv_cluster_stopped_replicas",
            "Replicas that have stopped after a fault",
            health.stopped,
        ),
        (
            "batchkv_cluster_silent_servers",
            "Servers that are silent",
            health.silent,
        ),
        (
            "batchkv_cluster_members_behind",
            "Replicas that lack more than 1000 entries of their leader's log",
            health.behind,
        ),
        (
            "batchkv_cluster_copies",
            "Partitions that are being copied to a server",
            health.copies,
        ),
        (
            "batchkv_cluster_elections_last_minute",
            "Leaders that were elected in the last minute",
            health.elections,
        ),
        (
            "batchkv_cluster_refused_operations_per_second",
            "Operations that servers refused or redirected to another server; most are resent",
            health.refused_per_sec,
        ),
    ];
    { gauges.into_iter() }
        .map(|(name, help, value)| metric(name, help, Value::Gauge(value)))
        .collect()
}

/// Operations by kind, and refusals by reason.
fn of_operations(now: &Snapshot) -> Vec<Metric> {
    let counters = now.counters;
    let operations = vec![
        ("get", counters.gets),
        ("put", counters.puts),
        ("delete", counters.deletes),
    ];
    let refused = vec![
        ("out_of_memory", now.out_of_memory()),
        ("ruled_out", now.ruled_out),
        ("wrong_owner", counters.wrong_owner),
    ];
    vec![
        metric(
            "batchkv_server_operations",
            "Executed operations",
            Value::Counters("kind", operations),
        ),
        metric(
            "batchkv_server_hits",
            "Gets that found a value",
            Value::Counter(counters.hits),
        ),
        metric(
            "batchkv_server_evictions",
            "Records that this server has evicted",
            Value::Counter(now.evicted),
        ),
        metric(
            "batchkv_server_refusals",
            "Operations that were not executed",
            Value::Counters("reason", refused),
        ),
    ]
}

/// Connections and their traffic.
fn of_connections(now: &Snapshot) -> Vec<Metric> {
    let bytes = vec![("received", now.bytes_received), ("sent", now.bytes_sent)];
    let closed = CloseReason::ALL.map(CloseReason::word).into_iter();
    let closed = closed.zip(now.closed).collect();
    vec![
        metric(
            "batchkv_server_frames",
            "Complete frames that were used: requests, hellos and control requests",
            Value::Counter(now.frames),
        ),
        metric(
            "batchkv_server_bytes",
            "Bytes over all connections",
            Value::Counters("direction", bytes),
        ),
        metric(
            "batchkv_server_dropped_connections",
            "Connections that ended with answers unsent or a frame unfinished, without an error frame",
            Value::Counter(now.dropped),
        ),
        metric(
            "batchkv_server_closed_connections",
            "Connections that the server closed with an error frame",
            Value::Counters("reason", closed),
        ),
        metric(
            "batchkv_server_connections",
            "Connections open",
            Value::Gauge(now.connections),
        ),
        metric(
            "batchkv_server_clients",
            "Different clients with open connections",
            Value::Gauge(now.clients),
        ),
        metric(
            "batchkv_server_parked_bytes",
            "Memory of pending groups and of their answers",
            Value::Gauge(now.pending_bytes),
        ),
        metric(
            "batchkv_server_service_seconds",
            "Time from reading a frame until its answers were written",
            Value::Durations(durations(&now.service)),
        ),
    ]
}

/// The store's records and memory.
fn of_the_store(now: &Snapshot) -> Vec<Metric> {
    vec![
        metric(
            "batchkv_server_records",
            "Records stored",
            Value::Gauge(now.usage.records),
        ),
        metric(
            "batchkv_server_store_bytes",
            "Memory of slabs and tables",
            Value::Gauge(now.usage.memory_bytes),
        ),
        metric(
            "batchkv_server_resident_bytes",
            "Memory of the process",
            Value::Gauge(process_memory_bytes().unwrap_or(0)),
        ),
    ]
}

fn durations(service: &ServiceTimes) -> Durations {
    let last = SERVICE_BUCKETS - 1;
    let bucket = |k: usize| (ServiceTimes::bound(k), service.buckets[k]);
    Durations {
        buckets: (0..last).map(bucket).collect(),
        above: service.buckets[last],
        sum: Duration::from_nanos(service.nanos),
    }
}
