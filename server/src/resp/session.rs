//! One connection's state, from bytes to bytes.

mod execute;
mod server_commands;

use std::sync::Arc;

use batchkv_protocol::Counters;
use batchkv_protocol::partition_map::Partitioning;
use batchkv_security::{PeerAccess, Rights};
use batchkv_store::WINDOW_OPERATIONS;

use super::answers::{ReplySink, Tally};
use super::arguments::{LongCommand, Next};
use super::bytes::Bytes;
use super::client_counters::CountedConnection;
use super::commands::{self, Command, Job, Words};
use super::connection_commands::ClientState;
use super::fast_path;
use super::inline;
use super::key_job::KeyJob;
use super::parse::{self, Fault, LINE_BYTES_MAX};
use super::replies::{Replies, ValueHeader};
use super::sentinel::Sentinel;
use super::server_state::ServerState;
use super::staging::Staging;
use super::task::Task;
use super::transaction::{Call, Transaction, Watch};
use crate::dispatch::{Dispatcher, Drained, Pipeline, Store as _};
use crate::executor::Executor;
use crate::native::session::{Progress, ServerIdentity, WindowBuffer};
use crate::stats::Stats;

/// Most bytes of a command from a client that has not logged in, as in Redis.
const STRANGER_BYTES_MAX: usize = 16 << 10;
/// Each task may use a time slice. After so many, the thread's other connections have their turn.
const TURN_TASKS: usize = 16;

/// The protocol state of one connection.
///
/// Replies keep their order: a command that does not go through the pipeline first waits until all earlier ones are answered.
pub struct Session<X> {
    dispatcher: Arc<Dispatcher<X>>,
    pipeline: Pipeline<X>,
    staging: Staging,
    tally: Tally,
    /// Whether the earlier commands must be answered before the next one is read.
    is_draining: bool,
    task: Option<Arc<Task>>,
    pub(super) identity: Option<Arc<ServerIdentity>>,
    partitioning: Partitioning,
    client: ClientState,
    pub(super) sentinel: Sentinel,
    counted: CountedConnection,
    /// The commands that `counted` lacks.
    new_commands: u64,
    pub(super) server: Arc<ServerState>,
    /// Commands for the queues of their keys. They start when the pipeline is empty, and nothing enters the pipeline before they end.
    jobs: Vec<KeyJob>,
    transaction: Option<Transaction>,
    watch: Option<Watch>,
    /// A command whose arguments are being copied, and the number of those that are left.
    collected: Option<(Call, usize)>,
    /// The memory of that command, of `jobs` and of `transaction`.
    queued_bytes: usize,

    frames: u64,
    /// Bytes of an argument to skip, then arguments to skip, before the next step.
    skipped_bytes: usize,
    skipped_arguments: usize,
    current: Option<LongCommand>,
    /// An inline command in the other form, as far as it is not used yet.
    inline: Bytes,
    end: Option<SessionEnd>,
    header: ValueHeader,
}

/// Why a session uses no more input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionEnd {
    /// The client has asked for the end, or must change to another member.
    Quit,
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
    /// The output has no room for the next reply.
    Full,
}

/// The arguments of one call of [`Session::advance`].
struct AdvanceContext<'t, 'o, X> {
    executor: &'t X,
    scratch: &'t mut WindowBuffer,
    replies: Replies<'o>,
    /// Tasks that have ended in this call.
    tasks: usize,
}

impl<X: Executor> Session<X> {
    /// The session of a connection that shares nothing with others but the store. It does not use the statistics.
    #[must_use]
    pub fn new(dispatcher: Arc<Dispatcher<X>>, _: Arc<Stats>) -> Self {
        Self::on_thread(dispatcher, Arc::default(), 0)
    }

    pub(super) fn on_thread(
        dispatcher: Arc<Dispatcher<X>>,
        server: Arc<ServerState>,
        thread: usize,
    ) -> Self {
        Self {
            sentinel: Sentinel::new(dispatcher.member().map(|it| it.availability())),
            counted: CountedConnection::new(Arc::clone(&server.counters[thread])),
            new_commands: 0,
            partitioning: dispatcher.partitioning(),
            pipeline: Pipeline::new(Arc::clone(&dispatcher)),
            dispatcher,
            staging: Staging::default(),
            tally: Tally::default(),
            is_draining: false,
            task: None,
            identity: None,
            client: ClientState::new(),
            server,
            jobs: Vec::new(),
            transaction: None,
            watch: None,
            collected: None,
            queued_bytes: 0,

            frames: 0,
            skipped_bytes: 0,
            skipped_arguments: 0,
            current: None,
            inline: Bytes::default(),
            end: None,
            header: ValueHeader::of(0),
        }
    }

