//! The executor of a server with a data directory: acknowledged writes survive, as far as `--sync` promises.
//!
//! ```text
//!  admit    as without a disk
//!  apply    a chunk that only reads                           a chunk that writes
//!             |                                                | it is answered, as far as the answers fit  (preview)
//!             |                                                | the locks of its keys are taken; earlier, for deletes
//!             |                                                | the answered writes become one log record  (log)
//!           executed                                         they are applied, and the locks released
//!             |                                                |
//!  commit_wait answers are sent when the log is as safe as `--sync` says, up to the last record that they may show
//! ```
//!
//! With `always`, one thread syncs for all connections. Records that are appended during a sync go into the next one.
//! A connection wakes that thread when it has answers to send, and not for each chunk.
//!
//! With `interval` and `none`, a connection's thread that has answers to send writes all appended records, those of
//! others included. The committer begins the next segment before the current one is full, so that no connection waits
//! for a sync.
//!
//! 1. A record is appended before its writes can be read. A log position that is looked up after an execution
//!    therefore covers everything that the execution has read or written.
//! 2. Writes of a key are executed in the order of the log. The next start therefore restores the same content.
//! 3. A write is logged once, and only if it is executed. The engine refuses a logged write only if the system fails it.
//!    The key's unchanged record is then logged again, before the refusal is sent.
//! 4. When the log fails, waiting answers are never sent. The server knows the keys whose last writes may not survive,
//!    and refuses reads of them from then on. It serves all other reads.
//! 5. A put is admitted by [`memory_limit`] before it is appended, so the log has no refused put.
//! 6. A checkpoint (`checkpoint`) begins at a record that is executed, as are all earlier ones.
//! 7. An update is logged by its effect, in a record of its own, so a replay cannot count it twice. So is an expiry.

mod assignment;
mod checkpoint;
mod chunk_subset;
mod committer;
mod key_locks;
mod log;
mod log_record;
#[cfg(test)]
mod logged_writes_tests;
mod open;
mod plain_writes;
mod preview;
mod restore;
#[cfg(test)]
mod restore_tests;
#[cfg(feature = "simulation")]
mod simulation;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::{iter, slice};

pub use batchkv_journal::{CHECKPOINT_AFTER_BYTES, Durability, SEGMENT_BYTES, SyncPolicy};
use batchkv_journal::{Directory, Disk, LogRow};
use batchkv_protocol::record::{Effect, Record, Update};
use batchkv_protocol::{AnswerSink, Counters, Found, Key, Operation, Refusal, group_options};
use batchkv_store::memory_limit::{self, PutReservation, PutReservations};
use batchkv_store::{ChunkOperation, Evictor, Exportable, KeyLister, Usage, answer_refused};

pub use self::assignment::StoredAssignment;
use self::chunk_subset::ChunkSubset;
use self::key_locks::KeyLocks;
use self::log::Log;
pub(crate) use self::open::DurableError;
pub(crate) use self::open::open_store;
use crate::executor::clock::now_millis;
use crate::executor::commit_wait::CommitWait;
use crate::executor::eviction::Eviction;
use crate::executor::shared_map::SharedMap;
use crate::executor::updates::{EffectLog, Updater};
use crate::executor::versions::Versions;
use crate::executor::{Executor, Group, GroupDecision, owner_check};

/// Executes operations and appends their writes to the log.
pub struct DurableExecutor<E: Exportable, D: Directory = Arc<Disk>> {
    shared: Arc<DurableShared<E, D>>,
    map: Arc<SharedMap>,
    server_index: u32,
}

/// The state that sessions and the committer share.
struct DurableShared<E: Exportable, D: Directory> {
    engine: Arc<E>,
    /// Length of the longest key that the engine accepts.
    key_bytes_max: usize,
    max_memory_bytes: Option<u64>,
    reservations: PutReservations,
    key_locks: KeyLocks,
    log: Log<D>,
    versions: Versions,
    lister: KeyLister,
    eviction: Eviction,
}

fn is_plain_write(placed: &ChunkOperation<'_>) -> bool {
    matches!(
        placed.operation,
        Operation::Put { .. } | Operation::Delete { .. }
    )
}

