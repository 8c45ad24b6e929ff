//! Deliberate faults outside consensus, which make a server's answers untrue. The simulation's Redis clients must detect them.

use std::cell::Cell;

/// A fault of every server of this thread's world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerMutant {
    /// A replica reports times to live by its partition's committed time.
    StaleTimeToLive,
    /// A script or transaction that changes only a deadline is acknowledged, but not written.
    RenewalDropped,
    /// A single server also logs the writes whose answers do not fit yet.
    UnexecutedWriteLogged,
    /// All jobs that share a write get its refusal.
    SharedRefusal,
}

thread_local! {
    static CHOSEN: Cell<Option<AnswerMutant>> = const { Cell::new(None) };
}

/// Selects the fault until the next world [begins](crate::begin).
pub fn choose(mutant: Option<AnswerMutant>) {
    CHOSEN.set(mutant);
}

/// Whether this is the selected fault.
#[must_use]
pub fn is(mutant: AnswerMutant) -> bool {
    CHOSEN.get() == Some(mutant)
}
