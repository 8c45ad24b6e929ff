//! Windows with plain puts and deletes: they are answered, then logged as one record, then applied.

use std::cell::RefCell;

use batchkv_journal::Directory;
use batchkv_protocol::{Answer, AnswerSink, Counters, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::answer_mutant::{self, AnswerMutant};
use batchkv_store::{Exportable, PlainOnly, WindowOperation};

use super::key_locks::WindowLocks;
use super::preview::{self, Preview};
use super::window_subset::WindowSubset;
use super::{DurableShared, log_record};
use crate::executor::own_operations::WriteResults;
use crate::executor::request_reader::WindowBuffer;
use crate::executor::updates::EffectLog as _;

thread_local! {
    static SCRATCH: RefCell<WindowBuffer> = RefCell::default();
}

impl<E: Exportable, D: Directory> DurableShared<E, D> {
    /// Applies a window of plain operations that writes.
    pub(super) fn apply_logged(
        &self,
        writes: WindowSubset<'_>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let mut scratch = SCRATCH.with_borrow_mut(WindowBuffer::take);
        let mut applied = None;
        self.key_locks.within(&WindowLocks::of(writes), &mut || {
            applied = self.apply_locked(writes, &mut scratch, answers, counters);
        });
        SCRATCH.with_borrow_mut(|buffer| buffer.give_back(scratch));
        match applied {
            Some(Preview {
                answered,
                is_at_expiry: true,
                ..
            }) => answered + self.apply_runs(&writes.window[answered..], answers, counters),
            Some(preview) => preview.answered,
            None => self.apply_each(writes.window, answers, counters),
        }
    }

    /// `None` if the log has failed. Nothing is answered or applied then.
    fn apply_locked<'a>(
        &self,
        writes: WindowSubset<'a>,
        scratch: &mut Vec<WindowOperation<'a>>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> Option<Preview<'a>> {
        let row = |placed: &WindowOperation<'a>| log_record::row_of(placed.operation);
        #[cfg(feature = "simulation")]
        if answer_mutant::is(AnswerMutant::UnexecutedWriteLogged) {
            self.log.append(writes.map(row)).ok()?;
        }
        let mark = answers.mark();
        let counted = *counters;
        // A delete whose record cannot be read from its file must be refused before it is logged.
        let is_assumed = writes.is_whole_window() && self.engine.on_disk().is_none();
        let preview = if is_assumed {
            preview::assume(writes, answers)
        } else {
            preview::answer(&*self.engine, writes, scratch, answers, counters)
        };
        if preview.writes.is_empty() {
            return Some(preview);
        }
        if self.log.append(preview.writes.map(row)).is_err() {
            answers.rewind(mark);
            *counters = counted;
            return None;
        }
        scratch.clear();
        scratch.extend(preview.writes);
        let mut results = WriteResults::default();
        let clock = &mut PlainOnly { now: preview.now };
        self.engine
            .apply_with(scratch, &mut results, counters, clock);
        if let Some(reason) = results.first_refusal() {
            for write in preview.writes {
                self.correct(write.partition, write.operation.key());
            }
            answers.rewind(mark);
            *counters = counted;
            replace_answers(&preview, &results, reason, answers, counters);
        } else if is_assumed && counters.deletes - counted.deletes > results.found_deletes() {
            answers.rewind(mark);
            for (number, write) in preview.writes.enumerate() {
                answers.answer_again(write.position, results.answer_to(number, write.operation));
            }
        }
        Some(preview)
    }
}

/// Replaces the answers of a preview after the engine has refused a write for `reason`.
/// The gets are refused too, because they may have shown that write.
#[cold]
fn replace_answers(
    preview: &Preview<'_>,
    results: &WriteResults,
    reason: Refusal,
    answers: &mut impl AnswerSink,
    counters: &mut Counters,
) {
    let mut writes = 0;
    for (place, placed) in preview.writes.window[..preview.answered].iter().enumerate() {
        let mut answer = Answer::Refused(reason);
        if preview.writes.has(place) {
            answer = results.answer_to(writes, placed.operation);
            writes += 1;
        }
        answers.answer_again(placed.position, answer);
        match answer {
            Answer::Stored => counters.puts += 1,
            Answer::Deleted { .. } => counters.deletes += 1,
            _ => counters.refused += 1,
        }
    }
}
