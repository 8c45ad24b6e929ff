//! The memory that a connection, or a call of HTTP or gRPC, has reserved for a long request and a long answer.
//!
//! Its owner reserves a request's memory before it reads the request, and an answer's memory before it produces the answer.
//! Short ones need no reservation, so they never wait.

use std::sync::Arc;

use batchkv_protocol::limits::FRAME_BYTES_MAX;

use super::Budget;
use super::lanes::{Claim, EXCLUSIVE, Purpose, Share};
use super::limits::{REQUEST_COPIES, SHORT_BYTES_MAX};

/// A reservation that has outgrown a lane asks the next one for at least this much, so that it does not outgrow that one soon.
const GROWN_BYTES_MIN: usize = REQUEST_COPIES * FRAME_BYTES_MAX;

/// Memory of the [lanes](super::lanes), which returns to them on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    share: Option<Arc<Share>>,
    /// The covered length for each purpose; 0 for a short one.
    lengths: [usize; 2],
    /// The claim for each purpose. Both are `None` while `exclusive` covers them.
    claims: [Option<Claim>; 2],
    exclusive: Option<Claim>,
}

/// The result of a [wait](Reservation::wait).
#[derive(Debug)]
pub(crate) struct Grant {
    purpose: Purpose,
    length: usize,
    claim: Claim,
}

/// The memory that a request or an answer of this length takes.
fn memory_bytes(purpose: Purpose, length: usize) -> usize {
    match purpose {
        Purpose::Request => REQUEST_COPIES * length,
        Purpose::Answer => length,
    }
}

impl Reservation {
    /// An empty reservation. A connection that has several at a time gives them its `share`.
    pub(crate) fn new(budget: Arc<Budget>, share: Option<Arc<Share>>) -> Self {
        Self {
            budget,
            share,
            lengths: [0; 2],
            claims: [None, None],
            exclusive: None,
        }
    }

    /// The longest request or answer that it covers.
    #[inline]
    pub(crate) fn length_max(&self, purpose: Purpose) -> usize {
        self.lengths[purpose as usize].max(SHORT_BYTES_MAX)
    }

    #[inline]
    pub(crate) fn has(&self, purpose: Purpose) -> bool {
        self.lengths[purpose as usize] > 0
    }

