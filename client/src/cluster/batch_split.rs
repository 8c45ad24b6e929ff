//! Splits a batch into parts. A part is sent, and resent, in one group.
//!
//! Operations on one key must keep the batch's order, however often a group is sent. So the parts of a lane are sent one after
//! the other, each after the answers to the one before. Each partition has two lanes, which are sent side by side: gets of keys
//! that the batch does not write need not wait for its writes.

use super::memory_need::MemoryNeed;
use crate::api::answers::AnswerSlot;
use crate::api::batch::Batch;
use crate::wire::operation_kind::OperationKind;
use batchkv_protocol::request::{EncodedOperations, GROUP_BYTES_MAX};
use batchkv_protocol::{Operation, Partitioning, RequestCursor, key_placement};

/// Bits in the table of written keys, for each operation of the batch. Keys that share a bit are taken for written ones.
const BITS_PER_OPERATION: usize = 8;

/// What all parts of a group have in common. Groups that write come first in the order, because they take longest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupKind {
    /// Whether the group changes nothing.
    pub(super) only_reads: bool,
    pub(super) partition: u32,
    /// Parts that only write keep to themselves: a get would need more rights, and rule out an early acknowledgement.
    only_writes: bool,
    /// Whether all operations ask for versions; if not, none does.
    pub(super) versions: bool,
    /// A cluster refuses these until it has enabled updates, so plain parts keep apart from them.
    has_updates: bool,
    pub(super) has_listings: bool,
}

impl GroupKind {
    /// The kind of an empty part.
    fn new(partition: u32, versions: bool) -> Self {
        Self {
            only_reads: true,
            partition,
            only_writes: true,
            versions,
            has_updates: false,
            has_listings: false,
        }
    }
}

/// One part of a batch. It fits a group, unless it is a single operation.
#[derive(Debug)]
pub(super) struct PartitionBatch {
    group_kind: GroupKind,
    pub(super) operations: EncodedOperations,
    /// The operations that are no gets, each with its index in the part.
    others: Vec<(u16, OperationKind)>,
    /// The part before this one in its lane, and the one after it.
    pub(super) previous: Option<usize>,
    pub(super) next: Option<usize>,
}

/// The parts of a batch, and where each operation is in them. The parts of a lane are in the order in which they are sent.
///
/// The parts have their own copy of the operations. They may wait long to be sent, and by then the batch's memory would be far
/// from the CPU.
pub(super) fn split(
    batch: &Batch,
    partitioning: Partitioning,
) -> (Vec<PartitionBatch>, Vec<AnswerSlot>) {
    let (partitions, written) = (partitioning.partitions() as usize, WrittenKeys::of(batch));
    let capacity = batch.encoded_bytes_min() * 9 / 8 / partitions;
    let mut parts: Vec<PartitionBatch> = Vec::new();
    // The last part of each lane; at first one that does not exist.
    let mut last_parts = vec![u32::MAX; 2 * partitions];
    let mut slots = vec![AnswerSlot::default(); batch.len()];
    for (index, slot) in slots.iter_mut().enumerate() {
        let key = batch.key(index);
        let placement = key_placement(key);
        let partition = partitioning.of_placement(placement);
        let lane = 2 * partition as usize + usize::from(written.may_contain(placement));
        let last = &mut last_parts[lane];
        let is_plain_get = batch.kind(index) == OperationKind::Get && !batch.has_versions();
        let part = parts.get_mut(*last as usize).filter(|_| is_plain_get);
        if !part.is_some_and(|part| part.operations.try_push_get(key)) {
            *last = push(
                &mut parts,
                *last as usize,
                (batch, index),
                partition,
                capacity,
            );
        }
        *slot = AnswerSlot {
            reply: *last,
            index: parts[*last as usize].operations.count() as u32 - 1,
        };
    }
    (parts, slots)
}

/// Adds an operation of the batch to the `last` part of its lane, or to a new part. Returns the part's number. Only the first
/// part of a lane gets the `capacity` in advance: later ones may stay short.
#[inline(never)]
fn push(
    parts: &mut Vec<PartitionBatch>,
    mut last: usize,
    (batch, index): (&Batch, usize),
    partition: u32,
    capacity: usize,
) -> u32 {
    let (operation, versions) = (batch.operation(index), batch.has_version(index));
    let can_take_operation = |part: &PartitionBatch| {
        part.group_kind.versions == versions && fits(part.operations.bytes() + operation.bytes())
    };
    if !parts.get(last).is_some_and(can_take_operation) {
        let previous = (last < parts.len()).then_some(last);
        last = parts.len();
        if let Some(previous) = previous {
            parts[previous].next = Some(last);
        }
        parts.push(PartitionBatch {
            group_kind: GroupKind::new(partition, versions),
            operations: EncodedOperations::with_capacity(previous.map_or(capacity, |_| 0)),
            others: Vec::new(),
            previous,
            next: None,
        });
    }
    parts[last].push(operation, batch.kind(index));
    last as u32
}

