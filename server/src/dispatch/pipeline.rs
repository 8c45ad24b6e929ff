//! The operations of one connection, which are answered in their order.
//!
//! A leader refuses an operation whose value exceeds the connection's [allowance](super::value_allowance), and all later ones on its key.
//! The pipeline resends these when their turn comes. The first one goes alone, to find out how long the values are.

use std::sync::{Arc, Mutex, PoisonError};

use batchkv_client::{Answers, Batch};
use batchkv_protocol::record::{Change, Update};
use batchkv_protocol::{Answer, AnswerSink, Counters, Refusal};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};
use tokio::sync::Notify;

use super::Dispatcher;
use super::plan::{self, MissingAnswer, Source};
use super::queue::Queue;
use super::value_allowance::{LONGEST_BYTES, ValueAllowance};
use crate::budget::answer_limit::AnswerLimit;
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::dispatch::batch_executor::{BatchExecutor, UngroupedChunk};
use crate::executor::confirmed_replicas::ConfirmedReplicas;

/// A member takes no further chunk into a batch with this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// A batch on its way to the leaders has this many copies. Only those of long ones count: short requests cannot wait for memory.
const FORWARDED_COPIES: usize = 2;
const LONG_BATCH_BYTES: usize = 64 << 10;
/// The most bytes that a protocol adds to a value. The reservation of a held value must cover the whole reply.
const REPLY_OVERHEAD_BYTES_MAX: usize = 1 << 10;

/// Why [`Pipeline::drain`] has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Drained {
    /// All submitted operations are answered.
    All,
    /// The receiver has no space for the next answer.
    Full,
    /// Call again when the pipeline is [ready](Pipeline::ready).
    Waiting,
}

/// Takes operations, and passes their answers on in the same order, each with the position that its caller gave it.
///
/// The caller submits what it has, and then drains. It sends the answers only as [`Executor::commit_wait`] allows.
pub(crate) struct Pipeline<X: ?Sized> {
    dispatcher: Arc<Dispatcher<X>>,
    counters: Counters,
    queue: Queue,
    awaited: Option<AwaitedResponse>,
    allowance: ValueAllowance,
    /// The caller's memory for the values that the pipeline awaits and holds.
    pub(crate) limit: AnswerLimit,
    inbox: Arc<Inbox>,
}

/// The memory of a batch that is on its way to the leaders.
#[derive(Clone, Copy)]
struct AwaitedResponse {
    copied_bytes: usize,
    /// The most bytes of values that it may bring.
    value_bytes: usize,
}

#[derive(Default)]
struct Inbox {
    response: Mutex<Option<Response>>,
    notify: Notify,
}

struct Response {
    answers: Answers,
    /// `None` for operations that were fetched or resent.
    replicas: Option<ConfirmedReplicas>,
}

