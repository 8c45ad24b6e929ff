//! Checks the linearizability of the recorded operations, record by record.
//!
//! Warm-up and window are one history, the closing batches another. A history contains all writes of its part. So if a read
//! returns a value that was not written in the part, the value is older: its write had ended before the first operation of the
//! part began, unless its outcome is unknown. With several clients, instants are widened by the error bounds of their clocks.
//! When a worker's memory was full, later writes are missing in the history. Reads that ended after that time may return them,
//! and are left out.
//!
//! A get that finds nothing does not tell which delete it has seen. So such gets are left out if their record has a delete.

use std::collections::BTreeSet;

use batchkv_workload::history::Action;
use serde::{Deserialize, Serialize};

use crate::history::history_row::{HistoryRow, RowOperation, Section, Status};
use crate::history::record_history::{KeyOf, RecordHistories, RecordHistory, RecordedEvent};
use crate::history::violation::Violation;
use crate::measurement::statistics::median;

const RULE: &str = "not-linearizable";

/// The recorded operations of one client.
#[derive(Debug, Clone)]
pub(crate) struct ClientHistory<'a> {
    /// The client's name.
    pub(crate) client: &'a str,
    pub(crate) rows: &'a [HistoryRow],
    /// The error bound of its instants.
    pub(crate) bound_nanos: u64,
    /// When its memory for the window's operations was full.
    pub(crate) cut_nanos: Option<u64>,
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

impl Linearizability {
    /// Checks the recorded operations of all clients. Returns the [first violation](Self::violation) as data.
    pub(crate) fn check(
        &mut self,
        clients: &[ClientHistory<'_>],
        key_of: KeyOf<'_>,
        window_start: u64,
    ) -> Option<Violation> {
        let (window, of_window) = check_section(Section::Window, clients, key_of, window_start);
        let (closing, of_closing) = check_section(Section::Closing, clients, key_of, window_start);
        self.window = Some(window);
        self.closing = Some(closing);
        of_closing.or(of_window)
    }

    /// The number of records whose gets without a value were left out.
    pub(crate) fn deleted_records(&self) -> u64 {
        let parts = [&self.window, &self.closing].into_iter().flatten();
        parts.map(|part| part.deleted_records).max().unwrap_or(0)
    }

    /// The number of operations that were checked.
    fn operations(&self) -> u64 {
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
    pub(crate) fn violation(&self) -> Option<String> {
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
    pub(crate) operations: u64,
    /// The number of their records.
    pub(crate) records: u64,
    /// The number of records that had a delete. Their gets that found nothing were left out.
    pub(crate) deleted_records: u64,
    /// The number of recorded operations that were left out because they came after the moment when memory was full.
    pub(crate) behind_cut: u64,
    /// The median time between the two instants of an operation.
    pub(crate) median_interval_us: f64,
    /// The number of pairs of a write and a read of the same record, where the read was sent after the write had been answered.
    pub(crate) ordered_pairs: u64,
    /// The shortest history that is not linearizable, as text.
    pub(crate) violation: Option<String>,
}

/// Checks all records of one part.
fn check_section(
    part: Section,
    clients: &[ClientHistory<'_>],
    key_of: KeyOf<'_>,
    window_start: u64,
) -> (SectionChecked, Option<Violation>) {
    let mut checked = SectionChecked::default();
    let histories = histories(part, clients, &mut checked);
    let events = || histories.iter().flat_map(|history| &history.events);
    let begin = events().map(|told| told.event.sent).min().unwrap_or(0);
    let earlier = rows(clients).filter(|row| row.part < part && row.status == Status::Unknown);
    let unending: BTreeSet<u64> = earlier.filter_map(|row| Some(row.value()?.0)).collect();
    let earlier_end = |value| (!unending.contains(&value)).then_some(begin.saturating_sub(1));
    let mut violation = None;
    for history in &histories {
        checked.operations += history.events.len() as u64;
        checked.ordered_pairs += ordered_pairs(&history.events);
        if violation.is_some() {
            continue;
        }
        let shortest = history.shortest_violation(earlier_end);
        if !shortest.is_empty() {
            checked.violation = Some(history.in_words(&shortest, key_of));
            violation = Some(history.violation(RULE, &shortest, key_of, window_start));
        }
    }
    checked.records = histories.len() as u64;
    let length = |row: &HistoryRow| Some(row.answered_nanos?.saturating_sub(row.queued_nanos));
    checked.median_interval_us = median(events().filter_map(|told| length(told.row))) / 1e3;
    (checked, violation)
}

fn rows<'a>(clients: &[ClientHistory<'a>]) -> impl Iterator<Item = &'a HistoryRow> {
    clients.iter().flat_map(|client| client.rows)
}

/// The history of each record in this part. It counts in `checked` what it leaves out.
fn histories<'a>(
    part: Section,
    clients: &[ClientHistory<'a>],
    checked: &mut SectionChecked,
) -> Vec<RecordHistory<'a>> {
    // A delete of an earlier part may take effect late.
    let deletes = rows(clients).filter(|row| row.part <= part && row.kind == RowOperation::Delete);
    let deleted: BTreeSet<u64> = deletes.map(|row| row.record).collect();
    let of_part = rows(clients).filter(|row| row.part == part);
    let records: BTreeSet<u64> = of_part.map(|row| row.record).collect();
    checked.deleted_records = deleted.intersection(&records).count() as u64;
    let cut_of = |it: &ClientHistory<'_>| Some(it.cut_nanos?.saturating_sub(it.bound_nanos));
    let cuts = clients.iter().filter_map(cut_of);
    let cut = cuts.min().filter(|_| part == Section::Window);
    let mut histories = RecordHistories::default();
    for history in clients {
        for row in history.rows {
            if row.part != part || (row.status == Status::Missing && deleted.contains(&row.record))
            {
                continue;
            }
            let end = row.answered_nanos.map(|nanos| nanos + history.bound_nanos);
            if row.kind == RowOperation::Get && cut.is_some() && end >= cut {
                checked.behind_cut += 1;
                continue;
            }
            histories.add(history.client, row, history.bound_nanos);
        }
    }
    histories.finish()
}

