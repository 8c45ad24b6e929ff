//! Groups that write: how their writes are proposed, and how the groups are answered.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use batchkv_cluster::group_answers::{AppliedWrites, answer_group, answer_writes};
use batchkv_cluster::ownership;
use batchkv_cluster::state_machines::{self, AppliedPosition};
use batchkv_cluster::versioned_values::split;
use batchkv_cluster::{
    GroupRefusal, Proposal, ProposalAnswer as Applied, ReturnLimits, Write, WriteOutcome, WriteSet,
};
use batchkv_consensus::{GroupHandle, ProposeError, StateMachine};
use batchkv_protocol::group_options::{ANY_VERSION, Ack, GroupOptions, RESTORED};
use batchkv_protocol::{Answer, AnswerBuffer, Counters, Freshness, Operation, Position, Refusal};
#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::memory_limit::PutReservation;
use batchkv_store::{ChunkOperation, Exportable};
use tokio::time::{Instant, timeout};

use super::any_replica_reads::AnyReplica;
use super::long_answers::return_limits;
use super::{PendingReplicated, QueueGuard, ReplicatedPartition};
use crate::budget::answer_limit::returns_value;

/// How long a group that all voters must store waits for the last of them: longer than clients wait.
const HOLDERS_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the server checks meanwhile whether the client still waits.
const HOLDERS_STEP: Duration = Duration::from_secs(1);

/// A group whose writes are proposed.
pub struct ProposedGroup<E: Exportable> {
    /// `None` once it is answered.
    group: Option<PendingReplicated<E>>,
    /// The position in the group of each of its writes.
    positions: Vec<u16>,
    /// Gets that are answered by writes of the same group.
    answered_gets: Vec<(u16, u16)>,
    /// The gets that are executed when the writes are applied; `None` if a listing waits, too.
    waiting_gets: Option<usize>,
    options: GroupOptions,
    limits: ReturnLimits,
    /// Whether the group is answered when it is appended.
    is_acked_by_leader: bool,
    /// Set when the group was acknowledged before it is applied.
    early: Option<EarlyAck<E>>,
    /// The memory of its puts, until they are applied.
    memory: Option<PutReservation>,
    queue_guard: QueueGuard<E>,
}

/// Counts a group among those that are acknowledged and not applied yet, until it is dropped.
struct EarlyAck<E: Exportable>(Arc<ReplicatedPartition<E>>);

impl<E: Exportable> EarlyAck<E> {
    fn new(partition: &Arc<ReplicatedPartition<E>>) -> Self {
        partition.early.fetch_add(1, Ordering::Release);
        Self(Arc::clone(partition))
    }
}

impl<E: Exportable> Drop for EarlyAck<E> {
    fn drop(&mut self) {
        self.0.early.fetch_sub(1, Ordering::Release);
    }
}

/// Proposes a group's writes. The group is answered when they are applied.
pub(super) fn propose<E: Exportable>(mut group: PendingReplicated<E>, queue_guard: QueueGuard<E>) {
    let (shared, epoch) = (&queue_guard.partition.shared, group.group().header.epoch);
    let present = shared.groups.with(queue_guard.partition.number, |running| {
        let is_present = running.incarnation == ownership::incarnation(epoch);
        is_present.then(|| running.handle.clone())
    });
    let Some(handle) = present.flatten() else {
        return shared.send_away(group);
    };
    let number = queue_guard.partition.number;
    let operations = || group.group().operations();
    let memory = match shared.admit(number, operations) {
        Ok(memory) => memory,
        // Only an estimate says that another voter is full, and it is too low if this server lags.
        Err(Refusal::OutOfMemory)
            if shared
                .member_memory
                .fits_announced_memory(number, operations()) =>
        {
            return group.refuse(Answer::Refused(Refusal::Busy));
        }
        Err(reason) => return group.refuse(Answer::Refused(reason)),
    };
    let options = group.group().options();
    // A session is opened even if the disk is full: it takes little disk space, and its client learns the state from its
    // first write.
    let on_disk = shared.disks.admit(number, operations());
    if let Err(reason) = on_disk
        && !options.opens
    {
        return group.refuse(Answer::Refused(reason));
    }
    let time = match shared.clock.now() {
        Ok(now) => Some(now),
        Err(Refusal::NoUpdates) if group.group().operations().all(|it| it.is_plain()) => None,
        Err(reason) => return group.refuse(Answer::Refused(reason)),
    };
    let limits = if shared.clock.has_return_limits() {
        return_limits(&options, group.returned_bytes_max())
    } else if options.value_bytes_max.is_some() {
        // The sender relies on the limit. Its copy of the directory is ahead of this member's.
        return group.refuse(Answer::Refused(Refusal::Busy));
    } else {
        ReturnLimits::NONE
    };
    let Some((bytes, positions, answered_gets)) = proposal(&group, &options, time, limits) else {
        return group.refuse(Answer::Refused(Refusal::ValueTooLong));
    };
    let is_acked_by_leader = options.ack == Ack::Leader && only_stores(&group);
    #[cfg(feature = "mutants")]
    if mutant::is(Mutant::EarlyAcknowledgement) && only_stores(&group) {
        let twin = group.detached();
        std::mem::replace(&mut group, twin).store_all();
    }
    let waiting_gets = waiting_gets(&group, &positions);
    if is_all_proposed(&group, &positions) {
        // The next group gets this memory, which is still in the CPU's cache.
        group.drop_operations();
    }
    let writing = ProposedGroup {
        group: Some(group),
        positions,
        answered_gets,
        waiting_gets,
        options,
        limits,
        is_acked_by_leader,
        early: None,
        memory,
        queue_guard,
    };
    // The group is answered through [`ProposedGroup`], so the result is not needed here.
    drop(handle.propose_in(ownership::term(epoch), bytes.into(), Some(writing)));
}

