//! The order in which the client gives up the operations of a group that a full server has refused.

use batchkv_protocol::Operation;
use batchkv_protocol::record::Update;

/// Shorter puts take about as much memory as those of this length.
const PUT_BYTES_MIN: usize = 64;

/// How much an operation asks of a server's memory, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemoryNeed {
    Read,
    /// Any write that stores no value. Only a disk without any free space refuses it.
    Delete,
    /// Puts of similar lengths are equal, so that a group is resent only a few times.
    Put {
        bytes_log2: u32,
    },
}

impl MemoryNeed {
    pub(super) fn of(operation: Operation<'_>) -> Self {
        let value_bytes = match operation {
            Operation::Put { value, .. } => Some(value.len()),
            Operation::Update { update, .. } => {
                Update::decode(update).ok().and_then(|it| it.added_bytes())
            }
            _ => None,
        };
        match value_bytes {
            Some(bytes) => Self::Put {
                bytes_log2: (operation.key().len() + bytes).max(PUT_BYTES_MIN).ilog2(),
            },
            None if operation.is_write() => Self::Delete,
            None => Self::Read,
        }
    }
}
