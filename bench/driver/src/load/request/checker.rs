//! Checks a request's answers, and counts them.
//!
//! Nearly all answers are correct values. [`Checker::take_good_values`] checks a run of them where they lie in the frame, and counts in
//! registers. Any other answer ends the run, and comes to [`Checker::take_answer`], which says what is wrong with it.
//! The answers of scans and updates have a module each.

mod damage;
mod scan;
mod updates;

use std::mem;
use std::rc::Rc;
use std::time::Instant;

use batchkv_client::internal::operation_kind::{AnswerMismatch, OperationKind};
use batchkv_cpu::with_best_instructions;
use batchkv_protocol::{Answer, AnswerFrame, Refusal};
use batchkv_report::history::history_row::RowOperation;
use batchkv_report::history::value::ValueId;
use batchkv_report::measurement::counts::Kinds;
use batchkv_report::verdict::ExampleKind;
use batchkv_workload::{Floor, Stamp, ValueFormat, values};

use crate::clock;
use crate::history::read_sample::SampledOperation;
use crate::history::recorder::{HistoryOperation, SentBatch};
use crate::load::inflight_window::InflightWindow;
use crate::load::memory::RequestMemory;
use crate::load::step::{Step, StepKind};
use crate::load::worker::Worker;
use crate::load::worker_stats::StatsDelta;

/// A request's part in operations of two round trips.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FollowUp {
    None,
    /// Puts may follow its answers.
    Planned,
    /// Its puts follow the misses of a cache. Each completes a read.
    Fills,
}

pub(super) struct Checker {
    worker: Rc<Worker>,
    sending: SentBatch,
    /// The place of the server that answers. In a cluster that is the one that was asked last.
    pub(super) server: usize,
    /// The task's connection to that server.
    link: usize,
    pub(super) follow_up: FollowUp,
    /// What was answered since the last frame's end.
    gain: StatsDelta,
    /// What was answered at all, of gets up to the last frame's end.
    answered: Kinds,
    /// Whether a write to another store has an unknown outcome.
    pub(super) is_unsettled: bool,
}

impl Checker {
    pub(super) fn new(worker: Rc<Worker>, sending: SentBatch, inflight: &InflightWindow) -> Self {
        Self {
            worker,
            sending,
            server: inflight.destination,
            link: inflight.link,
            follow_up: FollowUp::None,
            gain: StatsDelta::default(),
            answered: Kinds::default(),
            is_unsettled: false,
        }
    }

    /// Takes values that answer the gets from step `index` on and have nothing wrong with them; gives how many.
    #[inline(always)]
    pub(super) fn take_good_values(
        &mut self,
        memory: &RequestMemory,
        index: usize,
        frame: &mut AnswerFrame<'_>,
    ) -> usize {
        let worker = &*self.worker;
        // A recorder notes each answer.
        let is_binary = worker.spec.value_format() == ValueFormat::Binary;
        if !worker.verify || worker.recorder().is_some() || !is_binary {
            return 0;
        }
        if !memory
            .steps
            .get(index)
            .is_some_and(|step| step.is(StepKind::Get))
        {
            return 0;
        }
        with_best_instructions!({
            if self.worker.takes_references {
                self.take_run::<true>(memory, index, frame)
            } else {
                self.take_run::<false>(memory, index, frame)
            }
        })
    }

