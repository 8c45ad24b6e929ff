//! The steps that travel as updates: puts with a time to live, increments, and both halves of a compare-and-set.
//!
//! A compare-and-set needs two round trips. When a request is answered, a second one with the conditional puts takes its place in
//! the window. A conflict is counted and not retried: of thousands of attempts on a hot key, only one per round trip can succeed.
//! With `--cache`, plain puts follow the misses in the same way.

use batchkv_client::operation_kind::AnswerMismatch;
use batchkv_protocol::record::{Update, UpdateAnswer, UpdateStatus, When, parse_number};
use batchkv_protocol::{Answer, RequestWriter};
use batchkv_workload::counters::FIRST_RECORD;
use batchkv_workload::{FormattedKey, Stamp, values};

use super::Request;
use crate::load::memory::VersionRead;
use crate::load::step::{Step, StepKind, wire_key};

impl Request {
    /// Writes a step that is no plain operation on a record. Returns whether it fits the frame.
    #[inline(never)]
    pub(super) fn write_update(
        &mut self,
        index: usize,
        key: &FormattedKey,
        frame: &mut RequestWriter<'_>,
    ) -> bool {
        let step = self.memory.steps[index];
        let (kind, record, partition) = (step.kind(), step.record(), step.partition());
        let epoch = self.epoch(partition);
        let has_value = record < FIRST_RECORD && kind != StepKind::VersionedGet;
        let stamp = has_value.then(|| self.next_stamp(kind));
        let value_bytes = stamp.map_or(0, |stamp| self.worker.value_bytes(record, stamp));
        let state = &self.worker.updates;
        let place = (partition, epoch, key, value_bytes);
        let room = match (kind, &state.lifetime) {
            (StepKind::Increment, _) => write_head(frame, place, &state.increment),
            (StepKind::Load, _) if !has_value => {
                let mut room = frame.put(partition, epoch, wire_key(key), 1);
                room.iter_mut().for_each(|counter| counter.fill(b'0'));
                room
            }
            (StepKind::VersionedGet | StepKind::ConditionalPut, _) | (_, None) => {
                let update = match kind {
                    StepKind::VersionedGet => Update::get(),
                    _ => state
                        .put
                        .when(When::Version(self.memory.versions[index].version)),
                };
                let mut head = state.head.borrow_mut();
                head.clear();
                update.encode(&mut head);
                write_head(frame, place, &head)
            }
            (_, Some(lifetime)) => write_head(frame, place, &lifetime.put_head),
        };
        let Some(room) = room else { return false };
        self.worker.wrote(key.as_bytes().len() + room.len());
        if let Some(stamp) = stamp {
            values::write(self.memory.key_hashes[index], stamp, room);
        }
        if !self.group_state.writes_again {
            state.audit.borrow_mut().sent += u64::from(kind == StepKind::Increment);
            self.step_sent(index, step, stamp.map_or(0, |stamp| stamp.sequence));
        }
        true
    }

    #[inline(never)]
    pub(super) fn take_update(
        &mut self,
        index: usize,
        step: Step,
        bytes: &[u8],
    ) -> Result<(), AnswerMismatch> {
        use UpdateStatus::{Stored, Unchanged, Unmet};
        let (kind, record) = (step.kind(), step.record());
        let mismatch = || kind.operation().check(&Answer::Updated(bytes));
        let Ok(answer) = UpdateAnswer::decode(bytes) else {
            return mismatch();
        };
        match (kind, answer.status) {
            (StepKind::Increment, Stored) => {
                self.answered.puts += 1;
                self.gain.counts.increments += 1;
                let sum = self.counter_value(record, answer.value);
                self.worker
                    .updates
                    .audit
                    .borrow_mut()
                    .acknowledge(record, sum);
            }
            (StepKind::VersionedGet, Unchanged) => self.take_version(index, step, &answer),
            (StepKind::ConditionalPut, Unmet) => {
                self.answered.puts += 1;
                self.gain.counts.conflicts += 1;
                // It is no unknown write if the connection is lost.
                if self.noted(index).is_some() {
                    self.memory.notes.retain(|it| it.index != index as u32);
                }
            }
            (StepKind::ConditionalPut, Stored) => {
                let version = self.memory.versions[index].version;
                let is_repeated = self.worker.updates.replace_version(record, version);
                self.gain.checks.not_atomic += u64::from(is_repeated);
                self.take_stored(index, step);
            }
            (
                StepKind::Update | StepKind::Insert | StepKind::ModifyPut | StepKind::Load,
                Stored,
            ) if self.worker.updates.lifetime.is_some() => self.take_stored(index, step),
            _ => return mismatch(),
        }
        Ok(())
    }

