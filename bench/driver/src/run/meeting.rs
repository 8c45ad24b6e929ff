//! The main thread's waits for the other clients, during which it still handles workers and signals.

use std::mem;
use std::time::Instant;

use anyhow::bail;
use batchkv_report::verdict::MISSES_A_CLIENT;

use super::Run;
use crate::client_barrier::barrier::{Barrier, BarrierError, BarrierPoint};

impl Run {
    /// Waits for the other clients at a barrier. `None` when the run ends early, also if another client does not arrive.
    pub(super) async fn meet(&mut self, point: BarrierPoint) -> Option<Instant> {
        let start = self.at_barrier(async |barrier| barrier.meet(point).await);
        start.await.map(Into::into)
    }

    /// Reduces the values of all clients by `combine`, and gives each client the result. `None` as for [`meet`](Self::meet).
    pub(super) async fn reduce_over_clients(
        &mut self,
        own: u64,
        combine: fn(u64, u64) -> u64,
    ) -> Option<u64> {
        self.at_barrier(async |barrier| barrier.reduce(BarrierPoint::PREPARED, own, combine).await)
            .await
    }

    /// Waits for the other clients before the run, because one client's load would hold up another's cases of the contract on a slow store.
    ///
    /// # Errors
    /// When the run ends meanwhile.
    pub(super) async fn await_clients(&mut self) -> anyhow::Result<()> {
        if self.reduce_over_clients(0, u64::max).await.is_some() {
            return Ok(());
        }
        match self.outcome.failures.first() {
            Some(failure) => bail!("{failure}"),
            None => bail!("interrupted before the run began"),
        }
    }

    async fn at_barrier<T>(
        &mut self,
        wait: impl AsyncFnOnce(&mut Barrier) -> Result<T, BarrierError>,
    ) -> Option<T> {
        let mut barrier = mem::take(&mut self.barrier);
        if self.is_ending() {
            return None;
        }
        let met = {
            let meet = wait(&mut barrier);
            tokio::pin!(meet);
            loop {
                tokio::select! {
                    met = &mut meet => break met.map_err(Some),
                    _ = self.event(None) => if self.is_ending() {
                        break Err(None);
                    },
                }
            }
        };
        (self.outcome.clock, self.outcome.clock_rate) = (barrier.offset(), barrier.rate());
        match met {
            Ok(value) => {
                self.barrier = barrier;
                Some(value)
            }
            Err(None) => {
                if self.outcome.interrupted {
                    barrier.end_by_hand().await;
                }
                None
            }
            Err(Some(BarrierError::ByHand(_))) => {
                self.mark_interrupted();
                None
            }
            Err(Some(error)) => {
                self.outcome.failures.push(format!(
                    "{MISSES_A_CLIENT} run in step, but {error}; look at its log."
                ));
                None
            }
        }
    }
}