/// Whether the only possible outcome of a group that is applied is that its values are stored.
fn only_stores<E: Exportable>(group: &PendingReplicated<E>) -> bool {
    let (options, mut operations) = (group.group().options(), group.group().operations());
    let is_put = |operation| matches!(operation, Operation::Put { .. });
    !options.versions && !options.opens && operations.all(is_put)
}

/// Whether no get of the group is left to be executed; `positions` are those of the proposed operations.
fn is_all_proposed<E: Exportable>(group: &PendingReplicated<E>, positions: &[u16]) -> bool {
    positions.len() == usize::from(group.group().header.operations)
}

/// See [`ProposedGroup::waiting_gets`].
fn waiting_gets<E: Exportable>(group: &PendingReplicated<E>, positions: &[u16]) -> Option<usize> {
    let group = group.group();
    let others = usize::from(group.header.operations).saturating_sub(positions.len());
    let is_listing = |operation| matches!(operation, Operation::List { .. });
    if others > 0 && group.operations().any(is_listing) {
        return None;
    }
    Some(others)
}

/// The encoded proposal, the position in the group of each write, and the gets that writes answer.
type ProposalParts = (Vec<u8>, Vec<u16>, Vec<(u16, u16)>);

/// The proposal for a group. `None` if a value is too long.
fn proposal<E: Exportable>(
    group: &PendingReplicated<E>,
    options: &GroupOptions,
    time: Option<u64>,
    limits: ReturnLimits,
) -> Option<ProposalParts> {
    if options.opens {
        return Some((Proposal::OpenSession.encode().ok()?, Vec::new(), Vec::new()));
    }
    let group = group.group();
    let mut operations = Vec::with_capacity(group.header.operations.into());
    operations.extend(group.operations());
    let WriteSet {
        mut writes,
        positions,
        answered_gets,
    } = WriteSet::of(&operations, options.versions);
    if options.versions {
        writes.iter_mut().try_for_each(make_conditional)?;
    }
    let sequence = options.sequence;
    let proposal = match time {
        Some(time) if limits != ReturnLimits::NONE && operations.iter().any(returns_value) => {
            Proposal::LimitedWrites {
                limits,
                time,
                sequence,
                writes,
            }
        }
        Some(time) => Proposal::TimedWrites {
            time,
            sequence,
            writes,
        },
        None => Proposal::Writes { sequence, writes },
    };
    Some((proposal.encode().ok()?, positions, answered_gets))
}

/// Makes a put of a group with versions conditional. The version that the record must have follows the put's value.
fn make_conditional(write: &mut Write<'_>) -> Option<()> {
    if let Write::Put { key, value } = *write {
        let (value, version) = split(value)?;
        *write = match version {
            ANY_VERSION => Write::Put { key, value },
            version if version & RESTORED != 0 => Write::Restore {
                key,
                value,
                version: version & !RESTORED,
            },
            version => Write::PutIf {
                key,
                value,
                version,
            },
        };
    }
    Some(())
}

impl<E: Exportable> state_machines::ProposalContext for ProposedGroup<E> {
    type Done = ();

    fn waiting_gets(&self) -> Option<usize> {
        self.waiting_gets
    }

    fn appended(&mut self) {
        if !self.is_acked_by_leader {
            return;
        }
        let freshness = self.options.any.and_then(|_| {
            let replica = AnyReplica::of(
                &self.queue_guard.partition.shared,
                self.queue_guard.partition.number,
            );
            replica.map(|replica| replica.freshness())
        });
        if let Some(group) = self.group.take() {
            self.early = Some(EarlyAck::new(&self.queue_guard.partition));
            group.fresh(freshness).store_all();
        }
    }

