//! The figures that monitoring shows of a partition: its records and deadlines by Redis database, and its expiries.
//!
//! Each thread counts its own changes, and a reader adds them up. A plain record of database 0 costs no count.

use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use batchkv_protocol::record::{Meta, Record};
use thread_local::ThreadLocal;

use crate::reserved_keys::RESERVED_PREFIX;

/// The number of Redis databases.
pub const DATABASES: usize = 16;
/// The keys of a database above 0 begin with this, two digits and a colon.
pub const DATABASE_PREFIX: &[u8] = b"__batchkv_redis_db_";
const _: () = assert!(matches!(
    DATABASE_PREFIX.split_at(RESERVED_PREFIX.len()).0,
    RESERVED_PREFIX
));

/// Sums of deadlines have this unit, and take later deadlines for the year 2248. So they hold 30 million such records, or
/// 900 million that live for ten years.
const DEADLINE_UNIT_MILLIS: u64 = 32;
const DEADLINE_MILLIS_MAX: u64 = 1 << 43;

/// The records of one database, with expired ones that are not freed yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DatabaseCounts {
    /// All of them.
    pub records: u64,
    /// Those with a deadline.
    pub expiring: u64,
    /// Their deadlines in a coarse unit, modulo 2^64.
    pub deadline_sum: u64,
}

/// The counts of each database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keyspace {
    /// By the database's number.
    pub databases: [DatabaseCounts; DATABASES],
}

impl DatabaseCounts {
    fn of_record(deadline: u64) -> Self {
        Self {
            records: 1,
            expiring: u64::from(deadline != 0),
            deadline_sum: deadline.min(DEADLINE_MILLIS_MAX) / DEADLINE_UNIT_MILLIS,
        }
    }

    /// The mean time to live of the expiring records at `now`, both in milliseconds. 0 if there are none.
    #[must_use]
    pub fn mean_ttl_millis(&self, now: u64) -> u64 {
        let passed = self.expiring.wrapping_mul(now / DEADLINE_UNIT_MILLIS);
        let left = not_negative(self.deadline_sum.wrapping_sub(passed));
        let mean = left.checked_div(self.expiring).unwrap_or(0);
        mean.saturating_mul(DEADLINE_UNIT_MILLIS)
    }
}

impl AddAssign for DatabaseCounts {
    fn add_assign(&mut self, other: Self) {
        self.records = self.records.wrapping_add(other.records);
        self.expiring = self.expiring.wrapping_add(other.expiring);
        self.deadline_sum = self.deadline_sum.wrapping_add(other.deadline_sum);
    }
}

impl Keyspace {
    /// Counts a record of the store's key `key`; a `deadline` of 0 is none.
    pub fn add(&mut self, key: &[u8], deadline: u64) {
        self.databases[database_of(key)] += DatabaseCounts::of_record(deadline);
    }
}

impl AddAssign<&Self> for Keyspace {
    fn add_assign(&mut self, other: &Self) {
        for (own, other) in self.databases.iter_mut().zip(other.databases) {
            *own += other;
        }
    }
}

#[inline]
fn database_of(key: &[u8]) -> usize {
    let Some([tens @ b'0'..=b'9', ones @ b'0'..=b'9', b':', ..]) =
        key.strip_prefix(DATABASE_PREFIX)
    else {
        return 0;
    };
    let number = usize::from((tens - b'0') * 10 + (ones - b'0'));
    if number < DATABASES { number } else { 0 }
}

/// A reader may see a removal on one thread before the insert on another.
fn not_negative(sum: u64) -> u64 {
    sum.cast_signed().max(0).cast_unsigned()
}

/// The counts of one engine.
#[derive(Debug)]
pub struct KeyspaceCounter {
    threads: ThreadLocal<Box<[PartitionChanges]>>,
    partitions: u32,
    expiring_bytes: ThreadLocal<ExpiringBytes>,
}

/// One thread's changes of [`KeyspaceCounter::expiring_bytes`], modulo 2^64.
#[derive(Debug, Default)]
#[repr(align(128))]
struct ExpiringBytes(AtomicU64);

/// The facts of a record that are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CountedRecord {
    /// 0 without a deadline.
    deadline: u64,
    /// Also 0 without a deadline, so that all plain records are equal.
    value_bytes: usize,
}

impl CountedRecord {
    #[inline(always)]
    pub(crate) fn new(deadline: u64, value_bytes: usize) -> Self {
        let value_bytes = if deadline == 0 { 0 } else { value_bytes };
        Self {
            deadline,
            value_bytes,
        }
    }

