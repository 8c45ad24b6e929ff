//! The memory limit of a server that logs or replicates its writes.
//!
//! Such a server cannot let its engine refuse a put: the put is already in a log, and every replica and every restart must apply
//! it. So the server decides before it logs the put, and its engine gets a much higher limit of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::record::Update;
use batchkv_protocol::{Operation, Refusal};

use crate::engine::{Engine, Exportable, MemoryUse};

/// One part in this many of the limit stays free, for memory that the engine has not reclaimed yet and for copies of partitions.
const HEADROOM_PART: u64 = 10;
/// The caches of threads usually hold less than one part in this many of the limit.
pub(crate) const CACHED_PART: u64 = 64;
/// Upper bound on a record's memory beside key and value: its slot, its version, and the rounding of a small block.
const RECORD_BYTES: u64 = 96;
/// A store with a small limit counts as full when less than one part in this many is free.
const FULL_PART: u64 = 8;
/// What an engine may exceed twice the limit by. Only writes that other servers have admitted can take it there.
const ENGINE_EXCESS_BYTES: u64 = 256 << 20;

/// The limit for the engine of a server with the limit `max_bytes`.
#[must_use]
pub fn engine_limit(max_bytes: Option<u64>) -> Option<u64> {
    max_bytes.map(|max| max.saturating_mul(2).saturating_add(ENGINE_EXCESS_BYTES))
}

/// The bytes that puts may still take in `engine`.
#[must_use]
pub fn free_memory_bytes(engine: &(impl Engine + ?Sized), max_bytes: u64) -> u64 {
    free_memory_beside(engine, max_bytes, MemoryUse::of(engine))
}

fn free_memory_beside(engine: &(impl Engine + ?Sized), max_bytes: u64, used: MemoryUse) -> u64 {
    let headroom = max_bytes / HEADROOM_PART;
    let max_bytes = max_bytes.saturating_add(engine.read_version_bytes());
    let for_records = (max_bytes - headroom).saturating_sub(used.live_bytes);
    for_records.min(max_bytes.saturating_sub(used.memory_bytes))
}

/// Whether the calling thread can use `wanted_bytes` of the [`free_memory_bytes`]. Free blocks that other threads cache count as used,
/// up to a small part of the limit. So a full cache reads their counts once per page of victims, and not for each engine chunk.
#[must_use]
pub(crate) fn has_free_memory(
    engine: &(impl Engine + ?Sized),
    max_bytes: u64,
    wanted_bytes: u64,
) -> bool {
    free_memory_beside(engine, max_bytes, engine.memory_bounds()) >= wanted_bytes
        || free_memory_bytes(engine, max_bytes) >= wanted_bytes + max_bytes / CACHED_PART
}

/// The bytes until `engine` has reached its limit, with the headroom.
#[must_use]
pub fn bytes_until_limit(engine: &(impl Engine + ?Sized), max_bytes: u64) -> u64 {
    let max_bytes = max_bytes.saturating_add(engine.read_version_bytes());
    max_bytes.saturating_sub(engine.memory_bytes())
}

/// Whether a store with this much free memory counts as full: it refuses the longest values, or is about to.
#[must_use]
pub fn is_full(free_memory_bytes: u64, max_bytes: u64) -> bool {
    free_memory_bytes < full_below(max_bytes)
}

/// Tells the operator of a full store what is free, what is needed, and the cure.
#[must_use]
pub fn shortage(free_memory_bytes: u64, max_bytes: u64) -> String {
    format!(
        "--max-memory {} leaves {} free, and each put in progress needs up to {}: delete records, or raise --max-memory and any container's limit",
        size_text(max_bytes),
        size_text(free_memory_bytes),
        size_text(block_bytes(VALUE_BYTES_MAX)),
    )
}

fn size_text(bytes: u64) -> String {
    if bytes < 10 << 20 {
        format!("{} KiB", bytes >> 10)
    } else {
        format!("{} MiB", bytes >> 20)
    }
}

