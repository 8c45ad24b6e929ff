//! Lets a state machine reserve memory for other leaders' entries, from their commit until they are applied.

use std::any::Any;
use std::collections::VecDeque;

use openraft::EntryPayload;

use crate::types::Entry;

/// Reserves so many bytes until its result is dropped.
pub type BacklogReserver = Box<dyn Fn(u64) -> Box<dyn Any>>;

/// The reservations of one group.
#[derive(Default)]
pub(crate) struct ApplyBacklog {
    reserver: Option<BacklogReserver>,
    /// Each with the index of its entry, rising.
    reservations: VecDeque<(u64, Box<dyn Any>)>,
}

impl ApplyBacklog {
    pub(crate) fn new(reserver: Option<BacklogReserver>) -> Self {
        Self {
            reserver,
            reservations: VecDeque::new(),
        }
    }

    /// These entries are committed now. Those with a ticket were proposed here, and their callers have reserved for them.
    pub(crate) fn add(&mut self, entries: &[Entry]) {
        let Some(reserve) = &self.reserver else {
            return;
        };
        for entry in entries {
            if let EntryPayload::Normal(round) = &entry.payload
                && round.ticket == 0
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
