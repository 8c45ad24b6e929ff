//! The way in for operations that no client has routed: those of Redis clients, HTTP and gRPC.
//!
//! ```text
//!  protocol -> Pipeline::submit -+- a server with all records ----------------------------> executor -> the protocol's answers
//!                                '- a member: `plan` -+- reads: confirmed by polls --------> own replica ---^
//!                                                     '- writes, other reads: `forwarder` -> leaders --------'
//! ```
//!
//! A protocol that streams has a `Pipeline` for each connection. Others call [`Store::execute`], which uses one.
//! Neither shows which kind of server this is.

pub(crate) mod batch_executor;
mod forwarded_caller;
mod forwarder;
mod own_records;
mod pipeline;
mod plan;
mod queue;
#[cfg(feature = "cluster")]
mod record_count;
mod store_figures;
mod value_allowance;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use batchkv_client::{Answers, Batch};
use batchkv_protocol::{
    Answer, AnswerSink as _, Counters, Found, Operation, Partitioning, Position, Refusal,
};
use batchkv_security::AccessControl;
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};

use self::forwarder::Forwarder;
pub(crate) use self::pipeline::{Drained, Pipeline};
use self::store_figures::Census;
use crate::budget::Budget;
use crate::budget::answer_limit::AnswerLimit;
use crate::budget::lanes::Purpose;
use crate::budget::reservation::Reservation;
use crate::dispatch::batch_executor::BatchExecutor;
use crate::executor::batch_answers::BatchAnswers;
use crate::executor::commit_wait::{CommitWait, LogPosition, ReleaseDecision};
use crate::executor::member_api::MemberApi;
use crate::executor::{SendFuture, clock};

/// The most bytes of values in a response of HTTP or gRPC.
pub(crate) const RESPONSE_BYTES_MAX: usize = 3 << 20;

/// The reservation of a call of HTTP or gRPC, which its body, its batches and its response use in turn.
#[derive(Debug, Clone)]
pub struct CallReservation(Arc<Mutex<Reservation>>);

impl CallReservation {
    #[cfg(feature = "gateway")]
    pub(crate) fn new(reservation: Reservation) -> Self {
        Self(Arc::new(Mutex::new(reservation)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Reservation> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until it covers at least `length`.
    pub(crate) async fn cover(&self, purpose: Purpose, length: usize) {
        if !self.lock().try_cover(purpose, length) {
            let grant = self.lock().wait(purpose, length);
            let grant = grant.await;
            self.lock().accept(grant);
        }
    }
}

/// Tells whether a key is meant.
pub(crate) type KeyChoice<'a> = &'a (dyn Fn(&[u8]) -> bool + Sync);

/// A store without type parameters, for protocols that await whole batches.
pub trait Store: Send + Sync {
    /// Executes a batch without scans, as the library's `Client::execute` does. All values are in memory at the end.
    fn execute(self: Arc<Self>, batch: Batch) -> SendFuture<'static, Answers>;

    /// As [`execute`](Self::execute), but long values wait until `reservation` has the memory for them.
    /// Once the values exceed a response's 3 MiB, the later ones are cut short.
    fn execute_with_reservation(
        self: Arc<Self>,
        batch: Batch,
        reservation: CallReservation,
    ) -> SendFuture<'static, Answers> {
        drop(reservation);
        self.execute(batch)
    }

    /// Executes a batch of reads, and may stop before their values exceed `bytes_max`.
    /// Returns the answers so far, and the length of the withheld value; 0 if there is none.
    fn read_within(
        self: Arc<Self>,
        batch: Batch,
        bytes_max: usize,
    ) -> SendFuture<'static, (Answers, usize)> {
        let _ = bytes_max;
        let answers = self.execute(batch);
        Box::pin(async { (answers.await, 0) })
    }

    /// See [`Executor::shortage`](crate::executor::Executor::shortage).
    fn shortage(&self, refusal: Refusal) -> Option<String> {
        let _ = refusal;
        None
    }

    /// Executes one [scan](Batch::scan), whose limits the caller has checked.
    fn scan<'a>(&'a self, start: &'a [u8], records_max: u32) -> SendFuture<'a, Answers>;

    /// The number of records, with expired ones that are not freed yet.
    fn count_records(&self) -> SendFuture<'_, Result<u64, String>>;

    /// Deletes the keys with `prefix`, or the chosen ones among them. `None` if this server does not have all records.
    /// After an error some of them may be deleted.
    fn delete_own<'a>(
        &'a self,
        prefix: &'a [u8],
        is_chosen: Option<KeyChoice<'a>>,
    ) -> Option<SendFuture<'a, Result<(), Refusal>>> {
        let _ = (prefix, is_chosen);
        None
    }

    /// The partitions that a listing walks.
    fn partitioning(&self) -> Partitioning;

    /// See [`Executor::now`](crate::executor::Executor::now).
    fn now(&self, partition: Option<u32>) -> Option<Duration> {
        let _ = partition;
        Some(clock::now())
    }
}

