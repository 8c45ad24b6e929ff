//! Exactly-once writes: the table of client sessions that each partition keeps.
//!
//! A client that does not know whether its group took effect resends it, with the same number in the same session.
//! The table is part of the partition's replicated state and equal
//! on every replica. It decides how a group is handled, by its number:
//!
//! ```text
//!        answered, the client has it          remembered, or to be applied         refused
//!  numbers ---------------------------+-------------------------------------+-------------->
//!                                   floor                       floor + NUMBERS_AHEAD_MAX
//! ```
//!
//! 1. A proposal of its own opens a session. The session's name is the log position of that proposal, so names are
//!    unique. A group of a session that the table does not know is refused.
//! 2. Each group carries the session's lowest unanswered number. The highest such number received is the session's
//!    floor. Below the floor no group is applied and no outcome is remembered.
//! 3. From the floor on, a number is applied at most once. A resent group gets the remembered outcomes.
//! 4. By itself the table evicts no outcomes that a client may still ask for: when it is full, it refuses new groups. The one
//!    exception is the values returned by gets, whose size the number of groups does not bound. If a group's outcomes
//!    exceed [`GROUP_BYTES_MAX`], its values become [`WriteOutcome::Forgotten`]. A full session still accepts the group
//!    at its floor, because the outcomes above the floor are kept until that group is answered.
//! 5. A session expires when it has received no group for [`SESSION_IDLE_MAX`] of log time. All of this depends only on
//!    the applied entries and their order.
//! 6. A client raises its floor only with its next group, so idle clients could fill the table with long values. The leader
//!    prevents that with a *release*: a proposal that raises a session's floor past applied groups, and executes nothing.
//!    A client that resends a released group learns no outcome, but the group is not applied again.
//!
//! # Encoding
//!
//! Format 1: log time in milliseconds, then the list of sessions by rising name. Each session has its name, floor, time
//! of last use, and a list of remembered groups by rising number. Each group has its number and the list of its
//! outcomes.

use crate::codec::{self, Malformed, within};
use crate::limits::{
    GROUP_BYTES_MAX, NUMBERS_AHEAD_MAX, SESSION_BYTES_MAX, SESSION_IDLE_MAX, SESSIONS_BYTES_MAX,
    SESSIONS_MAX, SHORT_ANSWER_BYTES,
};
use crate::outcome::{GroupRefusal, WriteOutcome, WriteOutcomes};
use batchkv_protocol::Sequence;
use std::collections::{BTreeMap, BTreeSet};
use wincode::{SchemaRead, SchemaWrite};

const FORMAT: u8 = 1;
/// Memory that a remembered group takes besides its outcomes, in bytes: its map entry, the list's counters, and the
/// allocator's overhead.
const GROUP_BYTES: usize = 64;

/// How a group is to be handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// The group is new: apply it, then [`remember`](ClientSessions::remember) its outcomes.
    Apply,
    /// The group was applied before, with these outcomes.
    Repeat(WriteOutcomes),
    /// The group must not be applied.
    Refuse(GroupRefusal),
}

/// The client sessions of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientSessions {
    now_millis: u64,
    sessions: BTreeMap<u64, ClientSession>,
    /// (last use, name) of each session; the first one expires next.
    by_use: BTreeSet<(u64, u64)>,
    /// Sum over the sessions.
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ClientSession {
    floor: u64,
    used_millis: u64,
    remembered: BTreeMap<u64, WriteOutcomes>,
    /// Sum over the remembered groups.
    bytes: usize,
}

impl ClientSessions {
    /// Advances log time to `time_millis`, unless it is later already, and drops expired sessions. Call it for each
    /// entry, before the entry's proposals are applied.
    pub fn advance(&mut self, time_millis: u64) {
        self.now_millis = self.now_millis.max(time_millis);
        let idle_max = SESSION_IDLE_MAX.as_millis() as u64;
        while let Some(&(used_millis, name)) = self.by_use.first() {
            if self.now_millis - used_millis <= idle_max {
                break;
            }
            self.by_use.pop_first();
            if let Some(session) = self.sessions.remove(&name) {
                self.bytes -= session.bytes;
            }
        }
    }

    /// Opens the session `name`, which must be unique.
    ///
    /// # Errors
    /// [`GroupRefusal::Full`] when there are [`SESSIONS_MAX`] sessions already.
    pub fn open(&mut self, name: u64) -> Result<(), GroupRefusal> {
        if self.sessions.len() >= SESSIONS_MAX {
            return Err(GroupRefusal::Full);
        }
        self.insert(name, ClientSession::new(self.now_millis));
        Ok(())
    }

    /// Decides how a group is to be handled, and raises the session's floor to the group's.
    pub fn admit(&mut self, sequence: Sequence) -> Admission {
        let Some(session) = self.sessions.get_mut(&sequence.session) else {
            return Admission::Refuse(GroupRefusal::SessionExpired);
        };
        self.by_use.remove(&(session.used_millis, sequence.session));
        self.by_use.insert((self.now_millis, sequence.session));
        session.used_millis = self.now_millis;
        self.bytes -= session.raise_floor(sequence.floor.min(sequence.number));
        session.admit(sequence.number, self.bytes >= SESSIONS_BYTES_MAX)
    }

