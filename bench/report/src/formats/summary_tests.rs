use super::super::latency_log::LatencyLog;
use super::super::nodes::tests::samples;
use super::super::results::Results;
use super::super::series::{Row, Series};
use super::*;
use crate::measurement::cluster::Trouble;
use crate::measurement::counts::Kinds;
use crate::measurement::statistics::median;
use std::time::Duration;

/// A valid client's results: `secs` seconds with 950 reads and 50 writes each, over `servers`
/// servers with all operations on the first.
pub(crate) fn example(servers: usize, secs: u64) -> Results {
    let row = |second: u64| Row {
        unix_time: 1_790_000_000.0 + second as f64,
        reads: 950,
        writes: 50,
        misses: 0,
        errors: 0,
        trouble: Trouble::default(),
        server_ops: (0..servers)
            .map(|k| if k == 0 { 1000 } else { 0 })
            .collect(),
    };
    let series = Series {
        servers,
        rows: (1..=secs).map(row).collect(),
    };
    let latency = latency_log(secs);
    let mut summary = example_summary(secs);
    summary.per_server = (0..servers)
        .map(|k| server_figures(k, &series, secs))
        .collect();
    summary.take_latencies(&latency.total());
    Results {
        summary,
        series,
        latency,
        resources: Some(samples(1_790_000_000.0, secs)),
        history: None,
        member_history: None,
        audit: None,
        nodes: Vec::new(),
        facts: None,
    }
}

fn latency_log(secs: u64) -> LatencyLog {
    let mut interval = Latencies::default();
    for (part, micros) in [
        (LatencyPart::Total, 250),
        (LatencyPart::Fill, 20),
        (LatencyPart::Queue, 30),
        (LatencyPart::Service, 200),
    ] {
        interval.record(part, Duration::from_micros(micros), 1000);
    }
    LatencyLog {
        start_unix_time: 1_790_000_000.0,
        intervals: vec![interval.pack(); secs as usize],
    }
}

/// Server `k` of the series; the first has all operations.
fn server_figures(k: usize, series: &Series, secs: u64) -> ServerFigures {
    let kinds = Kinds {
        gets: 950 * secs,
        hits: 950 * secs,
        puts: 50 * secs,
        ..Kinds::default()
    };
    ServerFigures {
        address: format!("10.10.1.{}:8080", k + 1),
        ops_per_sec: if k == 0 { 1000.0 } else { 0.0 },
        median_ops_per_sec: median(series.rows.iter().map(|row| row.server_ops[k])),
        share: if k == 0 { 1.0 } else { 0.0 },
        expected_share: Some(1.0 / series.servers as f64),
        partitions_share: Some(1.0 / series.servers as f64),
        answered: if k == 0 { kinds } else { Kinds::default() },
        unknown: Kinds::default(),
        settings: BTreeMap::new(),
        told: None,
    }
}

/// What was asked for, of `secs` seconds, but for its servers.
fn example_summary(secs: u64) -> Summary {
    Summary {
        format_version: FORMAT_VERSION,
        run: "5e".into(),
        ops_per_sec: 1000.0,
        reads_per_sec: 950.0,
        writes_per_sec: 50.0,
        hit_rate: Some(1.0),
        verified: 950 * secs,
        measured_secs: secs as f64,
        pacing: "closed loop, window 1".into(),
        in_progress_mean: 0.25,
        offered: Some(Offered {
            intended: 1010 * secs,
            arrived: 1000 * secs,
            late: 0,
            unanswered: 0,
            dropped: 0,
            blocked_micros: 2000 * secs,
            tardy_micros: 1000 * secs,
        }),
        bytes_sent: 1,
        bytes_received: 2,
        framing_bytes: Some(Framing {
            per_operation: 2.5,
            per_answer: 2.25,
        }),
        reference_answers: Some(380 * secs),
        counts: Counts {
            reads: 950 * secs,
            updates: 50 * secs,
            hits: 950 * secs,
            ..Counts::default()
        },
        busiest_worker: Some(0.5),
        clients: 1,
        workload: BTreeMap::from([("fingerprint".into(), "00".into())]),
        flags: BTreeMap::from([("client".into(), "0/1".into()), ("seed".into(), "1".into())])
            .into(),
        commit: "unknown".into(),
        ..Summary::default()
    }
}

#[test]
fn another_version_is_refused() {
    let mut summary = example(1, 1).summary;
    summary.format_version = 3;
    let reason = Summary::from_json(&summary.to_json()).unwrap_err();
    assert_eq!(reason, "its format_version is 3 instead of 2");
}

#[test]
fn the_hottest_server_sets_the_ceiling() {
    let mut parts = example(4, 1).summary.per_server;
    for (part, share) in parts.iter_mut().zip([0.2, 0.25, 0.3125, 0.2375]) {
        part.share = share;
    }
    let expected = Hottest {
        server: 2,
        share: 0.3125,
        ceiling: 0.8,
    };
    assert_eq!(Hottest::of(&parts), Some(expected));
    assert_eq!(Hottest::of(&parts[..1]), None);
}

#[test]
fn verdicts_are_written_in_capitals() {
    assert!(
        example(1, 1)
            .summary
            .to_json()
            .contains("\"verdict\": \"VALID\"")
    );
}
