//! Reads consecutive commands into one window of the engine, as long as they consist of operations.
//!
//! Anything else ends the window and stays in the input: another command, an incomplete one, an error. `input` then reads it.

use std::cell::RefCell;

use batchkv_protocol::Operation;
use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_security::Rights;
use batchkv_store::{WINDOW_OPERATIONS, WindowOperation};

use super::input::InputState;
use super::{AdvanceContext, Session, Step};
use crate::dyn_executor::DynExecutor;
use crate::resp::arguments::{LongCommand, Next};
use crate::resp::bytes::Bytes;
use crate::resp::commands::{Command, Words};
use crate::resp::reply_tag::{Format, ReplyTag};
use crate::resp::window::{Action, CopyBuffers, OperationMaker};
use crate::resp::{get_and_set, parse};

thread_local! {
    static BUFFERS: RefCell<(CopyBuffers, Places)> = RefCell::new((CopyBuffers::default(), [InputPlace::default(); _]));
}

/// The place after each operation of a window. The session continues after the last one that it could submit.
type Places = [InputPlace; WINDOW_OPERATIONS];

#[derive(Clone, Copy, Default)]
struct InputPlace {
    /// No window has more than 64 commands of about 1 MiB.
    at: u32,
    /// The commands that the window has begun up to here.
    commands: u32,
    /// Between commands it has no arguments left.
    within: LongCommand,
}

/// The start of a command that consists of operations.
enum CommandStart<'a> {
    Single(Operation<'a>, ReplyTag),
    Long(LongCommand),
}

impl<X: DynExecutor + ?Sized> Session<X> {
    /// Submits a window from the start of `input`. `None` if no operation is there.
    pub(super) fn read_window(
        &mut self,
        context: &mut AdvanceContext<'_, '_, X>,
        input: &mut Bytes,
    ) -> Option<Step> {
        let within = match self.input_state {
            InputState::Command => LongCommand::default(),
            InputState::Arguments(command) => command,
            _ => return None,
        };
        let must_wait = self.transaction.is_some() || !self.jobs.is_empty();
        if input.held().is_empty() || must_wait || self.client.is_database_refused {
            return None;
        }
        BUFFERS.with_borrow_mut(|(copies, places)| {
            let mut window = context.scratch.take();
            let maker = copies.begin(self.client.database);
            self.fill(
                context.executor,
                input.held(),
                within,
                maker,
                &mut window,
                places,
            );
            let read = window.len();
            if read == 0 {
                context.scratch.give_back(window);
                return None;
            }
            let submitted = self.operations.submit(&mut window, &mut context.replies);
            context.scratch.give_back(window);
            copies.shrink();
            if let Some(place) = places[..submitted].last() {
                input.consume(place.at as usize);
                self.input_state = InputState::rest_of(Some(place.within));
                self.new_commands += u64::from(place.commands);
                self.frames += u64::from(place.commands.max(1));
            }
            Some(if submitted == read {
                Step::Done
            } else if self.operations.is_empty() {
                Step::Full
            } else {
                Step::Blocked
            })
        })
    }

    /// Leaves the partitions of the operations open.
    #[inline(never)]
    fn fill<'a>(
        &self,
        executor: &X,
        held: &'a [u8],
        mut within: LongCommand,
        mut maker: OperationMaker<'a>,
        window: &mut Vec<WindowOperation<'a>>,
        places: &mut Places,
    ) {
        let database = &self.client.database;
        let key_bytes_max = KEY_BYTES_MAX - database.prefix().len();
        let may_get = self.client.peer.rights().include(Rights::READ);
        let may_set = self.client.peer.rights().include(Rights::WRITE);
        let mut at = 0;
        let mut commands = 0;
        while window.len() < WINDOW_OPERATIONS && !maker.is_full() {
            commands += u32::from(within.left == 0);
            let (operation, tag) = if within.left > 0 {
                let Ok(Next::Operation(key, action, bytes)) = within.next(&held[at..], database)
                else {
                    return;
                };
                at += bytes;
                (maker.make(key, action), within.take_tag())
            } else if let Some(command) = get_and_set::parse(held, at, key_bytes_max) {
                at = command.end;
                let operation = match command.value {
                    None if may_get => maker.make(command.key, Action::Get),
                    Some(value) if may_set => maker.make(command.key, Action::Put(value)),
                    _ => return,
                };
                (operation, Format::Plain.tag())
            } else {
                let Some((start, bytes)) = self.begin_command(executor, &held[at..], &mut maker)
                else {
                    return;
                };
                at += bytes;
                match start {
                    CommandStart::Single(operation, tag) => (operation, tag),
                    CommandStart::Long(command) => {
                        within = command;
                        continue;
                    }
                }
            };
            places[window.len()] = InputPlace {
                at: at as u32,
                commands,
                within,
            };
            window.push(WindowOperation {
                position: tag.encode(),
                partition: 0,
                operation,
            });
        }
    }

    /// The command at the start of `held`, with the bytes that were read of it. `read_command` meets each error again, and replies.
    #[inline(never)]
    fn begin_command<'a>(
        &self,
        executor: &X,
        held: &'a [u8],
        maker: &mut OperationMaker<'a>,
    ) -> Option<(CommandStart<'a>, usize)> {
        if held.first() != Some(&b'*') {
            return None;
        }
        let (count, begin) = parse::count(held).ok()??;
        let name = parse::argument(held, begin).ok()??;
        let command = Command::named(name.within(held)?)?;
        if !command.has_keys() || self.admit(command, count).is_err() {
            return None;
        }
        if let Some(long) = LongCommand::new(command.job, count - 1) {
            return Some((CommandStart::Long(long), name.end()));
        }
        let Ok(Some(words)) = &Words::read(held, begin, count) else {
            return None;
        };
        if words.is_cut {
            return None;
        }
        let arguments = words.arguments();
        let (action, format) = self.as_operation(executor, command, arguments).ok()??;
        let operation = maker.make(arguments[0].into(), action);
        Some((CommandStart::Single(operation, format.tag()), words.end))
    }
}
