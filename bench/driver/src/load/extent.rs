//! How long a task goes on generating operations.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

/// A task that reaches its extent sends what it has generated, and waits for the answers.
#[derive(Debug, Clone)]
pub(super) enum Extent {
    /// Until its source ends or the worker stops.
    Unlimited,
    /// The warm-up of a run by count, none of whose operations may be answered in the window.
    Until(Instant),
    /// The operations that are left. Several tasks may share them.
    Operations(Rc<Cell<u64>>),
}

impl Extent {
    pub(super) fn operations(count: u64) -> Self {
        Self::Operations(Rc::new(Cell::new(count)))
    }

    /// The number of operations that may be generated at `now`.
    pub(super) fn left(&self, now: Instant) -> usize {
        match self {
            Self::Until(end) if now >= *end => 0,
            Self::Until(_) | Self::Unlimited => usize::MAX,
            Self::Operations(left) => left.get().try_into().unwrap_or(usize::MAX),
        }
    }

    /// Charges operations that were generated, at most [`left`](Self::left).
    pub(super) fn charge(&self, operations: usize) {
        if let Self::Operations(left) = self {
            left.set(left.get() - operations as u64);
        }
    }
}