/// Applies the parts of a chunk until one ends early. Returns the number of applied operations, as `apply` does.
#[inline]
fn apply_parts<'a>(
    parts: impl Iterator<Item = &'a [ChunkOperation<'a>]>,
    mut apply: impl FnMut(&[ChunkOperation<'_>]) -> usize,
) -> usize {
    let mut done = 0;
    for part in parts {
        let applied = apply(part);
        done += applied;
        if applied < part.len() {
            break;
        }
    }
    done
}

impl<E: Exportable, D: Directory> DurableExecutor<E, D> {
    /// Evicts for the puts of a chunk, if this server is a cache.
    #[inline]
    fn evict_for_puts(&self, chunk: &[ChunkOperation<'_>]) {
        let shared = &self.shared;
        if shared.eviction.evictor.is_some() && shared.log.refusal().is_none() {
            let partitions = self.map.live().partitioning().partitions();
            shared
                .eviction
                .prepare(chunk, &*shared.engine, partitions, |removals, results| {
                    shared.apply(removals, results, &mut Counters::default());
                });
        }
    }
}

impl<E, D> Executor for DurableExecutor<E, D>
where
    E: Exportable,
    D: Directory<File: Send + Sync> + Send + Sync + 'static,
{
    type Resumption = ();

    #[inline]
    fn admit(&self, group: &Group<'_>, _: bool) -> GroupDecision {
        let known = self.map.live().ownership(group.header.partition);
        let ruling = owner_check(&group.header, known, self.server_index);
        let scans = group.header.flags == group_options::SCANS && self.scans();
        if scans { GroupDecision::Scan } else { ruling }
    }

    #[inline]
    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.evict_for_puts(chunk);
        self.shared.apply(chunk, answers, counters)
    }

    #[inline]
    fn apply_ungrouped(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.evict_for_puts(chunk);
        self.shared.apply_in_order(chunk, answers, counters)
    }

    fn disk_refusal(&self) -> Option<Refusal> {
        let log = &self.shared.log;
        log.refusal()
            .or(log.budget.is_exhausted().then_some(Refusal::DiskFull))
    }

    fn evictor(&self) -> Option<&Evictor> {
        self.shared.eviction.evictor.as_ref()
    }

    fn records(&self) -> Option<&dyn Exportable> {
        Some(&*self.shared.engine)
    }

    /// With several partitions, each one has only a part of the records.
    fn scans(&self) -> bool {
        let partitions = self.map.live().partitioning().partitions();
        partitions == 1 && self.shared.engine.on_disk().is_some()
    }

    /// After a failure of the log no scan is served: it could return records that may not survive.
    fn scan(&self, partition: u32, start: &[u8], found: &mut Found) -> Result<(), Refusal> {
        let files = self.shared.engine.on_disk().ok_or(Refusal::NoScans)?;
        if self.shared.log.refusal() == Some(Refusal::DiskFailed) {
            return Err(Refusal::DiskFailed);
        }
        let mut updater = self.shared.updater();
        let now = now_millis();
        let mut removed = Ok(true);
        let mut take = |key: &[u8], record: Record<'_>| {
            if !record.meta.is_expired(now) {
                return found.push(key, record.value);
            }
            let mut continues = true;
            removed = updater.update(partition, key.into(), Update::get(), |read, _| {
                continues = read.value.is_none_or(|value| found.push(key, value));
                true
            });
            continues && removed.is_ok()
        };
        let scanned = files.scan(partition, start, &mut take);
        if let Err(error) = scanned {
            tracing::error!("a scan cannot read the engine's files: {error}");
            return Err(Refusal::DiskFailed);
        }
        removed.map(drop)
    }

    fn usage(&self) -> Usage {
        self.shared.engine.usage()
    }

    fn free_memory_bytes(&self, max_bytes: u64) -> u64 {
        memory_limit::free_memory_bytes(&*self.shared.engine, max_bytes)
    }

    fn max_memory_bytes(&self) -> Option<u64> {
        self.shared.max_memory_bytes
    }

    fn shortage(&self, refusal: Refusal) -> Option<String> {
        match refusal {
            Refusal::OutOfMemory => {
                let max_bytes = self.shared.max_memory_bytes?;
                let free_memory_bytes = self.free_memory_bytes(max_bytes);
                Some(memory_limit::shortage(free_memory_bytes, max_bytes))
            }
            Refusal::DiskFull => Some(self.shared.log.budget.space().shortage()),
            _ => None,
        }
    }

    #[inline]
    fn commit_wait(&self) -> Option<&dyn CommitWait> {
        Some(&self.shared.log)
    }
}

impl<E: Exportable, D: Directory> EffectLog for DurableShared<E, D> {
    fn lock(&self, key: Key<'_>) -> impl Sized {
        self.key_locks.lock(key)
    }

    fn append(&self, key: Key<'_>, effect: Effect<'_>, is_write: bool) -> Result<(), Refusal> {
        let mut buffer = Vec::new();
        let row = match (effect, self.log.refusal().filter(|_| !is_write)) {
            // Without free space on the disk a read still assigns a version. After a restart the record gets a later one.
            (Effect::Keep, _) | (Effect::Write(_), Some(_)) => return Ok(()),
            (Effect::Remove, Some(reason)) => return Err(reason),
            // An engine's files may keep a value whose put the log has lost. A replay must not give that value this version.
            (Effect::Write(record), None) if !is_write && self.engine.on_disk().is_none() => {
                log_record::version_row(key.bytes(), record, &mut buffer)
            }
            (Effect::Write(record), None) => log_record::row(key.bytes(), record),
            (Effect::Remove, None) => LogRow::plain(key.bytes(), None),
        };
        self.log.append(iter::once(row))
    }

