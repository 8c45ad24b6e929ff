//! The [reservation](super::reservations) of one request of HTTP or gRPC, which the gateway and the dispatcher both use.
#![cfg_attr(not(feature = "gateway"), allow(dead_code))]

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use crate::budget::Budget;
use crate::budget::reservations::{BufferReservation, ReservationKind};

/// A connection's lock for each queue of answers. A request that must wait for memory holds its queue's lock until its response is
/// sent, even if it later waits in the other queue.
/// Without these locks, the 200 waiting calls of a gRPC client that does not read would get all memory that becomes free.
#[derive(Debug, Clone, Default)]
pub(crate) struct WaitLocks {
    medium: Arc<AsyncMutex<()>>,
    long: Arc<AsyncMutex<()>>,
}

/// The memory that is reserved for a request and its response.
#[derive(Debug)]
pub struct SharedReservation {
    budget: Arc<Budget>,
    reservation: Mutex<Option<BufferReservation>>,
    locks: WaitLocks,
    guard: OnceLock<OwnedMutexGuard<()>>,
}

impl SharedReservation {
    pub(crate) fn new(budget: Arc<Budget>, locks: WaitLocks) -> Self {
        Self {
            budget,
            reservation: None.into(),
            locks,
            guard: OnceLock::new(),
        }
    }

    pub(crate) fn get(&self) -> MutexGuard<'_, Option<BufferReservation>> {
        self.reservation
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn wait_for_request(&self, bytes: usize) {
        let reservation = self.budget.reserve_request(bytes).await;
        *self.get() = Some(reservation);
    }

    /// See [`Budget::answer_bytes_max`].
    pub(crate) fn answer_bytes_max(&self) -> usize {
        self.budget.answer_bytes_max(self.get().as_ref())
    }

    /// Enlarges the reservation to `bytes`, so that the budget counts unexpectedly long values.
    pub(crate) fn cover(&self, bytes: usize) {
        if let Some(reservation) = &mut *self.get() {
            reservation.resize(bytes.max(reservation.bytes()));
        }
    }

    pub(crate) async fn wait_for_answer(&self, bytes: usize) {
        let has_reservation = self.get().is_some();
        let kind = ReservationKind::of_value(bytes);
        // A request that has a reservation takes no lock. It would deadlock if the lock's holder waited for that reservation's memory.
        if !has_reservation && self.budget.must_wait(bytes, kind) {
            let lock = if kind == ReservationKind::Long {
                &self.locks.long
            } else {
                &self.locks.medium
            };
            let guard = Arc::clone(lock).lock_owned().await;
            self.guard.get_or_init(|| guard);
        }
        let reservation = self.budget.reserve_answer(bytes, has_reservation).await;
        *self.get() = Some(reservation);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    const MIB: usize = 1 << 20;
    const MEDIUM_BYTES: usize = 100_000;

    async fn ends(wait: impl Future) -> bool {
        timeout(Duration::from_millis(20), wait).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn the_waiting_calls_of_one_connection_get_one_reservation_at_a_time() {
        let budget = Arc::new(Budget::new(8 * MIB as u64));
        let all_long_memory = budget.reserve_answer(4 * MIB, false).await;
        let locks = WaitLocks::default();
        let call = || SharedReservation::new(Arc::clone(&budget), locks.clone());
        let (first, second) = (call(), call());
        let mut first_wait = Box::pin(first.wait_for_answer(MIB));
        let mut second_wait = Box::pin(second.wait_for_answer(MIB));
        assert!(!ends(&mut first_wait).await);
        assert!(!ends(&mut second_wait).await);
        drop(all_long_memory);
        assert!(ends(first_wait).await);
        assert!(!ends(&mut second_wait).await);
        // A call that finds free memory takes no lock.
        assert!(ends(call().wait_for_answer(MIB)).await);
        drop(first);
        assert!(ends(second_wait).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_medium_answer_does_not_wait_for_a_long_one_of_its_connection() {
        let budget = Arc::new(Budget::new(8 * MIB as u64));
        let _all_long_memory = budget.reserve_answer(4 * MIB, false).await;
        let mut all_medium_memory = budget.reserve_answer(MEDIUM_BYTES, false).await;
        all_medium_memory.resize(MIB);
        let locks = WaitLocks::default();
        let call = || SharedReservation::new(Arc::clone(&budget), locks.clone());
        let (long, medium) = (call(), call());
        let mut long_wait = Box::pin(long.wait_for_answer(MIB));
        let mut medium_wait = Box::pin(medium.wait_for_answer(MEDIUM_BYTES));
        assert!(!ends(&mut long_wait).await);
        assert!(!ends(&mut medium_wait).await);
        drop(all_medium_memory);
        assert!(ends(medium_wait).await);
    }
}
