//! Asynchronous work of a connection. Work that needs no waiting costs no task and no wake-up.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

use batchkv_protocol::interruptions::Interruptions;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::replies::{Error, Replies};
use crate::executor::member_api::MemberApi;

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

/// Runs `work` until it waits, and spawns the rest, so that it proceeds while its connection stalls. The handle cancels that rest.
pub(super) fn start(work: impl Future<Output = ()> + Send + 'static) -> Option<AbortHandle> {
    let mut work: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(work);
    let polled = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    polled
        .is_pending()
        .then(|| tokio::spawn(work).abort_handle())
}

/// Replies that come later.
#[derive(Default)]
pub(super) struct Task {
    pub(super) replies: OnceLock<Vec<u8>>,
    memory_request: Mutex<Option<MemoryRequest>>,
    /// Signals the replies, or a request for memory.
    pub(super) changed: Notify,
    /// Set on a member, for work that had to wait.
    withdrawal: OnceLock<Withdrawal>,
}

/// Aborts the work when its connection ends, if the member was [interrupted](batchkv_protocol::interruptions) since it began.
struct Withdrawal {
    work: AbortHandle,
    began: Instant,
    interruptions: Arc<Interruptions>,
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        if self
            .interruptions
            .may_have_delayed_write(self.began.into_std(), Instant::now().into_std())
        {
            self.work.abort();
        }
    }
}

/// The work waits for its memory until this is dropped.
struct MemoryRequest {
    bytes: usize,
    _waiter: oneshot::Sender<()>,
}

/// The work's reference to its task. It is weak, because the connection owns the task.
pub(super) struct TaskHandle(Weak<Task>);

impl Task {
    pub(super) fn start<W>(
        member: Option<&dyn MemberApi>,
        work: impl FnOnce(TaskHandle) -> W,
    ) -> Arc<Self>
    where
        W: Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
    {
        let task = Arc::new(Self::default());
        let running = Arc::downgrade(&task);
        let work = work(TaskHandle(running.clone()));
        let spawned = start(async move {
            let replies = work
                .await
                .unwrap_or_else(|error| Replies::collect(false, |_| Err(error)));
            if let Some(task) = running.upgrade() {
                task.replies.get_or_init(|| replies);
                task.changed.notify_one();
            }
        });
        if let (Some(work), Some(member)) = (spawned, member) {
            task.withdrawal.get_or_init(|| Withdrawal {
                work,
                began: Instant::now(),
                interruptions: member.interruptions(),
            });
        }
        task
    }

    pub(super) fn wanted_bytes(&self) -> Option<usize> {
        self.memory_request().as_ref().map(|request| request.bytes)
    }

    pub(super) fn grant_memory(&self) {
        *self.memory_request() = None;
    }

    fn memory_request(&self) -> MutexGuard<'_, Option<MemoryRequest>> {
        self.memory_request
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl TaskHandle {
    /// Waits until the connection has reserved `bytes`, or has closed. The job continues in both cases, so no transaction stays half done.
    pub(super) async fn wait_for_memory(&self, bytes: usize) {
        let (_waiter, granted) = oneshot::channel();
        match self.0.upgrade() {
            Some(task) => {
                *task.memory_request() = Some(MemoryRequest { bytes, _waiter });
                task.changed.notify_one();
            }
            None => return,
        }
        let _dropped = granted.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_that_waits_for_memory_goes_on_when_its_connection_closes() {
        let (end, mut ended) = oneshot::channel();
        let task = Task::start(None, |task| async move {
            task.wait_for_memory(1000).await;
            end.send(()).unwrap();
            Ok(Vec::new())
        });
        tokio::task::yield_now().await;
        assert_eq!(task.wanted_bytes(), Some(1000));
        assert!(ended.try_recv().is_err());
        drop(task);
        ended.await.unwrap();
    }
}
