//! Writes a request's steps into frames, and notes for each what its answer may be.
//!
//! Nearly all steps are gets, so [`Encoder::write_gets`] writes them in runs. Most others are updates, for which the loop calls
//! [`Encoder::write_put`] directly. [`Encoder::write_step`] knows every kind of step.
//!
//! ```text
//! step | record, partition, kind |  ---->  key  ---->  frame | get | length | key |
//!                                           '--->  its hash, for the checker
//! ```

use std::mem;
use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use batchkv_client::internal::operation_kind::OperationKind;
use batchkv_cpu::with_best_instructions;
use batchkv_protocol::RequestWriter;
use batchkv_protocol::record::{Update, When};
use batchkv_report::history::history_row::RowOperation;
use batchkv_workload::counters::{FIRST_RECORD, START_TEXT};
use batchkv_workload::{Certainty, Floor, FormattedKey, FormattedKeys, Stamp, scans};

use crate::clock;
use crate::history::recorder::{HistoryOperation, SentBatch};
use crate::load::memory::{Frame, RecordedWrite, RequestMemory};
use crate::load::step::{Step, StepKind, wire_key};
use crate::load::worker::Worker;

pub(super) struct Encoder {
    worker: Rc<Worker>,
    sending: SentBatch,
    /// Whether the request's gets are compared with the worker's own writes.
    pub(super) is_watched: bool,
    /// The partition that was written last, and its epoch: read once a group.
    group: Option<(u32, u64)>,
    /// Whether the last run of steps has filled its frame, and the connection does not know that yet.
    is_frame_full: bool,
    /// What is kept of the writes of the frame that is being written, once it has one.
    write_floor: Option<Floor>,
    /// The sequence of the first write.
    first_sequence: Option<u64>,
    /// Present while a cluster's group is resent: the writes that were written again so far.
    rewritten: Option<u64>,
}

impl Encoder {
    pub(super) fn new(worker: Rc<Worker>, sending: SentBatch, steps: usize) -> Self {
        Self {
            is_watched: worker.watches(steps),
            worker,
            sending,
            group: None,
            is_frame_full: false,
            write_floor: None,
            first_sequence: None,
            rewritten: None,
        }
    }

    /// The steps are about to be written as one group for a cluster.
    pub(super) fn begin_group(&mut self, partition: u32, epoch: u64, is_resent: bool) {
        self.group = Some((partition, epoch));
        self.rewritten = is_resent.then_some(0);
    }

    /// Writes steps from the start of `range`, as long as they share a group and fit the frame; gives how many.
    pub(super) fn write_steps(
        &mut self,
        memory: &mut RequestMemory,
        range: Range<usize>,
        frame: &mut RequestWriter<'_>,
    ) -> usize {
        if mem::take(&mut self.is_frame_full) {
            return 0;
        }
        let worker = Rc::clone(&self.worker);
        let formatted = &mut *worker.keys.borrow_mut();
        let first = range.start;
        with_best_instructions!({
            let keys = Self::format_keys(memory, range, formatted);
            let mut written = 0;
            while let [key, ..] = &keys[written..] {
                let index = first + written;
                let steps = if memory.steps[index].is(StepKind::Update) {
                    self.write_put(memory, index, StepKind::Update, key, frame)
                        .into()
                } else {
                    match self.write_gets(memory, index, &keys[written..], frame) {
                        0 => self.write_step(memory, index, key, frame).into(),
                        gets => gets,
                    }
                };
                if steps == 0 {
                    break;
                }
                written += steps;
            }
            self.is_frame_full = (1..keys.len()).contains(&written);
            written
        })
    }

