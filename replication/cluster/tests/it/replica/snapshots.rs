//! Snapshots as bytes: fetched whole, split, and recombined.

use batchkv_cluster::Replica;
use batchkv_store::Exportable;

pub(crate) fn whole_snapshot<E: Exportable>(replica: &mut Replica<E>) -> Vec<u8> {
    let id = replica.begin_snapshot();
    let mut snapshot = Vec::new();
    while let Some(chunk) = replica.next_chunk(id).unwrap() {
        snapshot.extend(chunk);
    }
    snapshot
}

/// Splits a snapshot into the bytes before its end part, and the end part.
pub(crate) fn split_end(snapshot: &[u8]) -> (&[u8], &[u8]) {
    let mut at = 5;
    loop {
        let key_bytes = usize::from(u16::from_le_bytes([snapshot[at + 1], snapshot[at + 2]]));
        at += match snapshot[at] {
            1 => 7 + key_bytes + stored_bytes(&snapshot[at + 3..]),
            2 => 3 + key_bytes,
            _ => return snapshot.split_at(at),
        };
    }
}

fn stored_bytes(bytes: &[u8]) -> usize {
    u32::from_le_bytes(*bytes.first_chunk().unwrap()) as usize
}

/// A snapshot as it was fetched, or recombined from parts.
pub(crate) enum Spliced {
    Chunks(Vec<Vec<u8>>),
    Whole(Vec<u8>),
}

impl Spliced {
    pub(crate) fn of(records: &[u8], end: &[u8]) -> Self {
        Self::Whole([records, end].concat())
    }

    pub(crate) fn chunks(&self) -> Vec<&[u8]> {
        match self {
            Self::Chunks(chunks) => chunks.iter().map(Vec::as_slice).collect(),
            Self::Whole(snapshot) => snapshot.chunks(1000).collect(),
        }
    }
}
