//! A set of futures of one type that a single task awaits together.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

/// For few futures: each wake-up polls all of them.
pub struct FutureSet<F> {
    futures: Vec<Pin<Box<F>>>,
}

impl<F: Future> FutureSet<F> {
    /// Creates an empty set.
    #[expect(clippy::new_without_default, reason = "no caller needs it")]
    pub fn new() -> Self {
        let futures = Vec::new();
        Self { futures }
    }

    /// Adds a future, which only runs while [`next`](Self::next) is awaited.
    pub fn add(&mut self, future: F) {
        self.futures.push(Box::pin(future));
    }

    /// Whether all futures have completed.
    pub fn is_empty(&self) -> bool {
        self.futures.is_empty()
    }

    /// The output of the next future that completes, or `None` when the set is empty. Dropping this call loses nothing.
    pub async fn next(&mut self) -> Option<F::Output> {
        poll_fn(|cx| match self.is_empty() {
            true => Poll::Ready(None),
            false => self.poll_any(cx).map(Some),
        })
        .await
    }

    fn poll_any(&mut self, cx: &mut Context<'_>) -> Poll<F::Output> {
        for index in 0..self.futures.len() {
            if let Poll::Ready(output) = self.futures[index].as_mut().poll(cx) {
                drop(self.futures.swap_remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    }
}
