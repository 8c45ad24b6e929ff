//! Operations whose answers go to no client, such as those of sweeps and evictions.

use batchkv_protocol::record::{UpdateAnswer, UpdateStatus};
use batchkv_protocol::{Answer, AnswerSink, Operation, Position, Refusal};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};

/// Takes all answers to one chunk, and keeps only the outcomes of its writes.
#[derive(Debug, Default)]
pub struct WriteResults {
    answers: usize,
    /// One bit for each delete that has found a record.
    existed: u64,
    /// The number of each refused operation, and the reason.
    refused: Vec<(usize, Refusal)>,
}

impl WriteResults {
    pub(crate) fn first_refusal(&self) -> Option<Refusal> {
        self.refused.first().map(|(_, reason)| *reason)
    }

    /// The number of deletes that have found a record.
    pub(crate) fn found_deletes(&self) -> u64 {
        self.existed.count_ones().into()
    }

    /// The answer to `write`, which had this number in the chunk.
    pub(crate) fn answer_to(&self, number: usize, write: Operation<'_>) -> Answer<'static> {
        match (
            self.refused.iter().find(|(refused, _)| *refused == number),
            write,
        ) {
            (Some((_, reason)), _) => Answer::Refused(*reason),
            (None, Operation::Put { .. }) => Answer::Stored,
            (None, _delete) => Answer::Deleted {
                existed: self.existed >> number & 1 == 1,
            },
        }
    }
}

impl AnswerSink for WriteResults {
    type Mark = usize;

    #[inline]
    fn mark(&self) -> usize {
        self.answers
    }

    #[inline]
    fn rewind(&mut self, mark: usize) {
        self.answers = mark;
        self.refused.retain(|(number, _)| *number < mark);
    }

    #[inline]
    fn answer(&mut self, _: Position, answer: Answer<'_>) -> bool {
        if let Answer::Refused(reason) = answer {
            self.refused.push((self.answers, reason));
        }
        self.existed &= !(1 << self.answers);
        self.existed |= u64::from(has_deleted(answer)) << self.answers;
        self.answers += 1;
        true
    }

    fn value(&mut self, _: Position, _: usize) -> Option<&mut [u8]> {
        self.answers += 1;
        Some(&mut [])
    }

    fn refer(&mut self, _: u64) {}

    fn shows_versions(&self) -> bool {
        false
    }
}

#[inline]
fn has_deleted(answer: Answer<'_>) -> bool {
    match answer {
        Answer::Deleted { existed } => existed,
        Answer::Updated(bytes) => UpdateAnswer::decode(bytes)
            .is_ok_and(|it| it.status == UpdateStatus::Deleted && it.existed),
        _ => false,
    }
}

/// Passes operations of one partition to `apply` in chunks, until one is refused.
pub(crate) fn apply_all<'a>(
    partition: u32,
    operations: impl Iterator<Item = Operation<'a>>,
    mut apply: impl FnMut(&[ChunkOperation<'_>], &mut WriteResults),
) -> Result<(), Refusal> {
    let place = |(number, operation)| ChunkOperation::ungrouped(number, partition, operation);
    let placed: Vec<_> = operations.enumerate().map(place).collect();
    for chunk in placed.chunks(CHUNK_OPERATIONS) {
        let mut answers = WriteResults::default();
        apply(chunk, &mut answers);
        if let Some(reason) = answers.first_refusal() {
            return Err(reason);
        }
    }
    Ok(())
}
