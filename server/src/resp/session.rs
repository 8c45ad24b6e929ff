//! One connection's state, from bytes to bytes.
//!
//! ```text
//!              a command must wait                 earlier jobs start
//!  Reading  ----------------------->  Draining  ----------------------->  Running
//!     ^                                  |                                   |
//!     '------- all is answered ----------'------- the task has replied ------'
//! ```
//!
//! A command such as `SCAN` starts its task from `Reading`, when nothing is pending. Any [`Phase`] can become `Ended`.
//!
//! `chunk_reader` reads the commands that consist of operations, and `input` all others. [`InputState`] is the position within one.
//! `execute` sends each whole command of `input` on its way.

mod chunk_reader;
mod execute;
mod input;
mod other_members;
mod server_commands;

use std::net::SocketAddr;
use std::sync::Arc;

use batchkv_protocol::Counters;
use batchkv_protocol::limits::FRAME_BYTES_MAX;
use batchkv_security::{PeerAccess, Rights};

use self::input::InputState;
use super::bytes::Bytes;
use super::client_counters::CountedConnection;
use super::connection_commands::ClientState;
use super::key_job::KeyJob;
use super::operations::Operations;
use super::parse::{self, Fault};
use super::replies::{Replies, ValueHeader};
use super::sentinel::{Discovery, Sentinel};
use super::server_state::ServerState;
use super::task::Task;
use super::transaction::{QUEUED_BYTES_MAX, Transaction, Watch};
use crate::budget::answer_limit::AnswerLimit;
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::dispatch::{Dispatcher, Drained};
use crate::native::session::{ChunkBuffer, Progress};
use crate::resp::redis_executor::RedisExecutor;
use crate::stats::Stats;

/// Most bytes of a command from a client that has not logged in, as in Redis.
const STRANGER_BYTES_MAX: usize = 16 << 10;
/// Each task may use a time slice. After so many, the thread's other connections may run.
const TASKS_PER_ADVANCE_MAX: usize = 16;

/// The protocol state of one connection.
///
/// Replies keep their order: a command that does not go through the pipeline first waits until all earlier ones are answered.
pub struct Session<X: ?Sized> {
    phase: Phase,
    input_state: InputState,
    /// An inline command in the other form, as far as it is not used yet.
    inline: Bytes,
    /// Whether the other members were asked about the next command's scripts.
    has_asked_members: bool,

    operations: Operations<X>,
    /// Commands for the queues of their keys. They start when all operations are answered, and none is added before they end.
    jobs: Vec<KeyJob>,
    transaction: Option<Transaction>,
    watch: Option<Watch>,
    /// The memory of `jobs`, of `transaction` and of a command that is being copied.
    queued_bytes: usize,
    /// The memory that the running jobs have reserved for long values.
    job_bytes: usize,
    header: ValueHeader,
    /// For the next call of [`advance`](Self::advance).
    pub(crate) answer_limit: AnswerLimit,

    client: ClientState,
    sentinel: Sentinel,
    discovery: Discovery,
    dispatcher: Arc<Dispatcher<X>>,
    server: Arc<ServerState>,

    counted: CountedConnection,
    /// The commands that `counted` lacks.
    new_commands: u64,
    frames: u64,
}

/// What a session does next.
enum Phase {
    /// It reads commands, while earlier ones may be unanswered.
    Reading,
    /// It answers the earlier commands before it reads the next one.
    Draining,
    /// It waits for the replies of a task. All earlier commands are answered.
    Running(Arc<Task>),
    Ended(SessionEnd),
}

/// Why a session uses no more input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionEnd {
    /// The client has asked for the end, or must change to another member.
    Quit,
    /// The member is cut off from its cluster. A task that was running goes on, but its replies are lost.
    CutOff { had_task: bool },
    /// The client's bytes were no commands.
    Fault,
    /// The client has sent a wrong token.
    Denied,
}

/// The result of one step.
enum Step {
    /// There may be more to do.
    Done,
    /// The next command or argument is incomplete.
    Starved,
    /// The step must be repeated when the earlier commands are answered.
    Blocked,
    /// The output has no space for the next reply.
    Full,
}

/// The arguments of one call of [`Session::advance`].
struct AdvanceContext<'t, 'o, X: ?Sized> {
    executor: &'t X,
    scratch: &'t mut ChunkBuffer,
    replies: Replies<'o>,
    /// Tasks that have ended in this call.
    tasks: usize,
}

impl<X: RedisExecutor + ?Sized> Session<X> {
    /// The session of a connection that shares nothing with others but the store. It does not use the statistics.
    #[must_use]
    pub fn new(dispatcher: Arc<Dispatcher<X>>, _: Arc<Stats>) -> Self {
        Self::on_thread(dispatcher, Arc::default(), 0)
    }

