//! Gets and their values in runs: nearly all steps are gets of short keys, and nearly all answers their values. What is the
//! same for all of them is looked at once a run, and each takes no more than it must:
//!
//! ```text
//! step   | record, partition, kind | key's word |     ---->  frame   | get | length | key |
//!                                       |
//! frame  | value | length | stamp, checksum, payload |  ---->  checked where it lies, and counted in registers
//! ```
//!
//! Whatever else there is ends a run. It comes to [`write`](Exchange::write) and [`answer`](Exchange::answer), which know
//! all kinds of steps and answers, and tell what is wrong.
//!
//! [`Exchange::write`]: batchkv_client::pipelined_request::PipelinedRequest::write
//! [`Exchange::answer`]: batchkv_client::pipelined_request::PipelinedRequest::answer

use batchkv_protocol::{AnswerFrame, RequestWriter};
use batchkv_workload::{keys, values};

use super::Request;

impl Request {
    /// Writes the gets from step `index` on that join the open group; gives how many.
    #[inline(always)]
    pub(super) fn write_gets(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> usize {
        // What is known of deletes is noted for each step.
        if self.worker.presence.is_some() {
            return 0;
        }
        let steps = &self.memory.steps[index..];
        let partition = steps[0].partition();
        let words = steps.iter().map_while(|step| step.short_get_in(partition));
        let (gets, key_bytes) = frame.short_gets(partition, words);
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
        match worker.takes_references {
            true => self.take_run::<true>(index, frame),
            false => self.take_run::<false>(index, frame),
        }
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
        let floors = self.memory.floors.get(index..).unwrap_or_default();
        let (mut taken, mut value_bytes, mut foreign) = (0, 0, 0);
        // A copy stays in registers.
        let mut answers = *frame;
        // Not in a closure: as a function of its own it takes a fifth more instructions a value.
        while let Some(word) = steps.get(taken).and_then(|step| step.short_get())
            && let sent = answers.next_short_value()
            && let Some(value) =
                sent.or_else(|| REFERENCES.then(|| answers.next_short_reference())?)
            && let Ok(Some(stamp)) = values::check(keys::short_hash(word), value)
        {
            let is_stale = |at: usize| {
                floors
                    .get(at)
                    .is_some_and(|it| it.forbids(run, writer, stamp))
            };
            let (first, is_own) = (taken, stamp.run == run);
            // This run's own values have the right length.
            if is_stale(taken)
                || !(is_own || worker.has_length(steps[taken].record(), Some(stamp), value))
            {
                break;
            }
            match sent {
                Some(_) => answers.take_short_value(value),
                None => answers.take_short_reference(value),
            }
            taken += 1;
            while REFERENCES
                && answers.next_refers_to(value)
                && steps
                    .get(taken)
                    .is_some_and(|step| step.short_get() == Some(word))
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