/// The number of pairs of a write and a read that was sent after the write's answer had arrived.
fn ordered_pairs(history: &[RecordedEvent<'_>]) -> u64 {
    let is_read = |told: &&RecordedEvent<'_>| matches!(told.event.action, Action::Read(_));
    let (reads, writes): (Vec<&RecordedEvent<'_>>, Vec<_>) = history.iter().partition(is_read);
    let ends = writes.iter().filter_map(|told| told.event.answered);
    let mut ends: Vec<u64> = ends.collect();
    ends.sort_unstable();
    let before =
        |told: &&RecordedEvent<'_>| ends.partition_point(|end| *end < told.event.sent) as u64;
    reads.iter().map(before).sum()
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

    fn checked_part(part: Section, clients: &[ClientHistory<'_>]) -> SectionChecked {
        check_section(part, clients, &|record| record.to_string(), 0).0
    }

    fn checked(rows: &[HistoryRow]) -> SectionChecked {
        checked_part(Section::Closing, &[testimony(rows)])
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
        assert!(checked_part(Section::Closing, &both).violation.is_some());
        both.iter_mut().for_each(|one| one.bound_nanos = 10);
        assert_eq!(checked_part(Section::Closing, &both).violation, None);
    }

    fn of_window(mut row: HistoryRow) -> HistoryRow {
        row.part = Section::Window;
        row
    }

    #[test]
    fn an_unknown_write_of_the_window_may_take_effect_in_the_closing_batches() {
        let mut rows = vec![put(5, 100, 110), get(2, 120, 130)];
        assert!(checked(&rows).violation.is_some());
        rows.push(of_window(row(RowOperation::Put, Some(2), (30, None))));
        assert_eq!(checked(&rows).violation, None);
        rows.extend([put(6, 140, 150), get(2, 160, 170)]);
        assert!(checked(&rows).violation.is_some());
    }

    #[test]
    fn a_delete_excuses_only_gets_that_find_nothing() {
        let miss = row(RowOperation::Get, None, (50, Some(60)));
        let unknown_delete = of_window(row(RowOperation::Delete, None, (5, None)));
        let mut rows = vec![put(1, 10, 20), miss];
        assert!(checked(&rows).violation.is_some());
        rows.push(unknown_delete);
        let excused = checked(&rows);
        assert_eq!((excused.violation, excused.deleted_records), (None, 1));
        rows.extend([
            row(RowOperation::Delete, Some(2), (30, Some(40))),
            get(1, 70, 80),
        ]);
        let words = checked(&rows).violation.unwrap();
        assert!(words.contains("; deleted it from"), "{words}");
    }

    #[test]
    fn reads_behind_full_memory_are_left_out() {
        // The read's value was written at 50, when memory was full.
        let rows = [put(1, 10, 20), get(1, 30, 40), get(7, 60, 70)].map(of_window);
        let mut one = testimony(&rows);
        assert!(
            checked_part(Section::Window, &[one.clone()])
                .violation
                .is_some()
        );
        one.cut_nanos = Some(50);
        let checked = checked_part(Section::Window, &[one]);
        assert_eq!((checked.violation, checked.behind_cut), (None, 1));
    }
}
