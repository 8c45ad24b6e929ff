//! Eviction outside a cluster: a thread that is about to put records makes room for them first.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use batchkv_protocol::Operation;
use batchkv_store::{Evictor, Exportable, Sweep, WindowOperation, memory_limit};

use crate::cpu_time::CpuStopwatch;
use crate::executor::clock::now_millis;
use crate::executor::own_operations::{self, WriteResults};

/// A server's evictor. While it is empty, a full store refuses puts.
pub type EvictorSlot = Arc<OnceLock<Evictor>>;

#[derive(Debug, Default)]
pub(crate) struct Eviction {
    pub(crate) evictor: EvictorSlot,
    /// The evicting thread holds the lock. After a search without victims, it has the time of the next one.
    paused_until: Mutex<Option<Instant>>,
}

impl Eviction {
    /// Counts the uses of a window's keys, and makes room for its puts. `apply` executes removals.
    #[inline(never)]
    pub(crate) fn prepare(
        &self,
        window: &[WindowOperation<'_>],
        engine: &dyn Exportable,
        partitions: u32,
        apply: impl Fn(&[WindowOperation<'_>], &mut WriteResults),
    ) {
        let Some(evictor) = self.evictor.get() else {
            return;
        };
        for placed in window {
            evictor.count_use(placed.operation.key());
        }
        let put_bytes = memory_limit::put_bytes(window.iter().map(|placed| placed.operation));
        let Some(wanted) = evictor.wanted_room(put_bytes) else {
            return;
        };
        let lacks_room = || memory_limit::room_bytes(engine, evictor.max_bytes()) < wanted;
        if put_bytes == 0 || !lacks_room() {
            return;
        }

        let mut paused_until = self
            .paused_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let update = &evictor.removal();
        while lacks_room() && *paused_until <= Some(Instant::now()) {
            let search = CpuStopwatch::start();
            let Some((partition, keys)) = evictor.victims(engine, 0..partitions, now_millis())
            else {
                *paused_until = Some(Instant::now() + Sweep::pause(search.elapsed(), 0));
                return;
            };
            let removals = keys.iter().map(|key| Operation::Update {
                key: key.into(),
                update,
            });
            if let Err(reason) = own_operations::apply_all(partition, removals, &apply) {
                tracing::warn!("records cannot be evicted: {reason}");
                return;
            }
        }
    }
}
