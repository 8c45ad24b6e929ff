//! The operations of one connection, which are answered in their order.

use std::sync::{Arc, Mutex, PoisonError};

use batchkv_client::{Answers, Batch};
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::record::{Change, Update};
use batchkv_protocol::{Answer, AnswerSink, Counters, Position};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};
use tokio::sync::Notify;

use super::Dispatcher;
use super::plan::{self, MissingAnswer, Source};
use super::value_budget::AwaitedValues;
use crate::budget::answer_limit::AnswerLimit;
use crate::dispatch::batch_executor::{BatchExecutor, UngroupedChunk};
use crate::executor::confirmed_replicas::ConfirmedReplicas;

/// A member takes no further chunk into a batch with this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// A batch on its way to the leaders has this many copies. Only those of long ones count: short requests cannot wait for memory.
const FORWARDED_COPIES: usize = 2;
const LONG_BATCH_BYTES: usize = 64 << 10;
/// The memory of a queued operation beside its key and value.
const OPERATION_BYTES: usize = 48;
/// Bytes of values that a forwarded batch should bring, judged by the one before. They stay in memory until the peer reads them.
const FORWARDED_BYTES: usize = 1 << 20;
/// The most bytes that a protocol adds to a value. The reservation of a fetched value must cover the whole reply.
const REPLY_OVERHEAD_BYTES_MAX: usize = 1 << 10;
/// Operations that return values in a connection's first forwarded batch, and most in a later one.
const FIRST_VALUES: usize = 64;
const VALUES_MAX: usize = 512;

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
    /// Most operations that return values in the next forwarded batch.
    values_max: usize,
    /// Bounds the values that forwarded writes are expected to return, and the values that fetched reads have brought.
    pub(crate) limit: AnswerLimit,
    inbox: Arc<Inbox>,
}

/// The batch of a member.
#[derive(Default)]
struct Queue {
    batch: Batch,
    /// The position and the partition of each operation.
    places: Vec<(Position, u32)>,
    /// One for each operation that was planned so far.
    sources: Vec<Source>,
    /// The first operation without an answer.
    next: usize,
    /// The planned writes, until the connection has the memory for the values that they return.
    unsent: Option<ForwardedRequest>,
    is_waiting: bool,
    /// The memory of the copies that are on their way to the leaders, and of the values that they are expected to bring.
    copied_bytes: usize,
    replicas: ConfirmedReplicas,
    forwarded: Answers,
    fetched: Answers,
}

#[derive(Default)]
struct Inbox {
    response: Mutex<Option<Response>>,
    notify: Notify,
}

struct ForwardedRequest {
    values: AwaitedValues,
    batch: Batch,
    /// The partitions whose replicas are to be confirmed; `None` for fetched reads.
    partitions: Option<Vec<u32>>,
}

struct Response {
    answers: Answers,
    /// The number of them that could have values.
    values: usize,
    /// `None` for fetched reads.
    replicas: Option<ConfirmedReplicas>,
}

