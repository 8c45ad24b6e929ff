//! The steps of a request that are sampled for the check of stale reads across workers.

use std::time::Instant;

use batchkv_report::history::value::ValueId;

use super::Request;
use crate::history::read_sample::SampledOperation;

impl Request {
    /// Selects among the steps of the frame that was written at `now`, from step `first` on.
    pub(super) fn sample_steps(&mut self, first: usize, end: usize, now: Instant) {
        let sample = self.worker.sample.borrow();
        if let Some(is_selected) = sample.selection(now, self.worker.span()) {
            let steps = (first..).zip(&self.memory.steps[first..end]);
            let selected = steps.filter(|(_, step)| is_selected(step.record()));
            self.memory.sampled.extend(selected.map(|(index, _)| index));
        }
    }

    /// The first sampled step from `index` on, or the number of steps.
    #[inline(always)]
    pub(super) fn next_sampled(&self, index: usize) -> usize {
        let sampled = &self.memory.sampled;
        let next = sampled.get(sampled.partition_point(|it| *it < index));
        next.copied().unwrap_or(self.memory.steps.len())
    }

    /// Notes the answer to a step if it is sampled: the value of a read, or `None` for a write.
    #[inline]
    pub(super) fn sample_answer(&mut self, index: usize, read: Option<ValueId>) {
        if self.memory.sampled.binary_search(&index).is_ok() {
            self.memory.sampled_answers.push((index, read));
        }
    }

    /// Hands over the sampled answers of a frame that had been read at `answered`.
    pub(super) fn keep_sampled(&mut self, answered: Instant) {
        let memory = &mut self.memory;
        while let Some((index, read)) = memory.sampled_answers.pop() {
            let frame = memory.frames.partition_point(|frame| frame.end <= index);
            let (record, sent) = (memory.steps[index].record(), memory.frames[frame].written);
            let operation = SampledOperation {
                record,
                read,
                sent,
                answered,
            };
            self.worker.sample.borrow_mut().operations.push(operation);
        }
    }
}
