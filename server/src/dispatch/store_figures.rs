//! The figures of the whole store for monitoring, on each kind of server. A figure that is not known is `None`.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use batchkv_protocol::Refusal;
use batchkv_store::{ExportCursor, Exportable, Keyspace, PackedKeys};
use tokio::time::timeout;

use super::Dispatcher;
use crate::dispatch::batch_executor::BatchExecutor;
use crate::executor::confirmed_replicas::ConfirmedReplicas;

/// Clients send `INFO` when they connect, so a member waits only this long for its leaders.
const COUNT_WAIT: Duration = Duration::from_millis(100);
/// An engine on disk must read its records to count them. It gives up after this time.
const WALK_TIME_MAX: Duration = Duration::from_secs(1);
/// After a longer walk than this, the next one waits for so many times as long.
const SHORT_WALK_TIME: Duration = Duration::from_millis(20);
const WALK_PAUSE_FACTOR: u32 = 20;
/// The longest walk and its pause. An older count is unknown.
const COUNT_AGE_MAX: Duration = WALK_TIME_MAX.saturating_mul(WALK_PAUSE_FACTOR + 1);
const PAGE_KEYS: usize = 4096;

/// The walks over an engine that keeps no counts.
#[derive(Default)]
pub(super) struct Census(Mutex<CensusState>);

#[derive(Default)]
struct CensusState {
    /// With the time at which its walk began.
    last: Option<(Keyspace, Instant)>,
    not_before: Option<Instant>,
}

impl Census {
    fn state(&self) -> std::sync::MutexGuard<'_, CensusState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last(&self) -> Option<Keyspace> {
        let (keyspace, began) = self.state().last?;
        (began.elapsed() <= COUNT_AGE_MAX).then_some(keyspace)
    }

    /// Returns whether a walk is due. If so, no other one is until it has ended.
    fn begin(&self) -> bool {
        let mut state = self.state();
        let now = Instant::now();
        let is_due = state.not_before.is_none_or(|time| time <= now);
        if is_due {
            state.not_before = Some(now + WALK_TIME_MAX * WALK_PAUSE_FACTOR);
        }
        is_due
    }

    fn walk(&self, engine: &dyn Exportable, partitions: u32) {
        let began = Instant::now();
        let counted =
            count_keys(engine, partitions, began + WALK_TIME_MAX).unwrap_or_else(|reason| {
                tracing::warn!("the records were not counted: {reason}");
                None
            });
        let time = began.elapsed();
        *self.state() = CensusState {
            last: counted.map(|keyspace| (keyspace, began)),
            not_before: (time > SHORT_WALK_TIME).then(|| Instant::now() + time * WALK_PAUSE_FACTOR),
        };
    }
}

/// `None` if the time is over first.
fn count_keys(
    engine: &dyn Exportable,
    partitions: u32,
    end: Instant,
) -> Result<Option<Keyspace>, Refusal> {
    let mut keyspace = Keyspace::default();
    for partition in 0..partitions {
        let mut cursor = Some(ExportCursor::default());
        while let Some(from) = cursor {
            if Instant::now() > end {
                return Ok(None);
            }
            let (keys, next) = PackedKeys::read(engine, partition, &from, b"", PAGE_KEYS)?;
            keys.iter()
                .for_each(|(key, meta)| keyspace.add(key, meta.deadline));
            cursor = next;
        }
    }
    Ok(Some(keyspace))
}

impl<X: BatchExecutor + ?Sized> Dispatcher<X> {
    /// The records, as far as this server knows them without waiting.
    #[must_use]
    pub(crate) fn known_keyspace(&self) -> Option<Keyspace> {
        if let Some(member) = self.executor.member() {
            return member.keyspace(&ConfirmedReplicas::default());
        }
        let engine = self.executor.records()?;
        let mut keyspace = Keyspace::default();
        for partition in 0..self.partitioning.partitions() {
            let Some(counts) = engine.keyspace(partition) else {
                return self.census.last();
            };
            keyspace += &counts;
        }
        Some(keyspace)
    }

    /// The records after all acknowledged writes, if a short wait brings them. Otherwise the known ones.
    pub(crate) async fn keyspace(self: &Arc<Self>) -> Option<Keyspace> {
        let partitions = self.partitioning.partitions();
        if let Some(member) = self.executor.member() {
            let confirmed = timeout(COUNT_WAIT, self.executor.confirm((0..partitions).collect()));
            return member.keyspace(&confirmed.await.unwrap_or_default());
        }
        if self.executor.records()?.keyspace(0).is_none() && self.census.begin() {
            let dispatcher = Arc::clone(self);
            let walk = tokio::task::spawn_blocking(move || {
                if let Some(engine) = dispatcher.executor.records() {
                    dispatcher.census.walk(engine, partitions);
                }
            });
            if let Ok(Err(error)) = timeout(WALK_TIME_MAX + COUNT_WAIT, walk).await {
                tracing::error!("the records were not counted: {error}");
            }
        }
        self.known_keyspace()
    }

    /// The expired records that were freed so far.
    #[must_use]
    pub(crate) fn expired(&self) -> Option<u64> {
        if let Some(member) = self.executor.member() {
            return member.expired();
        }
        let counter = self.executor.records()?.keyspace_counter()?;
        let partitions = 0..self.partitioning.partitions();
        Some(partitions.map(|partition| counter.expired(partition)).sum())
    }

    /// The evicted records so far.
    #[must_use]
    pub(crate) fn evicted(&self) -> Option<u64> {
        if let Some(member) = self.executor.member() {
            return member.evicted();
        }
        let evictor = self.executor.evictor();
        Some(evictor.map_or(0, |evictor| evictor.evicted()))
    }
}
