//! A task's share of `--in-flight`, which counts operations from their generation to the end of their request.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Instant;

use batchkv_client::cluster::waves::{Wave, Waves};

/// How many more operations a task may generate, for all its servers and partitions together.
#[derive(Debug)]
pub(crate) struct InflightBudget {
    free: Cell<usize>,
    waiting: RefCell<Option<Waker>>,
    /// Present if the task sends in waves. Each operation counts as a caller.
    waves: Option<RefCell<Waves>>,
}

/// A request's part of the budget.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Charge {
    /// A read-modify-write is one.
    operations: usize,
    wave: Option<Wave>,
}

impl InflightBudget {
    /// The share of task number `task`. The shares of all `tasks` add up to `operations`.
    pub(crate) fn share(operations: usize, task: u32, tasks: u32) -> Self {
        let (task, tasks) = (task as usize, tasks as usize);
        Self {
            free: Cell::new(operations / tasks + usize::from(task < operations % tasks)),
            waiting: RefCell::new(None),
            waves: None,
        }
    }

    /// Makes the operations of an incomplete request wait for a wave.
    pub(crate) fn in_waves(self) -> Self {
        let waves = Waves::new(Instant::now().into());
        Self {
            waves: Some(RefCell::new(waves)),
            ..self
        }
    }

    /// When the `gathered` operations leave, of which the first was generated at `since`. Without waves that is `now`.
    pub(crate) fn departure(&self, now: Instant, gathered: usize, since: Instant) -> Instant {
        let Some(waves) = &self.waves else {
            return now;
        };
        let departure = waves.borrow().departure(now.into(), gathered, since.into());
        departure.into()
    }

    /// A request with this many operations leaves. Requests with the same `now` are one wave.
    pub(crate) fn leave(&self, now: Instant, operations: usize) -> Charge {
        let waves = self.waves.as_ref();
        Charge {
            operations,
            wave: waves.map(|waves| waves.borrow_mut().leave(now.into(), operations)),
        }
    }

    pub(crate) fn free(&self) -> usize {
        self.free.get()
    }

    /// Charges operations that were generated, at most [`free`](Self::free).
    pub(crate) fn charge(&self, operations: usize) {
        self.free.set(self.free.get() - operations);
    }

    /// Refunds the operations of a request that has ended.
    pub(crate) fn refund(&self, now: Instant, charge: Charge) {
        let Charge { operations, wave } = charge;
        self.free.set(self.free.get() + operations);
        if let (Some(waves), Some(wave)) = (&self.waves, wave) {
            waves.borrow_mut().answer(now.into(), wave, operations);
        }
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
    }

    /// Waits until an operation may be generated. Only the budget's task waits here.
    pub(crate) async fn available(&self) {
        poll_fn(|cx| {
            if self.free() > 0 {
                return Poll::Ready(());
            }
            *self.waiting.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_are_even_and_add_up() {
        let shares = [0, 1, 2, 3].map(|task| InflightBudget::share(10, task, 4).free());
        assert_eq!(shares, [3, 3, 2, 2]);
    }

    #[test]
    fn refunded_operations_wait_for_most_of_their_wave() {
        let now = Instant::now();
        let departures = |budget: InflightBudget| {
            budget.charge(64);
            let charges = [32, 24, 8].map(|operations| budget.leave(now, operations));
            charges.map(|charge| {
                budget.refund(now, charge);
                budget.departure(now, budget.free(), now) == now
            })
        };
        let budget = || InflightBudget::share(64, 0, 1);
        assert_eq!(departures(budget()), [true; 3]);
        assert_eq!(departures(budget().in_waves()), [false, true, true]);
    }
}
