//! Checks the answers of updates: puts with a time to live, increments, and both halves of a compare-and-set.
//!
//! A compare-and-set needs two round trips. When a request is answered, a second one with the conditional puts takes its place in
//! the window. A conflict is counted and not retried: of thousands of attempts on a hot key, only one per round trip can succeed.
//! With `--cache`, plain puts follow the misses in the same way.

use batchkv_client::internal::operation_kind::AnswerMismatch;
use batchkv_protocol::Answer;
use batchkv_protocol::record::{UpdateAnswer, UpdateStatus, parse_number};
use batchkv_workload::Stamp;
use batchkv_workload::counters::{self, FIRST_RECORD};

use super::{Checker, FollowUp};
use crate::load::memory::{RequestMemory, VersionRead};
use crate::load::step::{Step, StepKind};
use crate::load::survey;

impl Checker {
    #[inline(never)]
    pub(super) fn take_update(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        step: Step,
        bytes: &[u8],
    ) -> Result<(), AnswerMismatch> {
        use UpdateStatus::{Stored, Unchanged, Unmet};
        let kind = step.kind();
        let record = step.record();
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
            (StepKind::VersionedGet, Unchanged) => self.take_version(memory, index, step, &answer),
            (StepKind::SurveyGet, Unchanged) => self.take_unstamped(step, answer.value),
            (StepKind::ConditionalPut, Unmet) => {
                self.answered.puts += 1;
                self.gain.counts.conflicts += 1;
                // It is no unknown write if the connection is lost.
                if memory.noted(index).is_some() {
                    memory.notes.retain(|it| it.index != index as u32);
                }
            }
            (StepKind::ConditionalPut, Stored) => {
                let version = memory.versions[index].version;
                let is_repeated = self.worker.updates.replace_version(record, version);
                self.gain.checks.not_atomic += u64::from(is_repeated);
                self.take_stored(memory, index, step);
            }
            (
                StepKind::Update | StepKind::Insert | StepKind::ModifyPut | StepKind::Load,
                Stored,
            ) if self.worker.updates.lifetime.is_some() => self.take_stored(memory, index, step),
            _ => return mismatch(),
        }
        Ok(())
    }

    fn take_version(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        step: Step,
        answer: &UpdateAnswer<'_>,
    ) {
        match answer.value {
            Some(value) => self.take_value(memory, index, step, value),
            None => self.take_missing(memory, index, step),
        }
        Self::plan_put(memory, index, answer.meta.version);
    }

    /// Lets a put follow a miss of the workload. The read counts when that put is answered.
    #[cold]
    pub(super) fn plan_fill(&mut self, memory: &mut RequestMemory, index: usize) {
        if self.follow_up == FollowUp::Planned {
            self.gain.counts.reads -= 1;
            Self::plan_put(memory, index, 0);
        }
    }

    fn plan_put(memory: &mut RequestMemory, index: usize, version: u64) {
        // In an open loop the latency ends with the put.
        memory.fresh.pop();
        memory.versions.push(VersionRead { index, version });
    }

    /// Takes the final value of a counter, a leftover, or a value of the survey.
    #[cold]
    pub(super) fn take_unstamped(&mut self, step: Step, value: Option<&[u8]>) {
        self.gain.counts.reads += 1;
        self.gain.counts.hits += u64::from(value.is_some());
        self.gain.counts.misses += u64::from(value.is_none());
        if step.kind().is_unverified() {
            let Some(value) = value else { return };
            self.worker.read(value.len());
            let mut stats = self.worker.stats.borrow_mut();
            if step.is(StepKind::LeftoverGet) {
                stats.leftover.get_or_insert(step.record());
            } else if survey::is_of_benchmark(&self.worker.spec, step.record(), value) {
                stats
                    .user_records
                    .add_of_benchmark(&self.worker.spec, value);
            } else {
                stats.user_records.add(step.record());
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
        let count = value.and_then(|it| counters::increments(parse_number(it)?));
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
    pub(super) fn may_have_expired(&self, memory: &RequestMemory, index: usize) -> bool {
        self.worker
            .updates
            .lifetime
            .as_ref()
            .is_some_and(|lifetime| {
                let written_after = match memory.floor(index).sequence() {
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