    /// The keys of the steps of `range` that share a group with its first. Keeps their hashes.
    #[inline(always)]
    fn format_keys<'k>(
        memory: &mut RequestMemory,
        range: Range<usize>,
        formatted: &'k mut FormattedKeys,
    ) -> &'k [FormattedKey] {
        let steps = &memory.steps[range.clone()];
        let partition = steps[0].partition();
        // A scan has a group to itself.
        let shared = steps
            .iter()
            .take_while(|step| step.partition() == partition && !step.is(StepKind::Scan));
        let keys = formatted.format(
            steps[..shared.count().max(1)]
                .iter()
                .map(|step| step.record()),
        );
        let hashes = &mut memory.key_hashes;
        if hashes.len() < range.end {
            hashes.resize(memory.steps.len(), 0);
        }
        for (hash, key) in hashes[range].iter_mut().zip(keys) {
            *hash = key.hash();
        }
        keys
    }

    /// Writes the gets from step `index` on that join the open group; gives how many.
    #[inline(always)]
    fn write_gets(
        &self,
        memory: &RequestMemory,
        index: usize,
        keys: &[FormattedKey],
        frame: &mut RequestWriter<'_>,
    ) -> usize {
        // What is known of deletes is noted for each step.
        if self.worker.presence.is_some() {
            return 0;
        }
        let steps = &memory.steps[index..];
        let keys = steps
            .iter()
            .zip(keys)
            .map_while(|(step, key)| step.is(StepKind::Get).then(|| wire_key(key)));
        let (gets, key_bytes) = frame.gets(steps[0].partition(), keys);
        self.worker.wrote(key_bytes);
        gets
    }

    /// Writes a step, and takes note of it. A group that is sent again has the same bytes as before, and is noted already.
    #[inline(never)]
    fn write_step(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        key: &FormattedKey,
        frame: &mut RequestWriter<'_>,
    ) -> bool {
        let step = memory.steps[index];
        let partition = step.partition();
        let kind = step.kind();
        let epoch = self.epoch(partition);
        let wire = wire_key(key);
        let (fits, sequence) = match kind {
            StepKind::SurveyGet if self.worker.updates.surveys_by_updates => {
                return self.write_update(memory, index, key, frame);
            }
            StepKind::Get
            | StepKind::ModifyGet
            | StepKind::CounterGet
            | StepKind::LeftoverGet
            | StepKind::SurveyGet => (frame.get(partition, epoch, wire), 0),
            StepKind::Scan => {
                let records = scans::records(self.sending.batch, index as u32);
                (frame.scan((partition, epoch), wire, records), 0)
            }
            // It leaves nothing; its sequence is no value's.
            StepKind::Delete => {
                let sequence = self.next_stamp(kind).sequence;
                (frame.delete(partition, epoch, wire), sequence)
            }
            StepKind::Load if step.record() >= FIRST_RECORD => {
                return self.write_update(memory, index, key, frame);
            }
            StepKind::Update | StepKind::Insert | StepKind::ModifyPut | StepKind::Load => {
                return self.write_put(memory, index, kind, key, frame);
            }
            _ => return self.write_update(memory, index, key, frame),
        };
        if fits {
            self.worker.wrote(key.as_bytes().len());
            if self.rewritten.is_none() {
                self.step_sent(memory, index, kind, sequence);
            }
        }
        fits
    }

    /// As [`write_step`](Self::write_step), for a step of a `kind` that puts a record's value.
    #[inline(always)]
    fn write_put(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        kind: StepKind,
        key: &FormattedKey,
        frame: &mut RequestWriter<'_>,
    ) -> bool {
        if self.worker.updates.lifetime.is_some() {
            return self.write_update(memory, index, key, frame);
        }
        let step = memory.steps[index];
        let epoch = self.epoch(step.partition());
        let stamp = self.next_stamp(kind);
        let value_bytes = self.worker.value_bytes(step.record(), stamp);
        let Some(unfilled) = frame.put(step.partition(), epoch, wire_key(key), value_bytes) else {
            return false;
        };
        let format = self.worker.spec.value_format();
        format.write(memory.key_hashes[index], stamp, unfilled);
        self.worker.wrote(key.as_bytes().len() + value_bytes);
        if self.rewritten.is_none() {
            self.step_sent(memory, index, kind, stamp.sequence);
        }
        true
    }

    /// Writes a step that is no plain operation on a record. Returns whether it fits the frame.
    #[inline(never)]
    fn write_update(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        key: &FormattedKey,
        frame: &mut RequestWriter<'_>,
    ) -> bool {
        let step = memory.steps[index];
        let kind = step.kind();
        let record = step.record();
        let partition = step.partition();
        let epoch = self.epoch(partition);
        let is_get = matches!(kind, StepKind::VersionedGet | StepKind::SurveyGet);
        let has_value = record < FIRST_RECORD && !is_get;
        let stamp = has_value.then(|| self.next_stamp(kind));
        let value_bytes = stamp.map_or(0, |stamp| self.worker.value_bytes(record, stamp));
        let state = &self.worker.updates;
        let target = UpdateTarget {
            partition,
            epoch,
            key,
            value_bytes,
        };
        let unfilled = match (kind, &state.lifetime) {
            (StepKind::Increment, _) => target.write_head(frame, &state.increment),
            (StepKind::Load, _) if !has_value => {
                let mut unfilled = frame.put(partition, epoch, wire_key(key), START_TEXT.len());
                if let Some(counter) = &mut unfilled {
                    counter.copy_from_slice(START_TEXT.as_bytes());
                }
                unfilled
            }
            (StepKind::VersionedGet | StepKind::SurveyGet | StepKind::ConditionalPut, _)
            | (_, None) => {
                let update = match kind {
                    _ if is_get => Update::get(),
                    _ => state
                        .put
                        .when(When::Version(memory.versions[index].version)),
                };
                let mut head = state.head.borrow_mut();
                head.clear();
                update.encode(&mut head);
                target.write_head(frame, &head)
            }
            (_, Some(lifetime)) => target.write_head(frame, &lifetime.put_head),
        };
        let Some(unfilled) = unfilled else {
            return false;
        };
        self.worker.wrote(key.as_bytes().len() + unfilled.len());
        if let Some(stamp) = stamp {
            let format = self.worker.spec.value_format();
            format.write(memory.key_hashes[index], stamp, unfilled);
        }
        if self.rewritten.is_none() {
            state.audit.borrow_mut().sent += u64::from(kind == StepKind::Increment);
            self.step_sent(memory, index, kind, stamp.map_or(0, |stamp| stamp.sequence));
        }
        true
    }

    #[inline]
    fn epoch(&mut self, partition: u32) -> u64 {
        match self.group {
            Some((open, epoch)) if open == partition => epoch,
            _ => {
                let epoch = self.worker.epoch(partition);
                self.group = Some((partition, epoch));
                epoch
            }
        }
    }

    /// The stamp of the next write. It is lost when the write does not fit: sequences may have gaps. But within a cluster's
    /// group stamps follow one another, so what is written again has the same one.
    #[inline(always)]
    fn next_stamp(&mut self, kind: StepKind) -> Stamp {
        let mut writer = self.worker.writer.borrow_mut();
        match (kind, &mut self.rewritten) {
            (StepKind::Load, _) => writer.loaded(),
            (_, None) => writer.next_stamp(),
            (_, Some(rewritten)) => {
                *rewritten += 1;
                Stamp {
                    sequence: self.first_sequence.unwrap_or(0) + *rewritten - 1,
                    ..writer.loaded()
                }
            }
        }
    }

    /// Takes note of a step that was written; of a write with its sequence.
    #[inline(always)]
    fn step_sent(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        kind: StepKind,
        sequence: u64,
    ) {
        let record = memory.steps[index].record();
        let operation = kind.operation();
        let is_write = matches!(operation, OperationKind::Put | OperationKind::Delete);
        if is_write && !matches!(kind, StepKind::Load | StepKind::Increment) {
            self.write_sent(memory, index, record, sequence);
        }
        if let Some(presence) = &self.worker.presence {
            memory.certainties.push(match operation {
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

    /// Takes note of a write that is sent with this sequence.
    #[inline(always)]
    fn write_sent(&mut self, memory: &mut RequestMemory, index: usize, record: u64, sequence: u64) {
        if self.write_floor.is_none() {
            let mut witness = self.worker.witness.borrow_mut();
            memory.ticket.get_or_insert_with(|| witness.begin(sequence));
            self.write_floor = Some(witness.write_sent(sequence));
            self.first_sequence.get_or_insert(sequence);
        }
        if let Some(recorder) = self.worker.recorder()
            && recorder.borrow().is_recorded(record)
        {
            let index = index as u32;
            memory.notes.push(RecordedWrite { index, sequence });
        }
    }

    /// Takes note of a frame that has got so many further steps, and is about to be sent.
    pub(super) fn end_frame(&mut self, memory: &mut RequestMemory, operations: usize) {
        let before = memory.frames.last().map_or(0, |frame| frame.end);
        let end = before + operations;
        let written = clock::now();
        self.sample_steps(memory, before, end, written);
        memory.frames.push(Frame {
            end,
            written,
            write_floor: self.write_floor.take().unwrap_or_default(),
        });
        if self.is_watched {
            // None of the frame is sent yet, and none of its writes is acknowledged.
            let records = memory.steps[before..end].iter().map(|step| step.record());
            let witness = self.worker.witness.borrow();
            witness.reads_sent(records, &mut memory.floors);
        }
    }

    /// Selects among the steps of the frame that was written at `now`, from step `first` on.
    fn sample_steps(&mut self, memory: &mut RequestMemory, first: usize, end: usize, now: Instant) {
        let sample = self.worker.sample.borrow();
        if let Some(is_selected) = sample.selection(now, self.worker.span()) {
            let steps = (first..).zip(&memory.steps[first..end]);
            let selected = steps.filter(|(_, step)| is_selected(step.record()));
            memory.sampled.extend(selected.map(|(index, _)| index));
        }
    }

    /// Nobody waits any more for the answers to this request's writes. They may still take effect, or certainly did not.
    pub(super) fn forgo_writes(&mut self, memory: &mut RequestMemory, is_unknown: bool) {
        let Some(ticket) = memory.ticket.take() else {
            return;
        };
        self.worker.witness.borrow_mut().give_up(ticket);
        let first_sequence = self.first_sequence;
        let (Some(first), Some(recorder)) = (first_sequence, self.worker.recorder()) else {
            return;
        };
        let steps = &memory.steps;
        let is_write = |step: &&Step| step.kind().operation() != OperationKind::Get;
        let end = match self.worker.cluster {
            Some(_) => first + steps.iter().filter(is_write).count() as u64,
            // The frames of other requests may lie between its own.
            None => self.worker.writer.borrow().next_sequence(),
        };
        let deletes = steps.iter().filter(|step| step.kind() == StepKind::Delete);
        if let (true, Some(ledger)) = (is_unknown, &mut recorder.borrow_mut().ledger) {
            ledger.unknown(first..end, deletes.map(|step| step.record()));
        }
    }
}

/// The record of an update, and the length of the value that the update carries.
struct UpdateTarget<'k> {
    partition: u32,
    epoch: u64,
    key: &'k FormattedKey,
    value_bytes: usize,
}

impl UpdateTarget<'_> {
    /// Adds an update that begins with `head`. Returns the bytes to fill with its value, if it fits the frame.
    #[inline(always)]
    fn write_head<'a>(
        &self,
        frame: &'a mut RequestWriter<'_>,
        head: &[u8],
    ) -> Option<&'a mut [u8]> {
        let bytes = head.len() + self.value_bytes;
        let body = frame.update(self.partition, self.epoch, wire_key(self.key), bytes)?;
        let (start, value) = body.split_at_mut(head.len());
        start.copy_from_slice(head);
        Some(value)
    }
}
