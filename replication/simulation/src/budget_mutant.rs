//! Deliberate faults by which a member exceeds its memory or its disk, or makes no progress. The simulation must detect them.

use std::cell::Cell;

/// A fault of every server of this thread's world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BudgetMutant {
    /// Each log keeps its own limit, whatever the server's memory.
    LogPoolIgnored,
    /// The log leaves no space for the next checkpoint.
    NoSpaceForCheckpoint,
    /// A member with a full disk keeps its leaderships, and takes entries.
    FullMemberStays,
    /// A member with a full disk steps aside for a voter that lags.
    LaggingVoterCounts,
    /// A member forgets that a snapshot did not fit, and receives it again.
    SnapshotRepeats,
    /// A replica executes an update although it has refused an earlier operation on the key for its long value.
    RefusalOvertaken,
    /// A leader releases no long outcome.
    OutcomesNeverReleased,
}

thread_local! {
    static CHOSEN: Cell<Option<BudgetMutant>> = const { Cell::new(None) };
}

/// Selects the fault until the next world [begins](crate::begin).
pub fn choose(mutant: Option<BudgetMutant>) {
    CHOSEN.set(mutant);
}

/// Whether this is the selected fault.
#[must_use]
pub fn is(mutant: BudgetMutant) -> bool {
    CHOSEN.get() == Some(mutant)
}
