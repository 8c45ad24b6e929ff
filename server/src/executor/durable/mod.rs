//! The executor of a server with a data directory: acknowledged writes survive, as far as `--sync` promises.
//!
//! ```text
//!  rule     as without a disk
//!  apply    a window that only reads                          a window that writes
//!             |                                                | the locks of its keys are taken
//!             |                                                | its writes are appended as a log record    (log)
//!           executed                                         executed, and the locks released
//!             |                                                |
//!  commit_wait answers are sent when the log is as safe as `--sync` says, up to the last record that they may show
//! ```
//!
//! With `always`, one thread syncs for all connections. Records that are appended during a sync go into the next one.
//!
//! With `interval` and `none`, a connection's thread that has answers to send writes all appended records, those of
//! others included. The committer begins the next segment before the current one is full, so that no connection waits
//! for a sync.
//!
//! 1. A record is appended before its writes can be read. A log position that is looked up after an execution
//!    therefore covers everything that the execution has read or written.
//! 2. Writes of a key are executed in the order of the log. The next start therefore restores the same content.
//! 3. An operation can be in the log without being executed, if its window had no room for its answer. It is
//!    unanswered then, and is appended and executed again with the rest of its window.
//! 4. When the log fails, waiting answers are never sent. The server knows the keys whose last writes may not survive,
//!    and refuses reads of them from then on. It serves all other reads.
//! 5. A put is admitted by [`memory_limit`] before it is appended, so the log has no refused put.
//! 6. A checkpoint (`checkpoint`) begins at a record that is executed, as are all earlier ones.

mod assignment;
mod checkpoint;
mod committer;
mod key_locks;
mod log;
mod log_record;
mod restore;
mod service;
#[cfg(test)]
mod tests;

use std::slice;
use std::sync::Arc;

pub use batchkv_journal::{CHECKPOINT_AFTER_BYTES, Durability, SEGMENT_BYTES, SyncPolicy};
use batchkv_journal::{Directory, Disk};
use batchkv_protocol::{Answer, AnswerSink, Counters, Found, Operation, Refusal, group_options};
use batchkv_store::memory_limit::{self, Reservation, Reservations};
use batchkv_store::{Exportable, Usage, WINDOW_OPERATIONS, WindowOperation};

pub use self::assignment::StoredAssignment;
use self::key_locks::{KeyLocks, WindowLocks};
use self::log::Log;
pub use self::service::{DurableError, run_durable};
use crate::executor::commit_wait::CommitWait;
use crate::executor::shared_map::SharedMap;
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
    reservations: Reservations,
    key_locks: KeyLocks,
    log: Log<D>,
}

fn is_write(operation: &Operation<'_>) -> bool {
    !matches!(operation, Operation::Get { .. })
}

/// The writes of a window. They are found without branches, because a branch on the kind of operation would be
/// unpredictable.
#[derive(Clone, Copy)]
struct WindowWrites<'a> {
    window: &'a [WindowOperation<'a>],
    /// One bit for each operation, starting with the lowest.
    places: u64,
}

const _: () = assert!(WINDOW_OPERATIONS <= u64::BITS as usize);

impl<'a> WindowWrites<'a> {
    #[inline]
    fn of(window: &'a [WindowOperation<'a>]) -> Self {
        let bit = |(place, one): (usize, &WindowOperation<'_>)| {
            u64::from(is_write(&one.operation)) << place
        };
        let bits = window.iter().enumerate().map(bit);
        let places = bits.fold(0, |places, bit| places | bit);
        Self { window, places }
    }
}

impl<'a> Iterator for WindowWrites<'a> {
    type Item = &'a WindowOperation<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let next = self.places.trailing_zeros() as usize;
        self.places &= self.places.wrapping_sub(1);
        self.window.get(next)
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
        if ruling != GroupDecision::Execute {
            let scans = group.header.flags == group_options::SCANS && self.scans();
            return if scans { GroupDecision::Scan } else { ruling };
        }
        let refusal = self.shared.log.refusal();
        let refusal = refusal.filter(|_| group.operations().any(|one| is_write(&one)));
        match refusal.or_else(|| self.shared.too_long(group)) {
            Some(reason) => GroupDecision::Refuse(Answer::Refused(reason)),
            None => ruling,
        }
    }

    #[inline]
    fn apply(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.shared.apply(window, answers, counters)
    }

    fn apply_ungrouped(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let shared = &self.shared;
        let reason = shared.log.refusal();
        let refuse = |operation: &Operation<'_>| {
            let is_long = operation.key().len() > shared.key_bytes_max;
            let reason = reason.or(is_long.then_some(Refusal::KeyTooLong));
            reason.filter(|_| is_write(operation))
        };
        let is_refused = |one: &WindowOperation<'_>| refuse(&one.operation).is_some();
        // A failed disk makes some reads impossible, too: `apply` knows them.
        match reason != Some(Refusal::DiskFailed) && window.iter().any(is_refused) {
            true => shared.apply_each(window, answers, counters, refuse),
            false => shared.apply(window, answers, counters),
        }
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
        let mut take = |key: &[u8], value: &[u8]| found.push(key, value);
        match self.shared.log.refusal() {
            Some(Refusal::DiskFailed) => Err(Refusal::DiskFailed),
            _ => files
                .scan(partition, start, &mut take)
                .map_err(|_| Refusal::DiskFailed),
        }
    }

    fn usage(&self) -> Usage {
        self.shared.engine.usage()
    }

    fn room_bytes(&self, max_bytes: u64) -> u64 {
        memory_limit::room_bytes(&*self.shared.engine, max_bytes)
    }

    #[inline]
    fn commit_wait(&self) -> Option<&dyn CommitWait> {
        Some(&self.shared.log)
    }
}

