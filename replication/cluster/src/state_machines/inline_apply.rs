//! Decides which entries the consensus thread applies itself.
//!
//! The way to a worker and back takes longer than a few writes. But all groups of the server stand still meanwhile, so the work
//! must be short. The caller also needs an idle worker and an engine [whose writes are brief](batchkv_store::Exportable::are_writes_brief).
//! Such an engine's locks are held for one record at a time.
//!
//! So the worker applies everything while the engine compacts, and with the engine `dashmap`. A replica that lags yields between applies.

use super::proposal_context::ProposalContext;
use crate::proposal::is_of_writes;
use batchkv_consensus::CommittedEntry;

/// The longest entries, with the reads that wait for them. On a busy machine, longer ones take time that heartbeats need.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// The shortest operation: a tag, a key's length, and a key.
const OPERATION_BYTES_MIN: usize = 3;
/// Each operation may read, move or free the partition's longest value. Together these may have this many bytes.
const TOUCHED_BYTES_MAX: usize = 4 << 20;

/// Whether the entries are applied within milliseconds, in a partition without values above `value_bytes_max`.
pub(super) fn are_quick<P: ProposalContext>(
    entries: &[CommittedEntry<P>],
    value_bytes_max: usize,
) -> bool {
    let mut bytes = 0;
    for proposal in entries.iter().flat_map(|entry| &entry.proposals) {
        // A marker is short, but reads all records.
        if !is_of_writes(&proposal.bytes) {
            return false;
        }
        let Some(gets) = proposal.context.waiting_gets() else {
            return false;
        };
        bytes += proposal.bytes.len() + gets * OPERATION_BYTES_MIN;
    }
    let operations_max = bytes / OPERATION_BYTES_MIN;
    bytes <= INLINE_BYTES_MAX && operations_max * value_bytes_max <= TOUCHED_BYTES_MAX
}