    /// `REFERENCES`: whether answers may refer to earlier values. The checksum of the same bytes under the same key is computed
    /// once for a run of gets; each get has its own check for a stale value.
    #[inline(always)]
    fn take_run<const REFERENCES: bool>(
        &mut self,
        memory: &RequestMemory,
        index: usize,
        frame: &mut AnswerFrame<'_>,
    ) -> usize {
        let worker = &*self.worker;
        let run = worker.run;
        let writer = worker.writer_number;
        let steps = &memory.steps[index..memory.next_sampled(index)];
        let key_hashes = memory.key_hashes.get(index..).unwrap_or_default();
        let floors = memory.floors.get(index..).unwrap_or_default();
        let (mut taken, mut value_bytes, mut foreign) = (0, 0, 0);
        let mut compared = 0;
        // A copy stays in registers.
        let mut answers = *frame;
        // Not in a closure: as a function of its own it takes a fifth more instructions a value.
        while let Some(step) = steps.get(taken).filter(|step| step.is(StepKind::Get))
            && let Some(&key_hash) = key_hashes.get(taken)
            && let mut after = answers
            && let Some(value) = next_value::<REFERENCES>(&mut after)
            && let Ok(Some(stamp)) = values::check(key_hash, value)
        {
            let is_stale = |at: usize| {
                floors
                    .get(at)
                    .is_some_and(|it| it.forbids(run, writer, stamp))
            };
            let first = taken;
            let is_own = stamp.run == run;
            // This run's own values have the right length.
            if is_stale(taken) || !(is_own || worker.has_length(step.record(), Some(stamp), value))
            {
                break;
            }
            let is_compared = |at: usize| floors.get(at).is_some_and(|it| it.is_known());
            answers = after;
            compared += u64::from(is_compared(taken));
            taken += 1;
            while REFERENCES
                && answers.next_refers_to(value)
                && steps.get(taken) == Some(step)
                && !is_stale(taken)
            {
                answers.take_short_reference(value);
                compared += u64::from(is_compared(taken));
                taken += 1;
            }
            value_bytes += (taken - first) * value.len();
            foreign += (taken - first) as u64 * u64::from(!is_own);
        }
        *frame = answers;
        worker.read(value_bytes);
        let gain = &mut self.gain;
        gain.checks.compared += compared;
        gain.checks.foreign += foreign;
        gain.counts.reads += taken as u64;
        gain.counts.hits += taken as u64;
        taken
    }

