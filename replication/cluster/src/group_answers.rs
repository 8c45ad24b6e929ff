//! Answers all operations of a group once its writes are applied: writes by their outcomes, and the pending gets from
//! the engine.

use crate::limits::VERSION_BYTES;
use crate::outcome::WriteOutcome;
use crate::replica_reader::ReplicaReader;
use crate::return_limits::ReturnLimits;
use ahash::HashSet;
use batchkv_protocol::record::UpdateAnswer;
use batchkv_protocol::{Answer, AnswerBuffer, AnswerSink, Counters, Operation, Position, Refusal};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation, Exportable};

/// The applied writes of a group, with their outcomes.
#[derive(Debug, Clone, Copy)]
pub struct AppliedWrites<'a> {
    /// The position of each write in the group, see [`WriteSet::positions`](crate::WriteSet).
    pub positions: &'a [u16],
    /// Gets that the writes answer, see [`WriteSet::answered_gets`](crate::WriteSet).
    pub answered_gets: &'a [(u16, u16)],
    /// The outcome of each write.
    pub outcomes: &'a [WriteOutcome],
    /// Whether the client asks for versions: after the values of gets, and for stored values.
    pub versions: bool,
    /// The limits on the values of all the group's operations.
    pub limits: ReturnLimits,
}

/// Answers all operations of a group. Writes are answered as they were `written`, and gets from the current records,
/// whose location `group` contains. `refuse` answers an outcome that the protocol has no answer for.
///
/// The records must contain the group's writes, and none of the connection's later groups.
pub fn answer_group<'g, E: Exportable>(
    group: impl Iterator<Item = ChunkOperation<'g>>,
    written: AppliedWrites<'_>,
    mut reader: ReplicaReader<'_, E>,
    refuse: impl Fn(&WriteOutcome) -> Answer<'static>,
) -> (AnswerBuffer, Counters) {
    let (mut kept, mut counters) = (AnswerBuffer::new(usize::MAX), Counters::default());
    kept.expect(written.positions.len() + written.answered_gets.len());
    let mut writes = written.positions.iter().zip(written.outcomes).peekable();
    let mut answered_gets = written.answered_gets.iter().peekable();
    // For each write so far, the answer of the gets after it, and where `kept` has that answer.
    let mut after_writes = Vec::with_capacity(written.positions.len());
    let mut gets = Vec::new();
    let too_much = WriteOutcome::refused(Refusal::TooMuchReturned);
    let mut refused_keys = HashSet::default();
    let mut limits = written.limits;
    for placed in group {
        let is_next = |position: u16| u32::from(position) == placed.position.operation;
        if let Some((_, write)) = answered_gets.next_if(|(position, _)| is_next(*position)) {
            let (answer, first) = &mut after_writes[usize::from(*write)];
            count_get(answer, &mut counters);
            match *first {
                // A hot key is read hundreds of times between two writes.
                Some(first) => kept.repeat(placed.position, first),
                None => {
                    *first = Some(kept.len());
                    kept.answer(placed.position, *answer);
                }
            }
        } else if let Some((_, outcome)) = writes.next_if(|(position, _)| is_next(**position)) {
            written.answer(placed.position, outcome, &refuse, &mut kept);
            count(outcome, &mut counters);
            after_writes.push((answer_after(placed.operation, outcome, &refuse), None));
            limits.total_bytes = limits
                .total_bytes
                .saturating_sub(outcome.value_bytes() as u64);
            if *outcome == too_much {
                refused_keys.insert(placed.operation.key().bytes());
            }
        } else if refused_keys.contains(placed.operation.key().bytes()) {
            // The client resends the refused write, and this get must see it.
            kept.answer(placed.position, Answer::Refused(Refusal::TooMuchReturned));
            counters.refused += 1;
        } else {
            gets.push(placed);
        }
    }
    let mut left = gets.len();
    for chunk in gets.chunks(CHUNK_OPERATIONS) {
        limits.read(&mut kept, &mut counters, |answers, counters| {
            reader.read(chunk, written.versions, answers, counters)
        });
        left -= chunk.len();
        kept.expect(left);
    }
    kept.put_in_order();
    (kept, counters)
}

