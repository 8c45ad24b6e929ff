//! Gathers single operations into batches: plain values and wakers, without a runtime or a socket.
//!
//! ```text
//!  get, put, ... --> OperationQueue: the open batch --- BatchSender::next ---> the batch that is sent now
//!                          |                                                        |
//!  PendingOperation <------+--------------------- SharedAnswers <--------- AnswerPromise::end
//! ```
//!
//! 1. An operation that finds the queue idle leaves at once, in a batch of its own. Others join the open batch.
//! 2. A queue has one [`BatchSender`] at most. It takes the open batch when it is ready to send it, not earlier.
//! 3. Each batch that a sender takes ends: with its answers, or without any if the sender is dropped.

use crate::api::answers::Answers;
use crate::api::batch::{Batch, BatchError};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll, Waker};

/// Number of operations that a batch wakes when its answers have come: one for each of two cores.
const WOKEN_AT_ONCE: usize = 2;

/// Operations that travel together.
#[derive(Debug, Default)]
pub(crate) struct OperationQueue {
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    open: Batch,
    /// The future answers to the open batch.
    answers: Arc<SharedAnswers>,
    has_sender: bool,
    /// Whether an operation is under way that left at once.
    has_lone: bool,
}

/// How an operation leaves.
#[derive(Debug)]
pub(crate) enum Admission {
    /// At once: the caller executes this batch.
    Alone(Batch, LoneOperation),
    /// With the open batch. The caller runs the sender, if there is one.
    Queued(PendingOperation, Option<BatchSender>),
}

impl OperationQueue {
    /// Adds the operation that `push` puts into a batch.
    ///
    /// # Errors
    /// As `push`. The queue is then unchanged.
    pub(crate) fn admit(
        self: &Arc<Self>,
        push: impl FnOnce(&mut Batch) -> Result<(), BatchError>,
    ) -> Result<Admission, BatchError> {
        let mut state = self.state();
        if !state.has_sender && !state.has_lone {
            state.has_lone = true;
            drop(state);
            let (mut batch, lone) = (Batch::new(), LoneOperation(Arc::clone(self)));
            push(&mut batch)?;
            return Ok(Admission::Alone(batch, lone));
        }
        push(&mut state.open)?;
        let pending = PendingOperation {
            answers: Arc::clone(&state.answers),
            index: state.open.len() - 1,
        };
        let is_first = !std::mem::replace(&mut state.has_sender, true);
        drop(state);
        let sender = is_first.then(|| BatchSender {
            queue: Arc::clone(self),
            is_released: false,
        });
        Ok(Admission::Queued(pending, sender))
    }

    fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state
            .lock()
            .expect("nothing panics while it holds the lock")
    }
}

impl QueueState {
    /// Takes the open batch. The next one has the same capacity.
    fn take(&mut self) -> (Batch, Arc<SharedAnswers>) {
        let next = self.open.empty_of_same_size();
        let batch = std::mem::replace(&mut self.open, next);
        (batch, std::mem::take(&mut self.answers))
    }
}

/// An operation that left at once. Until it is dropped, other operations join the open batch.
#[derive(Debug)]
pub(crate) struct LoneOperation(Arc<OperationQueue>);

impl Drop for LoneOperation {
    fn drop(&mut self) {
        self.0.state().has_lone = false;
    }
}

/// The right to take a queue's batches. If it is dropped early, for example with its runtime, the open batch ends without
/// answers.
#[derive(Debug)]
pub(crate) struct BatchSender {
    queue: Arc<OperationQueue>,
    /// Set when the queue became idle. It then has another sender, or none.
    is_released: bool,
}

impl BatchSender {
    /// The open batch, if it has operations. Otherwise the queue becomes idle, and this sender's work is done.
    pub(crate) fn next(&mut self) -> Option<(Batch, AnswerPromise)> {
        if self.is_released {
            return None;
        }
        let mut state = self.queue.state();
        if state.open.is_empty() {
            state.has_sender = false;
            self.is_released = true;
            return None;
        }
        let (batch, answers) = state.take();
        Some((batch, AnswerPromise(answers)))
    }
}

impl Drop for BatchSender {
    fn drop(&mut self) {
        while let Some((_, answers)) = self.next() {
            drop(answers);
        }
    }
}

/// The duty to end a batch.
#[derive(Debug)]
pub(crate) struct AnswerPromise(Arc<SharedAnswers>);

impl AnswerPromise {
    /// Publishes the answers and wakes a few operations. Each of them wakes another one when it is over. So the runtime's queues
    /// stay short, which is faster. But a woken task may be busy with other work: drop the guard soon, which wakes all others.
    pub(crate) fn end(self, answers: Answers) -> WakeAllGuard {
        self.0.end(Some(answers));
        (0..WOKEN_AT_ONCE).for_each(|_| self.0.wake_next());
        WakeAllGuard(Arc::clone(&self.0))
    }
}

impl Drop for AnswerPromise {
    fn drop(&mut self) {
        if self.0.end(None) {
            self.0.wake_all();
        }
    }
}

