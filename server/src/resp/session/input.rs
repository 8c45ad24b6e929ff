//! Reads a session's input. A command may arrive in any number of pieces, so [`InputState`] keeps the position within it.

use std::mem;

use batchkv_protocol::limits::VALUE_BYTES_MAX;

use super::{AdvanceContext, Phase, Session, SessionEnd, Step};
use crate::dispatch::Drained;
use crate::resp::answers::{Failure, ReplySink};
use crate::resp::arguments::{LongCommand, Next};
use crate::resp::bytes::Bytes;
use crate::resp::commands::{self, Command, Words};
use crate::resp::inline;
use crate::resp::parse::{self, Fault, LINE_BYTES_MAX};
use crate::resp::redis_executor::RedisExecutor;
use crate::resp::replies::{Error, Replies};
use crate::resp::transaction::{self, Call, WORD_BYTES};

/// What comes next in the input.
pub(super) enum InputState {
    Command,
    /// Arguments that are executed while they arrive.
    Arguments(LongCommand),
    /// Arguments that are copied: those of a script, or of a command in a transaction.
    Copied {
        call: Call,
        left: usize,
    },
    /// Arguments that nobody uses.
    Skipped(Skip),
}

#[derive(Clone, Copy)]
pub(super) struct Skip {
    /// The rest of the current argument.
    bytes: usize,
    /// Whole arguments after it.
    arguments: usize,
    /// The command that continues afterwards.
    then: Option<LongCommand>,
}

impl InputState {
    /// The rest of `command`, if it has one.
    pub(super) fn rest_of(command: Option<LongCommand>) -> Self {
        let unfinished = command.filter(|it| it.left > 0);
        unfinished.map_or(Self::Command, Self::Arguments)
    }

    fn skipping(arguments: usize, then: Option<LongCommand>) -> Self {
        if arguments == 0 {
            return Self::rest_of(then);
        }
        Self::Skipped(Skip {
            bytes: 0,
            arguments,
            then,
        })
    }
}

