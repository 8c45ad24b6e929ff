//! Asynchronous work of a connection. Work that needs no waiting costs no task and no wake-up.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::replies::{Error, Replies};

/// Lets long work give way to the thread's other connections.
pub(super) struct TimeSlice(Instant);

impl TimeSlice {
    pub(super) fn new() -> Self {
        Self(Instant::now())
    }

    pub(super) async fn check(&mut self) {
        if self.0.elapsed() > Duration::from_millis(2) {
            tokio::task::yield_now().await;
            *self = Self::new();
        }
    }
}

/// Runs `work` until it waits, and spawns the rest. So it ends even if its connection stalls or closes.
pub(super) fn start(work: impl Future<Output = ()> + Send + 'static) {
    let mut work: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(work);
    if work
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
        .is_pending()
    {
        tokio::spawn(work);
    }
}

/// Replies that come later.
#[derive(Default)]
pub(super) struct Task {
    pub(super) replies: OnceLock<Vec<u8>>,
    pub(super) ended: Notify,
}

impl Task {
    pub(super) fn start(
        work: impl Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
    ) -> Arc<Self> {
        let task = Arc::new(Self::default());
        let running = Arc::clone(&task);
        start(async move {
            let replies = work
                .await
                .unwrap_or_else(|error| Replies::collect(false, |_| Err(error)));
            running.replies.get_or_init(|| replies);
            running.ended.notify_one();
        });
        task
    }
}
