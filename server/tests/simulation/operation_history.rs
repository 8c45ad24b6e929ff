//! Records the operations that clients saw, and checks whether that history is possible.
//!
//! An era ends when a power loss may have lost acknowledged writes. The next era begins when the cluster is whole
//! again. Each era is checked separately. Its initial values are not prescribed, but lost writes must not come back.

use std::collections::{BTreeMap, BTreeSet};

use batchkv_workload::history::{self, Action, Event};
use tokio::time::Instant;

use crate::single_writer_keys::SingleWriterKeys;

/// Keys that all clients read and write.
pub(crate) const SHARED_KEYS: u64 = 3;

/// When a request was sent and answered, as numbers in the order of events.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub(crate) sent: u64,
    pub(crate) answered: u64,
}

#[derive(Debug, Default)]
pub(crate) struct OperationHistory {
    log: Vec<String>,
    faults: Vec<String>,
    moments: u64,
    /// The moments at which eras ended and began, alternately. While their number is even, an era is in progress.
    era_bounds: Vec<u64>,
    /// For each era that has ended, the time from which on acknowledged writes may be lost.
    lost_since: Vec<Instant>,
    /// The events of each shared key.
    histories: [Vec<Event>; SHARED_KEYS as usize],
    /// By partition and version: the span of the write that got the version.
    versions: BTreeMap<(u32, u64), Span>,
    /// The keys with a single writer, added when their client has ended.
    pub(crate) owned: Vec<SingleWriterKeys>,
}

impl OperationHistory {
    pub(crate) fn log(&mut self, text: String) {
        self.log.push(text);
    }

    pub(crate) fn take_log(&mut self) -> Vec<String> {
        std::mem::take(&mut self.log)
    }

    pub(crate) fn fault(&mut self, text: String) {
        self.log.push(format!("FAULT: {text}"));
        self.faults.push(text);
    }

    /// A number for the present moment, higher than all earlier ones.
    pub(crate) fn moment(&mut self) -> u64 {
        self.moments += 1;
        self.moments
    }

    /// Ends an era: writes acknowledged since `lost_since` may be lost.
    pub(crate) fn end_era(&mut self, lost_since: Instant) {
        self.check_versions();
        self.versions.clear();
        let moment = self.moment();
        self.era_bounds.push(moment);
        self.lost_since.push(lost_since);
    }

    /// The time from which on writes of `era` may be lost; `None` if it has not ended.
    pub(crate) fn lost_since(&self, era: usize) -> Option<Instant> {
        self.lost_since.get(era / 2).copied()
    }

    /// Begins an era: from now on no acknowledged write may be lost.
    pub(crate) fn begin_era(&mut self) {
        let moment = self.moment();
        self.era_bounds.push(moment);
        self.versions.clear();
    }

    /// The number of the present era, if one is in progress.
    pub(crate) fn era(&self) -> Option<usize> {
        self.era_bounds
            .len()
            .is_multiple_of(2)
            .then_some(self.era_bounds.len())
    }

    /// Records an event of a shared key. An unanswered event has no end.
    pub(crate) fn event(&mut self, key: u64, action: Action, span: Span, is_answered: bool) {
        self.histories[key as usize].push(Event {
            action,
            sent: span.sent,
            answered: is_answered.then_some(span.answered),
        });
    }

    /// Records the version of an acknowledged write.
    pub(crate) fn stored(&mut self, partition: u32, version: u64, span: Span) {
        // A write of an earlier era may be lost, although its answer arrives now. Another write then gets its version.
        let is_of_this_era = self
            .era_bounds
            .last()
            .is_none_or(|bound| span.sent > *bound);
        if is_of_this_era && let Some(other) = self.versions.insert((partition, version), span) {
            let text =
                format!("partition {partition}: version {version} twice: {other:?}, {span:?}");
            self.fault(text);
        }
    }

    /// Checks the whole history and returns the first fault.
    pub(crate) fn close(&mut self) -> Result<(), String> {
        for (key, history) in self.histories.iter().enumerate() {
            let begins = [0]
                .into_iter()
                .chain(self.era_bounds.iter().skip(1).step_by(2).copied());
            let ends = self.era_bounds.iter().step_by(2).copied().chain([u64::MAX]);
            for (from, to) in begins.zip(ends) {
                if let Err(violation) = judge(history, from, to) {
                    self.faults.push(format!("key {key}: {violation}"));
                }
            }
        }
        self.check_versions();
        match self.faults.first() {
            None => Ok(()),
            Some(first) => Err(format!("{first} ({} faults)", self.faults.len())),
        }
    }

    /// Checks that a write that ended before another began has a lower version.
    fn check_versions(&mut self) {
        let mut latest = BTreeMap::new();
        for ((partition, version), span) in &self.versions {
            // The latest begin among the writes with lower versions. None of them may have begun after this write
            // ended.
            let begun = latest.entry(*partition).or_insert((0, 0));
            if begun.1 > span.answered {
                self.faults.push(format!(
                    "partition {partition}: version {version} was there before {}, which is less",
                    begun.0
                ));
            }
            if span.sent > begun.1 {
                *begun = (*version, span.sent);
            }
        }
    }
}

/// Checks whether a key's events between two moments are possible.
fn judge(history: &[Event], from: u64, to: u64) -> Result<(), String> {
    let history = within(history, from, to)?;
    match history::check(&history) {
        Ok(()) => Ok(()),
        Err(violation) => {
            let shortest = history::shortest_violation(&history);
            Err(format!("{violation}: {shortest:?}"))
        }
    }
}

/// A key's events in the era between two moments. They are converted to a history whose initial value is the value at
/// the era's begin.
///
/// # Errors
/// If clients read several initial values: a write that the previous era lost has come back.
fn within(history: &[Event], from: u64, to: u64) -> Result<Vec<Event>, String> {
    let end = |event: &Event| event.answered.unwrap_or(u64::MAX);
    let begun = history.iter().filter(|event| event.sent < to);
    // A write that was in progress at either end of the era may have taken effect at any time, or never.
    let mut events: Vec<Event> = begun
        .filter(|event| match event.action {
            Action::Write(_) => end(event) >= from,
            Action::Read(_) => event.sent >= from && end(event) < to,
        })
        .map(|event| Event {
            answered: event.answered.filter(|at| event.sent >= from && *at < to),
            ..*event
        })
        .collect();
    if from == 0 {
        return Ok(events);
    }
    let is_written = |value| {
        events
            .iter()
            .any(|event| event.action == Action::Write(value))
    };
    let found = events.iter().filter_map(|event| match event.action {
        Action::Read(Some(value)) if is_written(value) => None,
        Action::Read(found) => Some(found),
        Action::Write(_) => None,
    });
    let initial: BTreeSet<Option<u64>> = found.collect();
    if initial.len() > 1 {
        return Err(format!("{initial:?} were all there behind a loss of power"));
    }
    for event in &mut events {
        if let Action::Read(found) = event.action
            && initial.contains(&found)
        {
            event.action = Action::Read(None);
        }
    }
    Ok(events)
}