    pub(crate) fn on_thread(
        dispatcher: Arc<Dispatcher<X>>,
        server: Arc<ServerState>,
        thread: usize,
    ) -> Self {
        Self {
            phase: Phase::Reading,
            input_state: InputState::Command,
            inline: Bytes::default(),
            has_asked_members: false,
            operations: Operations::new(&dispatcher),
            jobs: Vec::new(),
            transaction: None,
            watch: None,
            queued_bytes: 0,
            job_bytes: 0,
            header: ValueHeader::of(0),
            answer_limit: AnswerLimit::NONE,
            client: ClientState::new(),
            sentinel: Sentinel::new(
                Arc::clone(&server.service_name),
                dispatcher.member().map(|it| it.availability()),
                server.discoveries.is_any_open(),
            ),
            discovery: Discovery::No,
            counted: CountedConnection::new(Arc::clone(&server.counters[thread])),
            dispatcher,
            server,
            new_commands: 0,
            frames: 0,
        }
    }

    /// The session of another connection to the same server.
    #[cfg(feature = "simulation")]
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self::on_thread(Arc::clone(&self.dispatcher), Arc::clone(&self.server), 0)
    }

    /// Sets what the client may do. Without this call it may do everything.
    pub(crate) fn let_in(&mut self, peer: PeerAccess) {
        self.client.peer = peer;
    }

    /// Tells the session the connection's own address, and the name in the client's TLS handshake.
    pub(crate) fn arrived_at(&mut self, local: SocketAddr, tls_name: Option<&str>) {
        if let Some(ports) = &self.server.ports {
            self.sentinel.route = ports.route(local, tls_name);
            self.client.is_at_sentinel = self.sentinel.route.is_at_sentinel();
        }
    }

    /// Whether the session has ended because of a wrong token.
    #[must_use]
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.phase, Phase::Ended(SessionEnd::Denied))
    }

    /// Whether commands wait for their replies.
    pub(crate) fn has_pending(&self) -> bool {
        let has_task = matches!(
            self.phase,
            Phase::Running(_) | Phase::Ended(SessionEnd::CutOff { had_task: true })
        );
        has_task || !self.operations.is_empty() || !self.jobs.is_empty()
    }

    /// Leaders count the refusals of forwarded operations themselves.
    pub(crate) fn ruled_out(&self) -> u64 {
        self.operations.tally.ruled_out.min(self.counters().refused)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.operations.held_bytes() + self.queued_bytes + self.job_bytes
    }

    pub(crate) fn held_answer_bytes(&self) -> usize {
        self.operations.pipeline.held_answer_bytes() + self.job_bytes
    }

    pub(crate) fn keeps_long_request(&self) -> bool {
        self.queued_bytes > SHORT_BYTES_MAX
    }

    /// The length that the incomplete command in `input` has announced so far, together with the queued arguments and commands.
    /// It is 0 before the client has logged in.
    pub(crate) fn request_bytes(&self, input: &Bytes) -> usize {
        if self.is_stranger() {
            return 0;
        }
        if input.held().is_empty() {
            return self.queued_bytes;
        }
        self.queued_bytes + parse::announced_bytes(input.held()).min(FRAME_BYTES_MAX)
    }

    /// The most memory of a transaction, or of the arguments of a script.
    fn queued_bytes_max(&self) -> usize {
        QUEUED_BYTES_MAX.min(self.dispatcher.budget.transaction_bytes_max())
    }

    /// Ready when a session that has returned [`Progress::Waiting`] can go on, or the cluster has changed.
    pub fn completed(&self) -> impl Future<Output = ()> + use<X> {
        let task = match &self.phase {
            Phase::Running(task) => Some(Arc::clone(task)),
            _ => None,
        };
        let pipeline = &self.operations.pipeline;
        let answered = (!pipeline.is_empty()).then(|| pipeline.ready());
        let changed = self.sentinel.changed();
        async move {
            if task.is_none() && answered.is_none() {
                return changed.await;
            }
            let completed = async {
                if let Some(task) = task {
                    task.changed.notified().await;
                } else if let Some(answered) = answered {
                    answered.await;
                }
            };
            tokio::select! {
                biased;
                () = completed => {}
                () = changed => {}
            }
        }
    }

    /// Operations that were executed so far.
    #[must_use]
    pub(crate) fn counters(&self) -> Counters {
        self.operations.pipeline.counters()
    }

    /// Commands so far. Each chunk of a command's arguments counts as well, so the number grows while the command is
    /// making progress.
    #[must_use]
    pub fn frames(&self) -> u64 {
        self.frames
    }

    /// Whether a command is executed in part.
    #[must_use]
    pub fn is_mid_command(&self) -> bool {
        !matches!(self.input_state, InputState::Command)
    }

    /// Whether the session has ended because the client asked for it.
    #[must_use]
    pub(crate) fn has_quit(&self) -> bool {
        matches!(
            self.phase,
            Phase::Ended(SessionEnd::Quit | SessionEnd::CutOff { .. })
        )
    }

    /// Executes the commands in `input` and appends the replies to `out`. Stops when the input runs out, or when `out`
    /// holds about `bytes`. After the last reply of a session it returns [`Progress::Failed`]; close the connection
    /// then.
    pub fn advance(
        &mut self,
        executor: &X,
        scratch: &mut ChunkBuffer,
        input: &mut Bytes,
        out: &mut Bytes,
        bytes: usize,
    ) -> Progress {
        if self.is_cut_off() {
            return Progress::Failed;
        }
        let mut replies = Replies::begin(out, bytes, self.client.is_resp3, self.header);
        replies.limit = self.answer_limit;
        let context = &mut AdvanceContext {
            executor,
            scratch,
            replies,
            tasks: 0,
        };
        let progress = loop {
            let stop = match self.phase {
                Phase::Reading => self.read(context, input),
                Phase::Draining | Phase::Running(_) => match self.drain(context) {
                    Drained::All => None,
                    Drained::Full => Some(Progress::More),
                    Drained::Waiting => Some(Progress::Waiting),
                },
                Phase::Ended(_) => Some(Progress::Failed),
            };
            if let Some(progress) = stop {
                break progress;
            }
        };
        self.header = context.replies.header;
        self.answer_limit = context.replies.limit;
        self.publish_counts();
        progress
    }

    /// Takes one step through the input. Returns the session's progress if it must stop for now.
    #[inline]
    fn read(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Option<Progress> {
        let is_withheld = context.replies.limit.withheld_bytes > 0;
        if context.replies.is_full() || is_withheld || context.tasks >= TASKS_PER_ADVANCE_MAX {
            return Some(Progress::More);
        }
        let step = if self.inline.held().is_empty() {
            self.step(context, input)
        } else {
            let mut inline = std::mem::take(&mut self.inline);
            let step = self.step(context, &mut inline);
            self.inline = inline;
            step
        };
        match step {
            Ok(Step::Done) => {}
            Ok(Step::Full) => return Some(Progress::More),
            Ok(Step::Blocked) => self.begin_draining(),
            Ok(Step::Starved) => return self.await_input(context, input),
            Err(fault) => {
                // Otherwise a later step meets the fault again.
                if self.drain(context) == Drained::All {
                    self.fail(fault, &mut context.replies);
                }
            }
        }
        None
    }

    /// The input is used up. Returns `Idle` once all of it is answered.
    fn await_input(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &Bytes,
    ) -> Option<Progress> {
        if self.drain(context) != Drained::All {
            return None;
        }
        if input.len() > STRANGER_BYTES_MAX && self.is_stranger() {
            self.fail(Fault::NoLogin, &mut context.replies);
        } else if input.held().is_empty() && !self.is_mid_command() {
            self.follow_cluster(&mut context.replies);
        }
        matches!(self.phase, Phase::Reading).then_some(Progress::Idle)
    }

    fn fail(&mut self, fault: Fault, replies: &mut Replies<'_>) {
        replies.error(fault.text());
        self.phase = Phase::Ended(SessionEnd::Fault);
    }

    /// Whether the client must log in first.
    pub(crate) fn is_stranger(&self) -> bool {
        self.client.peer.rights() == Rights::NONE
    }

    fn begin_draining(&mut self) {
        if matches!(self.phase, Phase::Reading) {
            self.phase = Phase::Draining;
        }
    }

    /// Answers the commands that were read, as far as possible. After [`Drained::All`] the session reads again.
    fn drain(&mut self, context: &mut AdvanceContext<'_, '_, X>) -> Drained {
        self.begin_draining();
        let drained = self.operations.drain(&mut context.replies);
        if drained != Drained::All {
            return drained;
        }
        if !self.jobs.is_empty() {
            self.start_jobs();
        }
        if let Phase::Running(task) = &self.phase {
            if let Some(bytes) = task.wanted_bytes() {
                if !context.replies.limit.allows(bytes) {
                    return Drained::Full;
                }
                self.job_bytes = bytes;
                task.grant_memory();
            }
            let Some(replies) = task.replies.get() else {
                return Drained::Waiting;
            };
            context.replies.raw(replies);
            context.tasks += 1;
            if self.transaction.is_none() {
                self.queued_bytes = 0;
            }
        }
        self.job_bytes = 0;
        self.phase = Phase::Reading;
        Drained::All
    }
}
