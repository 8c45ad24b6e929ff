//! What a session needs to execute commands. An [`Executor`] has it, and so have the answers of a cluster.

use batchkv_protocol::{AnswerSink, Counters};
use batchkv_store::{Exportable, Usage, WindowOperation};

use super::all_records::AllRecords;
use crate::executor::Executor;

/// Executes windows of operations.
pub(super) trait Operations {
    /// As [`Executor::apply_ungrouped`].
    fn apply(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize;

    /// The number of records and the memory in use.
    fn usage(&self) -> Usage;

    /// All records, if they can be listed.
    fn records(&self) -> Option<&dyn Exportable>;

    /// Counts or deletes the records of the whole cluster, of which this server has only a part. `None`: the answer will come,
    /// and the session must ask again.
    fn all_records(&self, _: AllRecords) -> Option<Result<u64, String>> {
        Some(Err("this server cannot list its records".to_owned()))
    }

    /// Whether the records are on disk.
    fn is_durable(&self) -> bool;

    /// Whether this server has all records.
    fn is_whole(&self) -> bool {
        true
    }
}

impl<X: Executor> Operations for X {
    #[inline]
    fn apply(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.apply_ungrouped(window, answers, counters)
    }

    fn usage(&self) -> Usage {
        Executor::usage(self)
    }

    fn records(&self) -> Option<&dyn Exportable> {
        Executor::records(self)
    }

    fn is_durable(&self) -> bool {
        self.commit_wait().is_some()
    }
}
