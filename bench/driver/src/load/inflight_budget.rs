//! A task's share of `--in-flight`, which counts operations from their generation to the end of their request.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// How many more operations a task may generate, for all its servers and partitions together.
#[derive(Debug)]
pub(super) struct InflightBudget {
    free: Cell<usize>,
    waiting: RefCell<Option<Waker>>,
}

impl InflightBudget {
    /// The share of task number `task`. The shares of all `tasks` add up to `operations`.
    pub(super) fn share(operations: usize, task: u32, tasks: u32) -> Self {
        let (task, tasks) = (task as usize, tasks as usize);
        Self {
            free: Cell::new(operations / tasks + usize::from(task < operations % tasks)),
            waiting: RefCell::new(None),
        }
    }

    pub(super) fn free(&self) -> usize {
        self.free.get()
    }

    /// Charges operations that were generated, at most [`free`](Self::free).
    pub(super) fn charge(&self, operations: usize) {
        self.free.set(self.free.get() - operations);
    }

    /// Refunds the operations of a request that has ended.
    pub(super) fn refund(&self, operations: usize) {
        self.free.set(self.free.get() + operations);
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
    }

    /// Waits until an operation may be generated. Only the budget's task waits here.
    pub(super) async fn available(&self) {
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
}