    fn take_version(&mut self, index: usize, step: Step, answer: &UpdateAnswer<'_>) {
        match answer.value {
            Some(value) => self.take_value(index, step, value),
            None => self.take_missing(index, step),
        }
        self.plan_put(index, answer.meta.version);
    }

    /// Lets a put follow a miss of the workload. The read counts when that put is answered.
    #[cold]
    pub(super) fn plan_fill(&mut self, index: usize) {
        if self.submit.is_some() {
            self.gain.counts.reads -= 1;
            self.plan_put(index, 0);
        }
    }

    fn plan_put(&mut self, index: usize, version: u64) {
        // In an open loop the latency ends with the put.
        self.memory.fresh.pop();
        self.memory.versions.push(VersionRead { index, version });
    }

    pub(super) fn has_planned_puts(&self) -> bool {
        self.submit.is_some() && !self.memory.versions.is_empty()
    }

    /// Sends the conditional puts or fills. They keep the start times of their operations.
    #[cold]
    pub(super) fn send_planned_puts(mut self) {
        let submit = self.submit.expect("checked by has_planned_puts");
        let is_fill = self.worker.updates.is_cache;
        self.memory.keep_puts(match is_fill {
            true => StepKind::Update,
            false => StepKind::ConditionalPut,
        });
        let puts = Self::new(
            self.worker,
            self.inflight,
            self.memory,
            self.ready,
            self.schedule_begin,
        );
        let wave = self.wave;
        submit(
            puts.inflight.link,
            Self {
                is_fill,
                wave,
                ..puts
            },
        );
    }

    /// Takes the final value of a counter, or a leftover.
    #[cold]
    pub(super) fn take_unstamped(&mut self, step: Step, value: Option<&[u8]>) {
        self.gain.counts.reads += 1;
        self.gain.counts.hits += u64::from(value.is_some());
        self.gain.counts.misses += u64::from(value.is_none());
        if step.kind() == StepKind::LeftoverGet {
            if let Some(value) = value {
                self.worker.read(value.len());
                let mut stats = self.worker.stats.borrow_mut();
                stats.leftover.get_or_insert(step.record());
            }
            return;
        }
        let value = self.counter_value(step.record(), value);
        self.worker
            .updates
            .audit
            .borrow_mut()
            .read(step.record(), value);
    }

    #[inline]
    fn counter_value(&mut self, record: u64, value: Option<&[u8]>) -> u64 {
        self.worker.read(value.map_or(0, <[u8]>::len));
        let count = value.and_then(|it| parse_number(it)?.try_into().ok());
        count.unwrap_or_else(|| {
            self.gain.checks.damaged += 1;
            let mut stats = self.worker.stats.borrow_mut();
            stats.example(|| {
                format!(
                    "counter {} is missing or holds no count",
                    record - FIRST_RECORD
                )
            });
            0
        })
    }

    /// Whether the record of a get may have expired by now. Its deadline is that of the worker's last acknowledged put, or of a
    /// later put of any client.
    pub(super) fn may_have_expired(&self, index: usize) -> bool {
        self.worker
            .updates
            .lifetime
            .as_ref()
            .is_some_and(|lifetime| {
                let written_after = match self.floor(index).sequence() {
                    0 => lifetime.run_start,
                    sequence => self.worker.ends.borrow().sent_behind(sequence),
                };
                written_after.elapsed() >= lifetime.shortest
            })
    }

    /// Checks that a value that was read back had not expired, if it is of the load or of this worker.
    #[cold]
    pub(super) fn check_expired(&mut self, record: u64, stamp: Stamp) {
        let worker = &self.worker;
        let settled = 1..worker.witness.borrow().given_up().unwrap_or(u64::MAX);
        let Some(lifetime) = &worker.updates.lifetime else {
            return;
        };
        let is_own = stamp.writer == worker.writer_number && settled.contains(&stamp.sequence);
        let written_by = match stamp.sequence {
            _ if stamp.run != worker.run => None,
            0 => lifetime.loaded_by.get(),
            sequence if is_own => worker.ends.borrow().over_by(sequence),
            _ => None,
        };
        if written_by.is_some_and(|by| by + lifetime.longest < self.sending.queued) {
            self.gain.checks.stale += 1;
            let mut stats = worker.stats.borrow_mut();
            stats.example(|| format!("record {record} was found after its time to live"));
        }
    }
}

/// Adds an update that begins with `head`. Returns the room for its value, if it fits the frame.
#[inline(always)]
fn write_head<'a>(
    frame: &'a mut RequestWriter<'_>,
    (partition, epoch, key, value_bytes): (u32, u64, &FormattedKey, usize),
    head: &[u8],
) -> Option<&'a mut [u8]> {
    let room = frame.update(partition, epoch, wire_key(key), head.len() + value_bytes)?;
    let (start, value) = room.split_at_mut(head.len());
    start.copy_from_slice(head);
    Some(value)
}