impl<E: Exportable, D: Directory> DurableShared<E, D> {
    fn apply(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        if self.log.refusal() == Some(Refusal::DiskFailed) {
            return self.apply_failed(window, answers, counters);
        }
        let writes = WindowWrites::of(window);
        if writes.places == 0 {
            return self.engine.apply(window, answers, counters);
        }
        match self.reserve(writes) {
            Ok(_memory) => self.apply_logged(writes, answers, counters),
            Err(_) => self.apply_each(window, answers, counters, |_| None),
        }
    }

    /// The reason to refuse a group that writes a key too long for the engine. Such a key must not get into the log.
    #[inline]
    fn too_long(&self, group: &Group<'_>) -> Option<Refusal> {
        let is_short = group.bytes.len() <= self.key_bytes_max;
        let is_long = |one: Operation<'_>| is_write(&one) && one.key().len() > self.key_bytes_max;
        let has_long = !is_short && group.operations().any(is_long);
        has_long.then_some(Refusal::KeyTooLong)
    }

    /// Applies a window that writes.
    fn apply_logged(
        &self,
        writes: WindowWrites<'_>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let window = writes.window;
        let wanted = WindowLocks::of(writes);
        let mut applied = None;
        self.key_locks.within(&wanted, &mut || {
            let operations = writes.map(|placed| placed.operation);
            if self.log.append(operations).is_ok() {
                applied = Some(self.engine.apply(window, answers, counters));
            }
        });
        applied.unwrap_or_else(|| self.apply_failed(window, answers, counters))
    }

    /// Applies a window after the log has failed: writes are refused.
    #[cold]
    fn apply_failed(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.apply_each(window, answers, counters, |operation| {
            let is_refused = is_write(operation) || self.log.is_lost(&operation.key());
            is_refused.then_some(Refusal::DiskFailed)
        })
    }

    /// Applies a window's operations one by one, except those for which `refuse` gives a reason, and puts without room.
    #[cold]
    fn apply_each(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
        refuse: impl Fn(&Operation<'_>) -> Option<Refusal>,
    ) -> usize {
        let mut one_by_one = |one: &WindowOperation<'_>| {
            let writes = WindowWrites::of(slice::from_ref(one));
            match refuse(&one.operation).map_or_else(|| self.reserve_in_turn(writes), Err) {
                Err(reason) => {
                    let fits = answers.answer(one.position, Answer::Refused(reason));
                    counters.refused += u64::from(fits);
                    fits
                }
                Ok(_memory) if writes.places != 0 => {
                    self.apply_logged(writes, answers, counters) == 1
                }
                Ok(_) => self.engine.apply(writes.window, answers, counters) == 1,
            }
        };
        window.iter().take_while(|one| one_by_one(one)).count()
    }

    /// Reserves the memory of the puts among `writes`, if it is limited.
    fn reserve(&self, writes: WindowWrites<'_>) -> Result<Option<Reservation>, Refusal> {
        let Some(max_bytes) = self.max_memory_bytes else {
            return Ok(None);
        };
        let bytes = memory_limit::put_bytes(writes.map(|placed| placed.operation));
        let room_bytes = || memory_limit::room_bytes(&*self.engine, max_bytes);
        let reserve = || self.reservations.reserve(bytes, room_bytes(), 1);
        (bytes > 0).then(reserve).transpose()
    }

    /// As [`reserve`](Self::reserve), but waits for the windows of other threads. They hold their reservations only while they execute.
    fn reserve_in_turn(&self, writes: WindowWrites<'_>) -> Result<Option<Reservation>, Refusal> {
        loop {
            match self.reserve(writes) {
                Err(Refusal::Busy) => std::thread::yield_now(),
                reserved => return reserved,
            }
        }
    }
}
