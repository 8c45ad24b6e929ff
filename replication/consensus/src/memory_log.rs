//! The entries of a member's log in memory.

use std::collections::VecDeque;
use std::io;

use crate::types::{Entry, LogId, entry_bytes};

/// Consecutive entries. The first one follows the last purged entry.
#[derive(Debug, Default)]
pub(crate) struct MemoryLog {
    pub(crate) purged: Option<LogId>,
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl MemoryLog {
    /// Returns the index of the first entry.
    pub(crate) fn first(&self) -> u64 {
        self.purged.map_or(0, |id| id.index + 1)
    }

    fn position(&self, index: u64) -> usize {
        let position = usize::try_from(index.saturating_sub(self.first()));
        position.unwrap_or(usize::MAX).min(self.entries.len())
    }

    /// Returns the id of the last entry, even if it was purged.
    pub(crate) fn last(&self) -> Option<LogId> {
        let last = self.entries.back().map(|entry| entry.log_id);
        last.or(self.purged)
    }

    /// Whether the log has this entry, or had it before a purge.
    pub(crate) fn has(&self, id: LogId) -> bool {
        match self.purged {
            Some(purged) if id.index < purged.index => true,
            Some(purged) if id.index == purged.index => id == purged,
            _ => {
                let entry = self.entries.get(self.position(id.index));
                entry.is_some_and(|entry| entry.log_id == id)
            }
        }
    }

    /// Checks that `entries` continue the log without a gap.
    pub(crate) fn check(&self, entries: &[Entry]) -> io::Result<()> {
        let next = self.first() + self.entries.len() as u64;
        let misplaced = (next..)
            .zip(entries)
            .find(|(index, entry)| entry.log_id.index != *index);
        misplaced.map_or(Ok(()), |(index, entry)| {
            Err(io::Error::other(format!(
                "found entry {} instead of entry {index}",
                entry.log_id.index
            )))
        })
    }

    /// Appends entries, which must follow the last one.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        self.bytes += entries.iter().map(entry_bytes).sum::<usize>();
        self.entries.extend(entries);
    }

    /// Returns the entries from `start` up to `end`, exclusive, and up to `bytes`; but at least one if there is one.
    pub(crate) fn read(&self, start: u64, end: u64, bytes: usize) -> Vec<Entry> {
        let from = self.position(start);
        let until = self.position(end).max(from);
        let mut left = bytes;
        let mut entries = Vec::new();
        for entry in self.entries.range(from..until) {
            let entry_bytes = entry_bytes(entry);
            if entry_bytes > left && !entries.is_empty() {
                break;
            }
            left = left.saturating_sub(entry_bytes);
            entries.push(entry.clone());
        }
        entries
    }

    /// Drops the entries from `end` on.
    pub(crate) fn truncate(&mut self, end: u64) {
        let keep = self.position(end);
        for entry in self.entries.drain(keep..) {
            self.bytes -= entry_bytes(&entry);
        }
    }

    /// Drops the entries up to and including `last`.
    pub(crate) fn purge(&mut self, last: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= last.index) {
            return;
        }
        let gone = self.position(last.index + 1);
        for entry in self.entries.drain(..gone) {
            self.bytes -= entry_bytes(&entry);
        }
        self.purged = Some(last);
    }

    /// Replaces the entries up to `last` by a snapshot. Later entries stay only if the log contains `last`.
    pub(crate) fn begin_after(&mut self, last: LogId) {
        let found = self.read(last.index, last.index + 1, 0);
        if found.first().is_none_or(|entry| entry.log_id != last) {
            self.truncate(0);
        }
        self.purge(last);
    }

    /// Returns the size of the entries, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the last entry that may be purged so that at least `keep` bytes of entries remain, if there is one.
    pub(crate) fn purgeable(&self, keep: usize) -> Option<LogId> {
        let mut left = self.bytes;
        let mut last = None;
        for entry in &self.entries {
            left -= entry_bytes(entry);
            if left < keep {
                break;
            }
            last = Some(entry.log_id);
        }
        last
    }
}
