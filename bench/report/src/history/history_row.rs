//! `history.csv`: the operations on the sampled records, one row each, by the clock of client 0.
//!
//! `member_history.csv` has the same columns: the gets of the members' readers, and some writes of their records.

use csv::{Reader, Writer};
use serde::{Deserialize, Serialize};

use crate::history::value::ValueId;

/// The parts of a run that are recorded. Each is judged separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Section {
    /// Warm-up and measured window.
    Window,
    /// Small batches on the hottest records, after the window.
    Closing,
}

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRow {
    pub part: Section,
    pub record: u64,
    pub kind: RowOperation,
    pub status: Status,
    /// The writer of the value, if there is a value.
    pub writer: Option<u16>,
    pub sequence: Option<u64>,
    /// The worker's index in the client.
    pub worker: usize,
    /// The batch's number at the worker.
    pub batch: u32,
    /// The operation's index in the batch.
    pub position: u32,
    /// Nanoseconds since 1970.
    pub queued_nanos: u64,
    /// When its answer's frame had been read; empty when the outcome is unknown.
    pub answered_nanos: Option<u64>,
    /// The number of the server that has got the operation, if it is known. Older result files lack this column.
    #[serde(default)]
    pub member: Option<u16>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RowOperation {
    Get,
    Put,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Found,
    Missing,
    Stored,
    Unknown,
}

impl HistoryRow {
    /// Notes when the answer's frame had been read.
    pub fn answer(&mut self, nanos: u64) {
        self.answered_nanos = Some(nanos);
        self.status = match (self.kind, self.sequence) {
            (RowOperation::Get, None) => Status::Missing,
            (RowOperation::Get, Some(_)) => Status::Found,
            _ => Status::Stored,
        };
    }

    /// Moves its times to a clock that is so far ahead.
    pub fn shift(&mut self, nanos: i64) {
        self.queued_nanos = self.queued_nanos.saturating_add_signed(nanos);
        let answered = self.answered_nanos;
        self.answered_nanos = answered.map(|at| at.saturating_add_signed(nanos));
    }

    /// The value that was read or written, if there is one.
    pub(super) fn value(&self) -> Option<ValueId> {
        Some(ValueId::new(self.writer?, self.sequence?))
    }
}

pub(crate) fn to_csv(rows: &[HistoryRow]) -> String {
    let mut writer = Writer::from_writer(Vec::new());
    for row in rows {
        let written = writer.serialize(row);
        written.expect("plain fields have no encoding that fails");
    }
    let bytes = writer.into_inner().expect("memory takes every byte");
    String::from_utf8(bytes).expect("numbers and names are text")
}

/// Parses the text of [`to_csv`].
///
/// # Errors
/// The first line that is not valid, and the problem.
pub(crate) fn from_csv(text: &str) -> Result<Vec<HistoryRow>, String> {
    if !text.is_empty() && !text.ends_with('\n') {
        return Err("its last line is cut off".into());
    }
    let rows: Result<_, _> = Reader::from_reader(text.as_bytes())
        .into_deserialize()
        .collect();
    rows.map_err(|error: csv::Error| error.to_string())
}

#[cfg(test)]
#[path = "history_row_tests.rs"]
pub(crate) mod tests;
