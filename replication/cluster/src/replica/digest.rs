//! Digests of replicas, to check whether two replicas are equal.

use super::{Replica, ReplicaState};
use crate::limits::CHUNK_BYTES;
use batchkv_protocol::key_placement;
pub use batchkv_protocol::operator::Digest;
use batchkv_store::{ExportCursor, Exportable};

/// Without a time nothing is added, so that members without deadlines compute the same digest.
fn add_time(bytes: &mut Vec<u8>, millis: u64) {
    if millis != 0 {
        bytes.extend_from_slice(&millis.to_le_bytes());
    }
}

impl ReplicaState {
    fn hash(&self) -> u64 {
        let mut bytes = self.version.to_le_bytes().to_vec();
        bytes.extend_from_slice(&self.sessions.encode());
        add_time(&mut bytes, self.time);
        key_placement(&bytes)
    }
}

impl<E: Exportable> Replica<E> {
    /// Computes the digest of the whole state by a read of each record. Writes need no bookkeeping for it, but no entry
    /// can be applied while it runs.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let mut digest = Digest {
            applied: self.state.applied,
            state: self.state.hash(),
            ..Digest::default()
        };
        let mut record = Vec::new();
        let mut cursor = Some(ExportCursor::default());
        while let Some(here) = cursor {
            cursor = self
                .engine
                .export(self.partition, &here, CHUNK_BYTES, &mut |key, stored| {
                    record.clear();
                    record.extend_from_slice(&(key.len() as u16).to_le_bytes());
                    record.extend_from_slice(key);
                    record.extend_from_slice(stored.value);
                    add_time(&mut record, stored.meta.deadline);
                    digest.records += 1;
                    digest.content = digest.content.wrapping_add(key_placement(&record));
                });
        }
        digest
    }
}
