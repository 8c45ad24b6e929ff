//! Long requests and answers reserve memory in the connections' [budget](crate::budget), so that none of them exceeds it.
//!
//! 1. A connection reserves the memory of a long request before it reads the request, and that of a long answer before it is produced.
//!    Short ones never wait.
//! 2. Reservations are granted in order while the budget has free memory.
//!    A queue that has no reservation outstanding always gets one, so all make progress.
//! 3. Values of medium length have their own queue and more of the budget. So peers that stall in the longest values do not delay them.
//!    New connections have a third queue and still more of the budget, so they wait for no long value.
//! 4. While others wait, a peer that stalls in a long request or answer is closed after [`STALL_TIME_MAX`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use batchkv_protocol::limits::{FRAME_BYTES_MAX, REQUEST_FRAME_BYTES};
use tokio::sync::Semaphore;
use tokio::time::sleep;

pub(crate) use crate::budget::answer_limit::SHORT_BYTES_MAX;
use crate::budget::{Budget, Charge};

pub(crate) const MEDIUM_BYTES_MAX: usize = 256 << 10;
/// A request takes this many times its length: in its buffer, and in the copies that are logged or forwarded.
const REQUEST_COPIES: usize = 3;
/// The limit is long because a client thread with hundreds of connections may not serve one of them for over 5 s.
const STALL_TIME_MAX: Duration = Duration::from_secs(20);
/// The first connection of a queue looks for free memory this often. So freeing memory never has to wake anybody.
const MEMORY_POLL_TIME: Duration = Duration::from_millis(1);
const WAITERS_POLL_TIME: Duration = Duration::from_millis(100);

const _: () = assert!(REQUEST_FRAME_BYTES < SHORT_BYTES_MAX);

/// One queue for each [`ReservationKind`].
#[derive(Debug)]
pub(crate) struct ReservationQueues {
    new_connections: ReservationQueue,
    medium: ReservationQueue,
    long: ReservationQueue,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReservationKind {
    NewConnection,
    Medium,
    Long,
}

#[derive(Debug)]
struct ReservationQueue {
    /// Reservations are granted while the budget has at most this many bytes in use.
    bytes_max: u64,
    /// The holder of its only permit is the first in the queue.
    order: Semaphore,
    waiting: AtomicUsize,
    outstanding: AtomicUsize,
}

/// Memory that is reserved until this is dropped.
#[derive(Debug)]
pub(crate) struct BufferReservation {
    charge: Charge,
    kind: ReservationKind,
}

/// Counts a connection as waiting until this is dropped.
struct Waiter<'a>(&'a ReservationQueue);

impl ReservationQueues {
    pub(crate) fn new(budget_bytes: u64) -> Self {
        let queue = |eighths| ReservationQueue {
            bytes_max: budget_bytes / 8 * eighths,
            order: Semaphore::new(1),
            waiting: AtomicUsize::new(0),
            outstanding: AtomicUsize::new(0),
        };
        Self {
            new_connections: queue(7),
            medium: queue(5),
            long: queue(4),
        }
    }

    fn get(&self, kind: ReservationKind) -> &ReservationQueue {
        match kind {
            ReservationKind::NewConnection => &self.new_connections,
            ReservationKind::Medium => &self.medium,
            ReservationKind::Long => &self.long,
        }
    }

    fn have_waiters(&self) -> bool {
        let queues = [&self.new_connections, &self.medium, &self.long];
        queues.iter().any(|queue| queue.waiting.load(Relaxed) > 0)
    }
}

impl ReservationKind {
    pub(super) fn of_value(bytes: usize) -> Self {
        if bytes > MEDIUM_BYTES_MAX {
            Self::Long
        } else {
            Self::Medium
        }
    }
}

impl Budget {
    /// The longest answer that a connection may produce now, with this reservation or without one. The call reserves nothing.
    #[inline]
    pub(crate) fn answer_bytes_max(&self, reservation: Option<&BufferReservation>) -> usize {
        let long = &self.reservations.long;
        let has_free_memory = self.used_bytes() + FRAME_BYTES_MAX as u64 <= long.bytes_max;
        if has_free_memory && long.waiting.load(Relaxed) == 0 {
            return usize::MAX;
        }
        BufferReservation::answer_bytes_max(reservation)
    }

    /// Reserves memory for a request of `bytes`. A caller with a medium reservation may ask only for a long one.
    pub(crate) async fn reserve_request(self: &Arc<Self>, bytes: usize) -> BufferReservation {
        self.reserve(REQUEST_COPIES * bytes, ReservationKind::of_value(bytes))
            .await
    }

    /// Reserves memory for an answer of `bytes`. A caller that `has_reservation` waits in the long queue, whose holders never wait again.
    pub(crate) async fn reserve_answer(
        self: &Arc<Self>,
        bytes: usize,
        has_reservation: bool,
    ) -> BufferReservation {
        let kind = if has_reservation {
            ReservationKind::Long
        } else {
            ReservationKind::of_value(bytes)
        };
        self.reserve(bytes, kind).await
    }

    /// Waits until the budget has `bytes` for a handshake, or for the buffers of a new connection.
    pub(crate) async fn reserve_connection(self: &Arc<Self>, bytes: usize) -> BufferReservation {
        self.reserve(bytes, ReservationKind::NewConnection).await
    }

