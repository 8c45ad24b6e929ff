//! `latency.csv`: the percentiles of each second of the measured window, for spreadsheets. The rows are those of `throughput.csv`.
//!
//! ```text
//! second,unix_time,
//! ops,mean_us,p50_us,p90_us,p95_us,p99_us,p999_us,max_us,       the total; empty but for `ops` without operations
//! service_ops,service_mean_us,...,                              the time on the wire and in the server
//! read_ops,read_mean_us,...,update_ops,...,                     the total of each kind that the run has
//! run
//! ```

use batchkv_telemetry::csv_table;
use batchkv_workload::Kind;
use hdrhistogram::Histogram;

use crate::formats::latency_log::LatencyLog;
use crate::measurement::latency::{LatencyMicros, LatencyPart};

const COLUMNS: [&str; 8] = [
    "ops", "mean_us", "p50_us", "p90_us", "p95_us", "p99_us", "p999_us", "max_us",
];

/// The table of the run and client that `stamp` names.
pub(super) fn to_csv(log: &LatencyLog, stamp: &str) -> String {
    let has_occurred = |kind: &Kind| log.intervals.iter().any(|it| it.has_kind(*kind));
    let kinds: Vec<Kind> = Kind::ALL.into_iter().filter(has_occurred).collect();
    let mut header = vec!["second".to_owned(), "unix_time".to_owned()];
    header.extend(COLUMNS.map(str::to_owned));
    for prefix in ["service"]
        .into_iter()
        .chain(kinds.iter().map(|kind| kind.name()))
    {
        header.extend(COLUMNS.map(|column| format!("{prefix}_{column}")));
    }
    header.push("run".into());
    let mut text = csv_table::line(header);
    for (second, interval) in (1_u32..).zip(&log.intervals) {
        let unix_time = log.start_unix_time + f64::from(second);
        let mut row = vec![second.to_string(), format!("{unix_time:.3}")];
        for part in [LatencyPart::Total, LatencyPart::Service] {
            row.extend(cells(Some(&interval.histogram(part))));
        }
        for &kind in &kinds {
            row.extend(cells(interval.of_kind(kind).as_ref()));
        }
        row.push(stamp.into());
        text += &csv_table::line(row);
    }
    text
}

/// One for each of [`COLUMNS`].
fn cells(histogram: Option<&Histogram<u64>>) -> Vec<String> {
    let mut cells = vec![histogram.map_or(0, Histogram::len).to_string()];
    if let Some(it) = histogram.and_then(LatencyMicros::of) {
        let figures = [it.mean, it.p50, it.p90, it.p95, it.p99, it.p999, it.max];
        cells.extend(figures.map(|micros| format!("{micros:.1}")));
    }
    cells.resize(COLUMNS.len(), String::new());
    cells
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::measurement::latency::Latencies;

    #[test]
    fn each_second_has_its_own_percentiles_and_a_silent_one_has_none() {
        let mut first = Latencies::default();
        for (kind, micros, count) in [(Kind::Read, 1, 95), (Kind::Update, 2, 5)] {
            first.record(LatencyPart::Total, Duration::from_micros(micros), count);
            first.record_kind(kind, Duration::from_micros(micros), count);
        }
        let log = LatencyLog {
            start_unix_time: 10.0,
            intervals: vec![first.pack(), Latencies::default().pack()],
        };
        let lines = csv_table::lines(&to_csv(&log, "5e.0")).unwrap();
        for (column, cells) in [
            ("unix_time", ["11.000", "12.000"]),
            ("ops", ["100", "0"]),
            ("p50_us", ["1.0", ""]),
            ("p99_us", ["2.0", ""]),
            ("read_p99_us", ["1.0", ""]),
            ("update_ops", ["5", "0"]),
            ("update_p50_us", ["2.0", ""]),
            ("run", ["5e.0", "5e.0"]),
        ] {
            let at = lines[0].iter().position(|name| name == column).unwrap();
            assert_eq!([&lines[1][at], &lines[2][at]], cells, "{column}");
        }
        assert!(lines[0].iter().all(|name| name != "scan_ops"));
    }
}
