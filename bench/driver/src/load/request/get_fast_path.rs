//! Gets and their values in runs: nearly all steps are gets, and nearly all answers their values. What is the same for all of
//! them is looked at once a run, and each takes no more than it must:
//!
//! ```text
//! step   | record, partition, kind |  ---->  key  ---->  frame   | get | length | key |
//!                                             | its hash
//! frame  | value | length | stamp, checksum, payload |  ---->  checked where it lies, and counted in registers
//! ```
//!
//! Whatever else there is ends a run. It comes to `write_step` and `answer` in `pipelined.rs`, which know
//! all kinds of steps and answers, and tell what is wrong.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use batchkv_cpu::with_best_instructions;
use batchkv_protocol::{AnswerFrame, RequestWriter};
use batchkv_workload::{FormattedKey, FormattedKeys, values};

use super::Request;
use crate::load::step::{StepKind, wire_key};

impl Request {
    /// Writes steps from the start of `range`, as long as they share a group and fit the frame; gives how many.
    pub(super) fn write_steps(
        &mut self,
        range: Range<usize>,
        frame: &mut RequestWriter<'_>,
    ) -> usize {
        if mem::take(&mut self.is_frame_full) {
            return 0;
        }
        let worker = Rc::clone(&self.worker);
        let room = &mut *worker.keys.borrow_mut();
        let first = range.start;
        with_best_instructions!({
            let keys = self.format_keys(range, room);
            let mut written = 0;
            loop {
                written += self.write_gets(first + written, &keys[written..], frame);
                match keys.get(written) {
                    Some(key) if self.write_step(first + written, key, frame) => written += 1,
                    _ => break,
                }
            }
            self.is_frame_full = (1..keys.len()).contains(&written);
            written
        })
    }

    /// The keys of the steps of `range` that share a group with its first. Keeps their hashes.
    #[inline(always)]
    fn format_keys<'k>(
        &mut self,
        range: Range<usize>,
        room: &'k mut FormattedKeys,
    ) -> &'k [FormattedKey] {
        let steps = &self.memory.steps[range.clone()];
        let partition = steps[0].partition();
        // A scan has a group to itself.
        let shared = steps
            .iter()
            .take_while(|step| step.partition() == partition && !step.is(StepKind::Scan));
        let keys = room.format(
            steps[..shared.count().max(1)]
                .iter()
                .map(|step| step.record()),
        );
        let hashes = &mut self.memory.key_hashes;
        if hashes.len() < range.end {
            hashes.resize(self.memory.steps.len(), 0);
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
        index: usize,
        keys: &[FormattedKey],
        frame: &mut RequestWriter<'_>,
    ) -> usize {
        // What is known of deletes is noted for each step.
        if keys.is_empty() || self.worker.presence.is_some() {
            return 0;
        }
        let steps = &self.memory.steps[index..];
        let keys = steps
            .iter()
            .zip(keys)
            .map_while(|(step, key)| step.is(StepKind::Get).then(|| wire_key(key)));
        let (gets, key_bytes) = frame.gets(steps[0].partition(), keys);
        self.worker.wrote(key_bytes);
        gets
    }

    /// Takes values that answer the gets from step `index` on and have nothing wrong with them; gives how many.
    #[inline(always)]
    pub(super) fn take_good_values(&mut self, index: usize, frame: &mut AnswerFrame<'_>) -> usize {
        let worker = &*self.worker;
        // An open loop notes the time of each answer, and a recorder what it was.
        if self.schedule_begin.is_some() || !worker.verify || worker.recorder().is_some() {
            return 0;
        }
        if !self
            .memory
            .steps
            .get(index)
            .is_some_and(|step| step.is(StepKind::Get))
        {
            return 0;
        }
        with_best_instructions!({
            if self.worker.takes_references {
                self.take_run::<true>(index, frame)
            } else {
                self.take_run::<false>(index, frame)
            }
        })
    }

    /// `REFERENCES`: whether answers may refer to earlier values. The checksum of the same bytes under the same key is computed
    /// once for a run of gets; each get has its own check for a stale value.
    #[inline(always)]
    fn take_run<const REFERENCES: bool>(
        &mut self,
        index: usize,
        frame: &mut AnswerFrame<'_>,
    ) -> usize {
        let worker = &*self.worker;
        let (run, writer) = (worker.run, worker.writer_number);
        let steps = &self.memory.steps[index..self.next_sampled(index)];
        let key_hashes = self.memory.key_hashes.get(index..).unwrap_or_default();
        let floors = self.memory.floors.get(index..).unwrap_or_default();
        let (mut taken, mut value_bytes, mut foreign) = (0, 0, 0);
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
            let (first, is_own) = (taken, stamp.run == run);
            // This run's own values have the right length.
            if is_stale(taken) || !(is_own || worker.has_length(step.record(), Some(stamp), value))
            {
                break;
            }
            answers = after;
            taken += 1;
            while REFERENCES
                && answers.next_refers_to(value)
                && steps.get(taken) == Some(step)
                && !is_stale(taken)
            {
                answers.take_short_reference(value);
                taken += 1;
            }
            value_bytes += (taken - first) * value.len();
            foreign += (taken - first) as u64 * u64::from(!is_own);
        }
        *frame = answers;
        worker.read(value_bytes);
        let known = floors.iter().take(taken).filter(|floor| floor.is_known());
        let gain = &mut self.gain;
        gain.checks.compared += known.count() as u64;
        gain.checks.foreign += foreign;
        gain.counts.reads += taken as u64;
        gain.counts.hits += taken as u64;
        taken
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