    /// Stores the outcomes of a group that was admitted with [`Admission::Apply`].
    pub fn remember(&mut self, sequence: Sequence, outcomes: &WriteOutcomes) {
        if let Some(session) = self.sessions.get_mut(&sequence.session) {
            self.bytes += session.remember(sequence.number, outcomes);
        }
    }

    /// The sequences of the releases that shrink the table to `bytes_max`, as far as long outcomes allow. The longest idle sessions
    /// come first.
    pub(crate) fn releases(&self, bytes_max: usize) -> Vec<Sequence> {
        let mut bytes = self.bytes;
        let mut releases = Vec::new();
        for &(_, name) in &self.by_use {
            if bytes <= bytes_max {
                break;
            }
            let Some((floor, freed_bytes)) = self.sessions[&name].releasable() else {
                continue;
            };
            bytes -= freed_bytes;
            releases.push(Sequence {
                session: name,
                // Every version raises the floor, and then refuses this number as too far ahead.
                number: u64::MAX,
                floor,
            });
        }
        releases
    }

    /// Number of sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there is no session.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Memory used by the remembered outcomes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn insert(&mut self, name: u64, session: ClientSession) {
        self.by_use.insert((session.used_millis, name));
        self.bytes += session.bytes;
        self.sessions.insert(name, session);
    }
}

impl ClientSession {
    fn new(used_millis: u64) -> Self {
        Self {
            floor: 0,
            used_millis,
            remembered: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Drops the outcomes below `floor`; returns how many bytes that freed.
    fn raise_floor(&mut self, floor: u64) -> usize {
        self.floor = self.floor.max(floor);
        let mut freed = 0;
        while let Some(lowest) = self.remembered.first_entry()
            && *lowest.key() < self.floor
        {
            freed += bytes_of(&lowest.remove());
        }
        self.bytes -= freed;
        freed
    }

    /// The floor after the last group with long outcomes, and the bytes below that floor.
    /// The search ends at the first number that was not applied, because its group may still come.
    fn releasable(&self) -> Option<(u64, usize)> {
        let mut releasable = None;
        let mut bytes = 0;
        for (offset, (&number, outcomes)) in (0..).zip(&self.remembered) {
            if number - self.floor != offset || number == u64::MAX {
                break;
            }
            bytes += bytes_of(outcomes);
            if WriteOutcome::are_long(outcomes) {
                releasable = Some((number + 1, bytes));
            }
        }
        releasable
    }

    fn admit(&self, number: u64, is_table_full: bool) -> Admission {
        if number < self.floor {
            return Admission::Refuse(GroupRefusal::Answered);
        }
        if let Some(outcomes) = self.remembered.get(&number) {
            return Admission::Repeat(outcomes.clone());
        }
        if number - self.floor >= NUMBERS_AHEAD_MAX {
            return Admission::Refuse(GroupRefusal::TooFarAhead);
        }
        let is_full = self.bytes >= SESSION_BYTES_MAX && number > self.floor;
        if is_table_full || is_full {
            return Admission::Refuse(GroupRefusal::Full);
        }
        Admission::Apply
    }

    /// Returns how many bytes the stored outcomes take.
    fn remember(&mut self, number: u64, outcomes: &WriteOutcomes) -> usize {
        let kept = if bytes_of(outcomes) <= GROUP_BYTES_MAX {
            outcomes.clone()
        } else {
            without_values(outcomes)
        };
        let bytes = bytes_of(&kept);
        self.remembered.insert(number, kept);
        self.bytes += bytes;
        bytes
    }
}

fn bytes_of(outcomes: &[WriteOutcome]) -> usize {
    GROUP_BYTES + outcomes.iter().map(WriteOutcome::bytes).sum::<usize>()
}

fn without_values(outcomes: &[WriteOutcome]) -> WriteOutcomes {
    let kept = |outcome: &WriteOutcome| match outcome {
        WriteOutcome::Value { .. } => WriteOutcome::Forgotten,
        WriteOutcome::Updated(answer) if answer.len() > SHORT_ANSWER_BYTES => {
            WriteOutcome::Forgotten
        }
        other => other.clone(),
    };
    outcomes.iter().map(kept).collect()
}

#[derive(SchemaRead, SchemaWrite)]
struct StoredSessions {
    now_millis: u64,
    sessions: Vec<StoredSession>,
}

#[derive(SchemaRead, SchemaWrite)]
struct StoredSession {
    name: u64,
    floor: u64,
    used_millis: u64,
    remembered: Vec<(u64, Vec<WriteOutcome>)>,
}

impl ClientSessions {
    /// Encodes the table.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let snapshot = |(name, session): (&u64, &ClientSession)| StoredSession {
            name: *name,
            floor: session.floor,
            used_millis: session.used_millis,
            remembered: session
                .remembered
                .iter()
                .map(|(number, outcomes)| (*number, outcomes.to_vec()))
                .collect(),
        };
        let table = StoredSessions {
            now_millis: self.now_millis,
            sessions: self.sessions.iter().map(snapshot).collect(),
        };
        codec::encode(FORMAT, &table)
    }

