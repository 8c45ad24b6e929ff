//! An engine chunk while it is read from the input.
//!
//! The pipeline may take only its first operations. So the chunk notes the place in the input after each one.

use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_protocol::{Key, Operation, Partitioning};
use batchkv_security::Rights;
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};

use super::arguments::{LongCommand, Next};
use super::database::Database;
use super::get_and_set;
use super::operation_maker::{Action, CopyBuffers, OperationMaker};
use super::reply_tag::{Format, ReplyTag};

#[derive(Clone, Copy, Default)]
pub(super) struct InputPlace {
    /// No chunk has more than 64 commands of about 1 MiB.
    pub(super) at: u32,
    /// The commands that the chunk has begun up to here.
    pub(super) commands: u32,
    /// Between commands it has no arguments left.
    pub(super) within: LongCommand,
}

/// The memory that a thread's chunks use, one after the other.
pub(super) struct ChunkMemory {
    copies: CopyBuffers,
    places: [InputPlace; CHUNK_OPERATIONS],
}

impl ChunkMemory {
    pub(super) fn new() -> Self {
        Self {
            copies: CopyBuffers::default(),
            places: [InputPlace::default(); CHUNK_OPERATIONS],
        }
    }

    /// A chunk at the start of `held`. `operations` is empty.
    pub(super) fn begin<'a>(
        &'a mut self,
        held: &'a [u8],
        operations: Vec<ChunkOperation<'a>>,
        database: Database,
        partitioning: Partitioning,
    ) -> EngineChunk<'a> {
        EngineChunk {
            held,
            at: 0,
            commands: 0,
            operations,
            places: &mut self.places,
            maker: self.copies.begin(database),
            partitioning,
        }
    }

    /// Ends the chunk. Returns the place after its `submitted` operations, if there are any.
    pub(super) fn end(&mut self, submitted: usize) -> Option<InputPlace> {
        self.copies.shrink();
        self.places[..submitted].last().copied()
    }
}

pub(super) struct EngineChunk<'a> {
    held: &'a [u8],
    at: usize,
    commands: u32,
    operations: Vec<ChunkOperation<'a>>,
    places: &'a mut [InputPlace; CHUNK_OPERATIONS],
    maker: OperationMaker<'a>,
    partitioning: Partitioning,
}

impl<'a> EngineChunk<'a> {
    #[inline(always)]
    pub(super) fn is_full(&self) -> bool {
        self.operations.len() >= CHUNK_OPERATIONS || self.maker.is_full()
    }

    pub(super) fn unread(&self) -> &'a [u8] {
        &self.held[self.at..]
    }

    pub(super) fn into_operations(self) -> Vec<ChunkOperation<'a>> {
        self.operations
    }

    /// Reads plain gets and sets, as far as they follow each other and `rights` allow them.
    #[inline(never)]
    pub(super) fn read_gets_and_sets(&mut self, rights: Rights) {
        let key_bytes_max = self.key_bytes_max();
        while !self.is_full() {
            if rights.include(Rights::WRITE)
                && let Some((key, value, rest)) = get_and_set::set(self.unread(), key_bytes_max)
            {
                self.count_command(self.unread().len() - rest.len());
                self.add(key, Action::Put(value), Format::Plain.tag());
            } else if !rights.include(Rights::READ)
                || self.read_gets::<false>(LongCommand::default()) == 0
            {
                return;
            }
        }
    }

    /// Reads a run of `GET`, or with `IS_JOINED` the further keys of the `MGET` in `within`. Returns their number.
    /// As a function of its own, its loop keeps the place in registers.
    #[inline(never)]
    fn read_gets<const IS_JOINED: bool>(&mut self, mut within: LongCommand) -> u32 {
        let key_bytes_max = self.key_bytes_max();
        let parse = if IS_JOINED {
            get_and_set::key
        } else {
            get_and_set::get
        };
        let first = self.operations.len();
        let held_bytes = self.held.len();
        let mut unread = self.unread();
        let mut commands = self.commands;
        for place in &mut self.places[first..] {
            if self.maker.is_full() || (IS_JOINED && within.left == 0) {
                break;
            }
            let Some((key, rest)) = parse(unread, key_bytes_max) else {
                break;
            };
            unread = rest;
            if IS_JOINED {
                within.left -= 1;
            } else {
                commands += 1;
            }
            *place = InputPlace {
                at: (held_bytes - unread.len()) as u32,
                commands,
                within,
            };
            let operation = self.maker.make(key, Action::Get);
            self.operations.push(ChunkOperation {
                position: Format::Plain.tag().encode(),
                partition: self.partitioning.of(operation.key()),
                operation,
            });
        }
        self.at = held_bytes - unread.len();
        self.commands = commands;
        (self.operations.len() - first) as u32
    }

    fn key_bytes_max(&self) -> usize {
        KEY_BYTES_MAX - self.maker.database.prefix().len()
    }

    /// Reads the arguments of a long command. Returns whether it has read the last one.
    #[inline(never)]
    pub(super) fn read_arguments(&mut self, mut command: LongCommand) -> bool {
        while command.left > 0 && !self.is_full() {
            let Ok(Next::Operation(key, action, bytes)) =
                command.next(self.unread(), &self.maker.database)
            else {
                break;
            };
            self.at += bytes;
            let tag = command.take_tag();
            let operation = self.maker.make(key, action);
            self.push(operation, tag, command);
            if command.is_get() {
                command.left -= self.read_gets::<true>(command);
            }
        }
        command.left == 0
    }

    /// Notes that the caller has read this many bytes of a new command.
    pub(super) fn count_command(&mut self, bytes: usize) {
        self.at += bytes;
        self.commands += 1;
    }

    /// Adds the only operation of the command that was read last. The chunk must not be full.
    #[inline(always)]
    pub(super) fn add(&mut self, key: Key<'a>, action: Action<'a>, tag: ReplyTag) {
        let operation = self.maker.make(key, action);
        self.push(operation, tag, LongCommand::default());
    }

    #[inline(always)]
    fn push(&mut self, operation: Operation<'a>, tag: ReplyTag, within: LongCommand) {
        self.places[self.operations.len()] = InputPlace {
            at: self.at as u32,
            commands: self.commands,
            within,
        };
        self.operations.push(ChunkOperation {
            position: tag.encode(),
            partition: self.partitioning.of(operation.key()),
            operation,
        });
    }
}
