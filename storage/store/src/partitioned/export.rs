//! Exports a partition's records in an order that splits and merges do not change.
//!
//! The order is that of the keys' hashes with their bits reversed. The hashes of one bucket have their lowest bits in common,
//! so in this order a bucket is one range, which a split cuts in two and a merge joins again. Whatever the table's size, the
//! bucket of a hash therefore holds the next records from that hash on.
//!
//! Invariant: take a cursor `c` and any record that has existed since the export began. The export has returned the record
//! if its reversed hash is below `c`, and has not returned it otherwise. Splits, merges, removals and compaction move
//! records, but never change their place in this order. So no record is skipped, and none is returned twice.
//!
//! An export reads a bucket as a get does: it copies the bucket without a lock, and copies it again if it changed meanwhile.
//! The sink receives records only after a call has copied everything that it returns.

use super::bucket::{self, Content, Guard};
use super::key::{Secrets, long_key_words};
use super::slab::Slab;
use super::table::Table;
use super::words::{Line, copy_out};
use super::{DISTURBED_MAX, Partitioned};
use batchkv_protocol::limits::KEY_BYTES_MAX;
use std::sync::atomic::Ordering::Relaxed;

/// The most buckets that one call reads, so that a call that finds only empty buckets also ends.
const BUCKETS_PER_CALL_MAX: usize = 4096;

/// Copied keys and values, one after the other.
#[derive(Debug)]
struct Copies {
    bytes: Vec<u8>,
    /// The length of each key and of each value, in bytes.
    lengths: Vec<(usize, usize)>,
    limit_bytes: usize,
    /// The contents of the bucket that is being copied, by reversed hash.
    contents: Vec<Content>,
}

/// How much of a bucket was copied.
enum CopyExtent {
    /// The whole rest of it.
    All,
    /// Up to the limit; the copy continues at this reversed hash.
    To(u64),
    /// Nothing, because the bucket changed meanwhile.
    Disturbed,
}

impl Partitioned {
    /// Passes records from the reversed hash `from` on to the sink, and returns the hash to continue from.
    pub(super) fn export_table(
        &self,
        table: &Table,
        from: u64,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Option<u64> {
        let mut copies = Copies::new(limit_bytes);
        let mut next = Some(from);
        for _ in 0..BUCKETS_PER_CALL_MAX {
            let Some(from) = next else {
                break;
            };
            let (reached, is_full) = self.copy_bucket(table, from, &mut copies);
            next = reached;
            if is_full {
                break;
            }
        }
        copies.hand_over(sink);
        next
    }

    /// Copies the records from `from` on out of their bucket. Returns the hash to continue from, and whether the limit is
    /// reached.
    fn copy_bucket(&self, table: &Table, from: u64, copies: &mut Copies) -> (Option<u64>, bool) {
        let mut disturbed = 0;
        loop {
            let extent = table.extent(from.reverse_bits());
            let head = table.head(&self.slab, extent);
            let guard = (disturbed >= DISTURBED_MAX)
                .then(|| Guard::lock(head))
                .flatten();
            let version = match &guard {
                Some(guard) => guard.version,
                None => bucket::version(head),
            };
            let is_readable = guard.is_some() || bucket::is_stable(version);
            // With this version, the extent is still that of the bucket: a split or merge changes the version first.
            if is_readable && table.extent(from.reverse_bits()) == extent {
                match copies.add(&self.slab, &self.secrets, head, version, from) {
                    CopyExtent::All => return (extent.end_reversed(), false),
                    CopyExtent::To(next) => return (Some(next), true),
                    CopyExtent::Disturbed => {}
                }
            }
            drop(guard);
            bucket::wait(&mut disturbed);
        }
    }
}

impl Copies {
    fn new(limit_bytes: usize) -> Self {
        Self {
            bytes: Vec::new(),
            lengths: Vec::new(),
            limit_bytes,
            contents: Vec::new(),
        }
    }

    /// Adds the bucket's records from the reversed hash `from` on, up to the limit; adds nothing if the bucket changed.
    fn add(
        &mut self,
        slab: &Slab,
        secrets: &Secrets,
        head: &Line,
        version: u64,
        from: u64,
    ) -> CopyExtent {
        let before = (self.bytes.len(), self.lengths.len());
        let mut contents = std::mem::take(&mut self.contents);
        contents.clear();
        let mut copied = CopyExtent::Disturbed;
        if bucket::read(slab, head, version, &mut contents).is_ok() {
            copied = self.add_contents(slab, secrets, &mut contents, from);
        }
        self.contents = contents;
        if !bucket::is_unchanged(head, version) {
            copied = CopyExtent::Disturbed;
        }
        if let CopyExtent::Disturbed = copied {
            self.bytes.truncate(before.0);
            self.lengths.truncate(before.1);
        }
        copied
    }

    fn add_contents(
        &mut self,
        slab: &Slab,
        secrets: &Secrets,
        contents: &mut Vec<Content>,
        from: u64,
    ) -> CopyExtent {
        let reversed =
            |(word, locator): &Content| secrets.hash(*word, locator.form()).reverse_bits();
        contents.retain(|content| reversed(content) >= from);
        contents.sort_unstable_by_key(reversed);
        let mut last = None;
        for content in contents {
            let next = reversed(content);
            // Records with equal hashes stay together, because no cursor lies between them.
            if !self.add_record(slab, *content, last == Some(next)) {
                return CopyExtent::To(next);
            }
            last = Some(next);
        }
        CopyExtent::All
    }

    /// Copies one record. Returns `false` if it exceeds the limit, unless it is the first one or `must` be copied. If the record
    /// is being changed, the copy may contain anything.
    fn add_record(&mut self, slab: &Slab, (word, locator): Content, must: bool) -> bool {
        let block = locator.block();
        let words = block.map_or(&[][..], |block| slab.words(block.unit));
        let (key_bytes, value_at) = match (locator.form() as usize, words.first()) {
            (0, length) => {
                let length = length.map_or(0, |length| length.load(Relaxed));
                let key_bytes = (length as usize).min(KEY_BYTES_MAX);
                (key_bytes, long_key_words(key_bytes))
            }
            (key_bytes, _) => (key_bytes, 0),
        };
        let start = self.bytes.len();
        let end = start + key_bytes + locator.value_bytes();
        if end > self.limit_bytes && !self.lengths.is_empty() && !must {
            return false;
        }
        self.bytes.resize(end, 0);
        self.lengths.push((key_bytes, locator.value_bytes()));
        let (key, value) = self.bytes[start..].split_at_mut(key_bytes);
        match value_at {
            0 => key.copy_from_slice(&word.to_le_bytes()[..key_bytes]),
            _ => copy_out(words.get(1..).unwrap_or(&[]), key),
        }
        copy_out(words.get(value_at..).unwrap_or(&[]), value);
        true
    }

    fn hand_over(&self, sink: &mut dyn FnMut(&[u8], &[u8])) {
        let mut rest = &self.bytes[..];
        for (key_bytes, value_bytes) in &self.lengths {
            let (key, behind) = rest.split_at(*key_bytes);
            let (value, behind) = behind.split_at(*value_bytes);
            sink(key, value);
            rest = behind;
        }
    }
}
