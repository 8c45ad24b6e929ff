//! Reads consecutive commands into one engine chunk, as long as they consist of operations.
//!
//! Anything else ends the chunk and stays in the input: another command, an incomplete one, an error. `input` then reads it.

use std::cell::RefCell;

use super::input::InputState;
use super::{AdvanceContext, Session, Step};
use crate::resp::arguments::LongCommand;
use crate::resp::bytes::Bytes;
use crate::resp::commands::{Command, Words};
use crate::resp::engine_chunk::{ChunkMemory, EngineChunk};
use crate::resp::parse;
use crate::resp::redis_executor::RedisExecutor;

thread_local! {
    static MEMORY: RefCell<ChunkMemory> = RefCell::new(ChunkMemory::new());
}

impl<X: RedisExecutor + ?Sized> Session<X> {
    /// Submits a chunk from the start of `input`. `None` if no operation is there.
    pub(super) fn read_chunk(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Option<Step> {
        let within = match self.input_state {
            InputState::Command => LongCommand::default(),
            InputState::Arguments(command) => command,
            _ => return None,
        };
        let has_queue = self.transaction.is_some() || !self.jobs.is_empty();
        let lacks_records = self.client.is_database_refused || self.client.is_at_sentinel;
        if input.held().is_empty() || has_queue || lacks_records {
            return None;
        }
        MEMORY.with_borrow_mut(|memory| {
            let partitioning = self.operations.partitioning;
            let mut chunk = memory.begin(
                input.held(),
                context.scratch.take(),
                self.client.database,
                partitioning,
            );
            self.fill(context.executor, &mut chunk, within);
            let operations = chunk.into_operations();
            let read = operations.len();
            let submitted = self.operations.submit(&operations, &mut context.replies);
            context.scratch.give_back(operations);
            if let Some(place) = memory.end(submitted) {
                input.consume(place.at as usize);
                self.input_state = InputState::rest_of(Some(place.within));
                self.new_commands += u64::from(place.commands);
                self.frames += u64::from(place.commands.max(1));
            }
            if read == 0 {
                None
            } else if submitted == read {
                Some(Step::Done)
            } else if self.operations.is_empty() {
                Some(Step::Full)
            } else {
                Some(Step::Blocked)
            }
        })
    }

    /// Reads the rest of `within`, and then whole commands.
    fn fill(&self, executor: &X, chunk: &mut EngineChunk<'_>, mut within: LongCommand) {
        while within.left == 0 || chunk.read_arguments(within) {
            chunk.read_gets_and_sets(self.client.peer.rights());
            match self.begin_command(executor, chunk) {
                Some(rest) => within = rest,
                None => return,
            }
        }
    }

    /// Reads the next command, or the name of a long one, and returns its unread arguments. `None` ends the chunk.
    /// `read_command` meets each error again, and replies.
    fn begin_command(&self, executor: &X, chunk: &mut EngineChunk<'_>) -> Option<LongCommand> {
        let held = chunk.unread();
        if chunk.is_full() || held.first() != Some(&b'*') {
            return None;
        }
        let (count, begin) = parse::count(held).ok()??;
        let name = parse::argument(held, begin).ok()??;
        let command = Command::named(name.within(held)?)?;
        if !command.has_keys() || self.admit(command, count).is_err() {
            return None;
        }
        if let Some(long) = LongCommand::new(command.job, count - 1) {
            chunk.count_command(name.end());
            return Some(long);
        }
        let Ok(Some(words)) = &Words::read(held, begin, count) else {
            return None;
        };
        if words.is_cut {
            return None;
        }
        let arguments = words.arguments();
        let (action, format) = self.as_operation(executor, command, arguments).ok()??;
        chunk.count_command(words.end);
        chunk.add(arguments[0].into(), action, format.tag());
        Some(LongCommand::default())
    }
}
