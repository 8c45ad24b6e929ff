//! Commands to a member of a cluster, which has only a part of the keys: the client library sends their operations to the
//! leaders of the partitions, this server among them.
//!
//! ```text
//!  commands -> Session asks for operations without answers -> one batch of the client library
//!  replies  <- Session executes the same commands again    <- the batch's answers
//! ```
//!
//! A command stays in the input until its operations are answered. So the session asks for the same operations again, in
//! the same order.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use batchkv_client::{Answers, Batch, Client, Options, Outcome};
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation, Refusal};
use batchkv_security::{AccessControl, PeerAccess};
use batchkv_store::{Exportable, Usage, WindowOperation};
use tokio::sync::{Notify, OnceCell, Semaphore};
use tokio::time::{Instant, sleep};

use super::all_records::{self, AllRecords};
use super::bytes::Bytes;
use super::operations::Operations;
use super::session::Session;
use crate::executor::Executor;
use crate::native::session::{Progress, ServerIdentity, WindowBuffer};
use crate::net::connection::ThreadContext;
use crate::net::connection::protocol::{OutputBuffers, Protocol};
use crate::net::listeners::local_address;

/// Operations in a connection's first batch, and most in a later one.
const FIRST_OPERATIONS: usize = 16;
const BATCH_OPERATIONS_MAX: usize = 512;
/// Bytes of values that a batch should bring, judged by the one before. They stay in memory until the peer reads them.
const BATCH_BYTES: usize = 1 << 20;
/// Most gets of all connections whose answers are awaited. Each may be a value of the greatest length.
const UNANSWERED_MAX: usize = 1024;
/// How long a command about all records waits for a partition's leader, and the time between two attempts.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const _: () = assert!(UNANSWERED_MAX * VALUE_BYTES_MAX <= 1 << 30);

/// Sends operations to a cluster. The connections of one thread share it.
#[derive(Debug)]
pub(crate) struct Forwarder {
    /// This server's address for native clients. It tells the client the other members.
    address: String,
    access: AccessControl,
    client: OnceCell<Client>,
    unanswered: Arc<Semaphore>,
}

impl Forwarder {
    /// One forwarder for each of the server's threads. `listener` is the address on which this server accepts native
    /// clients.
    pub(crate) fn for_threads(
        listener: SocketAddr,
        access: &AccessControl,
    ) -> impl Fn() -> Arc<Self> + use<> {
        let access = access.clone();
        let address = local_address(listener);
        let unanswered = Arc::new(Semaphore::new(UNANSWERED_MAX));
        move || {
            Arc::new(Self {
                address: address.to_string(),
                access: access.clone(),
                client: OnceCell::new(),
                unanswered: unanswered.clone(),
            })
        }
    }

    /// The answers to `batch`; `None` if there is no connection to the cluster.
    async fn execute(&self, batch: Batch) -> Option<Answers> {
        let is_get = |index: &usize| matches!(batch.operation(*index), Operation::Get { .. });
        let gets = (0..batch.len()).filter(is_get).count();
        let _permits = self.unanswered.acquire_many(gets as u32).await.ok()?;
        Some(self.client().await?.execute(batch).await)
    }

    /// `None` if there is no connection to the cluster.
    async fn client(&self) -> Option<&Client> {
        let hosts = [&self.address];
        let mut options = Options::default();
        options.connect.credentials = self.access.credentials();
        let connect = || Client::connect(&hosts, options);
        self.client.get_or_try_init(connect).await.ok()
    }

