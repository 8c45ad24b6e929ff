//! The groups that the library sends to a cluster. Each carries a part of one batch, or parts of several.
//!
//! A full server refuses a whole group because of its puts. All but the longest puts are then sent again, in a new group with a new
//! number, before the next parts of their lanes. If several batches have puts in the group, each first tries alone.

use super::batch_split::{GroupKind, fits};
use super::execution::DuePart;
use super::group_sender::request::GroupRequest;
use super::group_sender::{GroupSender, SenderTask};
use super::memory_need::MemoryNeed;
use super::partition_group::{GroupRequirements, PartitionGroup};
use super::partition_silence::PartitionSilence;
use crate::api::answers::RequestOutcomes;
use crate::api::options::{Options, Reads};
use crate::net::connection_pool::ConnectionPool;
use crate::wire::operation_kind::{AnswerMismatch, OperationKind};
use crate::wire::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_protocol::group_options::VERSION_BYTES;
use batchkv_protocol::interruptions::CallerState;
use batchkv_protocol::{Answer, AnswerFrame, Freshness, Refusal, RequestWriter};
use std::iter::repeat_n;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::time::Instant;

/// The most bytes that the limits of a shared group's operations allow together. Each replica holds the returned values.
const LIMITED_BYTES_MAX: usize = 4 << 20;

/// Packs parts into groups, and sends these.
#[derive(Debug)]
pub(super) struct PartSender {
    pub(super) groups: Arc<GroupSender<SharedGroup>>,
    pub(super) options: Options,
    pub(super) silence: PartitionSilence,
    /// Spreads groups over connections.
    next_connection_index: AtomicUsize,
}

impl PartSender {
    pub(super) fn new(
        pool: ConnectionPool<GroupRequest<SharedGroup>>,
        options: Options,
    ) -> Arc<Self> {
        let partitions = pool.routes().live().partitioning().partitions();
        let newest = (0..partitions).map(|_| AtomicU64::new(0)).collect();
        let spawn = |task: SenderTask<SharedGroup>| drop(tokio::spawn(task.run()));
        Arc::new(Self {
            groups: GroupSender::new(pool, newest, spawn),
            options,
            silence: PartitionSilence::new(Instant::now(), partitions),
            next_connection_index: AtomicUsize::new(0),
        })
    }

    /// Groups of one kind follow each other on one connection, so that their leader takes them into the same round.
    pub(super) fn send(self: &Arc<Self>, mut parts: Vec<DuePart>) {
        parts.sort_by_key(|due| (due.part().group_kind(), due.value_bytes_max()));
        // On one connection, the reads of a server arrive together and share a confirmation of its leaders.
        let are_few_reads = parts.iter().all(|due| due.part().group_kind().only_reads)
            && fits(parts.iter().map(|due| due.part().operations.bytes()).sum());
        let (mut parts, mut last) = (parts.into_iter().peekable(), None);
        while let Some(first) = parts.next() {
            let kind = first.part().group_kind();
            let connection_index = match last {
                Some((last_kind, connection_index)) if last_kind == kind || are_few_reads => {
                    connection_index
                }
                _ => self.next_connection_index.fetch_add(1, Ordering::Relaxed),
            };
            last = Some((kind, connection_index));
            let mut group = SharedGroup::new(self, connection_index, first);
            while let Some(due) = parts.next_if(|due| group.can_take(due)) {
                group.add(due);
            }
            if !kind.only_reads {
                self.silence.note_sending(Instant::now(), kind.partition);
            }
            self.groups.send(group);
        }
    }
}

/// A group of parts. When it has ended, it sends the next part of each one's lane.
pub(crate) struct SharedGroup {
    sender: Arc<PartSender>,
    kind: GroupKind,
    value_bytes_max: Option<u32>,
    connection_index: usize,
    bytes: usize,
    parts: Vec<GroupPart>,
    /// The part that was used last.
    current: usize,
    /// Number of operations that were refused for lack of memory or disk space, and the last such reason.
    capacity_refusals: usize,
    reason: Refusal,
}

struct GroupPart {
    due: DuePart,
    /// Its operations in the group.
    range: Range<usize>,
    outcomes: RequestOutcomes,
}

impl SharedGroup {
    fn new(sender: &Arc<PartSender>, connection_index: usize, first: DuePart) -> Self {
        let mut group = Self {
            sender: Arc::clone(sender),
            kind: first.part().group_kind(),
            value_bytes_max: first.value_bytes_max(),
            connection_index,
            bytes: 0,
            parts: Vec::new(),
            current: 0,
            capacity_refusals: 0,
            reason: Refusal::OutOfMemory,
        };
        group.add(first);
        group
    }

    fn can_take(&self, due: &DuePart) -> bool {
        let operations = self.operations() + due.part().operations.count();
        let limited_bytes = operations * self.value_bytes_max.unwrap_or(0) as usize;
        due.part().group_kind() == self.kind
            && due.value_bytes_max() == self.value_bytes_max
            && fits(self.bytes + due.part().operations.bytes())
            && limited_bytes <= LIMITED_BYTES_MAX
    }

    fn add(&mut self, due: DuePart) {
        let (start, operations) = (self.operations(), due.part().operations.count());
        self.bytes += due.part().operations.bytes();
        self.parts.push(GroupPart {
            due,
            range: start..start + operations,
            outcomes: RequestOutcomes::with_operations(operations),
        });
    }

    /// The part that has operation `index` of the group, and the operation's index in it. The index after the last
    /// operation belongs to the last part.
    #[inline]
    fn part_at(&mut self, index: usize) -> (&mut GroupPart, usize) {
        if !self.parts[self.current].range.contains(&index) {
            self.current = self.parts.partition_point(|it| it.range.start <= index) - 1;
        }
        let part = &mut self.parts[self.current];
        let index = index - part.range.start;
        (part, index)
    }