/// An upper bound on the records with an expiry time in the first `partitions`.
#[must_use]
pub fn expiring_records(engine: &(impl Exportable + ?Sized), partitions: u32) -> u64 {
    let count = |partition| match engine.keyspace(partition) {
        Some(keyspace) => keyspace.databases.iter().map(|it| it.expiring).sum(),
        None if engine.earliest_deadline(partition).get().is_some() => engine.records(partition),
        None => 0,
    };
    (0..partitions).map(count).sum()
}

pub(crate) fn full_below(max_bytes: u64) -> u64 {
    block_bytes(VALUE_BYTES_MAX).min(max_bytes / FULL_PART)
}

/// Upper bound on the memory that these operations can take. Overwrites count like new records.
pub fn put_bytes<'a>(operations: impl Iterator<Item = Operation<'a>>) -> u64 {
    let bytes = |operation| match operation {
        Operation::Put { key, value } => block_bytes(key.len() + value.len()),
        Operation::Update { key, update } => {
            let added = Update::decode(update).ok().and_then(|it| it.added_bytes());
            added.map_or(0, |added| block_bytes(key.len() + added))
        }
        Operation::Get { .. } | Operation::Delete { .. } | Operation::List { .. } => 0,
    };
    operations.map(bytes).sum()
}

/// Size classes round a block up by less than a quarter.
fn block_bytes(bytes: usize) -> u64 {
    (bytes + bytes / 4) as u64 + RECORD_BYTES
}

/// The memory of puts that a server has admitted and not applied yet.
#[derive(Debug, Clone, Default)]
pub struct PutReservations(Arc<AtomicU64>);

/// Memory that is reserved until this is dropped.
#[derive(Debug)]
pub struct PutReservation {
    all: PutReservations,
    bytes: u64,
}

impl PutReservations {
    /// Reserves `bytes` of `free_memory_bytes`, which `servers` servers may be filling at the same time. Each of them uses only its
    /// share, except for one reservation: so every put that fits is admitted in the end.
    ///
    /// # Errors
    /// `OutOfMemory` if the bytes do not fit, and `Busy` if they may fit once the earlier puts are applied.
    pub fn reserve(
        &self,
        bytes: u64,
        free_memory_bytes: u64,
        servers: u64,
    ) -> Result<PutReservation, Refusal> {
        if bytes > free_memory_bytes {
            return Err(Refusal::OutOfMemory);
        }
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        let reservation = PutReservation {
            all: self.clone(),
            bytes,
        };
        match before == 0 || before + bytes <= free_memory_bytes / servers {
            true => Ok(reservation),
            false => Err(Refusal::Busy),
        }
    }
}

impl Drop for PutReservation {
    fn drop(&mut self) {
        self.all.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_of_another_thread_costs_only_a_small_part_of_the_free_memory() {
        use crate::Exportable;
        let engine = crate::Partitioned::new(1, None);
        engine.import(0, b"own", &[7; 1]).unwrap();
        std::thread::scope(|scope| {
            // The empty value needs no block, so the thread caches the old one.
            scope.spawn(|| {
                engine.import(0, b"other", &[7; 3000]).unwrap();
                engine.import(0, b"other", b"").unwrap();
            });
        });
        let cached_bytes = engine.memory_bounds().live_bytes - engine.live_bytes();
        for max_bytes in [64 << 10, 64 << 20] {
            let free = free_memory_bytes(&engine, max_bytes);
            let usable = free - cached_bytes.min(max_bytes / CACHED_PART);
            assert!(has_free_memory(&engine, max_bytes, usable));
            assert!(!has_free_memory(&engine, max_bytes, usable + 1));
        }
        assert!(cached_bytes > (64 << 10) / CACHED_PART);
    }

    #[test]
    fn puts_in_flight_count_until_they_are_applied() {
        let all = PutReservations::default();
        let refusal = |bytes, servers| all.reserve(bytes, 900, servers).err();
        assert_eq!(refusal(901, 1), Some(Refusal::OutOfMemory));
        let first = all.reserve(200, 900, 3).unwrap();
        assert_eq!(
            [refusal(100, 3), refusal(101, 3)],
            [None, Some(Refusal::Busy)]
        );
        assert_eq!(
            [refusal(700, 1), refusal(701, 1)],
            [None, Some(Refusal::Busy)]
        );
        drop(first);
        assert_eq!(refusal(900, 3), None);
    }
}
