//! A batch that a cluster executes: its parts, and the outcomes of those that have ended.

use super::batch_split::{PartitionBatch, split};
use super::memory_need::MemoryNeed;
use super::remote_caller::RemoteCaller;
use crate::api::answers::{AnswerSlot, Answers, RequestOutcomes};
use crate::api::batch::Batch;
use crate::error::ConnectionError;
use batchkv_protocol::interruptions::CallerState;
use batchkv_protocol::{Partitioning, Refusal};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A batch that is being executed.
#[derive(Debug)]
pub(super) struct Execution {
    parts: Vec<PartitionBatch>,
    progress: Mutex<Progress>,
    remote_caller: Option<Arc<dyn RemoteCaller>>,
    value_bytes_max: Option<u32>,
}

#[derive(Debug)]
struct Progress {
    /// The outcomes of each part that has ended.
    outcomes: Vec<Option<RequestOutcomes>>,
    /// Where each operation is in the parts.
    slots: Vec<AnswerSlot>,
    unfinished: usize,
    /// When a part has ended last.
    last_end: Instant,
    /// Tells that all parts have ended.
    finished: Option<oneshot::Sender<()>>,
}

/// One part of an execution, which is due to be sent.
#[derive(Debug)]
pub(super) struct DuePart {
    execution: Arc<Execution>,
    at: usize,
    /// The operations that are left, once a server has refused the part's other writes for lack of memory or disk space, and that refusal.
    remainder: Option<Box<(PartitionBatch, Refusal)>>,
}

impl Execution {
    /// The execution of a batch that has operations, and the signal that all its parts have ended.
    pub(super) fn new(
        batch: &Batch,
        partitioning: Partitioning,
        remote_caller: Option<Arc<dyn RemoteCaller>>,
    ) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (finished, is_finished) = oneshot::channel();
        let (parts, slots) = split(batch, partitioning);
        let progress = Mutex::new(Progress {
            outcomes: parts.iter().map(|_| None).collect(),
            slots,
            unfinished: parts.len(),
            last_end: Instant::now(),
            finished: Some(finished),
        });
        let execution = Self {
            parts,
            progress,
            value_bytes_max: remote_caller.as_ref().and_then(|it| it.value_bytes_max()),
            remote_caller,
        };
        (Arc::new(execution), is_finished)
    }

    /// The first part of each lane.
    pub(super) fn first_parts(self: &Arc<Self>) -> impl Iterator<Item = DuePart> {
        let firsts = (0..self.parts.len()).filter(|&at| self.parts[at].previous.is_none());
        firsts.map(|at| DuePart {
            execution: Arc::clone(self),
            at,
            remainder: None,
        })
    }

    /// The partition of each part.
    pub(super) fn partitions(&self) -> impl Iterator<Item = u32> {
        self.parts.iter().map(|part| part.group_kind().partition)
    }

    pub(super) fn caller_state(&self) -> CallerState {
        let caller = self.remote_caller.as_ref();
        caller.map_or(CallerState::Connected, |caller| caller.caller_state())
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress
            .lock()
            .expect("nothing panics while it holds the lock")
    }

    pub(super) fn last_end(&self) -> Instant {
        self.progress().last_end
    }

    fn end(&self, at: usize, outcomes: RequestOutcomes) {
        let mut progress = self.progress();
        if let Some(outcome) = progress.outcomes.get_mut(at) {
            *outcome = Some(outcomes);
        }
        progress.unfinished -= 1;
        progress.last_end = Instant::now();
        if progress.unfinished == 0
            && let Some(finished) = progress.finished.take()
        {
            // The caller may have stopped waiting.
            let _ = finished.send(());
        }
    }

    /// The outcomes of the whole batch. Of each lane, the first part that has not ended is unknown, and the others were not
    /// sent. `no_answer` gives the cause for a partition.
    pub(super) fn answers(&self, no_answer: impl Fn(u32) -> Arc<ConnectionError>) -> Answers {
        let mut progress = self.progress();
        // A part that ends from now on sends no further one.
        progress.finished = None;
        let ended = std::mem::take(&mut progress.outcomes);
        let slots = std::mem::take(&mut progress.slots);
        drop(progress);
        let has_ended: Vec<bool> = ended.iter().map(Option::is_some).collect();
        let unanswered = |part: &PartitionBatch| {
            let operations = part.operations.count();
            let may_be_sent = part.previous.is_none_or(|previous| has_ended[previous]);
            let sent = if may_be_sent { operations } else { 0 };
            let mut outcomes = RequestOutcomes::with_operations(operations);
            outcomes.lose(sent, no_answer(part.group_kind().partition));
            outcomes
        };
        let replies = ended.into_iter().zip(&self.parts);
        let replies = replies.map(|(outcomes, part)| outcomes.unwrap_or_else(|| unanswered(part)));
        Answers::new(slots, replies.collect())
    }
}

impl DuePart {
    /// The operations to send.
    #[inline]
    pub(super) fn part(&self) -> &PartitionBatch {
        let remainder = self.remainder.as_deref();
        remainder.map_or_else(|| &self.execution.parts[self.at], |(part, _)| part)
    }

    /// Refuses the part's writes that need `refused` or more. Returns whether operations are left to send.
    pub(super) fn refuse_writes(&mut self, refused: MemoryNeed, reason: Refusal) -> bool {
        let remainder = self.part().without(refused);
        let is_left = remainder.operations.count() > 0;
        if is_left {
            self.remainder = Some(Box::new((remainder, reason)));
        }
        is_left
    }

    pub(super) fn caller_state(&self) -> CallerState {
        self.execution.caller_state()
    }

    /// See [`RemoteCaller::value_bytes_max`].
    pub(super) fn value_bytes_max(&self) -> Option<u32> {
        self.execution.value_bytes_max
    }

    /// Whether the caller still waits for the answers.
    pub(super) fn is_wanted(&self) -> bool {
        let progress = self.execution.progress();
        let finished = progress.finished.as_ref();
        finished.is_some_and(|finished| !finished.is_closed())
    }

    /// Ends the part. Returns the next part of its lane, if that must be sent now.
    pub(super) fn end(mut self, mut outcomes: RequestOutcomes) -> Option<Self> {
        if let Some(remainder) = self.remainder.take() {
            let (remainder, reason) = *remainder;
            let kept = remainder.needs().max();
            let are_refused = self.part().needs().map(|need| Some(need) > kept);
            outcomes.insert_refused(are_refused, reason);
        }
        loop {
            let cause = outcomes.lost().cloned();
            let is_resent = outcomes.has_refusal(Refusal::TooMuchReturned);
            self.execution.end(self.at, outcomes);
            self.at = self.part().next?;
            // A lost part may yet take effect, and refused operations will be resent. No later operation on their keys may overtake them.
            let operations = self.part().operations.count();
            outcomes = match cause {
                Some(cause) => RequestOutcomes::not_sent(operations, cause),
                None if is_resent => RequestOutcomes::refused(operations, Refusal::TooMuchReturned),
                None => return self.is_wanted().then_some(self),
            };
        }
    }
}
