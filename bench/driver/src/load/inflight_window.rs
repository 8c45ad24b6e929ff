//! A task's way to one destination: its window of unanswered requests.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use crate::clock;
use crate::load::inflight_budget::InflightBudget;
use crate::load::send_spacing::SendSpacing;

/// How many of a task's requests to a destination are unanswered, and who waits for there to be fewer.
#[derive(Debug)]
pub(super) struct InflightWindow {
    /// A server's index, or in a cluster that of a partition's reads or writes.
    pub(super) destination: usize,
    /// The worker's connection that the inflight uses.
    pub(super) link: usize,
    unanswered: Cell<usize>,
    /// When a request ended last for which the task waited.
    unblocked_at: Cell<Instant>,
    /// When the first request ended since the last one was sent. A window that was full has had a free slot since then.
    freed: Cell<Option<Instant>>,
    /// Present in an open loop without `--linger`.
    spacing: Option<RefCell<SendSpacing>>,
    waiting: RefCell<Option<Waker>>,
    /// The task's share of `--in-flight`, which all its windows refund.
    budget: Option<Rc<InflightBudget>>,
}

impl InflightWindow {
    pub(super) fn new(
        destination: usize,
        link: usize,
        budget: Option<Rc<InflightBudget>>,
        spacing: Option<SendSpacing>,
    ) -> Self {
        Self {
            destination,
            link,
            unanswered: Cell::new(0),
            unblocked_at: Cell::new(clock::now()),
            freed: Cell::new(None),
            spacing: spacing.map(RefCell::new),
            waiting: RefCell::new(None),
            budget,
        }
    }

    /// Waits until fewer than `window` requests are unanswered. Only the inflight's task waits here.
    pub(super) async fn wait_for_slot(&self, window: usize) {
        poll_fn(|cx| self.poll_slot(window, cx)).await;
    }

    /// Whether fewer than `window` requests are unanswered; else the task is woken when one ends.
    pub(super) fn poll_slot(&self, window: usize, cx: &Context<'_>) -> Poll<()> {
        if self.has_slot(window) {
            return Poll::Ready(());
        }
        *self.waiting.borrow_mut() = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn has_slot(&self, window: usize) -> bool {
        self.unanswered.get() < window
    }

    /// A request is about to be submitted.
    pub(super) fn enter(&self) {
        self.unanswered.set(self.unanswered.get() + 1);
        self.freed.set(None);
        if let Some(spacing) = &self.spacing {
            spacing.borrow_mut().sent(clock::now());
        }
    }

    pub(super) fn freed(&self) -> Option<Instant> {
        self.freed.get()
    }

    /// The earliest time for a request that is not full, if requests are spaced.
    pub(super) fn next_partial(&self) -> Option<Instant> {
        self.spacing.as_ref().map(|spacing| spacing.borrow().next)
    }

    /// When the task had waited for a request's end last: since then there has been a free slot.
    pub(super) fn unblocked_at(&self) -> Instant {
        self.unblocked_at.get()
    }

    /// A request that was `queued` then has ended at `now`. Its operations were `charged` to the budget.
    pub(super) fn leave(&self, queued: Instant, now: Instant, charged: usize) {
        if let Some(budget) = &self.budget {
            budget.refund(charged);
        }
        self.unanswered.set(self.unanswered.get() - 1);
        self.freed.set(self.freed.get().or(Some(now)));
        if let Some(spacing) = &self.spacing {
            let mut spacing = spacing.borrow_mut();
            spacing.answered(now - queued);
            if self.unanswered.get() == 0 {
                spacing.idle(now);
            }
        }
        if let Some(waiting) = self.waiting.take() {
            self.unblocked_at.set(now);
            waiting.wake();
        }
    }
}