/// Wakes all operations of a batch that has ended, when it is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct WakeAllGuard(Arc<SharedAnswers>);

impl Drop for WakeAllGuard {
    fn drop(&mut self) {
        self.0.wake_all();
    }
}

/// The answers to a batch, for all its operations.
#[derive(Debug, Default)]
struct SharedAnswers {
    /// `None` inside if the batch has ended without answers.
    answers: OnceLock<Option<Answers>>,
    wakers: Mutex<Wakers>,
}

#[derive(Debug, Default)]
struct Wakers {
    /// One for each operation that waits, by its index in the batch.
    waiting: Vec<Option<Waker>>,
    /// All operations before this one have been woken.
    next: usize,
}

impl SharedAnswers {
    /// Only the first call has an effect, and returns `true`.
    fn end(&self, answers: Option<Answers>) -> bool {
        self.answers.set(answers).is_ok()
    }

    fn has_ended(&self) -> bool {
        self.answers.get().is_some()
    }

    fn wake_next(&self) {
        let waker = self.wakers().take_next();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn wake_all(&self) {
        let wakers = std::mem::take(&mut self.wakers().waiting);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// No waker is cloned, dropped or used under the lock: that may run a task's code, which may come back here.
    fn wakers(&self) -> MutexGuard<'_, Wakers> {
        self.wakers
            .lock()
            .expect("nothing panics while it holds the lock")
    }
}

impl Wakers {
    fn take_next(&mut self) -> Option<Waker> {
        loop {
            let waker = self.waiting.get_mut(self.next)?.take();
            self.next += 1;
            if waker.is_some() {
                return waker;
            }
        }
    }

    /// Returns the operation's earlier waker.
    fn set(&mut self, index: usize, waker: Waker) -> Option<Waker> {
        if self.waiting.len() <= index {
            self.waiting.resize(index + 1, None);
        }
        self.waiting[index].replace(waker)
    }
}

/// An operation of a batch, which completes with the batch. Dropping it does not take the operation back.
#[derive(Debug)]
pub(crate) struct PendingOperation {
    answers: Arc<SharedAnswers>,
    index: usize,
}

impl PendingOperation {
    /// The answers to the batch, if it has any, and the operation's index in it. Call it after the future is complete.
    pub(crate) fn answers(&self) -> (Option<&Answers>, usize) {
        let answers = self.answers.answers.get().and_then(Option::as_ref);
        (answers, self.index)
    }
}

impl Future for PendingOperation {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.answers.has_ended() {
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        let mut wakers = self.answers.wakers();
        // The answers may have come before the lock was taken. Later ones find the waker.
        if self.answers.has_ended() {
            return Poll::Ready(());
        }
        let earlier = wakers.set(self.index, waker);
        drop(wakers);
        drop(earlier);
        Poll::Pending
    }
}

impl Drop for PendingOperation {
    /// Wakes another operation. This one may have been woken for that, whether it was polled since or not.
    fn drop(&mut self) {
        let mut wakers = self.answers.wakers();
        let own = wakers.waiting.get_mut(self.index).and_then(Option::take);
        let next = match self.answers.has_ended() {
            true => wakers.take_next(),
            false => None,
        };
        drop(wakers);
        drop(own);
        if let Some(next) = next {
            next.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::answers::{Outcome, RequestOutcomes};
    use batchkv_protocol::Answer;
    use proptest::prelude::*;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    use std::task::Wake;

    /// A task with one operation. It polls the operation only if it was woken.
    struct TestTask {
        pending: Pin<Box<PendingOperation>>,
        number: u64,
        woken: Arc<WakeFlag>,
    }

    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }

    impl TestTask {
        fn new(pending: PendingOperation, number: u64) -> Self {
            Self {
                pending: Box::pin(pending),
                number,
                woken: Arc::new(WakeFlag(AtomicBool::new(true))),
            }
        }

        /// Whether the operation is over. It then has its own answer.
        fn is_over(&mut self) -> bool {
            if !self.woken.0.swap(false, Relaxed) {
                return false;
            }
            let waker = Waker::from(Arc::clone(&self.woken));
            let polled = self.pending.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready() {
                let (answers, index) = self.pending.answers();
                let expected = Outcome::StoredAs {
                    version: self.number,
                };
                assert_eq!(
                    answers.and_then(|answers| answers.get(index)),
                    Some(expected)
                );
            }
            polled.is_ready()
        }
    }

    fn admit(queue: &Arc<OperationQueue>, number: u64) -> Admission {
        let key = number.to_le_bytes();
        queue.admit(|batch| batch.get(&key).map(drop)).unwrap()
    }

    fn number_of(batch: &Batch, index: usize) -> u64 {
        let key = batch.operation(index).key().bytes();
        u64::from_le_bytes(key.try_into().unwrap())
    }

    /// Answers each operation with its number.
    fn answers(batch: &Batch) -> Answers {
        let mut outcomes = RequestOutcomes::with_operations(batch.len());
        for index in 0..batch.len() {
            let version = number_of(batch, index);
            outcomes.take(index, Answer::StoredAs { version });
        }
        let mut answers = Answers::with_operations(batch.len());
        answers.add(0..batch.len() as u32, outcomes);
        answers
    }

    /// A queue that is not idle.
    fn busy_queue() -> (Arc<OperationQueue>, LoneOperation) {
        let queue = Arc::<OperationQueue>::default();
        match admit(&queue, 0) {
            Admission::Alone(batch, lone) => {
                assert_eq!((batch.len(), number_of(&batch, 0)), (1, 0));
                (queue, lone)
            }
            Admission::Queued(..) => panic!("an idle queue lets an operation leave"),
        }
    }

    fn queued(queue: &Arc<OperationQueue>, number: u64) -> (TestTask, Option<BatchSender>) {
        match admit(queue, number) {
            Admission::Queued(pending, sender) => (TestTask::new(pending, number), sender),
            Admission::Alone(..) => panic!("the queue is not idle"),
        }
    }

    #[test]
    fn operations_leave_in_order_and_an_idle_queue_lets_them_leave_alone() {
        let (queue, lone) = busy_queue();
        let (mut first, sender) = queued(&queue, 1);
        let mut sender = sender.unwrap();
        let (mut second, none) = queued(&queue, 2);
        assert!(none.is_none());
        let (batch, promise) = sender.next().unwrap();
        // The third operation comes too late for this batch.
        let (third, none) = queued(&queue, 3);
        assert!(none.is_none());
        assert_eq!(
            (batch.len(), number_of(&batch, 0), number_of(&batch, 1)),
            (2, 1, 2)
        );
        assert!(!first.is_over() && !second.is_over());
        let _rest = promise.end(answers(&batch));
        assert!(first.is_over() && second.is_over());
        let (batch, _) = sender.next().unwrap();
        assert_eq!((batch.len(), number_of(&batch, 0)), (1, 3));
        drop(third);
        assert!(sender.next().is_none());
        drop(lone);
        assert!(matches!(admit(&queue, 4), Admission::Alone(..)));
    }

    #[test]
    fn an_invalid_operation_changes_nothing() {
        let queue = Arc::<OperationQueue>::default();
        let refused = queue.admit(|batch| batch.get(b"").map(drop));
        assert_eq!(refused.unwrap_err(), BatchError::Key { bytes: 0 });
        assert!(matches!(admit(&queue, 1), Admission::Alone(..)));
    }

    #[test]
    fn a_dropped_sender_ends_all_operations_without_answers() {
        let (queue, _lone) = busy_queue();
        let (taken, sender) = queued(&queue, 1);
        let mut sender = sender.unwrap();
        let batch = sender.next().unwrap();
        let (open, _) = queued(&queue, 2);
        let mut both = [taken, open];
        let waker = both
            .each_ref()
            .map(|asking| Waker::from(asking.woken.clone()));
        for (asking, waker) in both.iter_mut().zip(&waker) {
            let polled = asking
                .pending
                .as_mut()
                .poll(&mut Context::from_waker(waker));
            assert!(polled.is_pending());
            asking.woken.0.store(false, Relaxed);
        }
        drop((batch, sender));
        for asking in &mut both {
            assert!(asking.woken.0.load(Relaxed));
            let polled = asking
                .pending
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()));
            assert!(polled.is_ready() && asking.pending.answers().0.is_none());
        }
        // The next operation brings a new sender.
        assert!(queued(&queue, 3).1.is_some());
    }

