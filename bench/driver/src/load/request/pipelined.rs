//! A request as the client library drives it: it is written, answered and ended.

use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use batchkv_client::operation_kind::{AnswerMismatch, OperationKind};
use batchkv_client::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_protocol::{Answer, AnswerFrame, Freshness, Refusal, RequestWriter};
use batchkv_report::history::history_row::RowOperation;
use batchkv_workload::counters::FIRST_RECORD;
use batchkv_workload::{Certainty, FormattedKey, FormattedKeys, Stamp, values};

use super::Request;
use crate::history::recorder::HistoryOperation;
use crate::load::memory::Frame;
use crate::load::step::{Step, StepKind, wire_key};
use crate::load::worker_stats::Stage;

impl PipelinedRequest for Request {
    fn begin(&mut self) {
        if let Some(late) = self.late.take() {
            self.draw(&late);
        }
    }

    fn operations(&self) -> usize {
        match &self.late {
            Some(late) => late.full_steps,
            None => self.memory.steps.len(),
        }
    }

    #[inline]
    fn write(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> bool {
        self.write_steps(index..index + 1, frame) > 0
    }

    #[inline]
    fn write_some(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> usize {
        let end = self.memory.steps.len().min(index + FormattedKeys::KEYS_MAX);
        self.write_steps(index..end, frame)
    }

    #[inline]
    fn take_values(&mut self, index: usize, frame: &mut AnswerFrame<'_>) -> usize {
        self.take_good_values(index, frame)
    }

    #[inline(always)]
    fn answer(&mut self, index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
        let step = self.memory.steps[index];
        let kind = step.kind();
        if self.schedule_begin.is_some() {
            self.memory.fresh.push(index as u32);
        }
        match answer {
            Answer::Value(value) if kind.is_unstamped() => self.take_unstamped(step, Some(value)),
            Answer::Missing if kind.is_unstamped() => self.take_unstamped(step, None),
            Answer::Updated(bytes) => self.take_update(index, step, bytes)?,
            Answer::Value(value) => {
                kind.operation().check(&answer)?;
                self.gain.counts.reads += u64::from(kind == StepKind::Get);
                self.take_value(index, step, value);
            }
            Answer::Missing => {
                kind.operation().check(&answer)?;
                self.gain.counts.reads += u64::from(kind == StepKind::Get);
                self.take_missing(index, step);
            }
            Answer::Stored | Answer::Deleted { .. } => {
                kind.operation().check(&answer)?;
                match kind {
                    StepKind::Delete => self.take_deleted(index, step),
                    _ => self.take_stored(index, step),
                }
            }
            Answer::Records(records) => {
                kind.operation().check(&answer)?;
                self.take_records(index, step, records);
            }
            Answer::Refused(Refusal::Unsettled) if self.worker.cluster.is_none() => {
                self.take_unsettled(index, step);
            }
            _ => {
                kind.operation().check(&answer)?;
                self.take_refusal(index, step, answer);
            }
        }
        Ok(())
    }

    fn written(&mut self, operations: usize) {
        let before = self.memory.frames.last().map_or(0, |frame| frame.end);
        let (end, written) = (before + operations, Instant::now());
        self.sample_steps(before, end, written);
        self.memory.frames.push(Frame {
            end,
            written,
            write_floor: self.write_floor.take().unwrap_or_default(),
        });
        if self.is_watched {
            // None of the frame is sent yet, and none of its writes is acknowledged.
            let records = self.memory.steps[before..end]
                .iter()
                .map(|step| step.record());
            let witness = self.worker.witness.borrow();
            witness.reads_sent(records, &mut self.memory.floors);
        }
    }

    fn served(&mut self, server_time: Duration) {
        self.server_time = Some(server_time);
    }

    fn fresh(&mut self, freshness: Freshness) {
        if let Some(cluster) = &self.worker.cluster {
            cluster.fresh(freshness, self.group_state.answered_now as u64);
        }
    }

    fn answered(&mut self, operations: usize) {
        self.group_state.answered_now = operations;
        let now = Instant::now();
        self.keep_sampled(now);
        if let Some(recorder) = self.worker.recorder() {
            let writes = &self.memory.acknowledged;
            let mut recorder = recorder.borrow_mut();
            recorder.acknowledged(writes, self.sending.queued);
        }
        let cluster = self.worker.cluster.as_ref();
        match cluster.is_some_and(|cluster| cluster.levels.may_lose()) && !self.loads() {
            true => self.memory.acknowledged.clear(),
            false => self.record_acknowledged(),
        }
        let mut gain = mem::take(&mut self.gain);
        if self.is_fill {
            gain.counts.fills = mem::take(&mut gain.counts.updates);
            gain.counts.reads = gain.counts.fills;
        }
        self.answered.gets += gain.counts.hits + gain.counts.misses;
        self.answered.hits += gain.counts.hits;
        // The only gets of the load look for leftovers, whose values are not checked.
        if self.worker.verify && self.worker.stage() != Stage::Load {
            gain.checks.verified += gain.counts.hits;
        }
        if self.worker.is_reading_back() {
            gain.checks.read_back = gain.counts.hits + gain.counts.misses;
        }
        let worker = Rc::clone(&self.worker);
        worker.close_seconds(now);
        let mut stats = worker.stats.borrow_mut();
        let stage = stats.stage();
        let latencies = stats.add(now, self.server, &gain);
        match self.schedule_begin {
            Some(begin) => self.take_own_times(now, begin, &mut stats),
            // Behind a closed loop's window nothing is timed.
            None if stage == Stage::Over => {}
            None => self.take_times(now, operations, gain.counts.ops(), latencies),
        }
        drop(stats);
        if let Some(recorder) = worker.recorder() {
            recorder.borrow_mut().frame(now);
        }
    }

    fn ended(mut self, outcome: Result<(), LostRequest>) {
        let is_of_cluster = self.worker.cluster.is_some();
        if is_of_cluster {
            self.note_pause();
        }
        let has_second_half = outcome.is_ok() && self.has_planned_puts();
        match (outcome, self.ticket) {
            (Ok(()), _) if self.is_unsettled => self.forgo_writes(true),
            (Ok(()), Some(ticket)) => self.worker.witness.borrow_mut().end(ticket),
            (Ok(()), None) => {}
            (Err(lost), _) if is_of_cluster => self.unsettled(&lost),
            (Err(lost), _) => {
                let unknown = self.unanswered(lost.sent);
                self.record_unknown(lost.sent);
                self.give_up_times(lost.sent);
                self.worker
                    .lost(self.server, self.inflight.link, &unknown, &lost.cause);
            }
        }
        match has_second_half {
            true => self.send_planned_puts(),
            false => self.leave(),
        }
    }
}

impl Request {
    /// Writes a step, and takes note of it. A group that is sent again has the same bytes as before, and is noted already.
    #[inline(never)]
    pub(super) fn write_step(
        &mut self,
        index: usize,
        key: &FormattedKey,
        frame: &mut RequestWriter<'_>,
    ) -> bool {
        let step = self.memory.steps[index];
        let (partition, kind) = (step.partition(), step.kind());
        let epoch = self.epoch(partition);
        let wire = wire_key(key);
        let mut bytes = key.as_bytes().len();
        let (fits, sequence) = match kind {
            StepKind::Get | StepKind::ModifyGet | StepKind::CounterGet | StepKind::LeftoverGet => {
                (frame.get(partition, epoch, wire), 0)
            }
            StepKind::Scan => {
                let records = self.scan_records(index);
                (frame.scan((partition, epoch), wire, records), 0)
            }
            // It leaves nothing; its sequence is no value's.
            StepKind::Delete => {
                let sequence = self.next_stamp(kind).sequence;
                (frame.delete(partition, epoch, wire), sequence)
            }
            StepKind::Load if step.record() >= FIRST_RECORD => {
                return self.write_update(index, key, frame);
            }
            StepKind::Update | StepKind::Insert | StepKind::ModifyPut | StepKind::Load
                if self.worker.updates.lifetime.is_none() =>
            {
                let stamp = self.next_stamp(kind);
                let value_bytes = self.worker.value_bytes(step.record(), stamp);
                bytes += value_bytes;
                let room = frame.put(partition, epoch, wire, value_bytes);
                let written =
                    room.map(|room| values::write(self.memory.key_hashes[index], stamp, room));
                (written.is_some(), stamp.sequence)
            }
            _ => return self.write_update(index, key, frame),
        };
        if fits {
            self.worker.wrote(bytes);
            if !self.group_state.writes_again {
                self.step_sent(index, step, sequence);
            }
        }
        fits
    }

    /// The stamp of the next write. It is lost when the write does not fit: sequences may have gaps. But within a cluster's
    /// group stamps follow one another, so what is written again has the same one.
    #[inline(always)]
    pub(super) fn next_stamp(&mut self, kind: StepKind) -> Stamp {
        let (state, mut writer) = (&mut self.group_state, self.worker.writer.borrow_mut());
        match (kind, state.writes_again) {
            (StepKind::Load, _) => writer.loaded(),
            (_, false) => writer.next_stamp(),
            (_, true) => {
                state.rewritten += 1;
                Stamp {
                    sequence: state.first_sequence.unwrap_or(0) + state.rewritten - 1,
                    ..writer.loaded()
                }
            }
        }
    }

    /// Takes note of a step that was written; of a write with its sequence.
    #[inline(always)]
    pub(super) fn step_sent(&mut self, index: usize, step: Step, sequence: u64) {
        let (record, kind) = (step.record(), step.kind());
        let operation = kind.operation();
        let is_write = matches!(operation, OperationKind::Put | OperationKind::Delete);
        if is_write && !matches!(kind, StepKind::Load | StepKind::Increment) {
            self.write_sent(index, record, sequence);
        }
        if let Some(presence) = &self.worker.presence {
            self.memory.certainties.push(match operation {
                OperationKind::Put => presence.put_sent(record),
                OperationKind::Delete => {
                    presence.delete_sent(record);
                    Certainty::default()
                }
                _ => presence.get_sent(record),
            });
        }
        if let (StepKind::Delete, Some(recorder)) = (kind, self.worker.recorder()) {
            let recorded = HistoryOperation(record, RowOperation::Delete, None, index);
            recorder
                .borrow_mut()
                .deleted(recorded, self.sending, sequence);
        }
    }

    /// The request has ended, and makes room for another.
    fn leave(mut self) {
        let now = Instant::now();
        self.worker.mark_over(now, false);
        if let Some(wave) = self.wave {
            wave.end(now);
        }
        self.inflight.leave(now, self.memory.charged);
        self.memory.clear();
        self.worker.spare.borrow_mut().push(self.memory);
    }
}