impl<X: RedisExecutor + ?Sized> Session<X> {
    /// Uses the next part of `input`.
    pub(super) fn step(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Result<Step, Fault> {
        if let Some(step) = self.read_chunk(context, input) {
            return Ok(step);
        }
        match self.input_state {
            InputState::Command => self.read_command(context, input),
            InputState::Arguments(command) => {
                self.refuse_argument(command, &mut context.replies, input)
            }
            InputState::Copied { .. } => self.copy_arguments(&mut context.replies, input),
            InputState::Skipped(skip) => self.skip_argument(skip, input),
        }
    }

    /// Reads a command's name, and all of a short command.
    fn read_command(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Result<Step, Fault> {
        let held = input.held();
        match held.first() {
            None => return Ok(Step::Starved),
            Some(b'*') => {}
            Some(_) => return self.read_inline(input),
        }
        let Some((count, begin)) = parse::count(held)? else {
            return Ok(Step::Starved);
        };
        if count == 0 {
            input.consume(begin);
            return Ok(Step::Done);
        }
        let Some(name) = parse::argument(held, begin)? else {
            return Ok(Step::Starved);
        };
        let command = name.within(held).and_then(Command::named);
        let admitted = command.map(|command| self.admit(command, count).map(|()| command));
        if let Some(Ok(command)) = admitted
            && let Some(step) = self.ask_members(context, command.job, &held[begin..], count)?
        {
            return Ok(step);
        }
        if let Some(Ok(command)) = admitted
            && let Some(state) = self.piecewise(command, count - 1)
        {
            if matches!(state, InputState::Arguments(_)) && !self.jobs.is_empty() {
                return Ok(Step::Blocked);
            }
            self.input_state = state;
            self.new_commands += 1;
            input.consume(name.end());
            return Ok(Step::Done);
        }
        let Some(words) = &Words::read(held, begin, count)? else {
            return Ok(Step::Starved);
        };
        if let Some(Ok(command)) = admitted
            && !words.is_cut
        {
            if !self.execute(context, command, words) {
                return Ok(Step::Blocked);
            }
            self.new_commands += 1;
        } else {
            if self.drain(context) != Drained::All {
                return Ok(Step::Blocked);
            }
            let error = admitted.and_then(Result::err);
            self.refuse_words(command, error, words, &mut context.replies);
        }
        self.frames += 1;
        self.input_state = InputState::skipping(count - words.len(), None);
        let end = words.end;
        input.consume(end);
        Ok(Step::Done)
    }

    /// How a command's arguments are read one by one. `None` if they are read at once.
    #[inline]
    fn piecewise(&self, command: &'static Command, arguments: usize) -> Option<InputState> {
        let left = arguments;
        if command.is_script() || self.transaction.is_some() && command.is_queued() {
            let arguments = Vec::new();
            let call = Call { command, arguments };
            return Some(InputState::Copied { call, left });
        }
        LongCommand::new(command.job, left).map(InputState::Arguments)
    }

    /// Answers a command that is unknown, is not admitted because of `error`, or is too long.
    #[cold]
    fn refuse_words(
        &mut self,
        command: Option<&Command>,
        error: Option<Error>,
        words: &Words<'_>,
        replies: &mut Replies<'_>,
    ) {
        if let Some(command) = command {
            let error = error.unwrap_or_else(|| commands::too_long(command.name));
            self.refuse(Some(command.job), &error, replies);
        } else if matches!(&words.name().to_ascii_lowercase()[..], b"post" | b"host:") {
            // A browser that was made to send a request here must not have its body executed.
            self.phase = Phase::Ended(SessionEnd::Quit);
        } else {
            self.refuse(None, &commands::unknown(words), replies);
        }
    }

    /// Answers a long command's next argument, which no engine chunk has taken.
    fn refuse_argument(
        &mut self,
        mut command: LongCommand,
        replies: &mut Replies<'_>,
        input: &Bytes,
    ) -> Result<Step, Fault> {
        let next = command.next(input.held(), &self.client.database)?;
        // A long command begins only where chunks are read, so they take all its operations.
        debug_assert!(!matches!(next, Next::Operation(..)));
        let Next::Impossible(failure) = next else {
            return Ok(Step::Starved);
        };
        if self.has_pending() {
            return Ok(Step::Blocked);
        }
        let found = if command.has_values() {
            Err(failure)
        } else {
            Ok(None)
        };
        let tally = &mut self.operations.tally;
        ReplySink { replies, tally }.status(command.take_tag(), found);
        self.frames += 1;
        self.input_state = InputState::skipping(command.stride() as usize, Some(command));
        Ok(Step::Done)
    }

    /// Copies the arguments of [`InputState::Copied`], and queues the command after the last one.
    fn copy_arguments(
        &mut self,
        replies: &mut Replies<'_>,
        input: &mut Bytes,
    ) -> Result<Step, Fault> {
        let has_pending = self.has_pending();
        let bytes_max = self.queued_bytes_max();
        while let InputState::Copied {
            call,
            left: left @ 1..,
        } = &mut self.input_state
        {
            let Some(argument) = parse::argument(input.held(), 0)? else {
                return Ok(Step::Starved);
            };
            if argument.bytes > VALUE_BYTES_MAX || self.queued_bytes > bytes_max {
                if has_pending {
                    return Ok(Step::Blocked);
                }
                self.input_state = InputState::skipping(*left, None);
                let error = Failure::of_value(argument.bytes)
                    .map_or_else(|| transaction::too_long(bytes_max), Error::from);
                self.refuse(None, &error, replies);
                return Ok(Step::Done);
            }
            let Some(word) = argument.within(input.held()) else {
                return Ok(Step::Starved);
            };
            call.arguments.push(word.to_vec());
            *left -= 1;
            self.queued_bytes += WORD_BYTES + word.len();
            input.consume(argument.end());
        }
        if let InputState::Copied { call, .. } =
            mem::replace(&mut self.input_state, InputState::Command)
        {
            self.frames += 1;
            self.queue_copied(call, replies);
        }
        Ok(Step::Done)
    }

    fn skip_argument(&mut self, mut skip: Skip, input: &mut Bytes) -> Result<Step, Fault> {
        if skip.bytes == 0 {
            let Some(argument) = parse::argument(input.held(), 0)? else {
                return Ok(Step::Starved);
            };
            skip.arguments -= 1;
            skip.bytes = argument.end();
        }
        let skipped = skip.bytes.min(input.len());
        input.consume(skipped);
        skip.bytes -= skipped;
        self.frames += 1;
        if skip.bytes > 0 {
            self.input_state = InputState::Skipped(skip);
            return Ok(Step::Starved);
        }
        self.input_state = InputState::skipping(skip.arguments, skip.then);
        Ok(Step::Done)
    }

    /// Reads an inline command.
    #[cold]
    fn read_inline(&mut self, input: &mut Bytes) -> Result<Step, Fault> {
        let held = input.held();
        let Some(end) = held.iter().position(|byte| *byte == b'\n') else {
            if held.len() > LINE_BYTES_MAX {
                return Err(Fault::LongLine);
            }
            return Ok(Step::Starved);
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