/// Executes a chunk with the executor `X`, and passes the answers to `A`.
type Apply<X, A> = fn(&X, UngroupedChunk<'_>, &mut A) -> usize;

impl<X: BatchExecutor + ?Sized> Pipeline<X> {
    /// An empty pipeline.
    #[must_use]
    pub(crate) fn new(dispatcher: Arc<Dispatcher<X>>) -> Self {
        Self {
            allowance: ValueAllowance::new(&dispatcher.budget),
            dispatcher,
            counters: Counters::default(),
            queue: Queue::default(),
            awaited: None,
            limit: AnswerLimit::NONE,
            inbox: Arc::default(),
        }
    }

    /// Takes operations from the start of one chunk, and returns their number. It may answer them at once. If it leaves some, the
    /// caller drains the pipeline and frees space in `answers`. Keys and values must keep the limits.
    #[inline]
    pub(crate) fn submit<A>(
        &mut self,
        apply: Apply<X, A>,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
    ) -> usize {
        if self.dispatcher.forwarder.is_none() {
            let chunk = UngroupedChunk {
                operations: chunk,
                replicas: None,
                counters: &mut self.counters,
            };
            return apply(&self.dispatcher.executor, chunk, answers);
        }
        let queue = &mut self.queue;
        if !queue.sources.is_empty() || queue.bytes() >= BATCH_BYTES {
            return 0;
        }
        for placed in chunk {
            plan::forward(&mut queue.batch, &placed.operation);
            queue.places.push((placed.position, placed.partition));
        }
        chunk.len()
    }

    /// Whether all submitted operations are answered.
    #[inline]
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.places.is_empty()
    }

    /// Starts the submitted operations, and passes on the answers that have come.
    pub(crate) fn drain<A: AnswerSink>(&mut self, apply: Apply<X, A>, answers: &mut A) -> Drained {
        while !self.is_empty() {
            if self.awaited.is_some() && !self.receive() {
                return Drained::Waiting;
            }
            let queue = &mut self.queue;
            let Some(&(position, _)) = queue.places.get(queue.next) else {
                // A quiet connection holds no memory.
                *queue = Queue::default();
                self.allowance.shrink(0);
                break;
            };
            if queue.next == queue.sources.len() {
                self.start();
                continue;
            }
            let goes_on = match queue.leaders_answer(queue.next) {
                None => self.read(apply, answers),
                Some(Ok(Answer::Refused(Refusal::TooMuchReturned))) => self.resend(),
                Some(answer) => {
                    let is_hit = matches!(answer, Ok(Answer::Value(_)));
                    let fits = match answer {
                        Ok(answer) => answers.answer(position, answer),
                        Err(MissingAnswer {
                            may_be_applied,
                            cause,
                        }) => answers.unanswered(position, may_be_applied, cause),
                    };
                    if fits && queue.is_next_derived() {
                        self.counters.gets += 1;
                        self.counters.hits += u64::from(is_hit);
                    }
                    queue.next += usize::from(fits);
                    fits
                }
            };
            if !goes_on {
                return Drained::Full;
            }
        }
        Drained::All
    }

    /// Ready when [`drain`](Self::drain) may have more to do.
    pub(crate) fn ready(&self) -> impl Future<Output = ()> + use<X> {
        let inbox = Arc::clone(&self.inbox);
        async move { inbox.notify.notified().await }
    }

    /// The operations that this server has answered itself. Leaders count the others.
    #[must_use]
    pub(crate) fn counters(&self) -> Counters {
        self.counters
    }

    /// The memory of unanswered operations, as far as the pipeline has not charged it itself.
    #[must_use]
    pub(crate) fn held_bytes(&self) -> usize {
        let copied_bytes = self.awaited.map_or(0, |awaited| awaited.copied_bytes);
        self.queue.bytes() + copied_bytes + self.uncharged_value_bytes()
    }

    /// The part of [`limit`](Self::limit) that the pipeline needs until it is drained.
    #[must_use]
    pub(crate) fn held_answer_bytes(&self) -> usize {
        match self.uncharged_value_bytes() {
            bytes @ ..=SHORT_BYTES_MAX => bytes,
            bytes => bytes + REPLY_OVERHEAD_BYTES_MAX,
        }
    }

    fn uncharged_value_bytes(&self) -> usize {
        let awaited_bytes = self.awaited.map_or(0, |awaited| awaited.value_bytes);
        (self.queue.value_bytes() + awaited_bytes).saturating_sub(self.allowance.charged_bytes())
    }

    fn free_bytes(&self) -> usize {
        self.limit
            .bytes_max
            .saturating_sub(self.uncharged_value_bytes())
    }

    fn has_return_limits(&self) -> bool {
        let member = self.dispatcher.member();
        member.is_some_and(|it| it.has_return_limits())
    }

    /// How many operations of the next batch may return values. A leader of 0.1.3 knows no limits, and executes the operations after
    /// one that it refuses. So beside such members, a batch ends with its first value.
    fn values_max(&self) -> usize {
        if self.has_return_limits() {
            self.allowance.values_max(self.free_bytes())
        } else {
            1
        }
    }

    /// Plans the next operations, forwards their writes, and confirms the replicas for their reads.
    fn start(&mut self) {
        self.queue.forget_answers();
        self.allowance.shrink(0);
        let values_max = self.values_max();
        let queue = &mut self.queue;
        let (values, batch) = plan::plan(&queue.batch, &mut queue.sources, values_max);
        queue.has_one_value = values == 1;
        let mut are_read = vec![false; self.dispatcher.partitioning.partitions() as usize];
        for (source, (_, partition)) in queue.sources.iter().zip(&queue.places).skip(queue.next) {
            are_read[*partition as usize] |= *source == Source::Replica;
        }
        let partitions = (0..)
            .zip(are_read)
            .filter_map(|(partition, is_read)| is_read.then_some(partition));
        self.report_uses();
        self.send(batch, values, Some(partitions.collect()));
    }

    /// Leaders evict, so they must learn of the reads at this member's replicas. They get a read without a value for each key that
    /// is not known to be hot.
    fn report_uses(&self) -> Option<()> {
        let (queue, dispatcher) = (&self.queue, &self.dispatcher);
        let (evictor, mut uses) = (dispatcher.executor.evictor()?, Batch::new());
        for at in
            (queue.next..queue.sources.len()).filter(|at| queue.sources[*at] == Source::Replica)
        {
            let key = queue.batch.operation(at).key();
            if evictor.count_use(key) {
                uses.update(&key, Update::new(Change::Keep)).ok()?;
            }
        }
        dispatcher.forwarder.as_ref()?.send_hints(uses);
        Some(())
    }

    /// Reads a chunk from the replicas, or fetches what they cannot answer. Returns `false` if `answers` is full.
    fn read<A>(&mut self, apply: Apply<X, A>, answers: &mut A) -> bool {
        let Queue {
            batch,
            places,
            sources,
            next,
            replicas,
            ..
        } = &mut self.queue;
        let placed = (*next..sources.len())
            .take(CHUNK_OPERATIONS)
            .map_while(|at| {
                let (position, partition) = places[at];
                let partition = replicas
                    .slot(partition)
                    .filter(|_| sources[at] == Source::Replica)?;
                Some(ChunkOperation {
                    position,
                    partition,
                    operation: batch.operation(at),
                })
            });
        let mut chunk = Vec::with_capacity(CHUNK_OPERATIONS.min(sources.len() - *next));
        chunk.extend(placed);
        if chunk.is_empty() {
            self.fetch();
            return true;
        }
        let reads = UngroupedChunk {
            operations: &chunk,
            replicas: Some(replicas),
            counters: &mut self.counters,
        };
        let read = apply(&self.dispatcher.executor, reads, answers);
        *next += read;
        read == chunk.len() || replicas.slot(places[*next].1).is_none()
    }

    /// Asks the leaders for the next reads that no replica here can answer.
    fn fetch(&mut self) {
        let values_max = self.values_max();
        let (values, batch) = self
            .queue
            .take_later_round(values_max, Queue::lacks_replica);
        self.send(batch, values, None);
    }

    /// Resends the next refused operations. Returns `false` if the first one waits for the memory of a long value.
    #[cold]
    fn resend(&mut self) -> bool {
        let is_long = self.queue.is_next_long();
        if is_long
            && !self
                .limit
                .allows(self.uncharged_value_bytes() + LONGEST_BYTES)
        {
            return false;
        }
        let values_max = if self.queue.knows_lengths() && !is_long {
            self.values_max()
        } else {
            1
        };
        let (values, batch) = self.queue.take_later_round(values_max, Queue::is_refused);
        self.send(batch, values, None);
        true
    }

    /// Sends a batch in which `values` operations return values, and confirms the replicas of `partitions`.
    fn send(&mut self, batch: Batch, values: usize, partitions: Option<Vec<u32>>) {
        self.allowance.shrink(self.queue.value_bytes());
        let limit = (values > 0).then(|| self.allowance.take(values, self.free_bytes()));
        let is_long = batch.bytes() >= LONG_BATCH_BYTES;
        self.awaited = Some(AwaitedResponse {
            copied_bytes: usize::from(is_long) * FORWARDED_COPIES * batch.bytes(),
            value_bytes: values * limit.unwrap_or(0),
        });
        let dispatcher = Arc::clone(&self.dispatcher);
        let limit = limit.filter(|_| self.has_return_limits());
        let inbox = Arc::downgrade(&self.inbox);
        // The forwarder sends the batch only while the inbox exists. A cancelled HTTP or gRPC call drops its inbox,
        // so clients that give up and retry cannot pile up forwarded batches.
        let caller = dispatcher
            .forwarder()
            .caller(&self.inbox, limit.map(|bytes| bytes as u32));
        tokio::spawn(async move {
            // The connection may have been closed for the memory of this batch.
            if !caller.is_waiting() {
                return;
            }
            let confirmed = async { Some(dispatcher.executor.confirm(partitions?).await) };
            let (answers, replicas) =
                tokio::join!(biased; dispatcher.forwarder().send(batch, caller), confirmed);
            let Some(inbox) = inbox.upgrade() else {
                return;
            };
            *inbox
                .response
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = Some(Response { answers, replicas });
            inbox.notify.notify_one();
        });
    }

    /// Takes the response, if it has come.
    fn receive(&mut self) -> bool {
        let response = self
            .inbox
            .response
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(Response { answers, replicas }) = response else {
            return false;
        };
        if answers.value_bytes() > 0 {
            self.allowance.observe(&answers);
        }
        self.queue.receive(answers, replicas);
        self.awaited = None;
        self.allowance.shrink(self.queue.value_bytes());
        true
    }
}
