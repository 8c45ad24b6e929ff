//! Remembers the positions of values in a frame of answers, so that a repeated value is sent only once.

/// A power of two, twice the number of 128-byte values in a frame.
const SLOTS: usize = 1024;
/// 2^64 divided by the golden ratio. It spreads records that differ in few bits over the slots.
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;
/// The bits of a slot that are an offset. No offset in a frame of several answers is larger.
const OFFSET_MASK: u32 = 0xFFFF;

/// Maps records to the positions of their values in the frame. Entries are only hints: a record may replace another one, whose
/// value is then sent again, or may be mistaken for another one. The writer therefore compares the values before it writes a
/// reference.
#[derive(Debug)]
pub struct ValueDedup {
    /// 16 bits of the record's hash, then the offset of the value's answer from the frame's first byte. Offset 0 means that the
    /// slot is empty.
    slots: Box<[u32; SLOTS]>,
}

impl Default for ValueDedup {
    fn default() -> Self {
        Self {
            slots: Box::new([0; SLOTS]),
        }
    }
}

impl ValueDedup {
    /// Removes all entries, because a new frame begins.
    pub(crate) fn clear(&mut self) {
        self.slots.fill(0);
    }

    /// Offset of the answer with the record's value, if one is known.
    #[inline]
    pub(crate) fn find(&self, record: u64) -> Option<usize> {
        let (slot, mark) = place(record);
        let known = self.slots[slot];
        let offset = known & OFFSET_MASK;
        (offset != 0 && known ^ mark == offset).then_some(offset as usize)
    }

    /// Remembers the offset. Offsets that do not fit the slot are ignored; a frame of several answers has none.
    #[inline]
    pub(crate) fn set(&mut self, record: u64, offset: usize) {
        let (slot, mark) = place(record);
        if offset <= OFFSET_MASK as usize {
            self.slots[slot] = mark | offset as u32;
        }
    }
}

/// The record's slot, and the bits that distinguish it from most other records in the slot.
fn place(record: u64) -> (usize, u32) {
    let hash = record.wrapping_mul(SPREAD);
    let slot = hash >> (u64::BITS - SLOTS.ilog2());
    (slot as usize, (hash >> 16) as u32 & !OFFSET_MASK)
}