    /// Counts or deletes all records of the cluster.
    async fn all_records(&self, work: AllRecords, partitions: u32) -> Result<u64, String> {
        let mut records = 0;
        for partition in 0..partitions {
            let end = Instant::now() + LEADER_TIMEOUT;
            records += loop {
                match self.records_of(work, partition).await {
                    Ok(records) => break records,
                    Err(reason) if Instant::now() >= end => return Err(reason),
                    // The partition's leader is changing. Both kinds of work can be repeated.
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            };
        }
        Ok(records)
    }

    /// Counts or deletes the records of a partition.
    async fn records_of(&self, work: AllRecords, partition: u32) -> Result<u64, String> {
        let (member, access) = (&self.address, &self.access);
        match work {
            AllRecords::Count => all_records::count(member, partition, access).await,
            AllRecords::Delete => {
                let client = self.client().await.ok_or("there is no connection")?;
                all_records::delete(client, member, partition, access).await?;
                Ok(0)
            }
        }
    }
}

/// The session of a connection to a member of a cluster.
pub(crate) struct ClusterSession {
    session: Session,
    identity: Arc<ServerIdentity>,
    forwarder: Option<Arc<Forwarder>>,
    answers: BatchAnswers,
    is_asking: bool,
    /// The answers to the last batch, once they have come.
    arrived: Rc<AnswerSlot>,
}

#[derive(Default)]
struct AnswerSlot {
    answers: RefCell<Option<BatchAnswers>>,
    notify: Notify,
}

/// A batch's answers, which the session takes one after the other.
struct BatchAnswers {
    /// `None` if the batch was not sent.
    answers: Option<Answers>,
    operations: usize,
    next: Cell<usize>,
    /// The first operations for which there was no answer.
    wanted: RefCell<Batch>,
    value_bytes: usize,
    /// Most operations in the next batch.
    next_operations: usize,
    /// What the session wants to do with all records, and the result once it has come.
    wanted_all: Cell<Option<AllRecords>>,
    all: Cell<Option<Result<u64, String>>>,
}

impl BatchAnswers {
    /// The answers to no operation. The next batch has up to `next_operations`.
    fn none(next_operations: usize) -> Self {
        Self {
            answers: None,
            operations: 0,
            next: Cell::new(0),
            wanted: RefCell::default(),
            value_bytes: 0,
            next_operations,
            wanted_all: Cell::default(),
            all: Cell::default(),
        }
    }

    fn new(answers: Option<Answers>, operations: usize) -> Self {
        let outcomes = answers.iter().flat_map(Answers::iter);
        let value_bytes = outcomes.map(|outcome| match outcome {
            Outcome::Value(value) => value.len(),
            _ => 0,
        });
        let value_bytes: usize = value_bytes.sum();
        let next_operations = BATCH_BYTES * operations / value_bytes.max(1);
        Self {
            answers,
            operations,
            value_bytes,
            ..Self::none(next_operations.clamp(1, BATCH_OPERATIONS_MAX))
        }
    }

    fn are_used(&self) -> bool {
        self.next.get() == self.operations
    }

    fn next(&self) -> Option<Answer<'_>> {
        if self.are_used() {
            return None;
        }
        let next = self.next.get();
        let outcome = self.answers.as_ref().map(|answers| answers.get(next));
        Some(match outcome.flatten() {
            Some(Outcome::Value(value)) => Answer::Value(value),
            Some(Outcome::Missing) => Answer::Missing,
            Some(Outcome::Stored) => Answer::Stored,
            Some(Outcome::Deleted { existed }) => Answer::Deleted { existed },
            Some(Outcome::Refused(reason)) => Answer::Refused(reason),
            Some(Outcome::WrongOwner(owner)) => Answer::WrongOwner(owner),
            Some(Outcome::Unknown) => Answer::Refused(Refusal::Unsettled),
            // The other outcomes belong to operations that the session does not have.
            _ => Answer::Refused(Refusal::NoLeader),
        })
    }
}

/// Adds an operation whose lengths the session has checked.
fn add(batch: &mut Batch, operation: &Operation<'_>) {
    let added = batch.add(operation);
    added.expect("keys and values keep the protocol's limits");
}

/// Executes operations that a batch has answered.
struct ReplayExecutor<'a, X> {
    answers: &'a BatchAnswers,
    /// This server, for what it tells about itself.
    executor: &'a X,
    identity: &'a ServerIdentity,
}

impl<X: Executor> Operations for ReplayExecutor<'_, X> {
    fn apply(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        for (applied, one) in window.iter().enumerate() {
            let Some(answer) = self.answers.next() else {
                let mut wanted = self.answers.wanted.borrow_mut();
                let window = window[applied..].iter();
                let window = window.take(self.answers.next_operations);
                window.for_each(|one| add(&mut wanted, &one.operation));
                return applied;
            };
            if !answers.answer(one.position, answer) {
                return applied;
            }
            let next = &self.answers.next;
            next.set(next.get() + 1);
            match answer {
                Answer::Value(_) => {
                    counters.gets += 1;
                    counters.hits += 1;
                }
                Answer::Missing => counters.gets += 1,
                _ => {}
            }
        }
        window.len()
    }

    fn usage(&self) -> Usage {
        self.executor.usage()
    }

    fn records(&self) -> Option<&dyn Exportable> {
        None
    }

    fn all_records(&self, work: AllRecords) -> Option<Result<u64, String>> {
        let result = self.answers.all.take();
        if result.is_none() {
            self.answers.wanted_all.set(Some(work));
        }
        result
    }

    /// Only a server with a data directory has the setting `sync`.
    fn is_durable(&self) -> bool {
        let status = self.identity.details.get().map(|details| details.0());
        status.is_some_and(|status| status.settings.iter().any(|(name, _)| name == "sync"))
    }

    fn is_whole(&self) -> bool {
        false
    }
}

