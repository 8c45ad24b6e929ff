//! Eviction outside a cluster: a thread that is about to put records frees memory for them first. Threads do so side by side.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use batchkv_protocol::{Operation, Refusal};
use batchkv_store::{
    ChunkOperation, EvictionPolicy, Evictor, Exportable, PackedKeys, Sweep, memory_limit,
};

use crate::cpu_time::CpuStopwatch;
use crate::executor::clock::now_millis;
use crate::executor::own_operations::{self, WriteResults};

#[derive(Debug, Default)]
pub(crate) struct Eviction {
    /// Without one, a full store refuses puts.
    pub(crate) evictor: Option<Evictor>,
    /// A thread that lists victims holds the lock. After a search without victims, it has the time of the next one.
    paused_until: Mutex<Option<Instant>>,
    /// Whether the last such search has found none. Samples would then only cost time.
    is_exhausted: AtomicBool,
}

impl Eviction {
    pub(crate) fn new(evictor: Option<Evictor>) -> Self {
        Self {
            evictor,
            ..Self::default()
        }
    }

    /// Counts the uses of a chunk's keys, and frees memory for its puts. `apply` executes removals.
    #[inline(never)]
    pub(crate) fn prepare(
        &self,
        chunk: &[ChunkOperation<'_>],
        engine: &dyn Exportable,
        partitions: u32,
        apply: impl Fn(&[ChunkOperation<'_>], &mut WriteResults),
    ) {
        let Some(evictor) = &self.evictor else {
            return;
        };
        evictor.count_uses(chunk);
        let put_bytes = memory_limit::put_bytes(chunk.iter().map(|placed| placed.operation));
        let lacks_memory = || evictor.lacks_memory(engine, put_bytes);
        while put_bytes > 0 && lacks_memory() {
            let sampled = if self.is_exhausted.load(Relaxed) {
                None
            } else {
                evictor.sample_victims(engine, partitions, now_millis())
            };
            let removed = if let Some((partition, keys)) = sampled {
                remove(evictor, partition, &keys, &apply)
            } else {
                // Held until the victims are removed, so that the next thread sees the freed memory.
                let mut paused_until = self
                    .paused_until
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                if !lacks_memory() || *paused_until > Some(Instant::now()) {
                    return;
                }
                let search = CpuStopwatch::start();
                let listed = evictor.list_victims(engine, 0..partitions, now_millis());
                self.is_exhausted.store(listed.is_none(), Relaxed);
                let Some((partition, keys)) = listed else {
                    *paused_until = Some(Instant::now() + Sweep::pause(search.elapsed(), 0));
                    return;
                };
                remove(evictor, partition, &keys, &apply)
            };
            if let Err(reason) = removed {
                tracing::warn!("records cannot be evicted: {reason}");
                return;
            }
        }
    }
}

/// Removes victims, and counts those that were still there.
fn remove(
    evictor: &Evictor,
    partition: u32,
    keys: &PackedKeys,
    apply: impl Fn(&[ChunkOperation<'_>], &mut WriteResults),
) -> Result<(), Refusal> {
    let update = &evictor.removal();
    let removals = keys.iter().map(|(key, _)| match evictor.policy() {
        EvictionPolicy::Any => Operation::Delete { key: key.into() },
        EvictionPolicy::Expiring => Operation::Update {
            key: key.into(),
            update,
        },
    });
    let mut removed = 0;
    let applied = own_operations::apply_all(partition, removals, |chunk, results| {
        apply(chunk, results);
        removed += results.found_deletes();
    });
    evictor.count_evicted(removed);
    applied
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use batchkv_protocol::{Counters, Position};
    use batchkv_store::{Engine, Partitioned};

    use super::*;

    /// A store that lacks memory for about a tenth of its records.
    fn full_cache() -> (Partitioned, Eviction) {
        let engine = Partitioned::new(1, None);
        for number in 0..20_000 {
            engine
                .import(0, format!("a long key, {number}").as_bytes(), &[7; 100])
                .unwrap();
        }
        let evictor = Evictor::new(EvictionPolicy::Any, engine.live_bytes() * 6 / 5);
        (engine, Eviction::new(Some(evictor)))
    }

    /// Frees memory for a put. `before` sees each chunk of removals.
    fn evict(engine: &Partitioned, eviction: &Eviction, before: impl Fn(&[ChunkOperation<'_>])) {
        let put = ChunkOperation {
            position: Position {
                group: 0,
                operation: 0,
            },
            partition: 0,
            operation: Operation::Put {
                key: b"new".into(),
                value: b"value",
            },
        };
        eviction.prepare(&[put], engine, 1, |removals, results| {
            before(removals);
            engine.apply(removals, results, &mut Counters::default());
        });
    }

    #[test]
    fn a_thread_evicts_while_another_is_in_the_middle_of_it() {
        let (engine, eviction) = &full_cache();
        thread::scope(|scope| {
            evict(engine, eviction, |_| {
                let (ended, end) = mpsc::channel();
                scope.spawn(move || {
                    evict(engine, eviction, |_| {});
                    ended.send(engine.records(0))
                });
                assert!(end.recv_timeout(Duration::from_secs(60)).unwrap() < 19_000);
            });
        });
        assert_eq!(
            eviction.evictor.as_ref().unwrap().evicted(),
            20_000 - engine.records(0)
        );
    }

    #[test]
    fn a_victim_that_a_client_has_deleted_is_not_counted() {
        let (engine, eviction) = &full_cache();
        evict(engine, eviction, |removals| {
            engine.apply(
                removals,
                &mut WriteResults::default(),
                &mut Counters::default(),
            );
        });
        assert!(engine.records(0) < 19_000);
        assert_eq!(eviction.evictor.as_ref().unwrap().evicted(), 0);
    }
}
