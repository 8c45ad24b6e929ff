//! Tests of how tables grow and shrink, and how long their chains become.

use super::super::bucket::SLOTS;
use super::super::locator::Locator;
use super::*;
use batchkv_protocol::key_placement;
use batchkv_protocol::record::Record;

struct Fixture {
    table: Table,
    slab: Slab,
    secrets: Secrets,
}

impl Fixture {
    fn new(memory_bytes_max: Option<u64>) -> Self {
        let slab = Slab::new(memory_bytes_max);
        Self {
            table: Table::new(&slab, RecordCount::for_each(1).next().unwrap()),
            slab,
            secrets: Secrets::random(),
        }
    }

    fn buckets(&self) -> u64 {
        self.table.buckets()
    }

    /// Adds a record; one with a short key has no value. Returns whether the table is due to grow.
    fn push(&self, key: &[u8]) -> Result<bool, OutOfMemory> {
        let key = Key::new(key.into(), &self.secrets);
        let mut lookup = Lookup::new(&self.slab, &self.table, key);
        let _guard = lookup.lock(&self.slab);
        assert!(matches!(lookup.finding, Finding::Absent));
        // The length keeps the locator of a long key from being 0; chains never read blocks.
        let locator = Locator::new(None, Record::plain(b"x"), &key);
        bucket::push(&self.slab, lookup.head, (key.word, locator))?;
        Ok(self.table.record_added())
    }

    /// Adds a record and grows the table even if that is not due, so that a test sees each split.
    fn add(&self, key: &[u8]) -> Result<(), OutOfMemory> {
        let pushed = self.push(key).map(drop);
        self.table.grow(&self.slab, &self.secrets);
        pushed
    }

    /// Adds a record, and returns the number of records that this moved, all of them in the bucket that it split.
    fn add_and_count_moved(&self, key: &[u8]) -> usize {
        let before = self.buckets();
        let (in_next_split, _) = self.chain(parent(before));
        self.add(key).unwrap();
        let splits = (self.buckets() - before) as usize;
        assert!(splits <= 1);
        splits * (in_next_split + 1)
    }

    /// The number of records and of lines in each bucket's chain.
    fn chains(&self) -> Vec<(usize, usize)> {
        (0..self.buckets()).map(|index| self.chain(index)).collect()
    }

    fn chain(&self, index: u64) -> (usize, usize) {
        let (mut contents, mut lines) = (Vec::new(), Vec::new());
        let head = self.table.bucket(&self.slab, index);
        bucket::collect(&self.slab, head, &mut contents, &mut lines);
        for (word, locator) in &contents {
            let hash = self.secrets.hash(*word, locator.form());
            assert_eq!(
                super::index(self.buckets(), hash),
                index,
                "a record in the wrong bucket"
            );
        }
        (contents.len(), 1 + lines.len())
    }
}

/// The number of records in the chains, and the most lines of one chain.
fn sum_and_longest(chains: &[(usize, usize)]) -> (usize, usize) {
    let records = chains.iter().map(|(records, _)| records).sum();
    let longest = chains.iter().map(|(_, lines)| *lines).max();
    (records, longest.unwrap_or(0))
}

/// The most lines of a chain, and so the most records that a put may have to move. Records are distributed over the buckets as if
/// at random, four at most on average. So more than 21 in one bucket are less likely than 1 in 10^9. The worst of a million
/// secrets put 17 of 30,000 decimal keys into one bucket.
const CHAIN_LINES_MAX: usize = 7;
const MOVED_MAX: usize = CHAIN_LINES_MAX * SLOTS;

#[test]
fn segments_follow_each_other() {
    let mut expected = (0, 0);
    for index in 0..100_000 {
        let (segment, segment_buckets, bucket) = locate(index);
        assert_eq!((segment, bucket), expected);
        assert!(
            segment_buckets <= SEGMENT_BUCKETS.max(index / SEGMENTS_PER_SIZE + SEGMENT_BUCKETS)
        );
        expected = match bucket + 1 {
            end if end == segment_buckets => (segment + 1, 0),
            next => (segment, next),
        };
    }
}

