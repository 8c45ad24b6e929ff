//! Deliberate faults, with which tests check that they detect such faults.
//!
//! Calls to this module in product code are only built with the feature `simulation`, and for real processes with the feature
//! `mutants`. The environment variable `VARIABLE` then names the fault of the process.

use std::cell::Cell;
use std::env;
use std::sync::OnceLock;

/// The environment variable that names the fault of a process, spelled like the variant of [`Mutant`].
pub(crate) const VARIABLE: &str = "BATCHKV_MUTANT";

/// The faults that a real process can have. A real cluster manages its membership and node ids itself.
const OF_PROCESSES: [Mutant; 8] = [
    Mutant::EarlyAcknowledgement,
    Mutant::SequencesIgnored,
    Mutant::UnconfirmedRead,
    Mutant::ReadBeforeApplied,
    Mutant::ImageWithoutStreams,
    Mutant::EarlierConfirmation,
    Mutant::CommitOfOlderTerm,
    Mutant::FollowerReadBeforeApplied,
];

/// A fault of every server of this thread's world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// Puts are acknowledged when they are proposed.
    EarlyAcknowledgement,
    /// A resent group is applied again.
    SequencesIgnored,
    /// A read index is the member's applied index, and no majority confirms that the member still leads.
    UnconfirmedRead,
    /// A read is executed before the entry at its read index is applied.
    ReadBeforeApplied,
    /// A read relies on a poll that began before the read arrived.
    EarlierConfirmation,
    /// A new leader reports its commit index before it has committed an entry of its own term.
    CommitOfOlderTerm,
    /// A member reads its own replica before that has applied the leader's commit index.
    FollowerReadBeforeApplied,
    /// A copy of a partition lacks the table of client sessions.
    ImageWithoutStreams,
    /// A killed server returns empty under its old id, and votes.
    OldName,
    /// A member that returns to a group that it had left votes as if it had never been a member.
    OldNameOfMember,
    /// Data that a server stores on disk is acknowledged before it is synced.
    UnsyncedAcknowledgement,
    /// A member that may have lost entries votes as if it had them.
    ForgetfulVoter,
    /// A replica continues although it has applied entries that its group has lost.
    DivergedReplica,
    /// A leader without a majority never stops its heartbeats.
    LoneLeader,
    /// A server deletes its copy of a partition as soon as the partition should be on another server, not once it is there.
    EarlyDeletion,
    /// A server that counts as dead is removed while groups still have it as a member, and is not notified.
    DroppedInSilence,
    /// A leader admits puts by its own memory alone.
    OthersMemoryIgnored,
    /// A leader admits puts as if no other were waiting to be applied.
    PutsInFlightIgnored,
    /// A resent group gets its first answers, but its increments are applied again.
    IncrementAppliedTwice,
    /// A leader hides expired records by its own clock, and does not commit that time.
    UncommittedExpiry,
    /// An update that creates a record gives it the partition's last version.
    VersionUsedAgain,
}

thread_local! {
    static CHOSEN: Cell<Option<Mutant>> = const { Cell::new(None) };
}

pub(crate) fn choose(mutant: Option<Mutant>) {
    CHOSEN.set(mutant);
}

/// Whether this is the selected fault of this thread's world, or of this process.
///
/// # Panics
/// When `VARIABLE` names an unknown fault. A test would otherwise search for a fault that does not exist.
#[must_use]
pub fn is(mutant: Mutant) -> bool {
    CHOSEN.get().or_else(of_process) == Some(mutant)
}

fn of_process() -> Option<Mutant> {
    static FAULT: OnceLock<Option<Mutant>> = OnceLock::new();
    *FAULT.get_or_init(|| {
        let name = env::var(VARIABLE).ok()?;
        let found = OF_PROCESSES
            .into_iter()
            .find(|mutant| format!("{mutant:?}") == name);
        assert!(
            found.is_some(),
            "{VARIABLE} is {name}, which is none of {OF_PROCESSES:?}"
        );
        found
    })
}
