//! Decides where each operation of a member's batch gets its answer. The operations of a key keep their order.
//!
//! Keys that the batch does not write are read from the member's replica. For the other keys the leader executes the writes and
//! the first get. Later gets follow from these answers, so a hot key's value is not sent hundreds of times.

use std::collections::HashMap;
use std::sync::Arc;

use batchkv_client::{Answers, Batch, ConnectionError};
use batchkv_protocol::{Answer, Operation, Refusal};

use crate::budget::answer_limit::returns_value;

/// Where an operation gets its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// From this member's replica.
    Replica,
    /// From the leader, as operation `index` of the forwarded batch.
    Leader {
        index: u32,
        /// The operation that tells the key's value if this one fails.
        before: Option<u32>,
    },
    /// From this earlier get, put or delete of its key.
    Earlier(u32),
}

/// Adds the sources of further operations, until `values_max` forwarded ones return values. Returns that number, and the batch to
/// forward.
pub(super) fn plan(batch: &Batch, sources: &mut Vec<Source>, values_max: usize) -> (usize, Batch) {
    let operations = (sources.len()..batch.len()).map(|at| (at as u32, batch.operation(at)));
    // For each written key, the last operation that tells its value.
    let mut written = HashMap::<_, Option<u32>, ahash::RandomState>::default();
    if batch.has_writes() && operations.clone().any(|(_, it)| !it.is_write()) {
        let writes = operations.clone().filter(|(_, it)| it.is_write());
        written.extend(writes.map(|(_, it)| (it.key().bytes(), None)));
    }
    let (mut forwarded, mut values) = (Batch::new(), 0);
    for (at, operation) in operations {
        let is_get = matches!(operation, Operation::Get { .. });
        // Only the leader lists keys, because each replica has its own order.
        let needs_leader = operation.is_write() || matches!(operation, Operation::List { .. });
        let before = match written.get_mut(operation.key().bytes()) {
            None if !needs_leader => {
                sources.push(Source::Replica);
                continue;
            }
            Some(Some(earlier)) if is_get => {
                sources.push(Source::Earlier(*earlier));
                continue;
            }
            Some(last) => {
                let tells = is_get || last.is_some() && operation.is_plain();
                std::mem::replace(last, tells.then_some(at))
            }
            None => None,
        };
        let index = forward(&mut forwarded, &operation);
        sources.push(Source::Leader { index, before });
        values += usize::from(returns_value(&operation));
        if values == values_max {
            break;
        }
    }
    (values, forwarded)
}

/// Adds an operation whose lengths its protocol has checked. Returns its index.
pub(super) fn forward(batch: &mut Batch, operation: &Operation<'_>) -> u32 {
    batch
        .add(operation)
        .expect("keys and values keep the limits")
        .len() as u32
        - 1
}

/// A forwarded operation that has got no answer.
#[derive(Debug)]
pub(super) struct MissingAnswer<'a> {
    pub(super) may_be_applied: bool,
    pub(super) cause: &'a Arc<ConnectionError>,
}

/// The leader's answer to `operation`.
pub(super) fn leaders_answer<'a>(
    operation: &Operation<'_>,
    answers: &'a Answers,
    index: u32,
) -> Result<Answer<'a>, MissingAnswer<'a>> {
    let answer = answers.to_answer(index as usize);
    if let Some(cause) = answers.unanswered_because(index as usize) {
        let may_be_applied = operation.is_write() && answer == Answer::Refused(Refusal::Unsettled);
        return Err(MissingAnswer {
            may_be_applied,
            cause,
        });
    }
    match (answer, operation) {
        (Answer::Value(page), Operation::List { .. }) => Ok(Answer::Keys(page)),
        _ => Ok(answer),
    }
}

/// The answer to a get that follows operation `at`.
pub(super) fn answer_after<'a>(
    mut at: u32,
    batch: &'a Batch,
    sources: &[Source],
    answers: &'a Answers,
) -> Result<Answer<'a>, MissingAnswer<'a>> {
    loop {
        let Source::Leader { index, before } = sources[at as usize] else {
            unreachable!("only forwarded operations tell a value");
        };
        let operation = batch.operation(at as usize);
        let for_a_get = |unanswered| MissingAnswer {
            may_be_applied: false,
            ..unanswered
        };
        let answer = leaders_answer(&operation, answers, index).map_err(for_a_get)?;
        match (operation, answer, before) {
            (Operation::Put { value, .. }, Answer::Stored, _) => return Ok(Answer::Value(value)),
            (_, Answer::Deleted { .. }, _) => return Ok(Answer::Missing),
            (Operation::Get { .. }, ..)
            | (_, Answer::Refused(Refusal::Unsettled | Refusal::TooMuchReturned), _)
            | (.., None) => return Ok(answer),
            (_, _, Some(before)) => at = before,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use batchkv_protocol::record::Update;
    use batchkv_protocol::{AnswerSink as _, Position};
    use proptest::prelude::*;

    /// Executes an operation on three keys of one byte. Odd values do not fit, and an update deletes.
    fn execute<'a>(store: &'a mut [Option<[u8; 1]>; 3], operation: Operation<'_>) -> Answer<'a> {
        let record = &mut store[usize::from(operation.key()[0])];
        match operation {
            Operation::Get { .. } => record
                .as_ref()
                .map_or(Answer::Missing, |it| Answer::Value(it)),
            Operation::Put { value, .. } if value[0] % 2 == 1 => {
                Answer::Refused(Refusal::OutOfMemory)
            }
            Operation::Put { value, .. } => {
                *record = Some([value[0]]);
                Answer::Stored
            }
            _ => Answer::Deleted {
                existed: record.take().is_some(),
            },
        }
    }

    proptest! {
        #[test]
        fn answers_are_those_of_an_execution_in_order(drawn in prop::collection::vec((0..8, 0..3u8, any::<u8>()), 1..30), values_max in 1..5usize) {
            let mut batch = Batch::new();
            for (kind, key, value) in drawn {
                match kind {
                    0 | 1 => batch.put(&[key], &[value]),
                    2 => batch.delete(&[key]),
                    3 => batch.update(&[key], Update::delete()),
                    _ => batch.get(&[key]),
                }.unwrap();
            }
            let (mut store, mut model, mut sources) = ([Some([0]); 3], [Some([0]); 3], Vec::new());
            while sources.len() < batch.len() {
                let (start, mut answers) = (sources.len(), Answers::default());
                let (values, forwarded) = plan(&batch, &mut sources, values_max);
                prop_assert!(values <= values_max);
                for at in 0..forwarded.len() {
                    answers.answer(Position { group: 0, operation: 0 }, execute(&mut store, forwarded.operation(at)));
                }
                for (at, source) in sources.iter().enumerate().skip(start) {
                    let operation = batch.operation(at);
                    let answer = match *source {
                        Source::Leader { index, .. } => leaders_answer(&operation, &answers, index).unwrap(),
                        Source::Earlier(earlier) => answer_after(earlier, &batch, &sources, &answers).unwrap(),
                        _ => execute(&mut store, operation),
                    };
                    prop_assert_eq!(answer, execute(&mut model, operation));
                }
            }
        }
    }
}
