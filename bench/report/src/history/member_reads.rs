//! Checks the values that a reader has got from each member against the writes of the workload.
//!
//! The workload uses one member, so it never sees a follower's old copy, nor that of a deposed leader. The readers do.
//! The clients record only some writes of the readers' records. A write that is not recorded may have taken effect at any time,
//! so the check can miss a violation, but never reports a false one.

use std::collections::HashMap;

use batchkv_workload::history::{Action, Event};
use serde::{Deserialize, Serialize};

use super::history_row::{HistoryRow, RowOperation};
use super::record_history::{KeyOf, RecordHistories, RecordHistory};
use super::value::ValueId;
use super::violation::Violation;
use crate::text::{counted, grouped, millis_text};

/// The name of the rule.
const RULE: &str = "stale-members";

/// What the readers of the members have found.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReads {
    /// Whether a member may return an old value. Stale reads are then a figure.
    pub allows_stale: bool,
    /// In the order of their numbers.
    pub members: Vec<MemberFigures>,
    /// The first value that no client has written, in words.
    pub damaged: Option<String>,
    /// The number of reads that were sent after a recorded write of their key was acknowledged.
    pub compared: u64,
}

/// The gets of one reader.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberFigures {
    pub address: String,
    pub sent: u64,
    /// Without the gets that the member has refused.
    pub answered: u64,
    /// The gets that returned a value which an acknowledged write had replaced.
    pub stale: u64,
    /// The longest time for which such a value had been replaced.
    pub stale_secs_max: f64,
}

/// The rows of one client.
pub(crate) struct MemberRows<'a> {
    pub(crate) client: &'a str,
    pub(crate) rows: &'a [HistoryRow],
    /// The error bound of their times.
    pub(crate) bound_nanos: u64,
}

