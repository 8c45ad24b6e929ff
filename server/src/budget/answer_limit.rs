//! The bound on the length of a connection's next answer, which its [reservation](super::reservation) sets.

#[cfg(any(feature = "dispatch", feature = "cluster"))]
use batchkv_protocol::{
    Operation,
    record::{Change, Returns, Update},
};

/// A longer answer is withheld. It is produced again when the connection has the memory for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AnswerLimit {
    pub(crate) bytes_max: usize,
    /// The length of the withheld answer; 0 if there is none.
    pub(crate) withheld_bytes: usize,
}

impl AnswerLimit {
    pub(crate) const NONE: Self = Self::new(usize::MAX);

    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            withheld_bytes: 0,
        }
    }

    /// Whether an answer of `bytes` may be produced. Otherwise it counts as withheld.
    #[inline(always)]
    pub(crate) fn allows(&mut self, bytes: usize) -> bool {
        if bytes > self.bytes_max {
            self.withheld_bytes = bytes;
            return false;
        }
        true
    }
}

/// Whether the operation's answer can be as long as a value.
#[cfg(any(feature = "dispatch", feature = "cluster"))]
pub(crate) fn returns_value(operation: &Operation<'_>) -> bool {
    match operation {
        Operation::Put { .. } | Operation::Delete { .. } => false,
        Operation::Get { .. } | Operation::List { .. } => true,
        Operation::Update { update, .. } => {
            Update::decode(update).is_ok_and(|it| match it.returns {
                Returns::Nothing => false,
                // An unmet condition returns the old value, even if that is no counter.
                Returns::Old => true,
                Returns::New => !matches!(it.change, Change::Add(_)),
            })
        }
    }
}
