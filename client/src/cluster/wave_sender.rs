//! Drives the [`Outbox`]: sends its waves, and runs its timers.

use super::execution::DuePart;
use super::outbox::{Caller, Outbox, OutboxStep, OutboxTicket};
use super::shared_group::PartSender;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

/// Sends batches in waves.
#[derive(Debug)]
pub(super) struct WaveSender {
    sender: Arc<PartSender>,
    outbox: Mutex<Outbox<DuePart>>,
    /// Runs the timers and the sender's tasks, also if a batch is dropped outside of a runtime.
    runtime: Handle,
}

/// Counts a batch's caller in its wave, until it is dropped.
pub(super) struct WavePlace<'a> {
    waves: &'a Arc<WaveSender>,
    ticket: OutboxTicket,
}

impl WaveSender {
    pub(super) fn new(sender: Arc<PartSender>, partitions: u32) -> Arc<Self> {
        let outbox = Outbox::new(Instant::now(), partitions, sender.options.deadline);
        Arc::new(Self {
            sender,
            outbox: Mutex::new(outbox),
            runtime: Handle::current(),
        })
    }

    /// Sends the parts of a batch that has this many `bytes` with the next wave.
    pub(super) fn join(
        self: &Arc<Self>,
        caller: Caller,
        parts: impl Iterator<Item = DuePart>,
        bytes: usize,
    ) -> WavePlace<'_> {
        let (ticket, step) = self.outbox().add(Instant::now(), caller, parts, bytes);
        self.take_step(step);
        WavePlace {
            waves: self,
            ticket,
        }
    }

    /// So many callers have the answers to their single gets.
    pub(super) fn count_gets(&self, gets: usize) {
        self.outbox().count_gets(gets);
    }

    /// Sends the waiting parts now.
    pub(super) fn flush(&self) {
        let parts = self.outbox().take(Instant::now());
        self.sender.send(parts);
    }

    fn take_step(self: &Arc<Self>, step: OutboxStep<DuePart>) {
        match step {
            OutboxStep::Send(parts) => {
                let _runtime = self.runtime.enter();
                self.sender.send(parts);
            }
            OutboxStep::CheckAt(time) => self.check_after(async move { sleep_until(time).await }),
            OutboxStep::CheckSoon => self.check_after(async {}),
            OutboxStep::Nothing => {}
        }
    }

    /// The task keeps the sender alive, because the wave leaves also if its batches and their client are dropped.
    fn check_after(self: &Arc<Self>, wait: impl Future<Output = ()> + Send + 'static) {
        let waves = Arc::clone(self);
        self.runtime.spawn(async move {
            wait.await;
            let step = waves.outbox().check(Instant::now());
            waves.take_step(step);
        });
    }

    /// Nothing is sent under this lock, because a group may end at once. The clock is read under it.
    fn outbox(&self) -> MutexGuard<'_, Outbox<DuePart>> {
        self.outbox
            .lock()
            .expect("nothing panics while it holds the lock")
    }
}

impl Drop for WavePlace<'_> {
    fn drop(&mut self) {
        let step = self.waves.outbox().end(Instant::now(), &self.ticket);
        self.waves.take_step(step);
    }
}
