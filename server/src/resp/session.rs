//! One connection's state, from bytes to bytes.

mod records;

use std::sync::Arc;

use batchkv_protocol::partition_map::Partitioning;
use batchkv_protocol::{Counters, Operation};
use batchkv_security::{PeerAccess, Rights};
use batchkv_store::{ExportCursor, WINDOW_OPERATIONS};

use super::arguments::{LongCommand, Next};
use super::bytes::Bytes;
use super::commands::{self, Command, Job, Words};
use super::connection_commands::{ClientState, ServerFacts};
use super::context::CommandContext;
use super::inline;
use super::operations::Operations;
use super::parse::{self, Fault, LINE_BYTES_MAX};
use super::pipeline;
use super::replies::{Replies, Tally, ValueHeader};
use crate::executor::Executor;
use crate::native::session::{Progress, WindowBuffer};
use crate::stats::Stats;

/// Most bytes of a command from a client that has not logged in, as in Redis.
const STRANGER_BYTES_MAX: usize = 16 << 10;

/// The protocol state of one connection.
///
/// Between two calls it holds a position in a command, never a lock and never a value.
#[derive(Debug)]
pub struct Session {
    partitioning: Partitioning,
    stats: Arc<Stats>,
    client: ClientState,
    context: CommandContext,
    counters: Counters,
    frames: u64,
    /// Bytes of an argument to skip, then arguments to skip, before the next step.
    skipped_bytes: usize,
    skipped_arguments: usize,
    current: Option<CurrentCommand>,
    /// An inline command in the other form, as far as it is not used yet.
    inline: Bytes,
    end: Option<SessionEnd>,
    header: ValueHeader,
}

/// A command that is executed in steps.
#[derive(Debug)]
enum CurrentCommand {
    Long(LongCommand),
    Flush(u32, ExportCursor),
}

/// Why a session uses no more input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionEnd {
    /// The client has asked for the end.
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
    /// The output has no room for the next reply.
    Full,
}

/// The arguments of one call of [`Session::advance`].
struct AdvanceContext<'t, 'o, X> {
    executor: &'t X,
    scratch: &'t mut WindowBuffer,
    replies: Replies<'o>,
}

impl Session {
    /// The session of a new connection.
    #[must_use]
    pub fn new(partitioning: Partitioning, stats: Arc<Stats>) -> Self {
        Self {
            partitioning,
            stats,
            client: ClientState::new(),
            context: CommandContext::default(),
            counters: Counters::default(),
            frames: 0,
            skipped_bytes: 0,
            skipped_arguments: 0,
            current: None,
            inline: Bytes::default(),
            end: None,
            header: ValueHeader::of(0),
        }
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

    /// Number of partitions.
    pub(super) fn partitions(&self) -> u32 {
        self.partitioning.partitions()
    }

    /// Operations that were executed so far.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.counters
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
        is_skipping || self.current.is_some()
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
        executor: &impl Executor,
        scratch: &mut WindowBuffer,
        input: &mut Bytes,
        out: &mut Bytes,
        bytes: usize,
    ) -> Progress {
        self.run(executor, scratch, input, out, bytes)
    }

