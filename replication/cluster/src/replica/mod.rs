//! A partition's state machine: applies the committed entries of the partition's group on one member.
//!
//! All members apply the same entries in the same order, and so reach the same state. The state is the records with
//! their versions, the version counter, and the table of [`client_sessions`](crate::client_sessions). The proposing
//! member also gets the outcomes, and answers the client with them.
//!
//! 1. The state depends only on the entries: not on a clock, on thread scheduling or on other partitions.
//! 2. Each put, each delete and each successful conditional put takes the next version, even a delete that finds
//!    nothing. The version is stored after the value, see [`versioned_values`](crate::versioned_values).
//! 3. An entry that the state already contains changes nothing. So a copied state may be later than the entry that its
//!    copy is named after, see [`snapshot`].
//! 4. A replica that cannot apply a committed entry stops for good ([`ReplicaFault`]): its state would differ from the
//!    others. It is cleared and copied again. Everything that can be refused is refused before it is proposed: for
//!    example, the server checks its memory before it proposes a write.
//! 5. Records expire by the partition's time: the latest that a leader has proposed. It is 0 until the first update.
//! 6. Versions are at least that proposed time in nanoseconds. So they do not return after a cluster has lost its latest writes.
//!
//! Reads bypass this module: a server that has a read index executes them on the engine.

mod digest;
mod execute;
pub mod snapshot;
mod snapshot_import;

pub use self::digest::Digest;
pub use self::snapshot::{SnapshotError, SnapshotId};
pub use self::snapshot_import::{ImportError, ReplicaImport};

use self::execute::Execution;
use self::snapshot::SnapshotCursors;
use crate::client_sessions::{Admission, ClientSessions};
use crate::codec::Malformed;
use crate::incarnation;
use crate::outcome::{GroupRefusal, WriteOutcomes};
use crate::proposal::{Proposal, Write};
use crate::return_limits::ReturnLimits;
use batchkv_protocol::Sequence;
#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::{Engine, Exportable};
use std::sync::Arc;

/// Bits of a session's name that hold the position of its proposal within the entry; the entry's index is in the bits
/// above.
const PLACE_BITS: u32 = 16;

/// No clock raises the versions beyond this, so that they keep below 2^63.
const TIMED_VERSION_MAX: u64 = 1 << 62;
const _: () = assert!(batchkv_consensus::limits::ROUND_PROPOSALS_MAX <= 1 << PLACE_BITS);

/// Result of a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposalAnswer {
    /// The session is open under this name.
    Opened {
        /// The groups of the session carry this name, see [`Sequence`].
        session: u64,
    },
    /// The group took effect, now or when it was first sent; these are the outcomes of its writes.
    Applied(WriteOutcomes),
    /// The proposal changed nothing.
    Refused(GroupRefusal),
    /// The proposal is part of a state that was copied here, so its outcome is unknown. Resend it.
    Unknown,
}

/// Why a replica has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaFault {
    /// A committed proposal does not decode.
    #[error("a committed entry does not decode: {0}")]
    Malformed(#[from] Malformed),
    /// The engine has no memory for a committed put.
    #[error("the store's memory is at its limit, and a committed put does not fit")]
    OutOfMemory,
    /// The store has a record that no replica wrote.
    #[error("a record in the store has no version")]
    NoVersion,
    /// The replica's records now belong to a later incarnation of the partition.
    #[error("the partition was recreated")]
    Superseded,
}

/// One member's copy of a partition, whose records are in `engine`.
///
/// Only the replica writes to the partition; reads may run at any time.
#[derive(Debug)]
pub struct Replica<E> {
    engine: Arc<E>,
    partition: u32,
    state: ReplicaState,
    snapshots: SnapshotCursors,
    fault: Option<ReplicaFault>,
    /// The digest at the last consistency marker that was applied here; not part of the state.
    marked: Option<Digest>,
    /// The longest value that this replica has ever had; not part of the state.
    value_bytes_max: usize,
}

/// The state except for the records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ReplicaState {
    /// Index of the last entry that the state contains.
    applied: u64,
    /// The last version that was assigned.
    version: u64,
    sessions: ClientSessions,
    /// Milliseconds since 1970.
    time: u64,
}

impl<E: Engine> Replica<E> {
    /// An empty replica, before the first entry. `engine` has no record of `partition`.
    #[must_use]
    pub fn new(engine: Arc<E>, partition: u32) -> Self {
        Self::with_state(engine, partition, ReplicaState::default(), 0)
    }

    fn with_state(
        engine: Arc<E>,
        partition: u32,
        state: ReplicaState,
        value_bytes_max: usize,
    ) -> Self {
        Self {
            engine,
            partition,
            state,
            snapshots: SnapshotCursors::default(),
            fault: None,
            marked: None,
            value_bytes_max,
        }
    }

