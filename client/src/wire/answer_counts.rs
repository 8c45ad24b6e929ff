//! Counts answers by kind.

use batchkv_protocol::record::{UpdateAnswer, UpdateStatus};
use batchkv_protocol::{Answer, Counters};

/// The answers of one frame by kind. Each answer costs one increment; the sums are made once per frame.
#[derive(Default)]
pub(crate) struct AnswerCounts([usize; 8]);

impl AnswerCounts {
    #[inline]
    pub(crate) fn add(&mut self, answer: &Answer<'_>) {
        let kind = match answer {
            Answer::Value(_) => 0,
            Answer::Missing | Answer::Keys(_) => 1,
            Answer::Stored => 2,
            Answer::Deleted { .. } => 3,
            Answer::Refused(_) => 4,
            Answer::WrongOwner(_) => 5,
            Answer::Opened { .. } => 6,
            Answer::StoredAs { .. } => 7,
            Answer::Updated(answer) => update_kind(answer),
            // A scan counts as a get, and as a hit if it returned records.
            Answer::Records(records) => usize::from(records.is_empty()),
        };
        self.0[kind] += 1;
    }

    pub(crate) fn add_values(&mut self, values: usize) {
        self.0[0] += values;
    }

    pub(crate) fn answers(&self) -> usize {
        self.0.iter().sum()
    }

    pub(crate) fn add_to(&self, counters: &mut Counters) {
        let [
            values,
            missing,
            stored,
            deleted,
            refused,
            wrong_owner,
            _opened,
            stored_as,
        ] = self.0.map(|n| n as u64);
        *counters += Counters {
            gets: values + missing,
            hits: values,
            puts: stored + stored_as,
            deletes: deleted,
            refused,
            wrong_owner,
        };
    }
}

/// As [`Counters::count_update`] counts it.
fn update_kind(answer: &[u8]) -> usize {
    match UpdateAnswer::decode(answer).map(|it| (it.status, it.existed)) {
        Ok((UpdateStatus::Stored, _)) => 2,
        Ok((UpdateStatus::Deleted, _)) => 3,
        Ok((_, true)) => 0,
        _ => 1,
    }
}