    /// [`advance`](Self::advance) for anything that executes operations.
    pub(super) fn run(
        &mut self,
        executor: &impl Operations,
        scratch: &mut WindowBuffer,
        input: &mut Bytes,
        out: &mut Bytes,
        bytes: usize,
    ) -> Progress {
        let replies = Replies::begin(out, bytes, self.client.is_resp3, self.header);
        let context = &mut AdvanceContext {
            executor,
            scratch,
            replies,
        };
        let progress = loop {
            if self.end.is_some() {
                break Progress::Failed;
            }
            if context.replies.is_full() {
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
                Ok(Step::Starved) if self.is_long_for_a_stranger(input) => {
                    context.replies.error(Fault::NoLogin.text());
                    self.end = Some(SessionEnd::Fault);
                }
                Ok(Step::Starved) => break Progress::Idle,
                Ok(Step::Full) => break Progress::More,
                Err(fault) => {
                    context.replies.error(fault.text());
                    self.end = Some(SessionEnd::Fault);
                }
            }
        };
        self.header = context.replies.header;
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

    /// Whether the client may run every command that reads or writes records.
    #[inline]
    fn may_run_all(&self) -> bool {
        let all = Rights::READ.and(Rights::WRITE);
        self.client.peer.rights().include(all) && self.context.is_default()
    }

    fn may_run(&self, command: &Command) -> bool {
        let rights = self.client.peer.rights();
        rights.include(command.needed_rights())
            && (rights != Rights::NONE || command.is_for_strangers())
    }

    /// Passes to `each` the operations that the next steps will execute, up to `most` of them, as far as they follow each
    /// other in the input and nothing else is between them.
    pub(super) fn look_ahead(
        &self,
        held: &[u8],
        most: usize,
        mut each: impl FnMut(&Operation<'_>),
    ) {
        let is_plain = self.skipped_bytes + self.skipped_arguments == 0 && self.inline.len() == 0;
        let (mut at, mut count, mut window) = (0, 0, Vec::new());
        while is_plain && count < most {
            let (rest, mut ends) = (&held[at..], [0; WINDOW_OPERATIONS]);
            window.clear();
            match &self.current {
                None if self.may_run_all() => {
                    pipeline::fill(rest, self.partitioning, &mut window, &mut ends);
                }
                None => {}
                Some(CurrentCommand::Long(command)) => {
                    let command = command.after(count);
                    // The step itself reports a fault.
                    let _ = command.fill(rest, self.partitioning, &mut window, &mut ends);
                }
                Some(CurrentCommand::Flush(..)) => {}
            }
            if window.is_empty() {
                return;
            }
            let wanted = window.iter().take(most - count);
            wanted.for_each(|one| each(&one.operation));
            at += ends[window.len() - 1] as usize;
            count += window.len();
        }
    }

    fn step(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        input: &mut Bytes,
    ) -> Result<Step, Fault> {
        if self.skipped_bytes + self.skipped_arguments > 0 {
            return self.skip(input);
        }
        match self.current.take() {
            Some(CurrentCommand::Long(command)) => self.arguments(context, input, command),
            Some(CurrentCommand::Flush(partition, cursor)) => {
                Ok(self.flush(context, partition, &cursor))
            }
            None => {
                let step = self.may_run_all().then(|| self.pipeline(context, input));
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
    fn pipeline(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        input: &mut Bytes,
    ) -> Option<Step> {
        let mut window = context.scratch.take();
        let mut ends = [0; WINDOW_OPERATIONS];
        pipeline::fill(input.held(), self.partitioning, &mut window, &mut ends);
        let (executor, replies) = (context.executor, &mut context.replies);
        let (read, mut applied) = (window.len(), 0);
        if read > 0 {
            applied = executor.apply(&window, replies, &mut self.counters);
        }
        context.scratch.give_back(window);
        if applied > 0 {
            input.consume(ends[applied - 1] as usize);
            self.frames += applied as u64;
        }
        match read {
            0 => None,
            _ if applied < read => Some(Step::Full),
            _ => Some(Step::Done),
        }
    }

    /// Executes a window of a command's arguments.
    fn arguments(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        input: &mut Bytes,
        mut command: LongCommand,
    ) -> Result<Step, Fault> {
        if command.left == 0 {
            command.finish(&mut context.replies);
            return Ok(Step::Done);
        }
        let mut window = context.scratch.take();
        let (executor, counters) = (context.executor, &mut self.counters);
        let mut ends = [0; WINDOW_OPERATIONS];
        let next = command.fill(input.held(), self.partitioning, &mut window, &mut ends)?;
        let applied = match command.job {
            _ if window.is_empty() => 0,
            Job::MultiGet => executor.apply(&window, &mut context.replies, counters),
            _ => executor.apply(&window, &mut command.tally, counters),
        };
        let read = window.len();
        context.scratch.give_back(window);
        let step = match next {
            Next::Incomplete => Step::Starved,
            Next::Impossible(arguments, failure) => {
                command.skip(failure, &mut context.replies);
                self.skipped_arguments = arguments;
                Step::Done
            }
            Next::Window => {
                if applied > 0 {
                    input.consume(ends[applied - 1] as usize);
                    command.left -= applied * command.stride();
                    self.frames += 1;
                }
                match applied < read {
                    true => Step::Full,
                    false => Step::Done,
                }
            }
        };
        self.current = Some(CurrentCommand::Long(command));
        Ok(step)
    }

    /// Reads a command that is no pipelined get or set.
    fn command(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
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
        let is_long = |command: &&Command| command.is_long() && command.takes(count);
        let may_run = |command: &&Command| self.may_run(command) && self.context.is_default();
        if let Some(command) = command.filter(is_long).filter(may_run) {
            let left = count - 1;
            if command.job == Job::MultiGet {
                context.replies.array(left);
            }
            self.current = Some(CurrentCommand::Long(LongCommand {
                job: command.job,
                left,
                tally: Tally::default(),
            }));
            input.consume(name.end());
            return Ok(Step::Done);
        }
        let Some(words) = Words::read(held, begin, count)? else {
            return Ok(Step::Starved);
        };
        if !self.execute(context, command, &words, count) {
            return Ok(Step::Full);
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

    /// Executes a command as a whole. Returns `false` if the output has no room for its reply.
    fn execute(
        &mut self,
        context: &mut AdvanceContext<'_, '_, impl Operations>,
        command: Option<&Command>,
        words: &Words<'_>,
        count: usize,
    ) -> bool {
        let replies = &mut context.replies;
        let Some(command) = command else {
            // A browser that was made to send a request here must not have its body executed.
            if [&b"post"[..], b"host:"].contains(&words.name().to_ascii_lowercase().as_slice()) {
                self.end = Some(SessionEnd::Quit);
            } else {
                commands::refuse_unknown(words, replies);
            }
            return true;
        };
        if let Err(refusal) = self.context.admit(command, words.arguments()) {
            replies.error(refusal);
            return true;
        }
        if !command.takes(count) {
            commands::refuse_count(command.name, replies);
            return true;
        }
        if !self.may_run(command) {
            commands::refuse_client(command, self.client.peer.rights(), replies);
            return true;
        }
        if words.is_cut {
            commands::refuse_length(command.name, replies);
            return true;
        }
        let arguments = words.arguments();
        match (command.job, arguments) {
            (Job::Get, [key]) => self.get(context, key, None),
            (Job::GetRange, [key, first, last]) => {
                match (parse::integer(first), parse::integer(last)) {
                    (Some(first), Some(last)) => {
                        return self.get(context, key, Some([first, last]));
                    }
                    _ => replies.refuse("value is not an integer or out of range"),
                }
                true
            }
            (Job::Strlen, [key]) => self.strlen(context, key),
            (Job::Set, [key, value, options @ ..]) => self.set(context, key, value, options),
            (Job::Flush, options) => {
                self.begin_flush(context, options);
                true
            }
            (Job::DbSize, _) if !context.executor.is_whole() => context.count_cluster(),
            (Job::Quit, _) => {
                replies.ok();
                self.end = Some(SessionEnd::Quit);
                true
            }
            (job, _) => {
                let facts = ServerFacts {
                    usage: &|| context.executor.usage(),
                    is_durable: &|| context.executor.is_durable(),
                    is_whole: context.executor.is_whole(),
                    stats: &self.stats,
                };
                if self
                    .client
                    .execute(job, arguments, &facts, replies)
                    .is_err()
                {
                    self.end = Some(SessionEnd::Denied);
                }
                true
            }
        }
    }
}
