//! The audit: compares the values that all clients read back with the writes of all clients, and finds lost writes.
//!
//! A record must hold the value of a write that had not certainly ended when another acknowledged write, of any client, was
//! sent. It may have no value if the same holds for a delete. A write of unknown outcome never ends. Times are those of client
//! 0's clock, and each client's times are widened by the error bound of its clock.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::value::ValueId;
use crate::history::violation::{ShownOperation, Violation};
use crate::text::grouped;

/// The number of losses that are described in words.
const EXAMPLES_MAX: usize = 5;
const NANOS_PER_SEC: f64 = 1e9;

/// The data of one client, in `audit.json`. Times are nanoseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientAudit {
    /// Identifies the run and the client.
    pub stamp: String,
    /// The number of acknowledged writes and deletes, and of those to audited records.
    pub acknowledged: u64,
    pub covered: u64,
    pub writers: Vec<WriterWatermarks>,
    pub written: Vec<WrittenRecord>,
    /// The records that were read back, each with its value's writer and sequence, or nothing. Sorted by record.
    pub found: Vec<(u64, Option<(u16, u64)>)>,
}

/// The times by which a writer's writes had ended.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct WriterWatermarks {
    pub writer: u16,
    /// Sequences, each with the time by which all writes below it had ended.
    pub over: Vec<(u64, u64)>,
    /// Ranges of writes of unknown outcome: the first sequence, and the one after the last.
    pub unknown: Vec<(u64, u64)>,
}

/// A client's writes to one record, with its number. The last acknowledged write or delete was sent at the first time or later.
/// The last delete had ended at the second time or before; [`u64::MAX`]: it may still be executed at any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenRecord(pub u64, pub Option<u64>, pub Option<u64>);

/// The result of a run's audit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Audit {
    /// The number of writes and deletes that were acknowledged after the load.
    pub acknowledged: u64,
    /// The number of those to audited records.
    pub covered: u64,
    /// The number of records that were written and read back. It is null in one client's results if there were several clients.
    pub records: Option<u64>,
    /// The number of records that do not hold their last acknowledged write or a later one.
    pub lost: u64,
    /// Whether the run's consistency level allows losses. Then they are counted, but are no fault.
    pub may_lose: bool,
    /// The first of these records, as text.
    pub examples: Vec<String>,
}

/// A client's data with their error bound.
#[derive(Debug, Clone, Copy)]
pub struct CheckedClient<'a> {
    pub client: &'a str,
    /// The error bound of its times.
    pub bound_nanos: u64,
    pub testimony: &'a ClientAudit,
}

/// The last writes of all clients to one record.
#[derive(Debug, Clone, Copy, Default)]
struct Last<'a> {
    /// The lower bound of the time at which the last acknowledged write was sent, and its client.
    sent: Option<(u64, &'a str)>,
    /// The upper bound of the time at which the last delete ended.
    deleted_nanos: Option<u64>,
}

impl ClientAudit {
    pub fn to_json(&self) -> String {
        let json = serde_json::to_string(self);
        json.expect("numbers and plain lists have no encoding that fails") + "\n"
    }

    /// Parses the text of [`to_json`](Self::to_json).
    ///
    /// # Errors
    /// When the text is not valid.
    pub fn from_json(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }
}

impl WriterWatermarks {
    /// The time by which a write had ended; `None`: the outcome is unknown.
    fn over_by(&self, sequence: u64) -> Option<u64> {
        let is_of = |&(first, behind): &(u64, u64)| (first..behind).contains(&sequence);
        if self.unknown.iter().any(is_of) {
            return None;
        }
        let next = self.over.partition_point(|(_, below)| *below <= sequence);
        self.over.get(next).map(|(nanos, _)| *nanos)
    }
}

impl Audit {
    /// Compares the values that all clients read back with the writes of all of them, in a window that began at `begin_nanos`.
    pub fn check(
        &mut self,
        witnessed: &[CheckedClient<'_>],
        begin_nanos: u64,
        key: impl Fn(u64) -> String,
    ) {
        let last = last_written(witnessed);
        let (mut records, mut lost) = (Vec::new(), Vec::new());
        for own in witnessed {
            for &(record, found) in &own.testimony.found {
                let Some(last) = last.get(&record) else {
                    continue;
                };
                records.push(record);
                if let Some(loss) = Loss::of(last, found, witnessed) {
                    lost.push((record, loss.in_words(begin_nanos)));
                }
            }
        }
        records.sort_unstable();
        records.dedup();
        lost.sort_unstable();
        lost.dedup_by_key(|(record, _)| *record);
        self.records = Some(records.len() as u64);
        self.lost = lost.len() as u64;
        let words = |(record, words): &(u64, String)| {
            format!("record {record} (key {}): {words}", key(*record))
        };
        self.examples = lost.iter().take(EXAMPLES_MAX).map(words).collect();
    }

    /// Adds another client's counts.
    pub(crate) fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.covered += other.covered;
    }

