//! One worker's log of its writes. After the window it shows which acknowledged writes are lost.
//!
//! A record takes eight bytes: the time at which its last acknowledged write or delete was sent, and the sequence of its last
//! delete. The worker's [`WriteWatermarks`] give the time by which a write had ended. All times are bounds: a write was sent at
//! its time or later, and had ended at its time or before. This can miss lost writes, but never reports false ones.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use batchkv_report::history::audit::{ClientAudit, WriterWatermarks, WrittenRecord};
use batchkv_report::history::value::ValueId;

use crate::history::write_watermarks::WriteWatermarks;

/// Records below this number are audited. The workload assigns ranks to them at random, so they are a fair sample.
pub(crate) const RECORDS_MAX: u64 = 1 << 20;
/// Send times are rounded down to multiples of this.
const TICK: Duration = Duration::from_micros(20);

/// The log of one worker.
#[derive(Debug)]
pub(crate) struct WriteLog {
    writer: u16,
    zero: Instant,
    entries: Vec<RecordWrites>,
    /// The times by which its writes had ended.
    ends: WriteWatermarks,
    /// The sequences of writes of unknown outcome.
    unknown: Vec<(u64, u64)>,
    /// Records with the writers and sequences of the values that were there, if any.
    read_back: Vec<(u64, Option<(u16, u64)>)>,
    acknowledged: u64,
    covered: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct RecordWrites {
    /// The time at which the last acknowledged write or delete was sent, in ticks, from 1; 0: there is none.
    sent: u32,
    /// The last delete's sequence; [`u32::MAX`]: the delete may still be executed at any time; 0: there is none.
    deleted: u32,
}

impl WriteLog {
    /// The empty log of this writer.
    pub(crate) fn new(writer: u16, now: Instant) -> Self {
        Self {
            writer,
            zero: now,
            entries: Vec::new(),
            ends: WriteWatermarks::new(now),
            unknown: Vec::new(),
            read_back: Vec::new(),
            acknowledged: 0,
            covered: 0,
        }
    }

    fn entry(&mut self, record: u64) -> Option<&mut RecordWrites> {
        let place = usize::try_from(record)
            .ok()
            .filter(|_| record < RECORDS_MAX)?;
        if place >= self.entries.len() {
            let length = (place + 1).next_power_of_two();
            self.entries.resize(length, RecordWrites::default());
        }
        self.entries.get_mut(place)
    }

    /// Registers an acknowledged write or delete that was queued at `queued`.
    pub(crate) fn acknowledged(&mut self, record: u64, queued: Instant) {
        let ticks = queued.saturating_duration_since(self.zero).as_nanos() / TICK.as_nanos();
        let sent = u32::try_from(ticks + 1).unwrap_or(u32::MAX);
        self.acknowledged += 1;
        let Some(entry) = self.entry(record) else {
            return;
        };
        entry.sent = entry.sent.max(sent);
        self.covered += 1;
    }

    /// Registers a delete before it is sent with this sequence.
    pub(super) fn delete_sent(&mut self, record: u64, sequence: u64) {
        if let Some(entry) = self.entry(record) {
            let sequence = u32::try_from(sequence).unwrap_or(u32::MAX);
            entry.deleted = entry.deleted.max(sequence);
        }
    }

    /// Registers writes of unknown outcome by their sequences. They include deletes of the `deleted` records.
    pub(crate) fn unknown(&mut self, sequences: Range<u64>, deleted: impl Iterator<Item = u64>) {
        self.unknown.push((sequences.start, sequences.end));
        for record in deleted {
            self.delete_sent(record, u64::MAX);
        }
    }

    /// Sets the times by which the writes had ended.
    pub(crate) fn settle(&mut self, ends: WriteWatermarks) {
        self.ends = ends;
    }

    /// Registers the value that was read back from a record after all writes.
    pub(super) fn read_back(&mut self, record: u64, found: Option<ValueId>) {
        if record < RECORDS_MAX {
            let named = |value: ValueId| (value.writer(), value.sequence());
            self.read_back.push((record, found.map(named)));
        }
    }

    /// The records that have writes or deletes in the log.
    pub(crate) fn records(&self) -> Vec<u64> {
        self.written().map(|(record, _)| record).collect()
    }

    fn written(&self) -> impl Iterator<Item = (u64, &RecordWrites)> {
        let entries = (0..).zip(&self.entries);
        entries.filter(|(_, entry)| entry.sent > 0 || entry.deleted > 0)
    }

    /// The log's content, record by record. `nanos` converts an instant to client 0's clock.
    fn known(&self, nanos: impl Fn(Instant) -> u64) -> impl Iterator<Item = WrittenRecord> {
        self.written().map(move |(record, entry)| {
            let sent = (entry.sent > 0).then(|| self.zero + TICK * (entry.sent - 1));
            let known = |sequence: u32| Some(sequence).filter(|it| *it < u32::MAX);
            let over_by = |sequence| self.ends.over_by(known(sequence)?.into());
            let deleted = Some(entry.deleted).filter(|sequence| *sequence > 0);
            let deleted = deleted.map(|sequence| over_by(sequence).map_or(u64::MAX, &nanos));
            WrittenRecord(record, sent.map(&nanos), deleted)
        })
    }
}

/// What the workers of a client know of their writes. `nanos` converts an instant to client 0's clock.
pub(crate) fn client_audit(logs: &[&WriteLog], nanos: impl Fn(Instant) -> u64) -> ClientAudit {
    let mut audit = ClientAudit::default();
    let mut written: BTreeMap<u64, WrittenRecord> = BTreeMap::new();
    for log in logs {
        audit.acknowledged += log.acknowledged;
        audit.covered += log.covered;
        let marks = log.ends.marks().iter();
        audit.writers.push(WriterWatermarks {
            writer: log.writer,
            over: marks.map(|(at, below)| (nanos(*at), *below)).collect(),
            unknown: log.unknown.clone(),
        });
        audit.found.extend(&log.read_back);
        for known in log.known(&nanos) {
            let entry = written.entry(known.0).or_insert(known);
            (entry.1, entry.2) = (entry.1.max(known.1), entry.2.max(known.2));
        }
    }
    audit.written = written.into_values().collect();
    audit.found.sort_unstable();
    audit.found.dedup();
    audit
}

#[cfg(test)]
#[path = "audit_tests.rs"]
mod audit_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_beyond_the_bound_are_counted_as_uncovered() {
        let zero = Instant::now();
        let mut ledger = WriteLog::new(1, zero);
        ledger.acknowledged(3, zero + TICK * 5 / 2);
        ledger.acknowledged(3, zero);
        ledger.acknowledged(RECORDS_MAX, zero);
        let audit = client_audit(&[&ledger], |at| (at - zero).as_nanos() as u64);
        assert_eq!((audit.acknowledged, audit.covered), (3, 2));
        assert_eq!(audit.written, [WrittenRecord(3, Some(40_000), None)]);
    }
}