/// Like [`answer_group`], for the group with this `number` if all its operations were proposed. The operations are not needed.
pub fn answer_writes(
    number: u32,
    written: AppliedWrites<'_>,
    refuse: impl Fn(&WriteOutcome) -> Answer<'static>,
) -> (AnswerBuffer, Counters) {
    let (mut kept, mut counters) = (AnswerBuffer::new(usize::MAX), Counters::default());
    kept.expect(written.outcomes.len());
    for (operation, outcome) in (0..).zip(written.outcomes) {
        let group = number;
        written.answer(Position { group, operation }, outcome, &refuse, &mut kept);
        count(outcome, &mut counters);
    }
    (kept, counters)
}

impl AppliedWrites<'_> {
    /// Answers an operation with its outcome.
    #[inline]
    fn answer(
        &self,
        position: Position,
        outcome: &WriteOutcome,
        refuse: &impl Fn(&WriteOutcome) -> Answer<'static>,
        answers: &mut AnswerBuffer,
    ) {
        match outcome {
            WriteOutcome::Stored { version } if self.versions => {
                let version = *version;
                answers.answer(position, Answer::StoredAs { version });
            }
            WriteOutcome::Value { version, value } if self.versions => {
                if let Some(target) = answers.value(position, value.len() + VERSION_BYTES) {
                    target[..value.len()].copy_from_slice(value);
                    target[value.len()..].copy_from_slice(&version.to_le_bytes());
                }
            }
            _ => {
                let answer = as_answer(outcome).unwrap_or_else(|| refuse(outcome));
                answers.answer(position, answer);
            }
        }
    }
}

/// The answer of a get that follows this write or get of its key.
fn answer_after<'a>(
    operation: Operation<'a>,
    outcome: &'a WriteOutcome,
    refuse: &impl Fn(&WriteOutcome) -> Answer<'static>,
) -> Answer<'a> {
    match (outcome, operation) {
        (WriteOutcome::Stored { .. }, Operation::Put { value, .. }) => Answer::Value(value),
        (WriteOutcome::Deleted { .. }, _) => Answer::Missing,
        _ => as_answer(outcome).unwrap_or_else(|| refuse(outcome)),
    }
}

#[inline]
fn as_answer(outcome: &WriteOutcome) -> Option<Answer<'_>> {
    match outcome {
        WriteOutcome::Stored { .. } => Some(Answer::Stored),
        WriteOutcome::Deleted { existed } => Some(Answer::Deleted { existed: *existed }),
        WriteOutcome::Value { value, .. } => Some(Answer::Value(value)),
        WriteOutcome::Missing => Some(Answer::Missing),
        WriteOutcome::Updated(answer) => Some(Answer::Updated(answer)),
        WriteOutcome::Mismatch { .. } | WriteOutcome::Forgotten | WriteOutcome::Refused { .. } => {
            None
        }
    }
}

#[inline]
fn count(outcome: &WriteOutcome, counters: &mut Counters) {
    match outcome {
        WriteOutcome::Stored { .. } => counters.puts += 1,
        WriteOutcome::Deleted { .. } => counters.deletes += 1,
        WriteOutcome::Value { .. } => {
            counters.gets += 1;
            counters.hits += 1;
        }
        WriteOutcome::Missing => counters.gets += 1,
        WriteOutcome::Updated(answer) => {
            if let Ok(answer) = UpdateAnswer::decode(answer) {
                counters.count_update(&answer);
            }
        }
        WriteOutcome::Mismatch { .. } | WriteOutcome::Forgotten | WriteOutcome::Refused { .. } => {
            counters.refused += 1
        }
    }
}

#[inline]
fn count_get(answer: &Answer<'_>, counters: &mut Counters) {
    counters.refused += u64::from(matches!(answer, Answer::Refused(_)));
    counters.gets += u64::from(!matches!(answer, Answer::Refused(_)));
    counters.hits += u64::from(matches!(answer, Answer::Value(_)));
}
