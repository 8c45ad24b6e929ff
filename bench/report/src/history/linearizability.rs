//! Checks the linearizability of the recorded operations, record by record.
//!
//! Warm-up and window are one history, the closing batches another. A history contains all writes of its part. So if a read
//! returns a value that was not written in the part, the value is older: its write had ended before the first operation of the
//! part began. With several clients, instants are widened by the error bounds of their clocks. When a worker's memory was full,
//! later writes are missing in the history. Reads that ended after that time may return them, and are left out.

use std::collections::{BTreeMap, BTreeSet};

use batchkv_workload::history::{Action, Event, check, shortest_violation};
use serde::{Deserialize, Serialize};

use crate::history::history_row::{HistoryRow, RowOperation, Section};
use crate::history::value::ValueId;
use crate::measurement::statistics::median;

/// The recorded operations of one client.
#[derive(Debug, Clone)]
pub struct ClientHistory<'a> {
    /// The client's name.
    pub client: &'a str,
    pub rows: &'a [HistoryRow],
    /// The error bound of its instants.
    pub bound_nanos: u64,
    /// When its memory for the window's operations was full.
    pub cut_nanos: Option<u64>,
}

/// The results for a run's recorded histories.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Linearizability {
    /// The share of all operations on the sampled records, 0 to 1, by the chooser's probabilities.
    pub share: f64,
    /// Operations of the window that were not recorded, because memory was full.
    pub left_out: u64,
    /// When the first of them was queued, in nanoseconds since 1970.
    pub cut_nanos: Option<u64>,
    /// Null in one client's results if there were several clients.
    pub window: Option<SectionChecked>,
    /// The small batches on the hottest sampled records, after the window.
    pub closing: Option<SectionChecked>,
}

/// Gives the key of a record.
type KeyOf<'a> = &'a dyn Fn(u64) -> String;

impl Linearizability {
    /// Checks the recorded operations of all clients.
    pub fn check(&mut self, testimonies: &[ClientHistory<'_>]) {
        self.check_with_keys(testimonies, &|record| record.to_string());
    }

    /// As [`check`](Self::check). A violation names its key, if that is not the record's number.
    pub(crate) fn check_with_keys(&mut self, testimonies: &[ClientHistory<'_>], key_of: KeyOf<'_>) {
        self.window = Some(check_section(Section::Window, testimonies, key_of));
        self.closing = Some(check_section(Section::Closing, testimonies, key_of));
    }

    /// The number of operations that were checked.
    pub fn operations(&self) -> u64 {
        let parts = [&self.window, &self.closing];
        parts
            .into_iter()
            .flatten()
            .map(|part| part.operations)
            .sum()
    }

    /// The number of operations that were checked, or 0 without an ordered pair: then no stale read could be seen.
    pub(crate) fn ordered_operations(&self) -> u64 {
        let mut parts = [&self.window, &self.closing].into_iter().flatten();
        match parts.any(|part| part.ordered_pairs > 0) {
            true => self.operations(),
            false => 0,
        }
    }

    /// The first violation, with the part of the run in which it occurred.
    pub fn violation(&self) -> Option<String> {
        let parts = [
            ("in the closing batches", &self.closing),
            ("in the warm-up or the measured window", &self.window),
        ];
        parts.into_iter().find_map(|(place, part)| {
            let violation = part.as_ref()?.violation.as_ref()?;
            Some(format!("{place}, {violation}"))
        })
    }
}

/// The result for one part of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SectionChecked {
    /// The number of operations that were checked.
    pub operations: u64,
    /// The number of their records.
    pub records: u64,
    /// The number of records that were left out because they had a delete.
    pub deleted_records: u64,
    /// The number of recorded operations that were left out because they came after the moment when memory was full.
    pub behind_cut: u64,
    /// The median time between the two instants of an operation.
    pub median_interval_us: f64,
    /// The number of pairs of a write and a read of the same record, where the read was sent after the write had been answered.
    pub ordered_pairs: u64,
    /// The shortest history that is not linearizable, as text.
    pub violation: Option<String>,
}

/// An operation of a history, with its origin.
#[derive(Debug, Clone, Copy)]
struct RecordedEvent<'a> {
    event: Event,
    client: &'a str,
    row: &'a HistoryRow,
}