/// How a batch behaves when its values exceed its memory: it stops, or it waits.
enum AnswerMemory<'a> {
    /// The batch stops at this limit, which then has the length of the withheld value.
    Fixed(&'a mut AnswerLimit),
    /// The batch waits until this reservation has enough.
    Reservation(CallReservation),
}

/// Executes operations here, or has them executed by their leaders. All threads share it.
pub struct Dispatcher<X: ?Sized> {
    executor: Arc<X>,
    partitioning: Partitioning,
    pub(crate) budget: Arc<Budget>,
    /// `None` if this server has all records.
    forwarder: Option<Arc<Forwarder>>,
    census: Census,
    /// Receives the counters of [`Store::execute`], and the number of refusals that are not for lack of memory.
    count: Box<dyn Fn(Counters, u64) + Send + Sync>,
}

impl<X: BatchExecutor + ?Sized> Dispatcher<X> {
    /// This server accepts native clients at `address`, and `budget` has the memory of its connections.
    /// A member forwards operations by tasks of the current runtime.
    pub fn new(
        executor: Arc<X>,
        partitioning: Partitioning,
        address: String,
        access: AccessControl,
        budget: Arc<Budget>,
        count: impl Fn(Counters, u64) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            forwarder: executor
                .member()
                .map(|member| Forwarder::start(address, access, member.interruptions())),
            executor,
            partitioning,
            budget,
            census: Census::default(),
            count: Box::new(count),
        })
    }

    /// See [`Executor::member`](crate::executor::Executor::member).
    #[must_use]
    pub fn member(&self) -> Option<&dyn MemberApi> {
        self.executor.member()
    }

    fn forwarder(&self) -> &Arc<Forwarder> {
        self.forwarder
            .as_ref()
            .expect("only members queue operations")
    }

    async fn execute_batch(self: Arc<Self>, batch: Batch, memory: AnswerMemory<'_>) -> Answers {
        let log = self.executor.commit_wait();
        let entered = log.map_or(LogPosition::default(), CommitWait::enter);
        let batch = batch.versions_as_updates();
        if let Some(forwarder) = &self.forwarder
            && (0..batch.len()).all(|at| matches!(batch.operation(at), Operation::Delete { .. }))
        {
            // A flush needs no plan, and no copy of its keys and answers.
            return forwarder.execute(batch).await;
        }
        let mut pipeline = Pipeline::new(Arc::clone(&self));
        let answers = self.submit_all(&batch, &mut pipeline, memory).await;
        let counters = pipeline.counters();
        let full = (0..answers.len())
            .filter(|at| answers.to_answer(*at) == Answer::Refused(Refusal::OutOfMemory));
        (self.count)(
            counters,
            counters.refused.saturating_sub(full.count() as u64),
        );
        if let Some(log) = log
            && !is_durable(log, log.mark(entered)).await
        {
            return Answers::refused(batch.len(), Refusal::Unsettled);
        }
        answers
    }

    async fn submit_all(
        &self,
        batch: &Batch,
        pipeline: &mut Pipeline<X>,
        mut memory: AnswerMemory<'_>,
    ) -> Answers {
        let mut sink = match memory {
            AnswerMemory::Fixed(_) => BatchAnswers::new(usize::MAX),
            AnswerMemory::Reservation(_) => BatchAnswers::new(RESPONSE_BYTES_MAX),
        };
        let (mut chunk, mut next) = (Vec::new(), 0);
        while next < batch.len() || !pipeline.is_empty() {
            sink.limit = AnswerLimit::new(match &memory {
                AnswerMemory::Fixed(limit) => limit.bytes_max,
                AnswerMemory::Reservation(reservation) => {
                    reservation.lock().length_max(Purpose::Answer)
                }
            });
            let end = batch.len().min(next + CHUNK_OPERATIONS);
            if next < end {
                chunk.clear();
                chunk.extend((next..end).map(|at| self.place(batch, at)));
                next += pipeline.submit(X::apply_for_batch, &chunk, &mut sink);
            }
            // Values move from the pipeline to the sink, so both may use the whole limit.
            pipeline.limit = AnswerLimit::new(sink.limit.bytes_max);
            if next < end || next == batch.len() {
                while pipeline.drain(X::apply_for_batch, &mut sink) == Drained::Waiting {
                    pipeline.ready().await;
                }
            }
            // The remaining values are probably as long as those so far.
            let withheld_bytes = sink.limit.withheld_bytes;
            let all_bytes = withheld_bytes * batch.len() / (sink.answers.len() + 1);
            let wanted_bytes = all_bytes
                .min(RESPONSE_BYTES_MAX)
                .max(withheld_bytes)
                .max(pipeline.limit.withheld_bytes);
            match &mut memory {
                _ if wanted_bytes == 0 => {}
                AnswerMemory::Reservation(reservation) => {
                    reservation.cover(Purpose::Answer, wanted_bytes).await
                }
                AnswerMemory::Fixed(limit) => {
                    let next_bytes = withheld_bytes.saturating_sub(sink.answers.value_bytes());
                    limit.withheld_bytes = next_bytes.max(pipeline.limit.withheld_bytes);
                    break;
                }
            }
        }
        sink.answers
    }

    fn place<'a>(&self, batch: &'a Batch, at: usize) -> ChunkOperation<'a> {
        let operation = batch.operation(at);
        ChunkOperation::ungrouped(at, self.partitioning.of(operation.key()), operation)
    }
}

