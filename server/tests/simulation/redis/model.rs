//! The states that a key may have, given all replies so far. This file uses no code of the server.
//!
//! A client knows the store's time only within bounds, so each time and each deadline is an interval of milliseconds.

use std::collections::BTreeSet;

use super::job::{Command, ExpireFlag, Form, Job};
use super::wire::Reply;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Interval {
    pub(super) earliest: i64,
    pub(super) latest: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    value: i64,
    deadline: Option<Interval>,
}

type State = Option<Record>;

/// A job that has taken effect.
#[derive(Debug, Clone)]
pub(super) struct AnsweredJob {
    pub(super) job: Job,
    /// One for each command that has run.
    pub(super) replies: Vec<Reply>,
    /// The store's time between request and reply.
    pub(super) time: Interval,
}

/// The ways in which a record can vanish without a command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Removals {
    /// The store's highest time since the previous jobs were sent.
    pub(super) highest_time: i64,
    pub(super) evicts_expiring: bool,
    pub(super) evicts_any: bool,
}

#[derive(Debug, Clone)]
pub(super) struct KeyModel(BTreeSet<State>);

impl KeyModel {
    pub(super) fn absent() -> Self {
        Self([None].into())
    }

    /// A value that the record may have, or 0.
    pub(super) fn some_value(&self) -> i64 {
        self.0.iter().flatten().next().map_or(0, |it| it.value)
    }

    /// The model after concurrent jobs; `None` if no order of them explains their replies.
    pub(super) fn after(&self, jobs: &[AnsweredJob], removals: Removals) -> Option<Self> {
        let mut states = self.0.clone();
        if self.0.iter().flatten().any(|it| it.may_vanish(removals)) {
            states.insert(None);
        }
        if jobs.is_empty() {
            return (!states.is_empty()).then_some(Self(states));
        }
        let mut possible = BTreeSet::new();
        for first in 0..jobs.len() {
            let mut others = jobs.to_vec();
            let job = others.remove(first);
            let next = Self(states.iter().flat_map(|state| job.run(*state)).collect());
            possible.extend(
                next.after(&others, removals)
                    .into_iter()
                    .flat_map(|it| it.0),
            );
        }
        (!possible.is_empty()).then_some(Self(possible))
    }
}

impl Record {
    fn may_vanish(self, removals: Removals) -> bool {
        match self.deadline {
            Some(deadline) => removals.evicts_expiring || deadline.earliest < removals.highest_time,
            None => removals.evicts_any,
        }
    }

    fn may_live_at(self, time: Interval) -> bool {
        self.deadline.is_none_or(|it| it.latest >= time.earliest)
    }
}

impl AnsweredJob {
    /// The states after this job that fit its replies.
    fn run(&self, state: State) -> Vec<State> {
        if state.is_some_and(|record| !record.may_live_at(self.time)) {
            return Vec::new();
        }
        let commands = match self.job.form {
            Form::IfHolder(token) if state.map(|it| it.value) != Some(token) => &[][..],
            _ => &self.job.commands,
        };
        if commands.len() != self.replies.len() {
            return Vec::new();
        }
        let mut states = vec![state];
        for (command, reply) in commands.iter().zip(&self.replies) {
            let step = |state| execute(*command, state, reply, self.time);
            states = states.into_iter().filter_map(step).collect();
            if matches!(command, Command::ExpireAt(at) if *at < self.time.latest)
                && !states.is_empty()
            {
                states.push(None);
            }
        }
        states
    }
}

/// The state after a command; `None` if the reply is impossible.
fn execute(command: Command, state: State, reply: &Reply, time: Interval) -> Option<State> {
    let text = |text: &str| Reply::Text(text.to_owned());
    let record = |value, deadline| Some(Record { value, deadline });
    let (expected, after) = match (command, state) {
        (Command::Time, _) => return is_time(reply, time).then_some(state),
        (Command::Get, None) | (Command::Lock { .. }, Some(_)) => (Reply::Nil, state),
        (Command::GetRange, None) => (text(""), state),
        (Command::Get | Command::GetRange, Some(old)) => (text(&old.value.to_string()), state),
        (Command::Set(value), _) => (text("OK"), record(value, None)),
        (Command::Lock { token, ttl }, None) => (text("OK"), record(token, Some(time.plus(ttl)))),
        (Command::Increment, None) => (Reply::Integer(1), record(1, None)),
        (Command::Increment, Some(old)) => (
            Reply::Integer(old.value + 1),
            record(old.value + 1, old.deadline),
        ),
        (Command::Delete, _) => (Reply::Integer(state.is_some().into()), None),
        (Command::Ttl, None) => (Reply::Integer(-2), None),
        (Command::Ttl, Some(old)) => return is_ttl(reply, old, time).then_some(state),
        (Command::Expire { .. } | Command::ExpireAt(_), None) => (Reply::Integer(0), None),
        (Command::Expire { ttl, flag }, Some(old)) => {
            return expire(old, time.plus(ttl), flag, reply).map(Some);
        }
        (Command::ExpireAt(at), Some(old)) => {
            (Reply::Integer(1), record(old.value, Some(Interval::at(at))))
        }
    };
    (*reply == expected).then_some(after)
}

fn expire(record: Record, new: Interval, flag: ExpireFlag, reply: &Reply) -> Option<Record> {
    let (may_hold, may_fail) = match (flag, record.deadline) {
        (ExpireFlag::None, _) | (ExpireFlag::IfExpiring, Some(_)) => (true, false),
        (ExpireFlag::IfLater, Some(old)) => (new.latest > old.earliest, new.earliest <= old.latest),
        (_, None) => (false, true),
    };
    match reply {
        Reply::Integer(1) if may_hold => Some(Record {
            deadline: Some(new),
            ..record
        }),
        Reply::Integer(0) if may_fail => Some(record),
        _ => None,
    }
}

fn is_ttl(reply: &Reply, record: Record, time: Interval) -> bool {
    match (reply, record.deadline) {
        (Reply::Integer(-1), None) => true,
        (Reply::Integer(ttl @ 0..), Some(deadline)) => time.plus(*ttl).overlaps(deadline),
        _ => false,
    }
}

fn is_time(reply: &Reply, time: Interval) -> bool {
    let Reply::Array(parts) = reply else {
        return false;
    };
    let [Reply::Text(secs), Reply::Text(micros)] = &parts[..] else {
        return false;
    };
    let millis = secs.parse::<i64>().unwrap() * 1000 + micros.parse::<i64>().unwrap() / 1000;
    time.overlaps(Interval::at(millis))
}

impl Interval {
    fn at(time: i64) -> Self {
        Self {
            earliest: time,
            latest: time,
        }
    }

    fn plus(self, millis: i64) -> Self {
        Self {
            earliest: self.earliest + millis,
            latest: self.latest + millis,
        }
    }

    fn overlaps(self, other: Self) -> bool {
        self.earliest <= other.latest && other.earliest <= self.latest
    }
}