    fn applied(mut self, answer: Applied, place: AppliedPosition) {
        // Before the answer leaves, so that the client's next put finds this memory counted only once.
        self.memory = None;
        self.queue_guard.partition.release_outcomes_after(&answer);
        let Some(group) = &self.group else {
            return;
        };
        let answer = match answer {
            Applied::Applied(outcomes) => {
                let (answers, counters) = self.answers(group, &outcomes, place);
                return self.answer(answers, counters, place.index);
            }
            Applied::Refused(reason) => Answer::Refused(refusal(reason)),
            Applied::Opened { session } => Answer::Opened { session },
            Applied::Unknown => Answer::Refused(Refusal::Unsettled),
        };
        self.refuse(answer);
    }

    fn refused(self, error: &ProposeError) {
        let answer = match error {
            ProposeError::NotLeader { .. } | ProposeError::Stopped => {
                if let Some(group) = self.group {
                    self.queue_guard.partition.shared.send_away(group);
                }
                return;
            }
            ProposeError::Busy => Answer::Refused(Refusal::Busy),
            ProposeError::TooLong { .. } => Answer::Refused(Refusal::ValueTooLong),
            ProposeError::Unknown => Answer::Refused(Refusal::Unsettled),
        };
        self.refuse(answer);
    }
}

impl<E: Exportable> ProposedGroup<E> {
    fn refuse(self, answer: Answer<'static>) {
        if let Some(group) = self.group {
            group.refuse(answer);
        }
    }

    /// Answers the group, which was applied as a part of the entry `index`: at once, or when all voters have the
    /// entry.
    fn answer(self, answers: AnswerBuffer, counters: Counters, index: u64) {
        let Some(group) = self.group else {
            return;
        };
        let freshness = self.options.any.map(|_| Freshness {
            entry: index,
            behind: 0,
            heard: Duration::ZERO,
        });
        let group = group.fresh(freshness);
        if self.options.ack != Ack::All {
            return group.answer(answers, counters);
        }
        let ReplicatedPartition { shared, number, .. } = &*self.queue_guard.partition;
        let held = held_by_all(shared.groups.of(*number), index);
        shared.runtime.spawn(async move {
            let mut held = std::pin::pin!(held);
            let began = Instant::now();
            while group.is_awaited() && began.elapsed() < HOLDERS_TIMEOUT {
                match timeout(HOLDERS_STEP, &mut held).await {
                    Ok(true) => return group.answer(answers, counters),
                    Ok(false) => break,
                    Err(_elapsed) => {}
                }
            }
            group.refuse(Answer::Refused(Refusal::Unsettled));
        });
    }

    /// The group's answers. Writes are answered with their outcomes, gets with the present records.
    fn answers(
        &self,
        group: &PendingReplicated<E>,
        outcomes: &[WriteOutcome],
        applied: AppliedPosition,
    ) -> (AnswerBuffer, Counters) {
        let written = AppliedWrites {
            positions: &self.positions,
            answered_gets: &self.answered_gets,
            outcomes,
            versions: self.options.versions,
            limits: self.limits,
        };
        if is_all_proposed(group, &self.positions) {
            return answer_writes(group.group().number, written, refuse);
        }
        let group = group.group();
        let place = |(number, operation)| ChunkOperation {
            position: Position {
                group: group.number,
                operation: number,
            },
            partition: applied.slot,
            operation,
        };
        let placed = (0..).zip(group.operations()).map(place);
        let reader = self
            .queue_guard
            .partition
            .shared
            .reader(group.header.partition, applied.time);
        answer_group(placed, written, reader, refuse)
    }
}

/// Waits until the leader knows that all voters of a group have the entry `index`. Returns `false` if the
/// wait fails, or the group does not run here.
async fn held_by_all<S: StateMachine>(group: Option<GroupHandle<S>>, index: u64) -> bool {
    match group {
        Some(group) => group.wait_held(index).await.is_ok(),
        None => false,
    }
}

/// The refusal for an outcome that no other answer expresses.
fn refuse(outcome: &WriteOutcome) -> Answer<'static> {
    Answer::Refused(match outcome {
        WriteOutcome::Mismatch { found } => Refusal::VersionMismatch { found: *found },
        WriteOutcome::Refused { code, number } => {
            Refusal::of(*code, *number).unwrap_or(Refusal::Forgotten)
        }
        _ => Refusal::Forgotten,
    })
}

fn refusal(reason: GroupRefusal) -> Refusal {
    match reason {
        GroupRefusal::SessionExpired => Refusal::SessionExpired,
        GroupRefusal::Answered => Refusal::Answered,
        GroupRefusal::TooFarAhead => Refusal::TooFarAhead,
        GroupRefusal::Full => Refusal::Busy,
    }
}