    /// Decodes an [encoded](Self::encode) table.
    ///
    /// # Errors
    /// When the bytes have another format, are truncated, corrupt or followed by others, or describe an impossible
    /// table.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let snapshot: StoredSessions = codec::decode("table of sessions", FORMAT, bytes)?;
        within(
            "number of sessions",
            snapshot.sessions.len(),
            0,
            SESSIONS_MAX,
        )?;
        let mut table = Self {
            now_millis: snapshot.now_millis,
            ..Self::default()
        };
        for session in snapshot.sessions {
            let name = session.name;
            let is_rising = table
                .sessions
                .last_key_value()
                .is_none_or(|(last, _)| *last < name);
            if !is_rising || session.used_millis > table.now_millis {
                return Err(not_a_table(
                    "sessions are out of order, or newer than the table",
                ));
            }
            table.insert(name, session.restore()?);
        }
        Ok(table)
    }
}

impl StoredSession {
    fn restore(self) -> Result<ClientSession, Malformed> {
        let mut session = ClientSession::new(self.used_millis);
        session.floor = self.floor;
        for (number, outcomes) in self.remembered {
            let last = session.remembered.last_key_value();
            let is_rising = last.is_none_or(|(last, _)| *last < number);
            if !is_rising || number < self.floor || number - self.floor >= NUMBERS_AHEAD_MAX {
                return Err(not_a_table("numbers are out of order, or out of range"));
            }
            session.bytes += bytes_of(&outcomes);
            session.remembered.insert(number, outcomes.into());
        }
        Ok(session)
    }
}

fn not_a_table(reason: &str) -> Malformed {
    Malformed::Content {
        what: "table of sessions",
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG_BYTES: usize = 10_000;

    fn sequence(session: u64, number: u64) -> Sequence {
        Sequence {
            session,
            number,
            floor: 0,
        }
    }

    /// Applies a group whose update returns `value_bytes`.
    fn apply(table: &mut ClientSessions, sequence: Sequence, value_bytes: usize) {
        assert_eq!(table.admit(sequence), Admission::Apply);
        let outcome = WriteOutcome::Updated(vec![7; value_bytes].into());
        table.remember(sequence, &[outcome].into());
    }

    fn release(table: &mut ClientSessions, releases: &[Sequence]) {
        for release in releases {
            let refusal = Admission::Refuse(GroupRefusal::TooFarAhead);
            assert_eq!(table.admit(*release), refusal);
        }
    }

    #[test]
    fn the_oldest_sessions_with_long_outcomes_are_released_first() {
        let mut table = ClientSessions::default();
        for (time, name, value_bytes) in [(1, 9, 100), (2, 8, LONG_BYTES), (3, 7, LONG_BYTES)] {
            table.advance(time);
            table.open(name).unwrap();
            apply(&mut table, sequence(name, 0), value_bytes);
        }
        let names =
            |bytes_max| Vec::from_iter(table.releases(bytes_max).iter().map(|it| it.session));
        assert_eq!(names(table.bytes()), []);
        assert_eq!(names(table.bytes() - 1), [8]);
        assert_eq!(names(0), [8, 7]);
    }

    #[test]
    fn many_returned_values_make_a_group_long_but_counters_and_short_gets_do_not() {
        let updated = |bytes| WriteOutcome::Updated(vec![7; bytes].into());
        let got = |bytes| WriteOutcome::Value {
            version: 1,
            value: vec![7; bytes].into(),
        };
        for (outcome, count, is_long) in [
            (updated(4000), 1, false),
            (updated(4000), 2, true),
            (updated(40), 1000, false),
            (got(1000), 1000, false),
            (got(LONG_BYTES), 1, true),
        ] {
            assert_eq!(WriteOutcome::are_long(&vec![outcome; count]), is_long);
        }
    }

    #[test]
    fn a_release_frees_only_applied_groups_and_none_is_applied_again() {
        let mut table = ClientSessions::default();
        table.open(7).unwrap();
        for (number, value_bytes) in [(0, 100), (1, LONG_BYTES), (2, 100), (4, LONG_BYTES)] {
            apply(&mut table, sequence(7, number), value_bytes);
        }
        let releases = table.releases(0);
        release(&mut table, &releases);
        assert_eq!(table.releases(0), []);
        let answered = Admission::Refuse(GroupRefusal::Answered);
        assert_eq!(table.admit(sequence(7, 1)), answered);
        assert!(matches!(table.admit(sequence(7, 2)), Admission::Repeat(_)));
        apply(&mut table, sequence(7, 3), 100);
        let later_releases = table.releases(0);
        release(&mut table, &later_releases);
        // A release that a former leader has proposed may come late.
        release(&mut table, &releases);
        assert_eq!(table.bytes(), 0);
        apply(&mut table, sequence(7, 5), 100);
    }
}