    /// Index of the last entry that the state contains; 0 before the first.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.state.applied
    }

    /// The last version that was assigned.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.state.version
    }

    /// The partition's time, in milliseconds since 1970.
    #[must_use]
    pub fn time(&self) -> u64 {
        self.state.time
    }

    /// An upper bound on the length of the partition's values.
    pub(crate) fn value_bytes_max(&self) -> usize {
        self.value_bytes_max
    }

    pub(crate) fn sessions(&self) -> &ClientSessions {
        &self.state.sessions
    }

    /// Why the replica has stopped, if it has.
    #[must_use]
    pub(crate) fn fault(&self) -> Option<&ReplicaFault> {
        self.fault.as_ref()
    }

    /// Returns the first replica of the partition's next `incarnation`, which starts with these records. This replica
    /// stops. The time decides the indexes and the [versions](incarnation::unused_versions).
    #[must_use]
    pub fn reincarnate(&mut self, incarnation: u64, unix_nanos: u64) -> Self {
        self.fault = Some(ReplicaFault::Superseded);
        let state = ReplicaState {
            applied: incarnation::unused_entries(incarnation, self.state.applied, unix_nanos),
            version: incarnation::before_versions(incarnation)
                .max(incarnation::unused_versions(self.state.version, unix_nanos)),
            sessions: ClientSessions::default(),
            time: self.state.time,
        };
        Self::with_state(
            Arc::clone(&self.engine),
            self.partition,
            state,
            self.value_bytes_max,
        )
    }

    /// The digest at the last consistency marker that was applied here.
    #[must_use]
    pub fn marked(&self) -> Option<Digest> {
        self.marked
    }
}

impl<E: Exportable> Replica<E> {
    /// Applies the entry `index`, with the group's log time and the bytes of its proposals. `answer` is called with the
    /// result of each proposal and the partition's time, before the next one is applied.
    ///
    /// # Errors
    /// Why the replica has stopped, now or earlier; `answer` is not called any more.
    pub fn apply<'p>(
        &mut self,
        index: u64,
        time_millis: u64,
        proposals: impl IntoIterator<Item = &'p [u8]>,
        mut answer: impl FnMut(ProposalAnswer, u64),
    ) -> Result<(), ReplicaFault> {
        if let Some(fault) = &self.fault {
            return Err(fault.clone());
        }
        if index <= self.state.applied {
            proposals
                .into_iter()
                .for_each(|_| answer(ProposalAnswer::Unknown, self.state.time));
            return Ok(());
        }
        self.state.sessions.advance(time_millis);
        for (place, bytes) in (0..).zip(proposals) {
            let applied = self.apply_one(index << PLACE_BITS | place, bytes);
            answer(
                applied.inspect_err(|fault| self.fault = Some(fault.clone()))?,
                self.state.time,
            );
        }
        self.state.applied = index;
        Ok(())
    }

    fn apply_one(&mut self, name: u64, bytes: &[u8]) -> Result<ProposalAnswer, ReplicaFault> {
        match Proposal::decode(bytes)? {
            Proposal::OpenSession => Ok(match self.state.sessions.open(name) {
                Ok(()) => ProposalAnswer::Opened { session: name },
                Err(refused) => ProposalAnswer::Refused(refused),
            }),
            Proposal::Writes { sequence, writes } => self.apply_once(sequence, &writes, None),
            Proposal::TimedWrites {
                time,
                sequence,
                writes,
            } => {
                self.advance_time(time, &writes);
                self.apply_once(sequence, &writes, None)
            }
            Proposal::LimitedWrites {
                limits,
                time,
                sequence,
                writes,
            } => {
                self.advance_time(time, &writes);
                self.apply_once(sequence, &writes, Some(limits))
            }
            Proposal::RaiseVersions { version } => {
                self.state.version = self.state.version.max(version);
                Ok(ProposalAnswer::Applied([].into()))
            }
            Proposal::ConsistencyMarker => {
                let applied = name >> PLACE_BITS;
                self.marked = Some(Digest {
                    applied,
                    ..self.digest()
                });
                Ok(ProposalAnswer::Applied([].into()))
            }
        }
    }

    fn advance_time(&mut self, time: u64, writes: &[Write<'_>]) {
        let state = &mut self.state;
        if state.time != 0
            || writes
                .iter()
                .any(|write| matches!(write, Write::Update { .. }))
        {
            state.time = state.time.max(time);
        }
        let nanos = time.saturating_mul(1_000_000);
        state.version = state.version.max(nanos.min(TIMED_VERSION_MAX));
    }

    fn apply_once(
        &mut self,
        sequence: Option<Sequence>,
        writes: &[Write<'_>],
        limits: Option<ReturnLimits>,
    ) -> Result<ProposalAnswer, ReplicaFault> {
        #[cfg(feature = "mutants")]
        let sequence = sequence.filter(|_| !mutant::is(Mutant::SequencesIgnored));
        let Some(sequence) = sequence else {
            return self.execute(writes, limits).map(ProposalAnswer::Applied);
        };
        match self.state.sessions.admit(sequence) {
            #[cfg(feature = "simulation")]
            Admission::Repeat(outcomes) if mutant::is(Mutant::IncrementAppliedTwice) => {
                use batchkv_protocol::record::Change;
                for write in writes.iter().filter(|write| !write.is_plain()) {
                    if matches!(write.to_update()?.change, Change::Add(_)) {
                        self.execute(&[*write], limits)?;
                    }
                }
                Ok(ProposalAnswer::Applied(outcomes))
            }
            Admission::Repeat(outcomes) => Ok(ProposalAnswer::Applied(outcomes)),
            Admission::Refuse(refused) => Ok(ProposalAnswer::Refused(refused)),
            Admission::Apply => {
                let outcomes = self.execute(writes, limits)?;
                self.state.sessions.remember(sequence, &outcomes);
                Ok(ProposalAnswer::Applied(outcomes))
            }
        }
    }

    fn execute(
        &mut self,
        writes: &[Write<'_>],
        limits: Option<ReturnLimits>,
    ) -> Result<WriteOutcomes, ReplicaFault> {
        Execution::new(
            &*self.engine,
            self.partition,
            &mut self.state,
            &mut self.snapshots,
            &mut self.value_bytes_max,
            limits,
        )
        .run(writes)
    }
}
