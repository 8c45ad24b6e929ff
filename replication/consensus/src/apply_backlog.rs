//! Lets a state machine reserve memory for entries without callers on this member, from their commit until they are applied.

use std::any::Any;
use std::collections::VecDeque;

use openraft::EntryPayload;

use crate::types::{Entry, entry_bytes};

/// Reserves so many bytes until its result is dropped.
pub type BacklogReserver = Box<dyn Fn(u64) -> Box<dyn Any>>;

/// The reservations of one group.
pub(crate) struct ApplyBacklog {
    reserver: Option<BacklogReserver>,
    /// Whether callers wait for the batch with this ticket.
    has_callers: Box<dyn Fn(u64) -> bool>,
    /// With rising indexes.
    entries: VecDeque<UnappliedEntry>,
    bytes: usize,
}

struct UnappliedEntry {
    index: u64,
    bytes: usize,
    _reservation: Option<Box<dyn Any>>,
}

impl Default for ApplyBacklog {
    /// A backlog that reserves nothing.
    fn default() -> Self {
        Self::new(None, |_ticket| false)
    }
}

impl ApplyBacklog {
    pub(crate) fn new(
        reserver: Option<BacklogReserver>,
        has_callers: impl Fn(u64) -> bool + 'static,
    ) -> Self {
        Self {
            reserver,
            has_callers: Box::new(has_callers),
            entries: VecDeque::new(),
            bytes: 0,
        }
    }

    /// These entries are committed now. Callers that still wait here have reserved for theirs, until they time out.
    pub(crate) fn add(&mut self, entries: &[Entry]) {
        for entry in entries {
            if let EntryPayload::Normal(round) = &entry.payload
                && !(self.has_callers)(round.ticket)
            {
                self.bytes += entry_bytes(entry);
                self.entries.push_back(UnappliedEntry {
                    index: entry.log_id.index,
                    bytes: entry_bytes(entry),
                    _reservation: self
                        .reserver
                        .as_ref()
                        .map(|reserve| reserve(round.bytes() as u64)),
                });
            }
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The entries up to the index `last` are applied, or never will be.
    pub(crate) fn release(&mut self, last: u64) {
        let applied = self.entries.partition_point(|entry| entry.index <= last);
        for entry in self.entries.drain(..applied) {
            self.bytes -= entry.bytes;
        }
    }
}