    #[inline(always)]
    pub(crate) fn of(record: Record<'_>) -> Self {
        Self::new(record.meta.deadline, record.value.len())
    }

    fn expiring_bytes(self, key: &[u8]) -> u64 {
        if self.deadline == 0 {
            return 0;
        }
        (key.len() + self.value_bytes + size_of::<Meta>()) as u64
    }
}

/// One thread's changes, modulo 2^64. Only that thread writes them.
#[derive(Debug, Default)]
struct PartitionChanges {
    expired: AtomicU64,
    databases: [DatabaseChanges; DATABASES],
}

#[derive(Debug, Default)]
struct DatabaseChanges {
    /// Meaningless for database 0.
    records: AtomicU64,
    expiring: AtomicU64,
    deadline_sum: AtomicU64,
}

impl KeyspaceCounter {
    pub(crate) fn new(partitions: u32) -> Self {
        Self {
            threads: ThreadLocal::new(),
            partitions,
            expiring_bytes: ThreadLocal::new(),
        }
    }

    fn own(&self, partition: u32) -> &PartitionChanges {
        let new = || {
            (0..self.partitions)
                .map(|_| PartitionChanges::default())
                .collect()
        };
        &self.threads.get_or(new)[partition as usize]
    }

    /// Counts a change of a key. A side without a record is `None`.
    #[inline(always)]
    pub(crate) fn change(
        &self,
        partition: u32,
        key: &[u8],
        old: Option<CountedRecord>,
        new: Option<CountedRecord>,
    ) {
        let is_plain = |record: Option<CountedRecord>| record.is_none_or(|it| it.deadline == 0);
        if old != new && !(is_plain(old) && is_plain(new) && database_of(key) == 0) {
            self.count(partition, key, old, new);
        }
    }

    #[inline(never)]
    fn count(
        &self,
        partition: u32,
        key: &[u8],
        old: Option<CountedRecord>,
        new: Option<CountedRecord>,
    ) {
        let bytes = |record: Option<CountedRecord>| record.map_or(0, |it| it.expiring_bytes(key));
        add(
            &self.expiring_bytes.get_or_default().0,
            bytes(new).wrapping_sub(bytes(old)),
        );
        let counts = |record: CountedRecord| DatabaseCounts::of_record(record.deadline);
        let old = old.map(counts).unwrap_or_default();
        let new = new.map(counts).unwrap_or_default();
        let changes = &self.own(partition).databases[database_of(key)];
        add(&changes.records, new.records.wrapping_sub(old.records));
        add(&changes.expiring, new.expiring.wrapping_sub(old.expiring));
        add(
            &changes.deadline_sum,
            new.deadline_sum.wrapping_sub(old.deadline_sum),
        );
    }

    /// The bytes of keys, values and metadata of all records with a deadline.
    pub(crate) fn expiring_bytes(&self) -> u64 {
        let changes = self
            .expiring_bytes
            .iter()
            .map(|bytes| bytes.0.load(Relaxed));
        not_negative(changes.fold(0, u64::wrapping_add))
    }

    /// The counts of a partition that has `records` in all.
    pub(crate) fn keyspace(&self, partition: u32, records: u64) -> Keyspace {
        let mut keyspace = Keyspace::default();
        for thread in &self.threads {
            let changes = &thread[partition as usize].databases;
            for (counts, changes) in keyspace.databases.iter_mut().zip(changes) {
                *counts += DatabaseCounts {
                    records: changes.records.load(Relaxed),
                    expiring: changes.expiring.load(Relaxed),
                    deadline_sum: changes.deadline_sum.load(Relaxed),
                };
            }
        }
        for counts in &mut keyspace.databases {
            counts.records = not_negative(counts.records);
            counts.expiring = not_negative(counts.expiring);
        }
        let [first, others @ ..] = &mut keyspace.databases;
        first.records = records.saturating_sub(others.iter().map(|it| it.records).sum());
        keyspace
    }

    /// Counts an expired record that the caller has removed or replaced. Engines have no clock.
    pub fn count_expired(&self, partition: u32) {
        add(&self.own(partition).expired, 1);
    }

    /// The number of those so far.
    #[must_use]
    pub fn expired(&self, partition: u32) -> u64 {
        let of_thread =
            |thread: &[PartitionChanges]| thread[partition as usize].expired.load(Relaxed);
        self.threads.iter().map(|thread| of_thread(thread)).sum()
    }
}

fn add(counter: &AtomicU64, amount: u64) {
    counter.store(counter.load(Relaxed).wrapping_add(amount), Relaxed);
}