impl MemberReads {
    /// Counts the stale reads. Returns the first violation, unless stale reads are allowed.
    pub(crate) fn check(
        &mut self,
        clients: &[MemberRows<'_>],
        key_of: KeyOf<'_>,
        window_start: u64,
    ) -> Option<Violation> {
        let mut histories = RecordHistories::default();
        for it in clients {
            for row in it.rows {
                histories.add(it.client, row, it.bound_nanos);
            }
        }
        self.compared = 0;
        for member in &mut self.members {
            member.stale = 0;
            member.stale_secs_max = 0.0;
        }
        let mut violations = Vec::new();
        for history in histories.finish() {
            self.count_stale(&history);
            let is_loaded = |value| ValueId(value).sequence() == 0;
            let events = history.shortest_violation(|value| is_loaded(value).then_some(0));
            if let Some(last) = events.last() {
                let violation = history.violation(RULE, &events, key_of, window_start);
                violations.push((last.sent, violation));
            }
        }
        let first = violations.into_iter().min_by_key(|(sent, _)| *sent);
        let first = first.filter(|_| !self.allows_stale);
        first.map(|(_, violation)| violation)
    }

    fn count_stale(&mut self, history: &RecordHistory<'_>) {
        // The earliest time at which each value was certainly in the store.
        let mut known_by: HashMap<Option<u64>, u64> = HashMap::new();
        // The sending of each acknowledged write, with the earliest acknowledgement of it or of a write that was sent later.
        let mut writes = Vec::new();
        for Event {
            action,
            sent,
            answered,
        } in history.events.iter().map(|it| it.event)
        {
            let Some(answered) = answered else { continue };
            let value = match action {
                Action::Read(value) => value,
                Action::Write(value) => {
                    writes.push((sent, answered));
                    Some(value)
                }
            };
            let is_loaded = value.is_none_or(|value| ValueId(value).sequence() == 0);
            let known = known_by.entry(value).or_insert(u64::MAX);
            *known = if is_loaded { 0 } else { answered.min(*known) };
        }
        writes.sort_unstable();
        for later in (1..writes.len()).rev() {
            writes[later - 1].1 = writes[later - 1].1.min(writes[later].1);
        }
        let replaced_by = |known: u64| {
            let next = writes.partition_point(|(sent, _)| *sent <= known);
            writes.get(next).map(|(_, acknowledged)| *acknowledged)
        };
        for read in history
            .events
            .iter()
            .filter(|it| it.row.kind == RowOperation::Get)
        {
            let Action::Read(value) = read.event.action else {
                continue;
            };
            let sent = read.event.sent;
            self.compared += u64::from(replaced_by(0).is_some_and(|at| at < sent));
            let member = read
                .row
                .member
                .and_then(|it| self.members.get_mut(usize::from(it)));
            let replaced = replaced_by(known_by[&value]).filter(|at| *at < sent);
            if let (Some(member), Some(replaced)) = (member, replaced) {
                member.stale += 1;
                member.stale_secs_max = member.stale_secs_max.max((sent - replaced) as f64 / 1e9);
            }
        }
    }

    pub(crate) fn sent(&self) -> u64 {
        self.members.iter().map(|it| it.sent).sum()
    }

    /// The text for the printed summary.
    pub(crate) fn words(&self) -> String {
        let answered: Vec<String> = self.members.iter().map(|it| grouped(it.answered)).collect();
        let members = counted(answered.len(), "member");
        let read = format!(
            "{members} answered {} gets of their readers",
            answered.join(", ")
        );
        let stale: u64 = self.members.iter().map(|it| it.stale).sum();
        if stale == 0 {
            return format!("{read}; none was stale");
        }
        let ages = self.members.iter().map(|it| it.stale_secs_max);
        let millis = millis_text(1e3 * ages.fold(0.0, f64::max));
        let allowed = if self.allows_stale {
            ", which this store allows"
        } else {
            ""
        };
        format!(
            "{read}; {} were stale by up to {millis} ms{allowed}",
            grouped(stale)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::history_row::tests::row;

    fn at_member(kind: RowOperation, sequence: u64, member: u16, from: u64, to: u64) -> HistoryRow {
        HistoryRow {
            member: Some(member),
            ..row(kind, Some(sequence), (from, Some(to)))
        }
    }

    fn put(sequence: u64, from: u64) -> HistoryRow {
        at_member(RowOperation::Put, sequence, 0, from, from + 10)
    }

    fn get(sequence: u64, member: u16, from: u64) -> HistoryRow {
        at_member(RowOperation::Get, sequence, member, from, from + 10)
    }

    fn check(rows: &[HistoryRow], allows_stale: bool) -> (MemberReads, Option<Violation>) {
        let mut reads = MemberReads {
            allows_stale,
            members: vec![MemberFigures::default(); 2],
            ..MemberReads::default()
        };
        let client = MemberRows {
            client: "",
            rows,
            bound_nanos: 0,
        };
        let violation = reads.check(&[client], &|record| record.to_string(), 0);
        (reads, violation)
    }

    #[test]
    fn a_stale_read_has_its_member_and_age_and_is_a_violation_unless_it_is_allowed() {
        let rows = [
            put(1, 100),
            put(2, 200),
            put(3, 300),
            get(1, 1, 2_210),
            get(3, 0, 400),
        ];
        let (reads, violation) = check(&rows, false);
        let members = violation
            .unwrap()
            .operations
            .into_iter()
            .map(|it| it.member);
        assert_eq!(Vec::from_iter(members), [Some(0), Some(0), Some(1)]);
        assert_eq!((reads.members[0].stale, reads.members[1].stale), (0, 1));
        assert_eq!((reads.members[1].stale_secs_max, reads.compared), (2e-6, 2));
        let (allowed, violation) = check(&rows, true);
        assert_eq!((allowed.members, violation), (reads.members, None));
    }

    #[test]
    fn a_violation_shows_the_first_stale_read() {
        let mut rows = vec![put(1, 100), put(2, 200)];
        rows.extend([205, 1_000, 2_000].map(|from| get(1, 1, from)));
        let operations = check(&rows, false).1.unwrap().operations;
        assert_eq!(operations[2].begin_secs, Some(1e-6));
    }

    #[test]
    fn a_write_that_is_not_recorded_may_have_happened_at_any_time() {
        let mut rows = vec![put(1, 100), put(5, 200), get(3, 1, 300)];
        assert_eq!(check(&rows, false).1, None);
        // The value had been read before write 6 began.
        rows.extend([put(6, 400), get(3, 1, 500)]);
        assert!(check(&rows, false).1.is_some());
    }

    #[test]
    fn the_loaded_value_is_stale_after_any_acknowledged_write() {
        assert_eq!(check(&[put(1, 100), get(0, 1, 105)], false).1, None);
        assert!(check(&[put(1, 100), get(0, 1, 120)], false).1.is_some());
    }
}
