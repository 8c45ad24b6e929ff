//! Chunks with plain puts and deletes: they are answered, then logged as one record, then applied.

use std::cell::RefCell;

use batchkv_journal::Directory;
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::answer_mutant::{self, AnswerMutant};
use batchkv_store::{ChunkOperation, Exportable, PlainOnly};

use super::chunk_subset::ChunkSubset;
use super::key_locks::ChunkLocks;
use super::preview::{self, Preview};
use super::{DurableShared, log_record};
use crate::executor::own_operations::WriteResults;
use crate::executor::request_reader::ChunkBuffer;
use crate::executor::updates::EffectLog as _;

thread_local! {
    static SCRATCH: RefCell<ChunkBuffer> = RefCell::default();
}

impl<E: Exportable, D: Directory> DurableShared<E, D> {
    /// Applies a chunk of plain operations that writes.
    pub(super) fn apply_logged(
        &self,
        writes: ChunkSubset<'_>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let mut scratch = SCRATCH.with_borrow_mut(ChunkBuffer::take);
        let applied = self.answer_and_write(writes, &mut scratch, answers, counters);
        SCRATCH.with_borrow_mut(|buffer| buffer.give_back(scratch));
        match applied {
            Some(Preview {
                answered,
                is_at_expiry: true,
                ..
            }) => answered + self.apply_runs(&writes.chunk[answered..], answers, counters),
            Some(preview) => preview.answered,
            None => self.apply_each(writes.chunk, answers, counters),
        }
    }

    /// `None` if the log has failed. Nothing is answered or applied then.
    fn answer_and_write<'a>(
        &self,
        writes: ChunkSubset<'a>,
        scratch: &mut Vec<ChunkOperation<'a>>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> Option<Preview<'a>> {
        let mark = answers.mark();
        let counted = *counters;
        // A delete whose record cannot be read from its file must be refused before it is logged.
        let is_assumed = writes.is_whole_chunk() && self.engine.on_disk().is_none();
        let is_put = |write: &ChunkOperation<'_>| matches!(write.operation, Operation::Put { .. });
        // Only the answer to a delete must stay true until it is applied. Other answers keep no thread waiting for the locks.
        let mut early = if is_assumed {
            Some(preview::assume(writes, answers))
        } else if { writes }.all(is_put) {
            Some(preview::answer(
                &*self.engine,
                writes,
                scratch,
                answers,
                counters,
            ))
        } else {
            None
        };
        let mut written = None;
        self.key_locks.within(&ChunkLocks::of(writes), &mut || {
            #[cfg(feature = "simulation")]
            if answer_mutant::is(AnswerMutant::UnexecutedWriteLogged)
                && self.log_writes(writes).is_err()
            {
                return;
            }
            let answer = || preview::answer(&*self.engine, writes, scratch, answers, counters);
            let preview = early.take().unwrap_or_else(answer);
            written = self
                .write_locked(&preview, scratch, counters)
                .map(|results| (preview, results));
        });
        let Some((preview, results)) = written else {
            answers.rewind(mark);
            *counters = counted;
            return None;
        };
        if let Some(reason) = results.first_refusal() {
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

    /// Logs and applies the answered writes, whose locks the caller holds. `None` if the log has failed.
    fn write_locked<'a>(
        &self,
        preview: &Preview<'a>,
        scratch: &mut Vec<ChunkOperation<'a>>,
        counters: &mut Counters,
    ) -> Option<WriteResults> {
        let mut results = WriteResults::default();
        if preview.writes.is_empty() {
            return Some(results);
        }
        if self.log_writes(preview.writes).is_err() {
            return None;
        }
        scratch.clear();
        scratch.extend(preview.writes);
        let clock = &mut PlainOnly { now: preview.now };
        self.engine
            .apply_with(scratch, &mut results, counters, clock);
        if results.first_refusal().is_some() {
            for write in preview.writes {
                self.correct(write.partition, write.operation.key());
            }
        }
        Some(results)
    }

    fn log_writes(&self, writes: ChunkSubset<'_>) -> Result<(), Refusal> {
        self.log
            .append(writes.map(|write| log_record::row_of(write.operation)))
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
    for (place, placed) in preview.writes.chunk[..preview.answered].iter().enumerate() {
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
