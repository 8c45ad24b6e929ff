//! The results of a client, or of a whole run, and the directory with their files.

use std::fs;
use std::io;
use std::path::Path;

use batchkv_telemetry::Series as Samples;

use crate::history::audit;
use crate::history::history_row::{self as history, HistoryRow};
use crate::verdict::Facts;

use super::directory::{
    self, AUDIT_FILE, HISTORY_FILE, LATENCY_FILE, MEMBER_HISTORY_FILE, NODES_FILE,
    PERCENTILES_FILE, RESOURCES_FILE, ReadError, SERIES_FILE, STAMP, SUMMARY_FILE, parse,
    unstamped,
};
use super::latency_log::LatencyLog;
use super::latency_table;
use super::nodes::{self, NodeSeries};
use super::series::Series;
use super::summary::Summary;

/// What a client, or a whole run, has measured.
#[derive(Debug, Clone)]
pub struct Results {
    pub summary: Summary,
    pub series: Series,
    pub latency: LatencyLog,
    /// A client's own samples, by the clock of client 0; none in a whole run's results.
    pub resources: Option<Samples>,
    /// What a client recorded of listed records; none in a whole run's results.
    pub history: Option<Vec<HistoryRow>>,
    /// A client's only, if members are read: the readers' gets, and some writes of their records.
    pub member_history: Option<Vec<HistoryRow>>,
    /// What a client knows of all that it wrote, in an audit; none in a whole run's results.
    pub audit: Option<audit::ClientAudit>,
    /// The nodes that could be looked at; not read back.
    pub nodes: Vec<NodeSeries>,
    /// What a client's run is judged by; not written.
    pub facts: Option<Facts>,
}

impl Results {
    /// Writes the files into `dir`, which is created if absent; an earlier run's files go first, and the
    /// summary comes last. One that cannot be written takes no other with it.
    ///
    /// # Errors
    /// When a file cannot be written; the error names the first.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir).map_err(|error| directory::named(dir, error))?;
        directory::remove_results(dir)?;
        let stamp = &self.summary.stamp();
        let mut written = Ok(());
        let mut put = |name: &str, bytes: &[u8]| {
            let put = directory::put(dir, name, bytes);
            if written.is_ok() {
                written = put;
            }
        };
        put(SERIES_FILE, self.series.to_csv(stamp).as_bytes());
        put(LATENCY_FILE, &self.latency.to_bytes(stamp));
        put(
            PERCENTILES_FILE,
            latency_table::to_csv(&self.latency, stamp).as_bytes(),
        );
        let start = self.latency.start_unix_time;
        let nodes = nodes::to_csv(&self.nodes, start, self.series.secs(), stamp);
        put(NODES_FILE, nodes.as_bytes());
        if let Some(resources) = &self.resources {
            let table = stamped(stamp, &resources.to_csv());
            put(RESOURCES_FILE, table.as_bytes());
        }
        if let Some(rows) = &self.history {
            put(
                HISTORY_FILE,
                stamped(stamp, &history::to_csv(rows)).as_bytes(),
            );
        }
        if let Some(rows) = &self.member_history {
            put(
                MEMBER_HISTORY_FILE,
                stamped(stamp, &history::to_csv(rows)).as_bytes(),
            );
        }
        if let Some(audit) = &self.audit {
            put(AUDIT_FILE, audit.to_json().as_bytes());
        }
        written.and(self.write_summary(dir))
    }

    /// Writes the summary alone, once it says more than before.
    ///
    /// # Errors
    /// When it cannot be written; the error names it.
    pub fn write_summary(&self, dir: &Path) -> io::Result<()> {
        directory::put(dir, SUMMARY_FILE, self.summary.to_json().as_bytes())
    }

    /// Reads the files in `dir`, and names one that is of another run or client. A client on a machine that does not
    /// count leaves no samples.
    pub(crate) fn read(dir: &Path) -> Result<(Self, Option<String>), ReadError> {
        let summary = parse(dir, SUMMARY_FILE, Summary::from_json)?;
        let mut files = StampedFiles {
            dir,
            // The oldest result files have no run id.
            stamp: (!summary.run.is_empty()).then(|| summary.stamp()),
            foreign: None,
        };
        let resources = match files.parse(RESOURCES_FILE, Samples::from_csv) {
            Err(ReadError::Io(_, error)) if error.kind() == io::ErrorKind::NotFound => None,
            resources => Some(resources?),
        };
        let has_member_history =
            summary.member_reads.is_some() || dir.join(MEMBER_HISTORY_FILE).exists();
        let member_history =
            has_member_history.then(|| files.parse(MEMBER_HISTORY_FILE, history::from_csv));
        let results = Self {
            series: files.parse(SERIES_FILE, Series::from_csv)?,
            latency: files.parse(LATENCY_FILE, |text| LatencyLog::from_bytes(text.as_bytes()))?,
            resources,
            history: match summary.linearizability {
                Some(_) => Some(files.parse(HISTORY_FILE, history::from_csv)?),
                None => None,
            },
            member_history: member_history.transpose()?,
            audit: match summary.audit {
                Some(_) => Some(files.parse(AUDIT_FILE, audit::ClientAudit::from_json)?),
                None => None,
            },
            summary,
            nodes: Vec::new(),
            facts: None,
        };
        Ok((results, files.foreign))
    }
}