    /// The session of another connection to the same server.
    #[cfg(feature = "simulation")]
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self::on_thread(Arc::clone(&self.dispatcher), Arc::clone(&self.server), 0)
    }

    /// Sets what the client may do. Without this call it may do everything.
    pub fn let_in(&mut self, peer: PeerAccess) {
        self.client.peer = peer;
    }

    /// Whether the session has ended because of a wrong token.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.end == Some(SessionEnd::Denied)
    }

    /// Whether commands wait for their replies.
    pub(super) fn has_pending(&self) -> bool {
        !self.staging.is_empty()
            || !self.pipeline.is_empty()
            || !self.jobs.is_empty()
            || self.task.is_some()
    }

    /// Leaders count the refusals of forwarded operations themselves.
    pub(super) fn ruled_out(&self) -> u64 {
        self.tally.ruled_out.min(self.counters().refused)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.pipeline.held_bytes() + self.staging.bytes() + self.queued_bytes
    }

    /// Ready when a session that has returned [`Progress::Waiting`] can go on, or the cluster has changed.
    pub fn completed(&self) -> impl Future<Output = ()> + use<X> {
        let (task, answered) = (
            self.task.clone(),
            (!self.pipeline.is_empty()).then(|| self.pipeline.ready()),
        );
        let changed = self.sentinel.changed();
        async move {
            let completed = async {
                match (task, answered) {
                    (Some(task), _) => task.ended.notified().await,
                    (None, Some(answered)) => answered.await,
                    (None, None) => std::future::pending().await,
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
    pub fn counters(&self) -> Counters {
        self.pipeline.counters()
    }

    /// Commands so far. Each window of a command's arguments counts as well, so the number grows while the command is
    /// making progress.
    #[must_use]
    pub fn frames(&self) -> u64 {
        self.frames
    }

    /// Whether a command is executed in part.
    #[must_use]
    pub fn is_mid_command(&self) -> bool {
        let is_skipping = self.skipped_bytes + self.skipped_arguments > 0;
        is_skipping || self.current.is_some() || self.collected.is_some()
    }

    /// Whether the session has ended because the client asked for it.
    #[must_use]
    pub fn has_quit(&self) -> bool {
        self.end == Some(SessionEnd::Quit)
    }

    /// Executes the commands in `input` and appends the replies to `out`. Stops when the input runs out, or when `out`
    /// holds about `bytes`. After the last reply of a session it returns [`Progress::Failed`]; close the connection
    /// then.
    pub fn advance(
        &mut self,
        executor: &X,
        scratch: &mut WindowBuffer,
        input: &mut Bytes,
        out: &mut Bytes,
        bytes: usize,
    ) -> Progress {
        if self.is_cut_off() {
            return Progress::Failed;
        }
        let replies = Replies::begin(out, bytes, self.client.is_resp3, self.header);
        let context = &mut AdvanceContext {
            executor,
            scratch,
            replies,
            tasks: 0,
        };
        let progress = loop {
            if self.is_draining || self.task.is_some() {
                match self.drain(context) {
                    Drained::All => {}
                    Drained::Full => break Progress::More,
                    Drained::Waiting => break Progress::Waiting,
                }
            }
            if self.end.is_some() {
                break Progress::Failed;
            }
            if context.replies.is_full() || context.tasks >= TURN_TASKS {
                break Progress::More;
            }
            let step = match self.inline.held() {
                [] => self.step(context, input),
                _ => {
                    let mut inline = std::mem::take(&mut self.inline);
                    let step = self.step(context, &mut inline);
                    self.inline = inline;
                    step
                }
            };
            match step {
                Ok(Step::Done) => {}
                Ok(Step::Full) => break Progress::More,
                Ok(Step::Blocked) => self.is_draining = true,
                Ok(Step::Starved) | Err(_) if self.drain(context) != Drained::All => {}
                Ok(Step::Starved) if self.is_long_for_a_stranger(input) => {
                    context.replies.error(Fault::NoLogin.text());
                    self.end = Some(SessionEnd::Fault);
                }
                Ok(Step::Starved) if !input.held().is_empty() || self.is_mid_command() => {
                    break Progress::Idle;
                }
                Ok(Step::Starved) => {
                    self.follow_cluster(&mut context.replies);
                    if self.end.is_none() {
                        break Progress::Idle;
                    }
                }

                Err(fault) => {
                    context.replies.error(fault.text());
                    self.end = Some(SessionEnd::Fault);
                }
            }
        };
        self.header = context.replies.header;
        self.publish_counts();
        progress
    }

    /// Whether a client that has not logged in has sent too much of a command.
    fn is_long_for_a_stranger(&self, input: &Bytes) -> bool {
        input.len() > STRANGER_BYTES_MAX && self.is_stranger()
    }

    /// Whether the client must log in first.
    pub(super) fn is_stranger(&self) -> bool {
        self.client.peer.rights() == Rights::NONE
    }

    /// Whether gets and sets need no check, no prefix and no queue.
    #[inline]
    fn has_fast_path(&self) -> bool {
        let all = Rights::READ.and(Rights::WRITE);
        self.client.peer.rights().include(all)
            && self.transaction.is_none()
            && self.jobs.is_empty()
            && self.client.database.prefix().is_empty()
            && !self.client.is_database_refused
    }

    /// Submits the staged operations. Returns `false` if some are left.
    fn submit(&mut self, context: &mut AdvanceContext<'_, '_, X>) -> bool {
        if !self.staging.is_empty() {
            let mut window = context.scratch.take();
            window.extend(self.staging.window(self.partitioning));
            let sink = &mut ReplySink {
                replies: &mut context.replies,
                tally: &mut self.tally,
            };
            let submitted = self.pipeline.submit(&window, sink);
            context.scratch.give_back(window);
            self.staging.consume(submitted);
        }
        self.staging.is_empty()
    }

    /// Answers the commands that were read, as far as possible.
    fn drain(&mut self, context: &mut AdvanceContext<'_, '_, X>) -> Drained {
        self.is_draining = true;
        while !self.staging.is_empty() || !self.pipeline.is_empty() {
            if !self.submit(context) && self.pipeline.is_empty() {
                return Drained::Full;
            }
            match self.pipeline.drain(&mut ReplySink {
                replies: &mut context.replies,
                tally: &mut self.tally,
            }) {
                Drained::All => {}
                unfinished => return unfinished,
            }
        }
        if !self.jobs.is_empty() {
            self.start_jobs();
        }
        if let Some(task) = &self.task {
            let Some(replies) = task.replies.get() else {
                return Drained::Waiting;
            };
            context.replies.raw(replies);
            context.tasks += 1;
            (self.task, self.queued_bytes) = (None, 0);
        }
        self.is_draining = false;
        Drained::All
    }

    fn step(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Result<Step, Fault> {
        if self.skipped_bytes + self.skipped_arguments > 0 {
            return self.skip(input);
        }
        if self.staging.is_full() && !self.submit(context) {
            return Ok(Step::Blocked);
        }
        match self.current {
            Some(command) => self.arguments(context, input, command),
            None if self.collected.is_some() => self.collect(&mut context.replies, input),
            None => {
                let step = (self.staging.is_empty() && self.has_fast_path())
                    .then(|| self.fast_path(context, input));
                step.flatten()
                    .map_or_else(|| self.command(context, input), Ok)
            }
        }
    }

    /// Discards arguments that are not used.
    fn skip(&mut self, input: &mut Bytes) -> Result<Step, Fault> {
        if self.skipped_bytes == 0 {
            let Some(argument) = parse::argument(input.held(), 0)? else {
                return Ok(Step::Starved);
            };
            self.skipped_arguments -= 1;
            self.skipped_bytes = argument.end();
        }
        let skipped = self.skipped_bytes.min(input.len());
        input.consume(skipped);
        self.skipped_bytes -= skipped;
        self.frames += 1;
        Ok(match self.skipped_bytes {
            0 => Step::Done,
            _ => Step::Starved,
        })
    }

    /// Executes a window of gets and sets. `None` if the next command is none, or incomplete.
    #[inline]
    fn fast_path(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Option<Step> {
        let mut window = context.scratch.take();
        let mut ends = [0; WINDOW_OPERATIONS];
        fast_path::fill(input.held(), self.partitioning, &mut window, &mut ends);
        let sink = &mut ReplySink {
            replies: &mut context.replies,
            tally: &mut self.tally,
        };
        let (read, mut applied) = (window.len(), 0);
        if read > 0 {
            applied = self.pipeline.submit(&window, sink);
        }
        context.scratch.give_back(window);
        if applied > 0 {
            input.consume(ends[applied - 1] as usize);
            self.frames += applied as u64;
            self.new_commands += applied as u64;
        }
        match read {
            0 => None,
            _ if applied < read && self.pipeline.is_empty() => Some(Step::Full),
            _ if applied < read => Some(Step::Blocked),
            _ => Some(Step::Done),
        }
    }

    /// Executes a window of a command's arguments.
    fn arguments(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
        mut command: LongCommand,
    ) -> Result<Step, Fault> {
        let before = command.left;
        let step = loop {
            if command.left == 0 || self.staging.is_full() || self.skipped_arguments > 0 {
                break Ok(Step::Done);
            }
            match command.next(input.held(), &self.client.database) {
                Ok(Next::Operation(key, action, bytes)) => {
                    self.staging
                        .push(self.client.database.prefix(), key, action, command.tag());
                    input.consume(bytes);
                }
                Ok(Next::Impossible(_)) if self.has_pending() => break Ok(Step::Blocked),
                Ok(Next::Impossible(failure)) => {
                    let found = if command.job == Job::MultiSet {
                        Err(failure)
                    } else {
                        Ok(None)
                    };
                    ReplySink {
                        replies: &mut context.replies,
                        tally: &mut self.tally,
                    }
                    .status(command.tag(), found);
                    self.skipped_arguments = command.stride();
                }
                Ok(Next::Incomplete) => break Ok(Step::Starved),
                Err(fault) => break Err(fault),
            }
            command.left -= command.stride();
        };
        self.frames += u64::from(command.left < before);
        self.current = (command.left > 0).then_some(command);
        step
    }

    /// Reads a command that is no pipelined get or set.
    fn command(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Result<Step, Fault> {
        let held = input.held();
        match held.first() {
            None => return Ok(Step::Starved),
            Some(b'*') => {}
            Some(_) => return self.inline(input),
        }
        let Some((count, begin)) = parse::count(held)? else {
            return Ok(Step::Starved);
        };
        if count == 0 {
            input.consume(begin);
            return Ok(Step::Done);
        }
        let name = parse::argument(held, begin)?;
        let Some(name) = name else {
            return Ok(Step::Starved);
        };
        let command = name.within(held).and_then(Command::named);
        let admitted = command.map(|command| self.admit(command, count).map(|()| command));
        if let Some(Ok(command)) = admitted {
            let (is_copied, left) = (
                command.is_script() || self.transaction.is_some() && command.is_queued(),
                count - 1,
            );
            if is_copied || command.is_long() {
                match is_copied {
                    true => {
                        self.collected = Some((
                            Call {
                                command,
                                arguments: Vec::new(),
                            },
                            left,
                        ))
                    }
                    false if !self.jobs.is_empty() => return Ok(Step::Blocked),
                    false => {
                        self.current = Some(LongCommand {
                            job: command.job,
                            arguments: left,
                            left,
                        })
                    }
                }
                self.new_commands += 1;
                input.consume(name.end());
                return Ok(Step::Done);
            }
        }
        let Some(words) = &Words::read(held, begin, count)? else {
            return Ok(Step::Starved);
        };
        let job = command.map(|it| it.job);
        match admitted {
            Some(Ok(command)) if !words.is_cut => {
                if !self.execute(context, command, words) {
                    return Ok(Step::Blocked);
                }
                self.new_commands += 1;
            }
            _ if self.drain(context) != Drained::All => return Ok(Step::Blocked),
            Some(Ok(command)) => {
                self.refuse(job, &commands::too_long(command.name), &mut context.replies)
            }
            Some(Err(error)) => self.refuse(job, &error, &mut context.replies),
            // A browser that was made to send a request here must not have its body executed.
            None if matches!(&words.name().to_ascii_lowercase()[..], b"post" | b"host:") => {
                self.end = Some(SessionEnd::Quit)
            }
            None => self.refuse(job, &commands::unknown(words), &mut context.replies),
        }
        self.frames += 1;
        self.skipped_arguments = count - words.len();
        let end = words.end;
        input.consume(end);
        Ok(Step::Done)
    }

    /// Reads an inline command.
    #[cold]
    fn inline(&mut self, input: &mut Bytes) -> Result<Step, Fault> {
        let held = input.held();
        let Some(end) = held.iter().position(|byte| *byte == b'\n') else {
            return match held.len() > LINE_BYTES_MAX {
                true => Err(Fault::LongLine),
                false => Ok(Step::Starved),
            };
        };
        let line = held[..end].strip_suffix(b"\r").unwrap_or(&held[..end]);
        let words = inline::words(line).ok_or(Fault::Quotes)?;
        input.consume(end + 1);
        let mut command = Bytes::default();
        if !words.is_empty() {
            command.push(format!("*{}\r\n", words.len()).as_bytes());
        }
        for word in &words {
            command.push(format!("${}\r\n", word.len()).as_bytes());
            command.push(word);
            command.push(b"\r\n");
        }
        self.inline = command;
        Ok(Step::Done)
    }
}
