//! The recorded operations of one record in the checker's form, and a violation among them as words and as data.

use std::collections::{BTreeMap, BTreeSet};

use batchkv_workload::history::{Action, Event, check, shortest_violation};

use super::history_row::{HistoryRow, RowOperation};
use super::value::ValueId;
use super::violation::{ShownOperation, Violation};

/// Gives the key of a record.
pub(crate) type KeyOf<'a> = &'a dyn Fn(u64) -> String;

/// An operation of a history, with its origin.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordedEvent<'a> {
    pub(super) event: Event,
    client: &'a str,
    pub(super) row: &'a HistoryRow,
}

/// Groups the rows of all clients by their records.
#[derive(Debug, Default)]
pub(super) struct RecordHistories<'a>(BTreeMap<u64, Vec<RecordedEvent<'a>>>);

#[derive(Debug)]
pub(super) struct RecordHistory<'a> {
    record: u64,
    pub(super) events: Vec<RecordedEvent<'a>>,
}

impl<'a> RecordHistories<'a> {
    /// Adds a row whose times have this error bound. A read without an answer proves nothing, and is left out.
    pub(super) fn add(&mut self, client: &'a str, row: &'a HistoryRow, bound_nanos: u64) {
        let value = row.value().map(|value| value.0);
        let answered = row.answered_nanos.map(|nanos| nanos + bound_nanos);
        let action = match (row.kind, value) {
            (RowOperation::Get, _) if answered.is_some() => Action::Read(value),
            // A delete counts as the write of a value that no read returns.
            (RowOperation::Put | RowOperation::Delete, Some(value)) => Action::Write(value),
            _ => return,
        };
        let event = Event {
            action,
            sent: row.queued_nanos.saturating_sub(bound_nanos),
            answered,
        };
        self.0
            .entry(row.record)
            .or_default()
            .push(RecordedEvent { event, client, row });
    }

    pub(super) fn finish(self) -> Vec<RecordHistory<'a>> {
        let history = |(record, mut events)| {
            known_once(&mut events);
            RecordHistory { record, events }
        };
        self.0.into_iter().map(history).collect()
    }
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

impl RecordHistory<'_> {
    /// The fewest events that are not linearizable; empty if the history is.
    /// For a value that was read and not written here, `earlier_end` gives the time by which its write had ended, if any.
    pub(super) fn shortest_violation(
        &self,
        earlier_end: impl Fn(u64) -> Option<u64>,
    ) -> Vec<Event> {
        let mut read = BTreeSet::new();
        let mut written = BTreeSet::new();
        for told in &self.events {
            match told.event.action {
                Action::Read(Some(value)) => read.insert(value),
                Action::Write(value) => written.insert(value),
                Action::Read(None) => false,
            };
        }
        let earlier = read.difference(&written).map(|&value| Event {
            action: Action::Write(value),
            sent: 0,
            answered: earlier_end(value),
        });
        let own = self.events.iter().map(|told| told.event);
        self.with_first_wrong_read(shortest_violation(&Vec::from_iter(earlier.chain(own))))
    }

    /// Many reads may return the same wrong value. The first of them is the closest to its cause.
    fn with_first_wrong_read(&self, mut violation: Vec<Event>) -> Vec<Event> {
        let Some(last) = violation.pop() else {
            return violation;
        };
        let after = violation.last().map_or(0, |event| event.sent);
        let events = self.events.iter().map(|told| told.event);
        let alike =
            events.filter(|it| it.action == last.action && (after..last.sent).contains(&it.sent));
        let wrong = alike.filter(|it| check(&[&violation[..], &[*it]].concat()).is_err());
        let first = wrong.min_by_key(|it| it.sent);
        violation.push(first.unwrap_or(last));
        violation
    }

    fn origin(&self, event: &Event) -> Option<&RecordedEvent<'_>> {
        self.events.iter().find(|told| told.event == *event)
    }

    fn action_in_words(&self, event: &Event) -> String {
        let is_delete = |told: &RecordedEvent<'_>| told.row.kind == RowOperation::Delete;
        match event.action {
            Action::Read(None) => "found nothing".into(),
            Action::Read(Some(value)) => format!("read {}", ValueId(value)),
            Action::Write(_) if self.origin(event).is_some_and(is_delete) => "deleted it".into(),
            Action::Write(value) => format!("wrote {}", ValueId(value)),
        }
    }

    /// A violation as data. `window_start` is in nanoseconds since 1970.
    pub(super) fn violation(
        &self,
        rule: &str,
        events: &[Event],
        key_of: KeyOf<'_>,
        window_start: u64,
    ) -> Violation {
        let recorded = events.iter().filter_map(|event| self.origin(event));
        let first_sent = recorded.map(|told| told.row.queued_nanos).min();
        let shown = |event: &Event| {
            let text = self.action_in_words(event);
            let Some(told) = self.origin(event) else {
                // The violation does not depend on the times of a write without an end.
                event.answered?;
                return Some(ShownOperation::write(text).between(None, first_sent, window_start));
            };
            let mut operation = match (event.action, event.answered) {
                (Action::Read(_), _) => ShownOperation::read(text),
                (_, Some(_)) => ShownOperation::write(text),
                (_, None) => ShownOperation::write(format!("{text}, without an answer")),
            };
            operation.member = told.row.member;
            let row = told.row;
            Some(operation.between(Some(row.queued_nanos), row.answered_nanos, window_start))
        };
        let operations = events.iter().filter_map(shown).collect();
        Violation::new(rule, key_of(self.record), operations)
    }

    /// A violation as text, event by event, in milliseconds since the first recorded event.
    pub(super) fn in_words(&self, events: &[Event], key_of: KeyOf<'_>) -> String {
        let recorded = events.iter().filter(|event| self.origin(event).is_some());
        let begin = recorded.map(|event| event.sent).min().unwrap_or(0);
        let ms = |nanos: u64| nanos.saturating_sub(begin) as f64 / 1e6;
        let describe = |event: &Event| {
            let action = self.action_in_words(event);
            let Some(RecordedEvent { client, row, .. }) = self.origin(event) else {
                return match event.answered {
                    Some(_) => format!("{action} before the first of these operations"),
                    None => format!("{action} earlier, and was not answered"),
                };
            };
            let end = event.answered.map_or("and was not answered".into(), |end| {
                format!("to {:.3} ms", ms(end))
            });
            format!(
                "{action} from {:.3} {end} ({client}, worker {}, batch {}, position {})",
                ms(event.sent),
                row.worker,
                row.batch,
                row.position
            )
        };
        let words: Vec<String> = events.iter().map(describe).collect();
        let words = words.join("; ");
        let record = self.record;
        let key = key_of(record);
        if key == record.to_string() {
            return format!("record {record}: {words}");
        }
        format!("record {record} (key '{key}'): {words}")
    }
}
