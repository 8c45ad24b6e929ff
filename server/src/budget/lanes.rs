//! The lanes from which long requests and answers get their memory. Each is a fair semaphore of bytes.
//!
//! ```text
//!  medium requests -> long requests -> medium answers -> long answers -> the exclusive lane
//! ```
//!
//! 1. A [reservation](super::reservation) waits only in a lane after all those that it holds. So no two wait for each other.
//! 2. The exclusive lane has one holder, which never waits. It serves transactions and batches that exceed or outgrow the other lanes.
//! 3. A connection with concurrent requests first takes each claim from its [`Share`] of the lane.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::limits::{
    LONG_LANE_PART, MEDIUM_BYTES_MAX, MEDIUM_LANE_PART, REQUEST_COPIES, SHARE_PART,
};

/// The index of the exclusive lane.
pub(super) const EXCLUSIVE: usize = 4;

/// The use of reserved memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Request,
    Answer,
}

#[derive(Debug)]
pub(super) struct Lanes {
    lanes: [Lane; EXCLUSIVE + 1],
    /// The number of reservations that wait in any lane.
    waiting: AtomicUsize,
}

#[derive(Debug)]
struct Lane {
    permits: Arc<Semaphore>,
    claim_bytes_max: usize,
    share_bytes: usize,
}

/// One connection's part of each lane.
#[derive(Debug)]
pub(crate) struct Share([Arc<Semaphore>; EXCLUSIVE + 1]);

/// Permits of one lane, which return to it on drop.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(super) lane: usize,
    permits: OwnedSemaphorePermit,
    share_permits: Option<OwnedSemaphorePermit>,
}

/// Counts a reservation as waiting until it is dropped.
struct Waiter<'a>(&'a AtomicUsize);

impl Purpose {
    /// Its medium lane and its long one.
    pub(super) fn lanes(self) -> [usize; 2] {
        [2 * self as usize, 2 * self as usize + 1]
    }
}

impl Lanes {
    pub(super) fn new(budget_bytes: usize) -> Self {
        let lane = |bytes: usize, claim_bytes_max: usize| Lane {
            permits: Arc::new(Semaphore::new(bytes)),
            claim_bytes_max: claim_bytes_max.min(bytes),
            share_bytes: bytes.div_ceil(SHARE_PART),
        };
        let medium_bytes = budget_bytes / MEDIUM_LANE_PART;
        let long_bytes = budget_bytes / LONG_LANE_PART;
        Self {
            lanes: [
                lane(medium_bytes, REQUEST_COPIES * MEDIUM_BYTES_MAX),
                lane(long_bytes, long_bytes / 2),
                lane(medium_bytes, MEDIUM_BYTES_MAX),
                // One long value keeps a socket busy. With more, a few stalled connections would fill the lane.
                Lane {
                    share_bytes: long_bytes.div_ceil(SHARE_PART).min(VALUE_BYTES_MAX),
                    ..lane(long_bytes, long_bytes / 2)
                },
                lane(1, 1),
            ],
            waiting: AtomicUsize::new(0),
        }
    }

    #[cfg(feature = "gateway")]
    pub(super) fn new_share(&self) -> Share {
        let part = |lane: &Lane| Arc::new(Semaphore::new(lane.share_bytes));
        Share(self.lanes.each_ref().map(part))
    }

    /// The most bytes of answers that one connection should reserve for the work that it can split.
    pub(super) fn answer_share_bytes(&self) -> usize {
        self.lanes[Purpose::Answer.lanes()[1]].claim_bytes_max / 2
    }

    pub(super) fn claim_bytes_max(&self, lane: usize) -> usize {
        self.lanes[lane].claim_bytes_max
    }

    pub(super) fn have_waiters(&self) -> bool {
        self.waiting.load(Relaxed) > 0
    }

    /// `None` unless the lane has the bytes now, and no reservation waits in it.
    pub(super) fn try_claim(
        &self,
        lane: usize,
        bytes: usize,
        share: Option<&Share>,
    ) -> Option<Claim> {
        let none_of = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_many_owned(0).ok();
        let mut claim = Claim {
            lane,
            permits: none_of(&self.lanes[lane].permits)?,
            share_permits: share.and_then(|share| none_of(&share.0[lane])),
        };
        self.try_resize(&mut claim, bytes).then_some(claim)
    }

    /// Always succeeds if the claim shrinks.
    pub(super) fn try_resize(&self, claim: &mut Claim, bytes: usize) -> bool {
        let lane = &self.lanes[claim.lane];
        let share_permits = claim.share_permits.as_mut();
        bytes <= lane.claim_bytes_max
            && share_permits.is_none_or(|permits| try_resize(permits, bytes.min(lane.share_bytes)))
            && try_resize(&mut claim.permits, bytes)
    }

    /// Waits for `bytes`, or for the lane's largest claim if that is less.
    pub(super) async fn claim(&self, index: usize, bytes: usize, share: Option<&Share>) -> Claim {
        let lane = &self.lanes[index];
        let bytes = bytes.min(lane.claim_bytes_max);
        let share_permits = match share {
            Some(share) => Some(acquire(&share.0[index], bytes.min(lane.share_bytes)).await),
            None => None,
        };
        self.waiting.fetch_add(1, Relaxed);
        let _waiter = Waiter(&self.waiting);
        Claim {
            lane: index,
            permits: acquire(&lane.permits, bytes).await,
            share_permits,
        }
    }
}

impl Claim {
    pub(super) fn bytes(&self) -> usize {
        self.permits.num_permits()
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

async fn acquire(semaphore: &Arc<Semaphore>, count: usize) -> OwnedSemaphorePermit {
    let permits = Arc::clone(semaphore).acquire_many_owned(count as u32);
    permits.await.expect("the semaphore is never closed")
}

fn try_resize(permits: &mut OwnedSemaphorePermit, count: usize) -> bool {
    let held = permits.num_permits();
    if count <= held {
        drop(permits.split(held - count));
        return true;
    }
    let more = Arc::clone(permits.semaphore()).try_acquire_many_owned((count - held) as u32);
    more.map(|more| permits.merge(more)).is_ok()
}