/// Files that should all have the stamp of one run and client.
struct StampedFiles<'a> {
    dir: &'a Path,
    stamp: Option<String>,
    /// The first file without it, in words.
    foreign: Option<String>,
}

impl StampedFiles<'_> {
    fn parse<T>(
        &mut self,
        name: &str,
        parser: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, ReadError> {
        parse(self.dir, name, |text| {
            // A table without rows has no stamp.
            let has_rows = text.trim_end().contains('\n') || !name.ends_with(".csv");
            let stamp = self.stamp.as_ref().filter(|_| has_rows);
            if let Some(stamp) = stamp.filter(|stamp| !text.contains(*stamp)) {
                let foreign = format!("{name} is not of {stamp}, as {SUMMARY_FILE} is");
                self.foreign.get_or_insert(foreign);
            }
            parser(unstamped(text))
        })
    }
}

/// A table after a line that says whose it is.
fn stamped(stamp: &str, table: &str) -> String {
    format!("{STAMP}{stamp}\n{table}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::summary::tests::example;

    #[test]
    fn results_round_trip() {
        let dir = std::env::temp_dir().join(format!("batchkv-results-{}", std::process::id()));
        let results = example(2, 3);
        results.write(&dir).unwrap();
        let (read, foreign) = Results::read(&dir).unwrap();
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!(read.summary.to_json(), results.summary.to_json());
        assert_eq!(read.series, results.series);
        assert_eq!(read.latency.intervals, results.latency.intervals);
        assert_eq!((read.resources, foreign), (results.resources, None));
    }

    #[test]
    fn a_file_that_cannot_be_written_takes_no_other_with_it() {
        let dir = std::env::temp_dir().join(format!("batchkv-partly-{}", std::process::id()));
        fs::create_dir_all(dir.join(SERIES_FILE)).unwrap();
        let error = example(2, 3).write(&dir).unwrap_err().to_string();
        let is_there =
            [LATENCY_FILE, NODES_FILE, SUMMARY_FILE].map(|name| dir.join(name).is_file());
        fs::remove_dir_all(&dir).unwrap();
        assert!(
            error.contains("throughput.csv cannot be written"),
            "{error}"
        );
        assert_eq!(is_there, [true; 3]);
    }

    #[test]
    fn a_missing_directory_is_named() {
        let error = Results::read(Path::new("/nonexistent/batchkv")).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("/nonexistent/batchkv/summary.json")
        );
    }
}