impl<X: BatchExecutor + ?Sized> Store for Dispatcher<X> {
    fn execute(self: Arc<Self>, batch: Batch) -> SendFuture<'static, Answers> {
        Box::pin(async {
            let mut no_limit = AnswerLimit::NONE;
            self.execute_batch(batch, AnswerMemory::Fixed(&mut no_limit))
                .await
        })
    }

    fn read_within(
        self: Arc<Self>,
        batch: Batch,
        bytes_max: usize,
    ) -> SendFuture<'static, (Answers, usize)> {
        Box::pin(async move {
            let mut limit = AnswerLimit::new(bytes_max);
            let answers = self
                .execute_batch(batch, AnswerMemory::Fixed(&mut limit))
                .await;
            (answers, limit.withheld_bytes)
        })
    }

    fn execute_with_reservation(
        self: Arc<Self>,
        batch: Batch,
        reservation: CallReservation,
    ) -> SendFuture<'static, Answers> {
        Box::pin(self.execute_batch(batch, AnswerMemory::Reservation(reservation)))
    }

    fn shortage(&self, refusal: Refusal) -> Option<String> {
        self.executor.shortage(refusal)
    }

    fn scan<'a>(&'a self, start: &'a [u8], records_max: u32) -> SendFuture<'a, Answers> {
        Box::pin(async move {
            let log = self.executor.commit_wait();
            let entered = log.map_or(LogPosition::default(), CommitWait::enter);
            let (mut found, mut answers) = (Found::default(), Answers::default());
            found.begin(records_max);
            let scanned = match self.executor.scans() {
                true => self.executor.scan(0, start, &mut found),
                false => Err(Refusal::NoScans),
            };
            let (records, mut counters) = (found.records(), Counters::default());
            match scanned {
                Ok(()) => (counters.gets, counters.hits) = (1, u64::from(!records.is_empty())),
                Err(_) => counters.refused = 1,
            }
            (self.count)(counters, counters.refused);
            let answer = scanned.map_or_else(Answer::Refused, |()| Answer::Records(records));
            answers.answer(
                Position {
                    group: 0,
                    operation: 0,
                },
                answer,
            );
            match log {
                Some(log) if !is_durable(log, log.mark(entered)).await => {
                    Answers::refused(1, Refusal::Unsettled)
                }
                _ => answers,
            }
        })
    }

    fn count_records(&self) -> SendFuture<'_, Result<u64, String>> {
        Box::pin(async {
            match &self.forwarder {
                #[cfg(feature = "cluster")]
                Some(forwarder) => {
                    forwarder
                        .count_records(self.partitioning.partitions())
                        .await
                }
                _ => Ok(self.executor.usage().records),
            }
        })
    }

    fn delete_own<'a>(
        &'a self,
        prefix: &'a [u8],
        is_chosen: Option<KeyChoice<'a>>,
    ) -> Option<SendFuture<'a, Result<(), Refusal>>> {
        let engine = self.executor.records()?;
        Some(Box::pin(self.delete_from(engine, prefix, is_chosen)))
    }

    fn partitioning(&self) -> Partitioning {
        self.partitioning
    }

    fn now(&self, partition: Option<u32>) -> Option<Duration> {
        self.executor.now(partition)
    }
}

/// Waits until answers with this mark may be sent. Returns `false` if the log has failed.
async fn is_durable(log: &dyn CommitWait, mark: u64) -> bool {
    loop {
        let notified = log.notify().notified();
        match log.pass(mark) {
            ReleaseDecision::Later => notified.await,
            decision => return decision == ReleaseDecision::Now,
        }
    }
}