    /// The reserved memory.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        let [request_bytes, answer_bytes] = self.lengths;
        memory_bytes(Purpose::Request, request_bytes) + answer_bytes
    }

    /// Covers at least `length`, if that needs no wait. Returns whether it does.
    #[inline]
    pub(crate) fn try_cover(&mut self, purpose: Purpose, length: usize) -> bool {
        length <= self.length_max(purpose) || self.try_grow(purpose, length)
    }

    #[cold]
    fn try_grow(&mut self, purpose: Purpose, length: usize) -> bool {
        let claimed_bytes = self.claims[purpose as usize]
            .as_ref()
            .map_or(0, Claim::bytes);
        let is_covered = self.exclusive.is_some()
            || memory_bytes(purpose, length) <= claimed_bytes
            || self.try_claim(purpose, length);
        if is_covered {
            self.lengths[purpose as usize] = length;
        }
        is_covered
    }

    /// Resizes the purpose's claim, or replaces it by one of its other lane.
    fn try_claim(&mut self, purpose: Purpose, length: usize) -> bool {
        let lanes = &self.budget.lanes;
        let bytes = memory_bytes(purpose, length);
        let held = &mut self.claims[purpose as usize];
        if held
            .as_mut()
            .is_some_and(|claim| lanes.try_resize(claim, bytes))
        {
            return true;
        }
        let share = self.share.as_deref();
        let mut candidates = purpose.lanes().into_iter();
        let Some(claim) = candidates.find_map(|lane| lanes.try_claim(lane, bytes, share)) else {
            return false;
        };
        *held = Some(claim);
        true
    }

    /// Waits for the memory that [`try_cover`](Self::try_cover) has not got. Pass the result to [`accept`](Self::accept).
    ///
    /// While it waits for a request's memory, the caller must go on sending the answers for which it has a reservation.
    pub(crate) fn wait(
        &self,
        purpose: Purpose,
        length: usize,
    ) -> impl Future<Output = Grant> + use<> {
        let budget = Arc::clone(&self.budget);
        let share = self.share.clone();
        let held_lane = self.claims[purpose as usize]
            .as_ref()
            .map(|claim| claim.lane);
        async move {
            let bytes = memory_bytes(purpose, length);
            let fits = |lane: &usize| {
                Some(*lane) > held_lane && bytes <= budget.lanes.claim_bytes_max(*lane)
            };
            let lane = purpose.lanes().into_iter().find(fits).unwrap_or(EXCLUSIVE);
            let bytes = held_lane.map_or(bytes, |_| bytes.max(GROWN_BYTES_MIN));
            let claim = budget.lanes.claim(lane, bytes, share.as_deref()).await;
            Grant {
                purpose,
                length,
                claim,
            }
        }
    }

    pub(crate) fn accept(&mut self, grant: Grant) {
        self.lengths[grant.purpose as usize] = grant.length;
        if grant.claim.lane == EXCLUSIVE {
            self.claims = [None, None];
            self.exclusive = Some(grant.claim);
        } else {
            self.claims[grant.purpose as usize] = Some(grant.claim);
        }
    }

    /// Gives back the memory beyond `length`.
    #[inline]
    pub(crate) fn shrink(&mut self, purpose: Purpose, length: usize) {
        if length < self.lengths[purpose as usize] {
            self.release(purpose, length);
        }
    }

    #[cold]
    fn release(&mut self, purpose: Purpose, length: usize) {
        let length = if length > SHORT_BYTES_MAX { length } else { 0 };
        self.lengths[purpose as usize] = length;
        if length == 0 {
            self.claims[purpose as usize] = None;
        } else if self.exclusive.is_none() {
            self.try_claim(purpose, length);
        }
        // A slow reader should not keep the exclusive lane for an answer that fits another one.
        let [request_bytes, answer_bytes] = self.lengths;
        if self.exclusive.is_some()
            && request_bytes == 0
            && (answer_bytes == 0 || self.try_claim(Purpose::Answer, answer_bytes))
        {
            self.exclusive = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use proptest::prelude::*;
    use tokio::task::{JoinSet, yield_now};
    use tokio::time::{Instant, timeout};

    use super::Purpose::{Answer, Request};
    use super::*;

    const MIB: usize = 1 << 20;
    const HOUR: Duration = Duration::from_secs(3600);

    /// Each long lane has 8 MiB.
    fn budget() -> Arc<Budget> {
        Arc::new(Budget::new(64 << 20))
    }

    fn empty(budget: &Arc<Budget>) -> Reservation {
        Reservation::new(Arc::clone(budget), None)
    }

    /// Makes reservations with `new` until one would have to wait.
    fn take_all(
        new: impl Fn() -> Reservation,
        purpose: Purpose,
        length: usize,
    ) -> Vec<Reservation> {
        let covered = |mut it: Reservation| it.try_cover(purpose, length).then_some(it);
        std::iter::repeat_with(new).map_while(covered).collect()
    }

    async fn cover(reservation: &mut Reservation, purpose: Purpose, length: usize) {
        if !reservation.try_cover(purpose, length) {
            let grant = reservation.wait(purpose, length).await;
            reservation.accept(grant);
        }
    }

    #[test]
    fn long_answers_leave_the_memory_of_requests_and_of_shorter_answers() {
        let budget = budget();
        let long = take_all(|| empty(&budget), Answer, MIB);
        assert_eq!(long.len(), 8);
        assert_eq!(take_all(|| empty(&budget), Answer, 100 << 10).len(), 20);
        assert_eq!(take_all(|| empty(&budget), Request, MIB).len(), 2);
        let _medium = take_all(|| empty(&budget), Answer, SHORT_BYTES_MAX + 1);
        assert!(empty(&budget).try_cover(Answer, SHORT_BYTES_MAX));
    }

    #[test]
    #[cfg(feature = "gateway")]
    fn the_calls_of_one_connection_hold_one_long_value() {
        let budget = budget();
        let share = budget.new_share();
        let calls = take_all(
            || Reservation::new(Arc::clone(&budget), Some(Arc::clone(&share))),
            Answer,
            MIB,
        );
        assert_eq!(calls.len(), 1);
        assert_eq!(take_all(|| empty(&budget), Answer, MIB).len(), 7);
    }

    #[tokio::test(start_paused = true)]
    async fn a_later_reservation_does_not_overtake_one_that_waits() {
        let budget = budget();
        let mut held = take_all(|| empty(&budget), Answer, MIB);
        let mut earlier = pin!(empty(&budget).wait(Answer, 2 * MIB));
        assert!(timeout(HOUR, &mut earlier).await.is_err());
        held.pop();
        assert!(!empty(&budget).try_cover(Answer, MIB));
        held.pop();
        assert!(timeout(HOUR, earlier).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_has_shrunk_leaves_the_exclusive_lane() {
        let budget = budget();
        let mut batch = empty(&budget);
        cover(&mut batch, Answer, 6 * MIB).await;
        let mut other = pin!(empty(&budget).wait(Request, 6 * MIB));
        assert!(timeout(HOUR, &mut other).await.is_err());
        batch.shrink(Answer, MIB);
        assert!(timeout(HOUR, other).await.is_ok());
        assert_eq!(take_all(|| empty(&budget), Answer, MIB).len(), 7);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_peer_keeps_its_reservation_for_20_s_and_then_until_another_one_waits() {
        let budget = budget();
        let _held = take_all(|| empty(&budget), Answer, MIB);
        assert!(timeout(HOUR, budget.stall_limit(true)).await.is_err());
        let mut waiter = pin!(empty(&budget).wait(Answer, MIB));
        assert!(timeout(HOUR, &mut waiter).await.is_err());
        assert!(timeout(HOUR, budget.stall_limit(false)).await.is_err());
        let began = Instant::now();
        budget.stall_limit(true).await;
        assert_eq!(began.elapsed().as_secs(), 20);
    }

    proptest! {
        /// Each task grows its request, and then its answer, while the others hold their memory.
        #[test]
        fn growing_reservations_never_deadlock_nor_exceed_their_lanes(
            tasks in prop::collection::vec(prop::collection::vec(14..24_u32, 8), 1..40),
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            let budget = budget();
            let all_end = async {
                let mut running = JoinSet::new();
                for exponents in tasks {
                    let mut reservation = empty(&budget);
                    running.spawn(async move {
                        for (step, exponent) in exponents.into_iter().enumerate() {
                            let purpose = if step < 4 { Request } else { Answer };
                            cover(&mut reservation, purpose, 1 << exponent).await;
                            assert!(reservation.length_max(purpose) >= 1 << exponent);
                            assert!(reservation.exclusive.is_some() || reservation.bytes() <= 8 * MIB);
                            yield_now().await;
                        }
                    });
                }
                timeout(HOUR, running.join_all()).await.is_ok()
            };
            prop_assert!(runtime.unwrap().block_on(all_end));
            prop_assert_eq!(take_all(|| empty(&budget), Answer, MIB).len(), 8);
        }
    }
}