    async fn reserve(self: &Arc<Self>, bytes: usize, kind: ReservationKind) -> BufferReservation {
        let queue = self.reservations.get(kind);
        let mut _first = None;
        if self.must_wait(bytes, kind) {
            let _waiter = Waiter::new(queue);
            _first = Some(queue.order.acquire().await);
            while !self.may_begin(bytes, queue) {
                sleep(MEMORY_POLL_TIME).await;
            }
        }
        queue.outstanding.fetch_add(1, Relaxed);
        let mut reservation = BufferReservation {
            charge: self.charge(),
            kind,
        };
        reservation.resize(bytes);
        reservation
    }

    pub(super) fn must_wait(&self, bytes: usize, kind: ReservationKind) -> bool {
        let queue = self.reservations.get(kind);
        queue.waiting.load(Relaxed) > 0 || !self.may_begin(bytes, queue)
    }

    fn may_begin(&self, bytes: usize, queue: &ReservationQueue) -> bool {
        let fits = self.used_bytes() + bytes as u64 <= queue.bytes_max;
        fits || queue.outstanding.load(Relaxed) == 0
    }

    /// Call it when a peer stalls. It is ready when that peer must be closed, to free its memory.
    pub(crate) async fn stall_limit(&self) {
        sleep(STALL_TIME_MAX).await;
        while !self.reservations.have_waiters() {
            sleep(WAITERS_POLL_TIME).await;
        }
    }
}

impl BufferReservation {
    /// The longest answer that needs no further reservation.
    pub(crate) fn answer_bytes_max(reservation: Option<&Self>) -> usize {
        match reservation {
            Some(reservation) if reservation.is_long() => usize::MAX,
            Some(reservation) => reservation.bytes().max(SHORT_BYTES_MAX),
            None => SHORT_BYTES_MAX,
        }
    }

    pub(crate) fn is_long(&self) -> bool {
        self.kind == ReservationKind::Long
    }

    pub(crate) fn bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// Changes the reserved memory. A reservation may exceed the budget.
    pub(crate) fn resize(&mut self, bytes: usize) {
        self.charge.set(bytes);
    }
}

impl Drop for BufferReservation {
    fn drop(&mut self) {
        let queue = self.charge.budget.reservations.get(self.kind);
        queue.outstanding.fetch_sub(1, Relaxed);
    }
}

impl<'a> Waiter<'a> {
    fn new(queue: &'a ReservationQueue) -> Self {
        queue.waiting.fetch_add(1, Relaxed);
        Self(queue)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::{Instant, timeout};

    use super::*;

    const MIB: usize = 1 << 20;
    const HOUR: Duration = Duration::from_secs(3600);
    const MOMENT: Duration = Duration::from_millis(20);

    /// A budget of 8 MiB whose long reservations are all taken.
    async fn busy_budget() -> (Arc<Budget>, Vec<BufferReservation>) {
        let budget = Arc::new(Budget::new(8 * MIB as u64));
        let mut reservations = Vec::new();
        while let Ok(reservation) = timeout(MOMENT, budget.reserve_answer(MIB, false)).await {
            reservations.push(reservation);
        }
        (budget, reservations)
    }

    #[tokio::test(start_paused = true)]
    async fn long_reservations_take_half_of_the_budget_and_leave_memory_for_medium_ones() {
        let (budget, reservations) = busy_budget().await;
        assert_eq!(reservations.len(), 4);
        assert_eq!(budget.answer_bytes_max(None), SHORT_BYTES_MAX);
        assert_eq!(budget.answer_bytes_max(reservations.first()), usize::MAX);
        let _first = budget.reserve_request(100_000).await;
        assert!(
            timeout(MOMENT, budget.reserve_request(100_000))
                .await
                .is_ok()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_does_not_wait_for_values() {
        let (budget, mut reservations) = busy_budget().await;
        while let Ok(reservation) = timeout(MOMENT, budget.reserve_request(30_000)).await {
            reservations.push(reservation);
        }
        let _first = budget.reserve_connection(100_000).await;
        assert!(
            timeout(MOMENT, budget.reserve_connection(100_000))
                .await
                .is_ok()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn reservations_are_granted_in_order() {
        let (budget, mut reservations) = busy_budget().await;
        let mut earlier = pin!(budget.reserve_request(MIB));
        assert!(timeout(MOMENT, &mut earlier).await.is_err());
        reservations.truncate(2);
        let later = budget.reserve_answer(MIB, false);
        assert!(timeout(MOMENT, later).await.is_err());
        reservations.truncate(1);
        assert!(timeout(MOMENT, earlier).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_budget_that_other_memory_fills_grants_one_reservation_at_a_time() {
        let budget = Arc::new(Budget::new(MIB as u64));
        let mut idle_connections = budget.charge();
        idle_connections.set(MIB);
        let first = budget.reserve_request(MIB).await;
        assert!(timeout(MOMENT, budget.reserve_request(MIB)).await.is_err());
        drop(first);
        assert!(timeout(MOMENT, budget.reserve_request(MIB)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_may_pause_for_20_s_while_another_one_waits() {
        let (budget, _reservations) = busy_budget().await;
        let mut waiter = pin!(budget.reserve_request(MIB));
        assert!(timeout(MOMENT, &mut waiter).await.is_err());
        let began = Instant::now();
        budget.stall_limit().await;
        assert_eq!(began.elapsed().as_secs(), 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_peer_keeps_its_reservation_until_another_one_waits() {
        let (budget, _reservations) = busy_budget().await;
        let mut limit = pin!(budget.stall_limit());
        assert!(timeout(HOUR, &mut limit).await.is_err());
        tokio::select! {
            () = limit => {}
            _ = budget.reserve_request(MIB) => panic!("the budget is exhausted"),
        }
    }
}