/// Executes a chunk with the executor `X`, and passes the answers to `A`.
type Apply<X, A> = fn(&X, UngroupedChunk<'_>, &mut A) -> usize;

impl<X: BatchExecutor + ?Sized> Pipeline<X> {
    /// An empty pipeline.
    #[must_use]
    pub(crate) fn new(dispatcher: Arc<Dispatcher<X>>) -> Self {
        Self {
            dispatcher,
            counters: Counters::default(),
            queue: Queue::default(),
            values_max: FIRST_VALUES,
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
            if self.queue.unsent.is_some() && !self.send() {
                return Drained::Full;
            }
            if self.queue.is_waiting && !self.receive() {
                return Drained::Waiting;
            }
            if self.limit.withheld_bytes > 0 {
                return Drained::Full;
            }
            let queue = &mut self.queue;
            let Some(&(position, _)) = queue.places.get(queue.next) else {
                // A quiet connection holds no memory.
                *queue = Queue::default();
                break;
            };
            let operation = queue.batch.operation(queue.next);
            let answer = match queue.sources.get(queue.next) {
                None => {
                    self.start();
                    continue;
                }
                Some(Source::Replica) => match self.read(apply, answers) {
                    true => continue,
                    false => return Drained::Full,
                },
                Some(Source::Leader { index, .. }) => {
                    plan::leaders_answer(&operation, &queue.forwarded, *index)
                }
                Some(Source::Fetched(index)) => {
                    plan::leaders_answer(&operation, &queue.fetched, *index)
                }
                Some(Source::Earlier(at)) => {
                    plan::answer_after(*at, &queue.batch, &queue.sources, &queue.forwarded)
                }
            };
            let fits = match answer {
                Ok(answer) => answers.answer(position, answer),
                Err(MissingAnswer {
                    may_be_applied,
                    cause,
                }) => answers.unanswered(position, may_be_applied, cause),
            };
            if !fits {
                return Drained::Full;
            }
            if let Source::Earlier(_) = queue.sources[queue.next] {
                self.counters.gets += 1;
                self.counters.hits += u64::from(matches!(answer, Ok(Answer::Value(_))));
            }
            queue.next += 1;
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

    /// The memory of unanswered operations.
    #[must_use]
    pub(crate) fn held_bytes(&self) -> usize {
        let queue = &self.queue;
        let value_bytes = queue.forwarded.value_bytes() + queue.fetched.value_bytes();
        queue.bytes() + queue.copied_bytes + value_bytes
    }

    /// Plans the next operations, forwards their writes, and confirms the replicas for their reads.
    fn start(&mut self) {
        let queue = &mut self.queue;
        let (count, batch) = plan::plan(&queue.batch, &mut queue.sources, self.values_max);
        let mut are_read = vec![false; self.dispatcher.partitioning.partitions() as usize];
        for (source, (_, partition)) in queue.sources.iter().zip(&queue.places).skip(queue.next) {
            are_read[*partition as usize] |= *source == Source::Replica;
        }
        let partitions = (0..)
            .zip(are_read)
            .filter_map(|(partition, is_read)| is_read.then_some(partition));
        self.report_uses();
        let values = AwaitedValues {
            count,
            bytes_each: 0,
        };
        self.queue.unsent = Some(ForwardedRequest {
            values,
            batch,
            partitions: Some(partitions.collect()),
        });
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
        let budget = &self.dispatcher.forwarder().values;
        // After a fault, all connections begin to fetch at once.
        let bytes_each = if self.queue.replicas.has_unusable {
            VALUE_BYTES_MAX
        } else {
            budget.value_estimate.bytes()
        };
        let values_max = budget.fetched_values_max(bytes_each).min(self.values_max);
        let (queue, mut batch) = (&mut self.queue, Batch::new());
        for (at, source) in queue.sources.iter_mut().enumerate().skip(queue.next) {
            if matches!(source, Source::Replica | Source::Fetched(_))
                && queue.replicas.slot(queue.places[at].1).is_none()
            {
                *source = match batch.len() < values_max {
                    true => Source::Fetched(plan::forward(&mut batch, &queue.batch.operation(at))),
                    false => Source::Replica,
                };
            }
        }
        let count = batch.len();
        self.spawn(ForwardedRequest {
            values: AwaitedValues { count, bytes_each },
            batch,
            partitions: None,
        });
    }

    /// Sends the planned request. Returns `false` if the limit withholds it.
    fn send(&mut self) -> bool {
        let Some(request) = self.queue.unsent.take() else {
            return true;
        };
        // A batch with writes cannot be repeated, so it needs the memory for the longest value in advance.
        let expected_bytes = if request.values.count > 0 {
            VALUE_BYTES_MAX
        } else {
            0
        };
        if !self.limit.allows(expected_bytes) {
            self.queue.unsent = Some(request);
            return false;
        }
        self.queue.copied_bytes = expected_bytes;
        self.spawn(request);
        true
    }

    fn spawn(&mut self, request: ForwardedRequest) {
        self.queue.is_waiting = true;
        if request.batch.bytes() >= LONG_BATCH_BYTES {
            self.queue.copied_bytes += FORWARDED_COPIES * request.batch.bytes();
        }
        let ForwardedRequest {
            values,
            batch,
            partitions,
        } = request;
        let dispatcher = Arc::clone(&self.dispatcher);
        let inbox = Arc::downgrade(&self.inbox);
        // The forwarder sends the batch only while the inbox exists. A cancelled HTTP or gRPC call drops its inbox,
        // so clients that give up and retry cannot pile up forwarded batches.
        let caller = dispatcher.forwarder().caller(&self.inbox);
        tokio::spawn(async move {
            // The connection may have been closed for the memory of this batch.
            if !caller.is_waiting() {
                return;
            }
            let forwarder = dispatcher.forwarder();
            let confirmed = async { Some(dispatcher.executor.confirm(partitions?).await) };
            let (answers, replicas) =
                tokio::join!(biased; forwarder.execute_awaiting(values, batch, caller), confirmed);
            let Some(inbox) = inbox.upgrade() else {
                return;
            };
            *inbox
                .response
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = Some(Response {
                answers,
                values: values.count,
                replicas,
            });
            inbox.notify.notify_one();
        });
    }

    /// Takes the response, if it has come. Fetched values above the limit are dropped, because a read can be repeated.
    fn receive(&mut self) -> bool {
        let Some(response) = self
            .inbox
            .response
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
        else {
            return false;
        };
        let value_bytes = response.answers.value_bytes();
        if let Some(mean_bytes) = value_bytes.checked_div(response.values) {
            let fitting = FORWARDED_BYTES * response.values / value_bytes.max(1);
            self.values_max = fitting.clamp(1, VALUES_MAX);
            let budget = &self.dispatcher.forwarder().values;
            budget.value_estimate.observe(mean_bytes);
        }
        let queue = &mut self.queue;
        let reply_bytes = value_bytes.min(FORWARDED_BYTES) + REPLY_OVERHEAD_BYTES_MAX;
        match response.replicas {
            Some(replicas) => (queue.forwarded, queue.replicas) = (response.answers, replicas),
            None if self.limit.allows(reply_bytes) => queue.fetched = response.answers,
            None => queue.forget_fetch(),
        }
        queue.copied_bytes = 0;
        queue.is_waiting = false;
        true
    }
}

impl Queue {
    /// Marks the unanswered reads for another fetch.
    fn forget_fetch(&mut self) {
        self.fetched = Answers::default();
        for source in &mut self.sources[self.next..] {
            if matches!(source, Source::Fetched(_)) {
                *source = Source::Replica;
            }
        }
    }

    fn bytes(&self) -> usize {
        self.batch.bytes() + self.places.len() * OPERATION_BYTES
    }
}