/// Checks all records of one part.
pub fn check_part(part: Section, testimonies: &[ClientHistory<'_>]) -> SectionChecked {
    check_section(part, testimonies, &|record| record.to_string())
}

fn check_section(
    part: Section,
    testimonies: &[ClientHistory<'_>],
    key_of: KeyOf<'_>,
) -> SectionChecked {
    let mut checked = SectionChecked::default();
    let deleted = deleted_records(part, testimonies);
    checked.deleted_records = deleted.len() as u64;
    let cuts = testimonies.iter().filter(|_| part == Section::Window);
    let cut = cuts.filter_map(|t| Some(t.cut_nanos?.saturating_sub(t.bound_nanos)));
    let cut = cut.min().unwrap_or(u64::MAX);
    let mut records: BTreeMap<u64, Vec<RecordedEvent<'_>>> = BTreeMap::new();
    for testimony in testimonies {
        let rows = testimony.rows.iter().filter(|row| row.part == part);
        for row in rows.filter(|row| !deleted.contains(&row.record)) {
            let Some(event) = event(row, testimony.bound_nanos) else {
                continue;
            };
            if is_read(&event) && event.answered >= Some(cut) {
                checked.behind_cut += 1;
                continue;
            }
            let client = testimony.client;
            let told = RecordedEvent { event, client, row };
            records.entry(row.record).or_default().push(told);
        }
    }
    let begin = records.values().flatten().map(|told| told.event.sent).min();
    for history in records.values_mut() {
        known_once(history);
        checked.add(history, begin.unwrap_or(0), key_of);
    }
    checked.records = records.len() as u64;
    let lengths = records.values().flatten().filter_map(|told| {
        let row = told.row;
        Some(row.answered_nanos?.saturating_sub(row.queued_nanos))
    });
    checked.median_interval_us = median(lengths) / 1e3;
    checked
}

fn deleted_records(part: Section, testimonies: &[ClientHistory<'_>]) -> BTreeSet<u64> {
    let rows = testimonies.iter().flat_map(|testimony| testimony.rows);
    let deletes = rows.filter(|row| row.part == part && row.kind == RowOperation::Delete);
    deletes.map(|row| row.record).collect()
}

/// A row in the checker's form; `None` for a read without an answer, which proves nothing.
fn event(row: &HistoryRow, bound_nanos: u64) -> Option<Event> {
    let value = row.value().map(|value| value.0);
    let action = match row.kind {
        RowOperation::Get => Action::Read(value),
        _ => Action::Write(value?),
    };
    let answered = row.answered_nanos.map(|nanos| nanos + bound_nanos);
    let says = row.kind == RowOperation::Put || answered.is_some();
    says.then(|| Event {
        action,
        sent: row.queued_nanos.saturating_sub(bound_nanos),
        answered,
    })
}

fn is_read(event: &Event) -> bool {
    matches!(event.action, Action::Read(_))
}

/// Removes duplicate writes: a write of a lost batch may have been answered before, and then the answered one counts.
fn known_once(history: &mut Vec<RecordedEvent<'_>>) {
    let write = |told: &RecordedEvent<'_>| match told.event.action {
        Action::Write(value) => Some(value),
        Action::Read(_) => None,
    };
    let answered = |told: &&RecordedEvent<'_>| told.event.answered.is_some();
    let known: BTreeSet<u64> = history.iter().filter(answered).filter_map(write).collect();
    history.retain(|told| {
        let doubt = told.event.answered.is_none();
        !(doubt && write(told).is_some_and(|value| known.contains(&value)))
    });
}

/// The writes of values that were read but not written in this history. They had ended before `begin`.
fn writes_before(history: &[RecordedEvent<'_>], begin: u64) -> Vec<Event> {
    let (mut read, mut written) = (BTreeSet::new(), BTreeSet::new());
    for told in history {
        match told.event.action {
            Action::Read(Some(value)) => read.insert(value),
            Action::Write(value) => written.insert(value),
            Action::Read(None) => false,
        };
    }
    let before = |&value: &u64| Event {
        action: Action::Write(value),
        sent: 0,
        answered: Some(begin.saturating_sub(1)),
    };
    read.difference(&written).map(before).collect()
}

impl SectionChecked {
    fn add(&mut self, history: &[RecordedEvent<'_>], begin: u64, key_of: KeyOf<'_>) {
        self.operations += history.len() as u64;
        self.ordered_pairs += ordered_pairs(history);
        let mut events = writes_before(history, begin);
        events.extend(history.iter().map(|told| told.event));
        if self.violation.is_none() && check(&events).is_err() {
            self.violation = Some(in_words(&shortest_violation(&events), history, key_of));
        }
    }
}

/// The number of pairs of a write and a read that was sent after the write's answer had arrived.
fn ordered_pairs(history: &[RecordedEvent<'_>]) -> u64 {
    let (reads, writes): (Vec<&RecordedEvent<'_>>, Vec<&RecordedEvent<'_>>) =
        history.iter().partition(|told| is_read(&told.event));
    let ends = writes.iter().filter_map(|told| told.event.answered);
    let mut ends: Vec<u64> = ends.collect();
    ends.sort_unstable();
    let before =
        |told: &&RecordedEvent<'_>| ends.partition_point(|end| *end < told.event.sent) as u64;
    reads.iter().map(before).sum()
}

/// A violation as text, event by event, in milliseconds since the first recorded event.
fn in_words(events: &[Event], history: &[RecordedEvent<'_>], key_of: KeyOf<'_>) -> String {
    let sent = history.iter().filter(|told| events.contains(&told.event));
    let begin = sent.map(|told| told.event.sent).min().unwrap_or(0);
    let ms = |nanos: u64| nanos.saturating_sub(begin) as f64 / 1e6;
    let describe = |event: &Event| {
        let value = match event.action {
            Action::Read(None) => "found nothing".into(),
            Action::Read(Some(value)) => format!("read {}", ValueId(value)),
            Action::Write(value) => format!("wrote {}", ValueId(value)),
        };
        let Some(told) = history.iter().find(|told| told.event == *event) else {
            return format!("{value} before the first of these operations");
        };
        let RecordedEvent { client, row, .. } = told;
        let end = event.answered.map_or("and was not answered".into(), |end| {
            format!("to {:.3} ms", ms(end))
        });
        format!(
            "{value} from {:.3} {end} ({client}, worker {}, batch {}, position {})",
            ms(event.sent),
            row.worker,
            row.batch,
            row.position
        )
    };
    let words: Vec<String> = events.iter().map(describe).collect();
    let record = history.first().map_or(0, |told| told.row.record);
    let words = words.join("; ");
    let key = key_of(record);
    if key == record.to_string() {
        return format!("record {record}: {words}");
    }
    format!("record {record} (key '{key}'): {words}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::history_row::tests::row;

    fn put(sequence: u64, from: u64, to: u64) -> HistoryRow {
        row(RowOperation::Put, Some(sequence), (from, Some(to)))
    }

    fn get(sequence: u64, from: u64, to: u64) -> HistoryRow {
        row(RowOperation::Get, Some(sequence), (from, Some(to)))
    }

    fn testimony(rows: &[HistoryRow]) -> ClientHistory<'_> {
        ClientHistory {
            client: "client-node1",
            rows,
            bound_nanos: 0,
            cut_nanos: None,
        }
    }

    fn checked(rows: &[HistoryRow]) -> SectionChecked {
        check_part(Section::Closing, &[testimony(rows)])
    }

    #[test]
    fn a_stale_read_is_reported_with_its_operations() {
        let mut rows = vec![
            put(1, 1_000, 2_000),
            put(2, 3_000, 4_000),
            get(2, 5_000, 6_000),
        ];
        let good = checked(&rows);
        assert_eq!(
            (good.violation, good.ordered_pairs, good.operations),
            (None, 2, 3)
        );
        assert_eq!(good.median_interval_us, 1.0);
        rows.push(get(1, 7_000, 8_000));
        let words = checked(&rows).violation.unwrap();
        assert_eq!(
            words,
            "record 7: wrote write 1 of writer 3 from 0.000 to 0.001 ms (client-node1, worker 1, batch 12, \
             position 5); wrote write 2 of writer 3 from 0.002 to 0.003 ms (client-node1, worker 1, batch \
             12, position 5); read write 1 of writer 3 from 0.006 to 0.007 ms (client-node1, worker 1, \
             batch 12, position 5)"
        );
    }

    #[test]
    fn an_old_value_may_not_return() {
        let rows = [get(9, 10, 20), put(1, 30, 40), get(9, 50, 60)];
        let words = checked(&rows).violation.unwrap();
        assert!(
            words.contains("wrote write 9 of writer 3 before the first"),
            "{words}"
        );
        assert_eq!(checked(&rows[..2]).violation, None);
        // Two values that both existed before the history.
        assert!(
            checked(&[get(9, 10, 20), get(8, 30, 40), get(9, 50, 60)])
                .violation
                .is_some()
        );
    }

    #[test]
    fn a_write_of_unknown_outcome_may_show_at_any_time() {
        let unknown = row(RowOperation::Put, Some(2), (30, None));
        let mut rows = vec![put(1, 10, 20), unknown, get(1, 100, 110), get(2, 120, 130)];
        assert_eq!(checked(&rows).violation, None);
        // The write was answered before its batch was lost.
        rows.push(put(2, 30, 40));
        assert!(checked(&rows).violation.is_some());
    }

    #[test]
    fn clocks_that_leave_the_order_open_raise_no_alarm() {
        let (writes, reads) = ([put(1, 10, 20), put(2, 30, 40)], [get(1, 50, 60)]);
        let mut both = [testimony(&writes), testimony(&reads)];
        assert!(check_part(Section::Closing, &both).violation.is_some());
        both.iter_mut().for_each(|one| one.bound_nanos = 10);
        assert_eq!(check_part(Section::Closing, &both).violation, None);
    }

    #[test]
    fn records_with_deletes_are_left_out() {
        let delete = row(RowOperation::Delete, None, (45, None));
        let rows = [put(1, 10, 20), put(2, 30, 40), delete, get(1, 50, 60)];
        let checked = checked(&rows);
        assert_eq!(
            (checked.violation, checked.deleted_records, checked.records),
            (None, 1, 0)
        );
    }

    #[test]
    fn reads_behind_full_memory_are_left_out() {
        let of_window = |mut row: HistoryRow| {
            row.part = Section::Window;
            row
        };
        // The read's value was written at 50, when memory was full.
        let rows = [put(1, 10, 20), get(1, 30, 40), get(7, 60, 70)].map(of_window);
        let mut one = testimony(&rows);
        assert!(
            check_part(Section::Window, &[one.clone()])
                .violation
                .is_some()
        );
        one.cut_nanos = Some(50);
        let checked = check_part(Section::Window, &[one]);
        assert_eq!((checked.violation, checked.behind_cut), (None, 1));
    }
}