    /// Takes any answer to the step at `index`.
    #[inline(always)]
    pub(super) fn take_answer(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        answer: Answer<'_>,
    ) -> Result<(), AnswerMismatch> {
        let step = memory.steps[index];
        let kind = step.kind();
        match answer {
            Answer::Value(value) if kind.is_unstamped() => self.take_unstamped(step, Some(value)),
            Answer::Missing if kind.is_unstamped() => self.take_unstamped(step, None),
            Answer::Updated(bytes) => self.take_update(memory, index, step, bytes)?,
            Answer::Value(value) => {
                kind.operation().check(&answer)?;
                self.gain.counts.reads += u64::from(kind == StepKind::Get);
                self.take_value(memory, index, step, value);
            }
            Answer::Missing => {
                kind.operation().check(&answer)?;
                self.gain.counts.reads += u64::from(kind == StepKind::Get);
                self.take_missing(memory, index, step);
            }
            Answer::Stored | Answer::Deleted { .. } => {
                kind.operation().check(&answer)?;
                match kind {
                    StepKind::Delete => self.take_deleted(memory, index, step),
                    _ => self.take_stored(memory, index, step),
                }
            }
            Answer::Records(records) => {
                kind.operation().check(&answer)?;
                self.take_records(memory, index, step, records);
            }
            Answer::Refused(Refusal::Unsettled) if self.worker.cluster.is_none() => {
                self.take_unsettled(memory, index, step);
            }
            _ => {
                kind.operation().check(&answer)?;
                self.take_refusal(memory, index, step, answer);
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn take_value(&mut self, memory: &mut RequestMemory, index: usize, step: Step, value: &[u8]) {
        self.gain.counts.hits += 1;
        self.worker.read(value.len());
        if !self.worker.verify {
            return;
        }
        let record = step.record();
        let format = self.worker.spec.value_format();
        let has_checksum = match format.check(memory.key_hashes[index], value) {
            Ok(stamp) if !self.worker.has_length(record, stamp, value) => true,
            Ok(Some(stamp)) if self.worker.unsettled_loads.allows(record, stamp) => return,
            Ok(Some(stamp)) => {
                self.check_stale(memory.floor(index), record, stamp);
                if self.worker.is_reading_back() {
                    self.check_expired(record, stamp);
                }
                if stamp.run == self.worker.run {
                    memory.sample_answer(index, Some(stamp.into()));
                }
                return self.record(index, record, RowOperation::Get, Some(stamp.into()));
            }
            Ok(None) => return,
            Err(_) => false,
        };
        self.take_damaged(record, value, has_checksum);
    }

    #[cold]
    fn take_damaged(&mut self, record: u64, value: &[u8], has_checksum: bool) {
        self.gain.checks.damaged += 1;
        let worker = &self.worker;
        worker.example(ExampleKind::WrongValue, record, || {
            if has_checksum {
                return format!("{} bytes are not what --value-bytes asks for", value.len());
            }
            damage::describe(&worker.spec, worker.run, record, value)
        });
    }

    #[inline]
    fn check_stale(&mut self, floor: Floor, record: u64, stamp: Stamp) {
        let worker = &self.worker;
        self.gain.checks.compared += u64::from(floor.is_known());
        if floor.forbids(worker.run, worker.writer_number, stamp) {
            self.gain.checks.stale += 1;
            worker
                .stats
                .borrow_mut()
                .example(|| stale(&worker.record_text(record), stamp, worker.run));
        } else if stamp.run != worker.run {
            self.gain.checks.foreign += 1;
        }
    }

    #[inline]
    fn take_missing(&mut self, memory: &mut RequestMemory, index: usize, step: Step) {
        self.gain.counts.misses += 1;
        if self.worker.updates.is_cache {
            self.plan_fill(memory, index);
        } else {
            self.check_missing(memory, index, step.record());
        }
    }

    #[inline]
    fn check_missing(&mut self, memory: &RequestMemory, index: usize, record: u64) {
        // Histories and audits know no deadlines, so they do not get this miss either.
        if self.may_have_expired(memory, index) {
            return;
        }
        self.gain.checks.misses += 1;
        let is_lost = match &self.worker.presence {
            Some(presence) => presence.is_lost(record, memory.certainty(index)),
            // Nobody deletes, and my own write was there.
            None => !self.worker.deletes && memory.floor(index).is_known(),
        };
        self.gain.checks.lost += u64::from(is_lost);
        if is_lost || self.worker.has_every_record {
            self.worker
                .example(ExampleKind::Missing, record, String::new);
        }
        self.record(index, record, RowOperation::Get, None);
    }

    #[inline(always)]
    fn take_stored(&mut self, memory: &mut RequestMemory, index: usize, step: Step) {
        let record = step.record();
        let counts = &mut self.gain.counts;
        self.answered.puts += 1;
        match step.kind() {
            StepKind::Insert => {
                counts.inserts += 1;
                self.worker.inserts.borrow_mut().acknowledged(record);
            }
            StepKind::ModifyPut => counts.read_modify_writes += 1,
            StepKind::ConditionalPut => counts.compare_and_sets += 1,
            // The load has no kind of its own; it is in no measured second.
            _ => counts.updates += 1,
        }
        if step.kind() == StepKind::Load {
            return;
        }
        self.write_acknowledged(memory, index, record);
        if let Some(presence) = &self.worker.presence {
            presence.put_acknowledged(record, memory.certainty(index));
        }
        if let Some(sequence) = memory.noted(index) {
            let value = Some(self.worker.value_id(sequence));
            self.record(index, record, RowOperation::Put, value);
        }
    }

    #[inline]
    fn take_deleted(&mut self, memory: &mut RequestMemory, index: usize, step: Step) {
        self.answered.deletes += 1;
        self.gain.counts.deletes += 1;
        self.write_acknowledged(memory, index, step.record());
        if let Some(presence) = &self.worker.presence {
            presence.delete_acknowledged(step.record());
        }
        if let Some(sequence) = memory.noted(index) {
            let value = Some(self.worker.value_id(sequence));
            self.record(index, step.record(), RowOperation::Delete, value);
        }
    }

    /// Remembers an acknowledged write or delete until the frame's end, where all are told together.
    #[inline(always)]
    fn write_acknowledged(&mut self, memory: &mut RequestMemory, index: usize, record: u64) {
        let frame = memory.frame_of(index);
        memory.acknowledged.push((record, frame.write_floor));
        memory.sample_answer(index, None);
    }

    /// The operation may have taken effect, or not.
    #[cold]
    fn take_unsettled(&mut self, memory: &RequestMemory, index: usize, step: Step) {
        self.is_unsettled |= step.kind().operation() != OperationKind::Get;
        self.gain.unsettled += u64::from(step.is_operation());
        step.kind().count(&mut self.answered);
        let mut unknown = Kinds::default();
        step.kind().count(&mut unknown);
        self.worker.add_unknown(self.link, &unknown);
        // The recorder knows a delete since it was sent.
        if step.kind() != StepKind::Delete
            && let (Some(sequence), Some(recorder)) = (memory.noted(index), self.worker.recorder())
        {
            let value = Some(self.worker.value_id(sequence));
            let recorded = HistoryOperation(step.record(), RowOperation::Put, value, index);
            recorder
                .borrow_mut()
                .unknown(recorded, self.sending, self.member());
        }
        self.worker
            .store_failed(ExampleKind::Unknown, self.server, step.record());
        if step.is(StepKind::Load) {
            self.worker.unsettled_loads.add(step.record());
        }
        let is_needed = matches!(step.kind(), StepKind::Load | StepKind::SurveyGet);
        if is_needed || self.worker.is_reading_back() {
            self.worker.failed_steps.borrow_mut().push(step);
        }
    }

    #[cold]
    fn take_refusal(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        step: Step,
        answer: Answer<'_>,
    ) {
        let record = step.record();
        step.kind().count(&mut self.answered);
        if let Answer::WrongOwner(known) = answer {
            self.worker.routes.live().offer(step.partition(), known);
        }
        if step.is(StepKind::SurveyGet) {
            // A put may replace what a get cannot show, such as a hash of Redis or a value beyond our limit.
            let reason = || {
                let store_reason = self.worker.store_refusal(self.server);
                store_reason.unwrap_or_else(|| refusal_text(&answer))
            };
            let mut stats = self.worker.stats.borrow_mut();
            return stats.user_records.add_unread(record, reason);
        }
        self.gain.checks.errors += 1;
        // It certainly did not happen: should the connection be lost, it is none of the unknown writes.
        memory.notes.retain(|noted| noted.index != index as u32);
        if self.worker.is_reading_back() && self.worker.has_targets() {
            self.worker.failed_steps.borrow_mut().push(step);
        }
        if !self
            .worker
            .store_failed(ExampleKind::Refused, self.server, record)
        {
            self.worker
                .example(ExampleKind::Refused, record, || refusal_text(&answer));
        }
        if step.kind() == StepKind::Load {
            self.worker.load_refused(self.server, &answer);
        }
    }

    /// See [`Worker::member`].
    pub(super) fn member(&self) -> Option<u16> {
        self.worker.member(self.server, self.link)
    }

    /// Records an operation that was answered, if its record is listed. Most runs have no list, and an
    /// answer must not pay a call for it.
    #[inline(always)]
    fn record(&self, index: usize, record: u64, kind: RowOperation, value: Option<ValueId>) {
        if let Some(recorder) = self.worker.recorder() {
            let recorded = HistoryOperation(record, kind, value, index);
            recorder.borrow_mut().answered(recorded, self.sending);
        }
    }

    /// A frame of answers was read by `now`. Hands its answers to the worker's checks, and returns its counts.
    pub(super) fn end_frame(&mut self, memory: &mut RequestMemory, now: Instant) -> StatsDelta {
        self.keep_sampled(memory, now);
        if let Some(recorder) = self.worker.recorder() {
            let mut recorder = recorder.borrow_mut();
            recorder.acknowledged(&memory.acknowledged, self.sending.queued);
        }
        let cluster = self.worker.cluster.as_ref();
        if cluster.is_some_and(|cluster| cluster.levels.may_lose()) && !memory.loads() {
            memory.acknowledged.clear();
        }
        let mut witness = self.worker.witness.borrow_mut();
        for (record, floor) in memory.acknowledged.drain(..) {
            witness.write_acknowledged(record, floor);
        }
        let mut gain = mem::take(&mut self.gain);
        if self.follow_up == FollowUp::Fills {
            gain.counts.fills = mem::take(&mut gain.counts.updates);
            gain.counts.reads = gain.counts.fills;
        }
        self.answered.gets += gain.counts.hits + gain.counts.misses;
        self.answered.hits += gain.counts.hits;
        // Such gets share no request with other operations.
        let is_unverified = memory
            .steps
            .first()
            .is_some_and(|step| step.kind().is_unverified());
        if self.worker.verify && !is_unverified {
            gain.checks.verified += gain.counts.hits;
        }
        if self.worker.is_reading_back() {
            gain.checks.read_back = gain.counts.hits + gain.counts.misses;
        }
        gain
    }

    /// Hands over the sampled answers of a frame that had been read at `answered`.
    fn keep_sampled(&self, memory: &mut RequestMemory, answered: Instant) {
        while let Some((index, read)) = memory.sampled_answers.pop() {
            let operation = SampledOperation {
                record: memory.steps[index].record(),
                read,
                sent: memory.frame_of(index).written,
                answered,
            };
            self.worker.sample.borrow_mut().operations.push(operation);
        }
    }

    /// Operations of `steps` that were not answered, by kind.
    pub(super) fn unanswered(&self, memory: &RequestMemory, sent: usize) -> Kinds {
        let mut asked = Kinds::default();
        for step in &memory.steps[..sent] {
            step.kind().count(&mut asked);
        }
        Kinds {
            gets: asked.gets - self.answered.gets,
            hits: 0,
            puts: asked.puts - self.answered.puts,
            deletes: asked.deletes - self.answered.deletes,
        }
    }

    /// Records the writes of sampled records that may have reached a server which was lost.
    pub(super) fn record_unknown(&self, memory: &RequestMemory, sent: usize) {
        let Some(recorder) = self.worker.recorder() else {
            return;
        };
        let mut recorder = recorder.borrow_mut();
        for noted in &memory.notes {
            let index = noted.index as usize;
            if index < sent && memory.steps[index].kind() != StepKind::Delete {
                let value = Some(self.worker.value_id(noted.sequence));
                let record = memory.steps[index].record();
                let recorded = HistoryOperation(record, RowOperation::Put, value, index);
                recorder.unknown(recorded, self.sending, self.member());
            }
        }
    }

    /// Counts the steps from `answered` on as refused.
    pub(super) fn refuse_rest(&mut self, memory: &RequestMemory, answered: usize, why: &str) {
        let now = clock::now();
        let record = memory.steps[0].record();
        let rest = &memory.steps[answered..];
        self.gain.checks.errors += rest.iter().filter(|step| step.is_operation()).count() as u64;
        if memory.loads() {
            let why = format!("a write failed: {why}; look at the servers' logs");
            self.worker.load_failed(&why);
        }
        self.worker.close_seconds(now);
        let mut stats = self.worker.stats.borrow_mut();
        stats.example_of(ExampleKind::Refused, || {
            format!("record {record} and others: {why}")
        });
        stats.add(now, self.server, &self.gain);
    }
}

/// Takes the next answer if it is a value, or with `REFERENCES` a reference to a short one.
#[inline(always)]
fn next_value<'a, const REFERENCES: bool>(answers: &mut AnswerFrame<'a>) -> Option<&'a [u8]> {
    let sent = answers.next_value();
    if sent.is_some() || !REFERENCES {
        return sent;
    }
    let value = answers.next_short_reference()?;
    answers.take_short_reference(value);
    Some(value)
}

/// A read that no store which keeps its promises gives.
#[cold]
fn stale(record: &str, stamp: Stamp, run: u16) -> String {
    let what = match (stamp.run == run, stamp.sequence) {
        (false, _) => "another run's value".into(),
        (true, 0) => "the loaded value".into(),
        (true, sequence) => format!("write {sequence} of this worker"),
    };
    format!(
        "stale read of {record}: it returned {what} although a later write or delete had been \
         acknowledged before it was sent"
    )
}

fn refusal_text(answer: &Answer<'_>) -> String {
    match answer {
        Answer::Refused(reason) => reason.to_string(),
        other => format!("{other:?}"),
    }
}
