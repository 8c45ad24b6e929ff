//! Sets of a chunk's operations.

use batchkv_protocol::{Key, Operation};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};

/// Some operations of a chunk, in their order.
#[derive(Clone, Copy)]
pub(super) struct ChunkSubset<'a> {
    pub(super) chunk: &'a [ChunkOperation<'a>],
    /// One bit for each operation, starting with the lowest.
    places: u64,
}

const _: () = assert!(CHUNK_OPERATIONS <= u64::BITS as usize);

impl<'a> ChunkSubset<'a> {
    #[inline]
    pub(super) fn empty(chunk: &'a [ChunkOperation<'a>]) -> Self {
        Self { chunk, places: 0 }
    }

    /// All but the gets. They are found without branches, because a branch on the kind of operation would be unpredictable.
    #[inline]
    pub(super) fn writes(chunk: &'a [ChunkOperation<'a>]) -> Self {
        let bit = |(place, one): (usize, &ChunkOperation<'_>)| {
            u64::from(!matches!(one.operation, Operation::Get { .. })) << place
        };
        let bits = chunk.iter().enumerate().map(bit);
        let places = bits.fold(0, |places, bit| places | bit);
        Self { chunk, places }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.places == 0
    }

    #[inline]
    pub(super) fn is_whole_chunk(&self) -> bool {
        self.places.count_ones() as usize == self.chunk.len()
    }

    #[inline]
    pub(super) fn has(&self, place: usize) -> bool {
        self.places >> place & 1 == 1
    }

    #[inline]
    pub(super) fn add_if(&mut self, place: usize, is_added: bool) {
        self.places |= u64::from(is_added) << place;
    }

    #[inline]
    pub(super) fn union(mut self, other: Self) -> Self {
        self.places |= other.places;
        self
    }

    /// Removes the first operation, and returns its place in the chunk.
    #[inline]
    pub(super) fn next_place(&mut self) -> Option<usize> {
        let place = (!self.is_empty()).then(|| self.places.trailing_zeros() as usize);
        self.places &= self.places.wrapping_sub(1);
        place
    }

    /// The last operation on `key` before the place `end`.
    #[inline]
    pub(super) fn last_before(&self, end: usize, key: Key<'_>) -> Option<Operation<'a>> {
        let mut earlier = self.places & ((1 << end) - 1);
        while let Some(place) = earlier.checked_ilog2() {
            let operation = self.chunk[place as usize].operation;
            if operation.key().word() == key.word() && operation.key() == key {
                return Some(operation);
            }
            earlier ^= 1 << place;
        }
        None
    }
}

impl<'a> Iterator for ChunkSubset<'a> {
    type Item = &'a ChunkOperation<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.chunk.get(self.next_place()?)
    }
}