    fn count_refusal(&mut self, refusal: Answer<'_>) {
        if let Answer::Refused(reason @ (Refusal::OutOfMemory | Refusal::DiskFull)) = refusal {
            self.capacity_refusals += 1;
            self.reason = reason;
        }
    }

    /// Ends a group that was refused for lack of memory or disk space: the writes that need the most fail, and the rest is sent again.
    #[cold]
    fn resend_remainders(self) {
        let needs = self
            .parts
            .iter()
            .filter_map(|part| part.due.part().needs().max());
        if needs
            .clone()
            .filter(|need| *need > MemoryNeed::Delete)
            .count()
            > 1
        {
            for part in self.parts {
                self.sender.send(vec![part.due]);
            }
            return;
        }
        let refused = needs.fold(MemoryNeed::Delete, Ord::max);
        let (mut remainders, mut next) = (Vec::new(), Vec::new());
        for mut part in self.parts {
            match part.due.refuse_writes(refused, self.reason) {
                true => remainders.push(part.due),
                false => next.extend(part.due.end(part.outcomes)),
            }
        }
        // The next parts may have puts, so they share no group with the remainders.
        self.sender.send(remainders);
        self.sender.send(next);
    }
}

impl PartitionGroup for SharedGroup {
    fn requirements(&self) -> GroupRequirements {
        let options = &self.sender.options;
        GroupRequirements {
            partition: self.kind.partition,
            writes: !self.kind.only_reads,
            versions: self.kind.versions,
            // Each replica has its own order of keys.
            reads: if self.kind.has_listings {
                Reads::Linearizable
            } else {
                options.reads
            },
            ack: options.ack,
            value_bytes_max: self.value_bytes_max,
            bytes_max: self.bytes,
            deadline: options.deadline,
            connection_index: self.connection_index,
        }
    }

    fn begin_group(&mut self, _epoch: u64, _is_resent: bool) {}

    fn refused(&mut self, first: usize, refusal: Answer<'static>) {
        for index in first..self.operations() {
            let (part, index) = self.part_at(index);
            part.outcomes.take(index, refusal);
            self.count_refusal(refusal);
        }
    }

    fn is_wanted(&self) -> bool {
        self.parts.iter().any(|part| part.due.is_wanted())
    }

    /// The worst state among the callers of the group's batches: departed before uncertain, and uncertain before connected.
    fn caller_state(&self) -> CallerState {
        let states = self.parts.iter().map(|part| part.due.caller_state());
        states.fold(CallerState::Connected, Ord::max)
    }
}

impl PipelinedRequest for SharedGroup {
    fn operations(&self) -> usize {
        self.parts.last().map_or(0, |last| last.range.end)
    }

    fn write(&mut self, _index: usize, _frame: &mut RequestWriter<'_>) -> bool {
        unreachable!("`write_some` writes the whole group")
    }

    fn write_some(&mut self, _index: usize, frame: &mut RequestWriter<'_>) -> usize {
        for part in &self.parts {
            frame.encoded(&part.due.part().operations);
        }
        self.operations()
    }

    #[inline]
    fn answer(&mut self, index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
        let versions = self.kind.versions;
        let (part, index) = self.part_at(index);
        let kind = part.due.part().kind(index);
        kind.check_with_versions(&answer, versions)?;
        match answer {
            Answer::Value(stored) if versions => {
                let (value, version) = stored.split_at(stored.len() - VERSION_BYTES);
                part.outcomes.take_version(index, value, version);
            }
            Answer::Refused(Refusal::OutOfMemory | Refusal::DiskFull) => {
                part.outcomes.take(index, answer);
                self.count_refusal(answer);
            }
            Answer::Refused(Refusal::Forgotten) if kind == OperationKind::Update => {
                part.outcomes.forget(index)
            }
            answer => part.outcomes.take(index, answer),
        }
        Ok(())
    }

    #[inline]
    fn take_values(&mut self, index: usize, frame: &mut AnswerFrame<'_>) -> usize {
        if self.kind.versions {
            return 0;
        }
        let (part, index) = self.part_at(index);
        let gets = repeat_n(OperationKind::Get, part.due.part().gets_from(index));
        part.outcomes.take_values(index, gets, frame)
    }

    fn fresh(&mut self, freshness: Freshness) {
        for part in &mut self.parts {
            part.outcomes.freshness = Some(freshness);
        }
    }

    fn answered(&mut self, _operations: usize) {}

    fn ended(self, outcome: Result<(), LostRequest>) {
        if outcome.is_ok() && !self.kind.only_reads {
            self.sender.silence.note_answer(self.kind.partition);
        }
        if self.capacity_refusals == self.operations() && !self.kind.only_reads {
            return self.resend_remainders();
        }
        // If one caller has withdrawn its batch and this group certainly had no effect, the other callers' parts go into a new group.
        let is_regrouped = outcome.as_ref().is_err_and(|lost| lost.sent == 0)
            && self.caller_state() == CallerState::Departed;
        let end = |mut part: GroupPart| {
            if is_regrouped
                && part.due.caller_state() != CallerState::Departed
                && part.due.is_wanted()
            {
                return Some(part.due);
            }
            let Range { start, end } = part.range;
            if let Err(lost) = &outcome
                && lost.answered < end
            {
                let sent = lost.sent.clamp(start, end) - start;
                part.outcomes.lose(sent, Arc::clone(&lost.cause));
            }
            part.due.end(part.outcomes)
        };
        let next = self.parts.into_iter().filter_map(end);
        self.sender.send(next.collect());
    }
}
