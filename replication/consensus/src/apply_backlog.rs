//! Lets a state machine reserve memory for entries without callers on this member, from their commit until they are applied.

use std::any::Any;
use std::collections::VecDeque;

use openraft::EntryPayload;

use crate::types::Entry;

/// Reserves so many bytes until its result is dropped.
pub type BacklogReserver = Box<dyn Fn(u64) -> Box<dyn Any>>;

/// The reservations of one group.
pub(crate) struct ApplyBacklog {
    reserver: Option<BacklogReserver>,
    /// Whether callers wait for the batch with this ticket.
    has_callers: Box<dyn Fn(u64) -> bool>,
    /// Each with the index of its entry, rising.
    reservations: VecDeque<(u64, Box<dyn Any>)>,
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
            reservations: VecDeque::new(),
        }
    }

    /// These entries are committed now. Callers that still wait here have reserved for theirs, until they time out.
    pub(crate) fn add(&mut self, entries: &[Entry]) {
        let Some(reserve) = &self.reserver else {
            return;
        };
        for entry in entries {
            if let EntryPayload::Normal(round) = &entry.payload
                && !(self.has_callers)(round.ticket)
            {
                let reservation = reserve(round.bytes() as u64);
                self.reservations
                    .push_back((entry.log_id.index, reservation));
            }
        }
    }

    /// The entries up to the index `last` are applied, or never will be.
    pub(crate) fn release(&mut self, last: u64) {
        let applied = self
            .reservations
            .partition_point(|(index, _)| *index <= last);
        self.reservations.drain(..applied);
    }
}