#[test]
fn each_split_moves_few_records() {
    let fixture = Fixture::new(None);
    for key in 0..30_000u32 {
        let moved = fixture.add_and_count_moved(key.to_string().as_bytes());
        assert!(moved <= MOVED_MAX, "{moved} records moved");
    }
    let chains = fixture.chains();
    assert_eq!(chains.len() as u64, 30_000 / RECORDS_PER_BUCKET);
    let (records, longest) = sum_and_longest(&chains);
    assert_eq!(records, 30_000);
    assert!(longest <= CHAIN_LINES_MAX, "{longest} lines");
    for (records, lines) in chains {
        assert_eq!(lines, records.div_ceil(SLOTS).max(1), "a chain with holes");
    }
}

#[test]
fn a_table_that_grows_only_when_due_keeps_pace() {
    let fixture = Fixture::new(None);
    for records in 1..=30_000u64 {
        let before = fixture.buckets();
        if fixture.push(records.to_string().as_bytes()).unwrap() {
            fixture.table.grow(&fixture.slab, &fixture.secrets);
        }
        let buckets = fixture.buckets();
        assert!(buckets - before <= RESIZE_INTERVAL_MAX / RECORDS_PER_BUCKET);
        assert!(records <= buckets * RECORDS_PER_BUCKET + RESIZE_INTERVAL_MAX);
    }
    let (records, longest) = sum_and_longest(&fixture.chains());
    assert_eq!(records, 30_000);
    assert!(longest <= CHAIN_LINES_MAX, "{longest} lines");
}

/// Any client can choose keys that the public hash places alike, and flood a partition with them. They must not share buckets,
/// nor make the table's growth more expensive.
#[test]
fn keys_with_equal_placement_spread() {
    // A first word that makes the hash's first product zero, whatever the second word is.
    const ZERO: u64 = 0x1319_8A2E_0370_7344;
    let fixture = Fixture::new(None);
    for number in 0..20_000u64 {
        let key = [ZERO, number].map(u64::to_le_bytes).concat();
        assert_eq!(
            key_placement(&key),
            key_placement(&ZERO.to_le_bytes().repeat(2))
        );
        let moved = fixture.add_and_count_moved(&key);
        assert!(moved <= MOVED_MAX, "{moved} records moved");
    }
    let (records, longest) = sum_and_longest(&fixture.chains());
    assert_eq!(records, 20_000);
    assert!(longest <= CHAIN_LINES_MAX, "{longest} lines");
}

#[test]
fn a_table_without_memory_for_buckets_refuses_or_chains() {
    let fixture = Fixture::new(Some(64 << 10));
    let added = (0..100_000u32)
        .take_while(|key| fixture.add(&key.to_le_bytes()).is_ok())
        .count();
    assert!(fixture.slab.memory_bytes() <= 64 << 10);
    assert!(added >= (64 << 10) / LINE_BYTES, "{added} records");
    assert_eq!(sum_and_longest(&fixture.chains()).0, added);
}

/// A reader may have loaded a version of the bucket before the merge, and check it after the next split.
#[test]
fn a_bucket_that_is_merged_and_split_again_repeats_no_version() {
    let fixture = Fixture::new(None);
    let (table, slab, scratch) = (&fixture.table, &fixture.slab, &mut Scratch::default());
    let (index, mut highest) = (SEGMENT_BUCKETS as u64, 0);
    for _ in 0..3 {
        table.add_bucket(slab, &fixture.secrets, scratch).unwrap();
        let head = table.bucket(slab, index);
        assert!(bucket::version(head) > highest);
        (0..10).for_each(|_| drop(table.lock(slab, index)));
        highest = bucket::version(head);
        table.shrink(slab);
        assert!(Guard::lock(head).is_none());
    }
}
