//! Eviction outside a cluster: a thread that is about to put records makes room for them first.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use batchkv_protocol::{AnswerBuffer, Counters, Operation, Position};
use batchkv_store::{Evictor, Exportable, Sweep, WINDOW_OPERATIONS, WindowOperation, memory_limit};

use crate::executor::updates::unix_millis;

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
        (engine, partitions): (&dyn Exportable, u32),
        apply: impl Fn(&[WindowOperation<'_>], &mut AnswerBuffer, &mut Counters) -> usize,
    ) -> Option<()> {
        let evictor = self.evictor.get()?;
        let operations = window.iter().map(|placed| placed.operation);
        operations
            .clone()
            .for_each(|operation| _ = evictor.count_use(operation.key()));
        let put_bytes = Some(memory_limit::put_bytes(operations)).filter(|bytes| *bytes > 0)?;
        let wanted = evictor.wanted_room(put_bytes)?;
        let lacks_room = || memory_limit::room_bytes(engine, evictor.max_bytes()) < wanted;
        lacks_room().then_some(())?;

        let mut paused_until = self
            .paused_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (update, mut counters) = (&evictor.removal(), Counters::default());
        while lacks_room() && counters.refused == 0 && *paused_until <= Some(Instant::now()) {
            let began = Instant::now();
            let Some((partition, keys)) = evictor.victims(engine, 0..partitions, unix_millis())
            else {
                *paused_until = Some(Instant::now() + Sweep::pause(began.elapsed(), 0));
                break;
            };
            for keys in keys.chunks(WINDOW_OPERATIONS) {
                let removals = (0..).zip(keys).map(|(operation, key)| WindowOperation {
                    position: Position {
                        group: 0,
                        operation,
                    },
                    partition,
                    operation: Operation::Update {
                        key: key.into(),
                        update,
                    },
                });
                apply(
                    &removals.collect::<Vec<_>>(),
                    &mut AnswerBuffer::new(usize::MAX),
                    &mut counters,
                );
            }
        }
        Some(())
    }
}