    proptest! {
        /// Tasks ask, give up, and poll when they are woken, in any order. All that do not give up get their answers, though
        /// each batch wakes only a few operations itself.
        #[test]
        fn nobody_waits_for_a_dropped_operation(
            steps in prop::collection::vec((0..8_u8, any::<prop::sample::Index>()), 0..300),
        ) {
            let (queue, _lone) = busy_queue();
            let (mut asking, mut sender, mut under_way) = (Vec::<TestTask>::new(), None, None);
            let mut rests = Vec::new();
            for (number, (step, index)) in (1..).zip(steps) {
                match step {
                    0..4 => {
                        let (new, first) = queued(&queue, number);
                        asking.push(new);
                        sender = sender.or(first);
                    }
                    4 if !asking.is_empty() => drop(asking.swap_remove(index.index(asking.len()))),
                    5 if !asking.is_empty() => {
                        let index = index.index(asking.len());
                        if asking[index].is_over() {
                            asking.swap_remove(index);
                        }
                    }
                    6 if under_way.is_none() => {
                        under_way = sender.as_mut().and_then(BatchSender::next);
                        sender = sender.filter(|_| under_way.is_some());
                    }
                    7 => if let Some((batch, promise)) = under_way.take() {
                        rests.push(AnswerPromise::end(promise, answers(&batch)));
                    },
                    _ => {}
                }
            }
            let last = under_way.into_iter().chain(std::iter::from_fn(|| sender.as_mut()?.next()));
            for (batch, promise) in last {
                rests.push(promise.end(answers(&batch)));
            }
            while !asking.is_empty() {
                let before = asking.len();
                asking.retain_mut(|asking| !asking.is_over());
                prop_assert!(asking.len() < before, "{before} operations wait for ever");
            }
        }
    }
}