    #[cold]
    fn correct(&self, partition: u32, key: Key<'_>) {
        let mut appended = Ok(());
        let read = self
            .engine
            .modify(partition, key, &mut Vec::new(), |stored| {
                appended = self.append(key, stored.map_or(Effect::Remove, Effect::Write), true);
                Effect::Keep
            });
        if let Err(reason) = read.and(appended) {
            tracing::error!(
                "a refused write stays in the log, and may take effect at the next start: {reason}"
            );
        }
    }
}

impl<E: Exportable, D: Directory> DurableShared<E, D> {
    fn updater(&self) -> Updater<'_, E, Self> {
        Updater {
            engine: &self.engine,
            records: Some(&*self.engine),
            lister: &self.lister,
            versions: &self.versions,
            log: self,
            now: None,
            shows_versions: false,
        }
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let writes = ChunkSubset::writes(chunk);
        let is_too_long = |one: &ChunkOperation<'_>| one.operation.key().len() > self.key_bytes_max;
        if self.log.refusal().is_some() || { writes }.any(is_too_long) {
            return self.apply_each(chunk, answers, counters);
        }
        if writes.is_empty() {
            return self
                .engine
                .apply_with(chunk, answers, counters, &mut self.updater());
        }
        match self.reserve(writes) {
            Ok(_memory) if { writes }.all(is_plain_write) => {
                self.apply_logged(writes, answers, counters)
            }
            Ok(_memory) => self.apply_runs(chunk, answers, counters),
            Err(_) => self.apply_each(chunk, answers, counters),
        }
    }

    /// Unlike the groups of a batch, a pipeline keeps its order across keys. So each get after a write begins a new chunk.
    fn apply_in_order(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let parts = chunk.chunk_by(|one, next| !is_plain_write(one) || is_plain_write(next));
        apply_parts(parts, |part| self.apply(part, answers, counters))
    }

    /// The reason to refuse an operation before it is logged, apart from memory.
    fn refusal(&self, operation: &Operation<'_>) -> Option<Refusal> {
        let of_log = self.log.refusal();
        if operation.is_write() {
            let is_too_long = operation.key().len() > self.key_bytes_max;
            return of_log.or(is_too_long.then_some(Refusal::KeyTooLong));
        }
        let may_show_lost_write =
            matches!(operation, Operation::List { .. }) || self.log.is_lost(&operation.key());
        of_log.filter(|reason| *reason == Refusal::DiskFailed && may_show_lost_write)
    }

    /// Applies any chunk in runs: plain writes, which are logged ahead, and other operations, which log their effects.
    #[inline(never)]
    fn apply_runs(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let mut updater = self.updater();
        let runs = chunk.chunk_by(|one, next| is_plain_write(one) == is_plain_write(next));
        apply_parts(runs, |run| {
            if is_plain_write(&run[0]) {
                self.apply_logged(ChunkSubset::writes(run), answers, counters)
            } else {
                self.engine.apply_with(run, answers, counters, &mut updater)
            }
        })
    }

    /// Applies a chunk's operations one by one, so that each has its own refusal.
    #[cold]
    fn apply_each(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let mut one_by_one = |one: &ChunkOperation<'_>| {
            let writes = ChunkSubset::writes(slice::from_ref(one));
            match self
                .refusal(&one.operation)
                .map_or_else(|| self.reserve_after_others(writes), Err)
            {
                Err(reason) => answer_refused(one.position, reason, answers, counters),
                Ok(_memory) => self.apply_runs(writes.chunk, answers, counters) == 1,
            }
        };
        chunk.iter().take_while(|one| one_by_one(one)).count()
    }

    /// Admits the puts among `writes`, and reserves their memory if it is limited.
    fn reserve(&self, writes: ChunkSubset<'_>) -> Result<Option<PutReservation>, Refusal> {
        let put_bytes = || memory_limit::put_bytes(writes.map(|placed| placed.operation));
        if self.log.budget.is_exhausted() && put_bytes() > 0 {
            return Err(Refusal::DiskFull);
        }
        let Some(max_bytes) = self.max_memory_bytes else {
            return Ok(None);
        };
        let bytes = put_bytes();
        let free_memory_bytes = || match self.eviction.evictor.as_ref() {
            // Other threads may take the memory that this one has freed, so a cache may use the headroom.
            Some(_) => memory_limit::bytes_until_limit(&*self.engine, max_bytes),
            None => memory_limit::free_memory_bytes(&*self.engine, max_bytes),
        };
        let reserve = || self.reservations.reserve(bytes, free_memory_bytes(), 1);
        (bytes > 0).then(reserve).transpose()
    }

    /// As [`reserve`](Self::reserve), but waits for the chunks of other threads. They hold their reservations only while they execute.
    fn reserve_after_others(
        &self,
        writes: ChunkSubset<'_>,
    ) -> Result<Option<PutReservation>, Refusal> {
        loop {
            match self.reserve(writes) {
                Err(Refusal::Busy) => std::thread::yield_now(),
                reserved => return reserved,
            }
        }
    }
}