    /// The text for the printed summary.
    pub(crate) fn words(&self) -> String {
        let (covered, acknowledged) = (grouped(self.covered), grouped(self.acknowledged));
        let Some(records) = self.records else {
            return format!(
                "{covered} of {acknowledged} acknowledged writes are of audited records"
            );
        };
        if records == 0 {
            return format!("{acknowledged} writes were acknowledged, and no record was read back");
        }
        format!(
            "{covered} of {acknowledged} acknowledged writes are of audited records; {} records were read back, \
             and {} of them have lost a write",
            grouped(records),
            grouped(self.lost),
        )
    }
}

fn last_written<'a>(witnessed: &[CheckedClient<'a>]) -> BTreeMap<u64, Last<'a>> {
    let mut last: BTreeMap<u64, Last<'a>> = BTreeMap::new();
    for own in witnessed {
        for &WrittenRecord(record, sent_nanos, deleted_nanos) in &own.testimony.written {
            let entry = last.entry(record).or_default();
            let sent = |nanos: u64| (nanos.saturating_sub(own.bound_nanos), own.client);
            let deleted = |nanos: u64| nanos.saturating_add(own.bound_nanos);
            entry.sent = entry.sent.max(sent_nanos.map(sent));
            entry.deleted_nanos = entry.deleted_nanos.max(deleted_nanos.map(deleted));
        }
    }
    last
}

/// The loss of the first record that has one, as data.
pub(crate) fn first_loss(
    witnessed: &[CheckedClient<'_>],
    window_start: u64,
    key_of: impl Fn(u64) -> String,
) -> Option<Violation> {
    let last = last_written(witnessed);
    let found = witnessed.iter().flat_map(|own| &own.testimony.found);
    let losses = found.filter_map(|&(record, found)| {
        Some((record, Loss::of(last.get(&record)?, found, witnessed)?))
    });
    let (record, loss) = losses.min_by_key(|(record, _)| *record)?;
    let (earlier, read) = match loss.found {
        Some(value) => (format!("wrote {value}"), format!("the audit read {value}")),
        None => (
            "deleted it".to_owned(),
            "the audit found nothing".to_owned(),
        ),
    };
    let earlier = loss
        .ended
        .map(|(nanos, _)| ShownOperation::write(earlier).between(None, Some(nanos), window_start));
    let lost = ShownOperation::write("changed it, and was acknowledged".to_owned());
    let lost = lost.between(Some(loss.sent_nanos), None, window_start);
    let operations = earlier
        .into_iter()
        .chain([lost, ShownOperation::read(read)]);
    Some(Violation::new(
        "lost-writes",
        key_of(record),
        operations.collect(),
    ))
}

/// A record that has lost its last acknowledged write.
struct Loss<'a> {
    /// When that write was sent at the earliest, and its client.
    sent_nanos: u64,
    client: &'a str,
    found: Option<ValueId>,
    /// When the write of the found value or the last delete had ended, and the write's client. `None` for the loaded value, and
    /// for a record that no client has deleted.
    ended: Option<(u64, &'a str)>,
}

impl<'a> Loss<'a> {
    /// `None` if a record may have this value.
    fn of(
        last: &Last<'a>,
        found: Option<(u16, u64)>,
        witnessed: &[CheckedClient<'a>],
    ) -> Option<Self> {
        let (sent_nanos, client) = last.sent?;
        let ended = match found {
            None => last.deleted_nanos.map(|nanos| (nanos, "")),
            Some((_, 0)) => None,
            Some((writer, sequence)) => Some(witnessed.iter().find_map(|own| {
                let mut writers = own.testimony.writers.iter();
                let over = writers.find(|it| it.writer == writer)?.over_by(sequence)?;
                Some((over.saturating_add(own.bound_nanos), own.client))
            })?),
        };
        let is_lost = ended.is_none_or(|(nanos, _)| nanos < sent_nanos);
        is_lost.then(|| Self {
            sent_nanos,
            client,
            found: found.map(|(writer, sequence)| ValueId::new(writer, sequence)),
            ended,
        })
    }

    fn in_words(&self, begin_nanos: u64) -> String {
        let secs = |nanos: u64| (nanos as f64 - begin_nanos as f64) / NANOS_PER_SEC;
        let there = match (self.found, self.ended) {
            (None, None) => "no value, and no client deleted it".to_owned(),
            (None, Some((over, _))) => {
                format!(
                    "no value, and its last delete had ended by {:.3} s",
                    secs(over)
                )
            }
            (Some(value), None) => value.to_string(),
            (Some(value), Some((over, whose))) => {
                format!("{value} of {whose}, which had ended by {:.3} s", secs(over))
            }
        };
        format!(
            "a write or delete of {} that was sent {:.3} s after the measured window's start was acknowledged, but \
             the record has {there}",
            self.client,
            secs(self.sent_nanos)
        )
    }
}
