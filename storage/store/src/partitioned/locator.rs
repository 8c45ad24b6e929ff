//! The second word of a slot: it says where the record's block is, and what the block contains.

use super::key::{Key, long_key_words};
use super::slab::{Block, Slab, class_of};
use super::words::{WORD_BYTES, copy_in};
use crate::read_versions;
use crate::system::AtomicU64;
use batchkv_protocol::limits::VERSIONED_VALUE_BYTES_MAX;
use batchkv_protocol::record::{Meta, Record};
use std::sync::atomic::Ordering::Relaxed;

/// The version and the deadline, before the value of a record that has either.
const META_WORDS: usize = 2;
/// In the length field of such a record: no plain value is that long.
const HAS_META: usize = 0b11 << 19;
/// The rest of that field has the low bits of the record's length. The class gives the high bits, because such a record always
/// has the smallest block that holds it.
const LOW_BITS: usize = (1 << 19) - 1;
/// In blocks of the classes below this one, those high bits are 0.
const SHORT_CLASSES: u8 = class_of(LOW_BITS) as u8;

const _: () = assert!(VERSIONED_VALUE_BYTES_MAX < HAS_META);

/// The bytes of a record in its block, without the key.
#[inline(always)]
pub(super) fn stored_bytes(record: Record<'_>) -> usize {
    record.value.len() + usize::from(record.meta != Meta::default()) * META_WORDS * WORD_BYTES
}

/// Writes a record into the words after its key.
#[inline(always)]
pub(super) fn write_record(record: Record<'_>, mut words: &[AtomicU64]) {
    if record.meta != Meta::default() {
        words[0].store(record.meta.version, Relaxed);
        words[1].store(record.meta.deadline, Relaxed);
        words = &words[META_WORDS..];
    }
    copy_in(record.value, words);
}

/// Where a record's block is and what is in it, in one word; 0 for an empty slot.
///
/// ```text
/// bit 0..32       32..53           53..60            60..64
/// block, units    value, bytes     block's class     inline key, bytes; 0 = key in the block
/// ```
///
/// An inline key with an empty value has no block: the first two fields and the class are 0. Unit
/// 0 of the slab is never given out, so a record with a long key is not 0 either.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Locator(pub(super) u64);

impl Locator {
    pub(super) const EMPTY: Self = Self(0);

    #[inline]
    pub(super) fn new(block: Option<Block>, record: Record<'_>, key: &Key<'_>) -> Self {
        let length = match record.meta == Meta::default() {
            true => record.value.len(),
            false => HAS_META | stored_bytes(record) & LOW_BITS,
        };
        let (unit, class) = block.map_or((0, 0), |block| (block.unit, block.class));
        Self(u64::from(unit) | (length as u64) << 32 | u64::from(class) << 53 | key.form() << 60)
    }

    #[inline]
    pub(super) fn block(self) -> Option<Block> {
        let unit = self.unit();
        let class = self.class();
        (unit != 0).then_some(Block { unit, class })
    }

    #[inline]
    fn class(self) -> u8 {
        (self.0 >> 53 & 0x7F) as u8
    }

    /// The locator of the same record in another block of its class.
    pub(super) fn moved_to(self, block: Block) -> Self {
        Self(self.0 >> 32 << 32 | u64::from(block.unit))
    }

    /// The block's first unit; 0 if there is no block.
    #[inline]
    pub(super) fn unit(self) -> u32 {
        self.0 as u32
    }

    #[inline]
    fn length(self) -> usize {
        (self.0 >> 32 & 0x1F_FFFF) as usize
    }

    #[inline(always)]
    pub(super) fn has_meta(self) -> bool {
        self.length() >= HAS_META
    }

    /// The record's [`stored_bytes`], if they are less than 512 KiB. That is enough for a prefetch.
    #[inline(always)]
    pub(super) fn short_bytes(self) -> usize {
        self.length() & LOW_BITS
    }

    #[inline(always)]
    pub(super) fn value_bytes(self) -> usize {
        if !self.has_meta() {
            return self.length();
        }
        if self.class() < SHORT_CLASSES {
            return self.short_bytes() - META_WORDS * WORD_BYTES;
        }
        let block_bytes = self.block().map_or(0, Block::bytes);
        let other_bytes = (block_bytes - self.short_bytes()) & LOW_BITS;
        block_bytes - other_bytes - META_WORDS * WORD_BYTES
    }

    /// The record's version and deadline, and the words from its value on. Its block begins with `key_words`.
    #[inline(always)]
    pub(super) fn record(self, slab: &Slab, key_words: usize) -> (Meta, &[AtomicU64]) {
        match slab.words_after(self.unit(), key_words) {
            [version, deadline, value @ ..] if self.has_meta() => {
                let (version, deadline) = (version.load(Relaxed), deadline.load(Relaxed));
                (Meta { version, deadline }, value)
            }
            value => (Meta::default(), value),
        }
    }

    /// The record's deadline, or 0. It reads nothing of a plain record.
    #[inline(always)]
    pub(super) fn deadline(self, slab: &Slab, key_words: usize) -> u64 {
        if self.has_meta() {
            self.record(slab, key_words).0.deadline
        } else {
            0
        }
    }

    /// The memory that the record takes only because a read has given it a version. No other thread may change the record.
    #[inline(always)]
    pub(super) fn read_version_bytes(self, slab: &Slab) -> u64 {
        let Some(block) = self.block().filter(|_| self.has_meta()) else {
            return 0;
        };
        let key_words = match self.form() {
            0 => long_key_words(slab.words(block.unit)[0].load(Relaxed) as usize),
            _ => 0,
        };
        let (meta, _) = self.record(slab, key_words);
        if !read_versions::is_only_read_version(meta) {
            return 0;
        }
        block.bytes_beyond(key_words * WORD_BYTES + self.value_bytes()) as u64
    }

    /// See [`Key::form`].
    #[inline]
    pub(super) fn form(self) -> u64 {
        self.0 >> 60
    }
}