impl ClusterSession {
    /// Sends `batch`. Its answers wake the connection.
    fn ask(&mut self, batch: Batch) {
        let forwarder = self.forwarder.clone();
        self.wait_for(async move {
            let operations = batch.len();
            let answers = match forwarder {
                Some(forwarder) => forwarder.execute(batch).await,
                None => None,
            };
            BatchAnswers::new(answers, operations)
        });
    }

    /// Counts or deletes all records.
    fn ask_all(&mut self, work: AllRecords) {
        let (forwarder, partitions) = (self.forwarder.clone(), self.session.partitions());
        self.wait_for(async move {
            let answers = BatchAnswers::none(FIRST_OPERATIONS);
            let result = match forwarder {
                Some(forwarder) => forwarder.all_records(work, partitions).await,
                None => Err("this server is no member of a cluster".to_owned()),
            };
            answers.all.set(Some(result));
            answers
        });
    }

    fn wait_for(&mut self, answers: impl Future<Output = BatchAnswers> + 'static) {
        self.is_asking = true;
        let arrived = self.arrived.clone();
        tokio::task::spawn_local(async move {
            arrived.answers.replace(Some(answers.await));
            arrived.notify.notify_one();
        });
    }
}

impl<X: Executor> Protocol<X> for ClusterSession {
    type Input = Bytes;
    type Output = Bytes;
    const REQUEST: &'static str = "command";

    fn new(context: &ThreadContext<X>) -> Self {
        Self {
            session: <Session as Protocol<X>>::new(context),
            identity: context.identity.clone(),
            forwarder: context.resp.forwarder.clone(),
            answers: BatchAnswers::none(FIRST_OPERATIONS),
            is_asking: false,
            arrived: Rc::default(),
        }
    }

    fn let_in(&mut self, peer: PeerAccess) {
        self.session.let_in(peer);
    }

    fn is_denied(&self) -> bool {
        self.session.is_denied()
    }

    fn buffers(context: &ThreadContext<X>) -> &OutputBuffers<Bytes> {
        &context.resp.buffers
    }

    fn write_error(text: &str, out: &mut Bytes) {
        <Session as Protocol<X>>::write_error(text, out);
    }

    fn advance(
        &mut self,
        executor: &X,
        scratch: &mut WindowBuffer,
        input: &mut Bytes,
        out: &mut Bytes,
        bytes: usize,
    ) -> Progress {
        if self.is_asking {
            let Some(answers) = self.arrived.answers.take() else {
                return Progress::Waiting;
            };
            (self.answers, self.is_asking) = (answers, false);
        }
        let answered = ReplayExecutor {
            answers: &self.answers,
            executor,
            identity: &self.identity,
        };
        let progress = self.session.run(&answered, scratch, input, out, bytes);
        if let Some(work) = self.answers.wanted_all.take() {
            self.ask_all(work);
            return Progress::Waiting;
        }
        let mut wanted = self.answers.wanted.take();
        let next_operations = self.answers.next_operations;
        if self.answers.are_used() {
            // A quiet connection holds no values.
            self.answers = BatchAnswers::none(next_operations);
        }
        if wanted.is_empty() {
            return progress;
        }
        // Further commands of the pipeline share the batch.
        let mut ahead = Batch::new();
        self.session
            .look_ahead(input.held(), next_operations, |operation| {
                add(&mut ahead, operation);
            });
        if ahead.len() > wanted.len() {
            wanted = ahead;
        }
        self.ask(wanted);
        Progress::Waiting
    }

    /// The operations count where they are executed.
    fn counters(&self) -> Counters {
        Counters::default()
    }

    fn frames(&self) -> u64 {
        self.session.frames()
    }

    fn is_mid_frame(&self) -> bool {
        self.session.is_mid_command()
    }

    fn has_quit(&self) -> bool {
        self.session.has_quit()
    }

    fn may_read_ahead(&self) -> bool {
        !self.session.is_stranger()
    }

    fn has_pending(&self) -> bool {
        self.is_asking
    }

    fn held_bytes(&self) -> usize {
        self.answers.value_bytes
    }

    fn completed(&self) -> impl Future<Output = ()> + use<X> {
        let arrived = self.arrived.clone();
        async move { arrived.notify.notified().await }
    }
}