/// Whether operations of this length fit one group.
#[inline]
pub(super) fn fits(bytes: usize) -> bool {
    bytes <= GROUP_BYTES_MAX
}

impl PartitionBatch {
    #[inline]
    fn push(&mut self, operation: Operation<'_>, kind: OperationKind) {
        if kind != OperationKind::Get {
            self.others.push((self.operations.count() as u16, kind));
            self.group_kind.only_reads &= !operation.is_write();
            self.group_kind.has_updates |= kind == OperationKind::Update;
            self.group_kind.has_listings |= kind == OperationKind::List;
        }
        self.operations.push(operation);
    }

    fn decoded(&self) -> impl Iterator<Item = Operation<'_>> {
        let bytes = self.operations.as_bytes();
        let mut cursor = RequestCursor::of_group(self.operations.count() as u16, bytes.len());
        std::iter::from_fn(move || {
            let next = cursor.next_operation(bytes);
            next.expect("the client has encoded these operations")
        })
    }

    /// The memory that each operation needs.
    pub(super) fn needs(&self) -> impl Iterator<Item = MemoryNeed> {
        self.decoded().map(MemoryNeed::of)
    }

    /// The part without its operations that need `refused` or more.
    pub(super) fn without(&self, refused: MemoryNeed) -> Self {
        let mut rest = Self {
            group_kind: GroupKind::new(self.group_kind.partition, self.group_kind.versions),
            operations: EncodedOperations::default(),
            others: Vec::new(),
            ..*self
        };
        for (index, operation) in self.decoded().enumerate() {
            if MemoryNeed::of(operation) < refused {
                rest.push(operation, self.kind(index));
            }
        }
        rest
    }

    pub(super) fn group_kind(&self) -> GroupKind {
        GroupKind {
            only_writes: self.others.len() == self.operations.count(),
            ..self.group_kind
        }
    }

    /// The kind of operation `index`.
    #[inline]
    pub(super) fn kind(&self, index: usize) -> OperationKind {
        let write = self.next_other(index).filter(|(at, _)| *at == index);
        write.map_or(OperationKind::Get, |(_, kind)| kind)
    }

    /// How many gets follow each other from operation `index` on.
    #[inline]
    pub(super) fn gets_from(&self, index: usize) -> usize {
        let write = self.next_other(index);
        write.map_or(self.operations.count(), |(at, _)| at) - index
    }

    #[inline]
    fn next_other(&self, index: usize) -> Option<(usize, OperationKind)> {
        let before = |(at, _): &(u16, _)| usize::from(*at) < index;
        let (at, kind) = self.others.get(self.others.partition_point(before))?;
        Some((usize::from(*at), *kind))
    }
}

/// The keys that a batch writes, as one bit for each. A batch without writes has no bits.
struct WrittenKeys(Vec<u64>);

impl WrittenKeys {
    fn of(batch: &Batch) -> Self {
        if !batch.has_writes() {
            return Self(Vec::new());
        }
        let words = (BITS_PER_OPERATION * batch.len()).div_ceil(u64::BITS as usize);
        let mut written = Self(vec![0; words.next_power_of_two()]);
        for index in (0..batch.len()).filter(|&index| batch.kind(index) != OperationKind::Get) {
            let (word, bit) = written.bit(key_placement(batch.key(index)));
            written.0[word] |= bit;
        }
        written
    }

    #[inline]
    fn may_contain(&self, placement: u64) -> bool {
        let (word, bit) = self.bit(placement);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }

    /// The low bits of a placement choose the partition, so the high ones choose the bit.
    #[inline]
    fn bit(&self, placement: u64) -> (usize, u64) {
        let word = (placement >> 32) as usize & self.0.len().saturating_sub(1);
        (word, 1 << (placement >> 26 & 63))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use batchkv_protocol::PartitionMap;
    use proptest::prelude::*;
    use std::iter::successors;

    /// The operations of each part, as indices into the batch.
    fn indices(parts: &[PartitionBatch], slots: &[AnswerSlot]) -> Vec<Vec<usize>> {
        let mut indices = vec![Vec::new(); parts.len()];
        for (index, slot) in slots.iter().enumerate() {
            let part = &mut indices[slot.reply as usize];
            assert_eq!(slot.index as usize, part.len());
            part.push(index);
        }
        indices
    }

    /// The operations of each lane, in the order in which they are sent.
    fn lanes(parts: &[PartitionBatch], slots: &[AnswerSlot]) -> Vec<Vec<usize>> {
        let indices = indices(parts, slots);
        let lane = |first| successors(Some(first), |&at: &usize| parts[at].next);
        let firsts = (0..parts.len()).filter(|&at| parts[at].previous.is_none());
        let operations = |first| lane(first).flat_map(|at| indices[at].clone()).collect();
        firsts.map(operations).collect()
    }

    fn check_part(batch: &Batch, part: &PartitionBatch, indices: &[usize]) {
        let mut expected = EncodedOperations::default();
        for (at, &index) in indices.iter().enumerate() {
            expected.push(batch.operation(index));
            assert_eq!(batch.has_version(index), part.group_kind.versions);
            assert_eq!(batch.kind(index), part.kind(at));
            let is_get = |index: &&usize| batch.kind(**index) == OperationKind::Get;
            let gets = indices[at..].iter().take_while(is_get);
            assert_eq!(gets.count(), part.gets_from(at));
        }
        assert_eq!(part.operations.count(), indices.len());
        assert_eq!(part.operations.as_bytes(), expected.as_bytes());
        assert!(expected.bytes() <= GROUP_BYTES_MAX || indices.len() == 1);
        let only_reads = part.gets_from(0) == indices.len();
        assert_eq!(part.group_kind().only_reads, only_reads);
    }

    proptest! {
        /// Each operation is in one part of its partition. Operations on a key are in one lane, in the order of the batch. A
        /// part fits a group unless it is a single operation.
        #[test]
        fn every_operation_is_in_one_part_in_order(
            drawn in prop::collection::vec((0..50_u8, 0..8_u8, 0..9000_usize), 0..200),
            has_versions: bool,
        ) {
            let partitioning = PartitionMap::fixed(16, 1).unwrap().partitioning();
            let value = vec![0; 19_000];
            let mut batch = Batch::new();
            for &(key, kind, bytes) in &drawn {
                let key = &vec![key; 1 + usize::from(key % 10)];
                // Some are too long to share a frame.
                let value = if bytes > 8900 { &value } else { &value[..bytes] };
                match (kind, has_versions) {
                    (0, _) => batch.put(key, value).unwrap(),
                    (1, _) => batch.delete(key).unwrap(),
                    (2, true) => batch.put_if(key, value, 7).unwrap(),
                    (3, true) => batch.get_with_version(key).unwrap(),
                    _ => batch.get(key).unwrap(),
                };
            }
            let (parts, slots) = split(&batch, partitioning);
            for (at, (part, indices)) in parts.iter().zip(indices(&parts, &slots)).enumerate() {
                check_part(&batch, part, &indices);
                prop_assert!(indices.iter().all(|&index| partitioning.of(batch.key(index)) == part.group_kind.partition));
                prop_assert!(part.next.is_none_or(|next| parts[next].previous == Some(at)));
            }
            let lanes = lanes(&parts, &slots);
            prop_assert!(lanes.iter().all(|lane| lane.is_sorted()));
            prop_assert_eq!(lanes.concat().len(), drawn.len());
            for key in 0..50 {
                let has_key = |lane: &&Vec<usize>| lane.iter().any(|&index| drawn[index].0 == key);
                prop_assert!(lanes.iter().filter(has_key).count() <= 1);
            }
        }
    }

    #[test]
    fn short_gets_fill_their_parts_and_no_more() {
        let partitioning = PartitionMap::fixed(1, 1).unwrap().partitioning();
        let mut batch = Batch::new();
        for key in 0..3 * GROUP_BYTES_MAX / 10 {
            batch.get(&(key as u64).to_le_bytes()).unwrap();
        }
        let (parts, _) = split(&batch, partitioning);
        let mut full = parts[..3].iter().map(|part| part.operations.count());
        assert!(full.all(|count| count == GROUP_BYTES_MAX / 10));
    }

    #[test]
    fn gets_do_not_wait_for_writes_of_other_keys() {
        let partitioning = PartitionMap::fixed(1, 1).unwrap().partitioning();
        let mut batch = Batch::new();
        batch.put(b"a", b"1").unwrap().get(b"b").unwrap();
        batch.get(b"a").unwrap();
        let (parts, slots) = split(&batch, partitioning);
        assert_eq!(lanes(&parts, &slots), [vec![0, 2], vec![1]]);
    }
}
