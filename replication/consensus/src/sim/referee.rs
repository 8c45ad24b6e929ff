//! The referee checks each entry on each member, each answer and each read.

use std::collections::{BTreeMap, BTreeSet};

use crate::ProposeError;

/// The history of a run so far. Operations are unique numbers. An operation's position is the number of operations before it.
#[derive(Debug, Default)]
pub(super) struct Referee {
    /// All operations in the order in which the first member applied them.
    pub(super) order: Vec<u64>,
    positions: BTreeMap<u64, usize>,
    /// By index of the entry: the position at which it begins, its term and its log time.
    entries: BTreeMap<u64, (usize, u64, u64)>,
    acknowledged: BTreeSet<u64>,
    /// Operations that were refused as certainly not appended.
    refused: BTreeSet<u64>,
    /// The number of operations that every read or write must see if it begins now.
    floor: usize,
    faults: Vec<String>,
    pub(super) installs: u64,
}

impl Referee {
    pub(super) fn fault(&mut self, text: String) {
        self.faults.push(text);
    }

    /// Returns the number of operations that every read or write must see if it begins now.
    pub(super) fn floor(&self) -> usize {
        self.floor
    }

    /// Returns the log time of the last entry.
    pub(super) fn last_time(&self) -> u64 {
        let last = self.entries.last_key_value();
        last.map_or(0, |(_, (_, _, time))| *time)
    }

    /// Records that a member applies an entry whose operations begin at `position`.
    pub(super) fn entry(&mut self, node: u64, index: u64, position: usize, term: u64, time: u64) {
        let seen = (position, term, time);
        let first = *self.entries.entry(index).or_insert(seen);
        if first != seen {
            self.fault(format!(
                "node {node}, entry {index}: {seen:?}, elsewhere {first:?}"
            ));
        }
        let before = self.entries.range(..index).next_back();
        if before.is_some_and(|(_, (_, _, earlier))| *earlier > time) {
            self.fault(format!(
                "node {node}, entry {index}: log time went back to {time}"
            ));
        }
    }

    /// Records that a member applies an operation at a position.
    pub(super) fn applied(&mut self, node: u64, position: usize, operation: u64) {
        match self.order.get(position) {
            Some(first) if *first == operation => {}
            Some(first) => {
                let text =
                    format!("node {node}, position {position}: {operation}, elsewhere {first}");
                self.fault(text);
            }
            None if position == self.order.len() => {
                self.order.push(operation);
                if let Some(earlier) = self.positions.insert(operation, position) {
                    self.fault(format!(
                        "{operation} took effect at {earlier} and {position}"
                    ));
                }
                if self.refused.contains(&operation) {
                    self.fault(format!("{operation} took effect though it was refused"));
                }
            }
            None => self.fault(format!("node {node} skips to position {position}")),
        }
    }

    /// Records that a member installed a snapshot with these operations.
    pub(super) fn installed(&mut self, node: u64, operations: &[u64]) {
        self.installs += 1;
        if !self.order.starts_with(operations) {
            self.fault(format!("node {node} installed a state that never was"));
        }
    }

    /// Records the outcome of an operation that began at `floor`.
    pub(super) fn proposed(
        &mut self,
        operation: u64,
        floor: usize,
        answer: &Result<Option<usize>, ProposeError>,
    ) {
        match answer {
            Ok(position) => self.answered(operation, floor, *position),
            Err(ProposeError::Unknown | ProposeError::Stopped) => {}
            Err(_) => self.refused(operation),
        }
    }

    /// Records that an operation that began at `floor` was acknowledged, with the answer `position`.
    fn answered(&mut self, operation: u64, floor: usize, position: Option<usize>) {
        self.acknowledged.insert(operation);
        let Some(position) = position else { return };
        if self.order.get(position) != Some(&operation) {
            self.fault(format!("{operation} was answered for position {position}"));
        }
        if position < floor {
            self.fault(format!(
                "{operation} took effect at {position}, before {floor} that had ended before it began"
            ));
        }
        self.floor = self.floor.max(position + 1);
    }

    fn refused(&mut self, operation: u64) {
        self.refused.insert(operation);
        if self.positions.contains_key(&operation) {
            self.fault(format!("{operation} was refused though it took effect"));
        }
    }

    /// Records that a read that began at `floor` saw `seen` operations.
    pub(super) fn read(&mut self, node: u64, floor: usize, seen: usize) {
        if seen < floor {
            self.fault(format!(
                "node {node} read {seen} operations where {floor} had ended"
            ));
        }
        self.floor = self.floor.max(seen);
    }

    /// Checks at the end that no acknowledged operation is lost.
    pub(super) fn close(&mut self) -> Result<(), String> {
        let lost = |operation: &&u64| !self.positions.contains_key(operation);
        let lost: Vec<u64> = self.acknowledged.iter().filter(lost).copied().collect();
        if !lost.is_empty() {
            self.fault(format!("acknowledged and lost: {lost:?}"));
        }
        match self.faults.first() {
            None => Ok(()),
            Some(first) => Err(format!("{first} ({} faults)", self.faults.len())),
        }
    }
}
