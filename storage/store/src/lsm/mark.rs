//! The engine's own data, which each flush writes into the tree.
//!
//! ```text
//! mark := sequence: u64 | [partitions: u32 | [tag: 16 bytes | earliest deadline: u64, 0 = none | [records: u64]]]    little-endian
//! ```

use super::stored_value::MetaTag;

/// The mark's tree key, which belongs to no partition.
pub(super) const MARK_KEY: [u8; 2] = [0xff; 2];
/// The number of partitions in files whose mark does not contain it.
const PARTITIONS_UNTOLD: u32 = 256;

#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    /// The log position that the files include.
    pub(super) sequence: u64,
    pub(super) partitions: u32,
    /// A new one if the files have none yet.
    pub(super) tag: MetaTag,
    /// A lower bound on the deadlines up to that position.
    pub(super) earliest_deadline: Option<u64>,
    /// The estimate of the number of records.
    pub(super) records: Option<u64>,
}

impl Mark {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.sequence.to_le_bytes().to_vec();
        bytes.extend(self.partitions.to_le_bytes());
        bytes.extend(self.tag.0);
        bytes.extend(self.earliest_deadline.unwrap_or(0).to_le_bytes());
        bytes.extend(self.records.into_iter().flat_map(u64::to_le_bytes));
        bytes
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Self {
        fn field<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.first_chunk().copied()
        }
        Self {
            sequence: field(&mut bytes).map_or(0, u64::from_le_bytes),
            partitions: field(&mut bytes).map_or(PARTITIONS_UNTOLD, u32::from_le_bytes),
            tag: field(&mut bytes).map_or_else(MetaTag::random, MetaTag),
            earliest_deadline: field(&mut bytes)
                .map(u64::from_le_bytes)
                .filter(|it| *it != 0),
            records: field(&mut bytes).map(u64::from_le_bytes),
        }
    }
}
