//! Splits a request frame into chunks of operations. A chunk may span groups; it ends before a group that is
//! refused, scans, or is deferred.

use batchkv_protocol::request::GroupHeader;
use batchkv_protocol::{
    Answer, AnswerSink, AnswerWriter, Counters, Found, Malformed, Operation, Position, Refusal,
    RequestCursor, RequestFrame,
};
use batchkv_security::Rights;
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};

use crate::executor::{Executor, Group, GroupDecision};

/// Memory for one chunk. The sessions of a thread share it.
#[derive(Debug, Default)]
pub struct ChunkBuffer {
    chunk: Vec<ChunkOperation<'static>>,
    /// The records that the last scan found.
    pub(crate) found: Found,
}

impl ChunkBuffer {
    /// The empty chunk. The caller gives it back after use.
    pub(crate) fn take<'a>(&mut self) -> Vec<ChunkOperation<'a>> {
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.reserve(CHUNK_OPERATIONS);
        chunk
    }

    /// Keeps the chunk's memory. The vector changes its lifetime parameter by collecting no elements into the same
    /// memory. A test checks that nothing is allocated.
    pub(crate) fn give_back(&mut self, mut chunk: Vec<ChunkOperation<'_>>) {
        chunk.clear();
        let emptied = chunk.into_iter().map(|_| unreachable!("it was cleared"));
        self.chunk = emptied.collect();
    }
}

/// The position of the next operation in a frame, or in a group that was deferred. It consists of plain numbers, and
/// is valid only for the body from which it was made.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChunkCursor {
    cursor: RequestCursor,
    next: Position,
    partition: u32,
    /// The number of the frame's next group in its request.
    next_group: u32,
    held: Option<CursorStop>,
    /// Whether earlier groups of the connection are still pending.
    pub(crate) has_pending_before: bool,
    /// What the peer may do.
    rights: Rights,
}

/// The rights with which a peer can send any group.
const ANY_GROUP: Rights = Rights::READ.and(Rights::WRITE);

/// A group before which the cursor stops.
#[derive(Debug, Clone, Copy)]
enum CursorStop {
    /// A refused group: the answer to its remaining operations, and their number.
    Refused(Answer<'static>, u16),
    /// A group to defer.
    Later(GroupHeader),
    /// A group of scans that are being answered. The number limits the records of each.
    Scanned(u32),
}

impl ChunkCursor {
    /// A cursor before the first group of `frame`, which has the number `first_group` in its request and comes from a
    /// peer with these rights.
    pub(crate) fn of_frame(frame: &RequestFrame<'_>, first_group: u32, rights: Rights) -> Self {
        Self {
            cursor: frame.cursor(),
            next: Position {
                group: first_group,
                operation: 0,
            },
            partition: 0,
            next_group: first_group,
            held: None,
            has_pending_before: false,
            rights,
        }
    }

    /// A cursor before the first operation of `group`, on which the executor has already decided.
    pub(crate) fn of_group(group: &Group<'_>) -> Self {
        Self {
            cursor: group.cursor(),
            next: Position {
                group: group.number,
                operation: 0,
            },
            partition: group.header.partition,
            next_group: group.number + 1,
            held: None,
            has_pending_before: false,
            rights: ANY_GROUP,
        }
    }

    /// Whether the next operation belongs to a refused group.
    #[inline]
    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.held, Some(CursorStop::Refused(..)))
    }

    /// The group at the cursor, if it is to be deferred.
    #[inline]
    pub(crate) fn later<'a>(&self, body: &'a [u8]) -> Option<Group<'a>> {
        match self.held {
            Some(CursorStop::Later(header)) => Some(Group {
                header,
                number: self.next.group,
                bytes: self.cursor.group_body(body),
            }),
            _ => None,
        }
    }

    /// Skips the group that was deferred.
    pub(crate) fn taken_away(&mut self) {
        self.held = None;
        self.cursor.skip_group();
    }

    /// Whether the cursor is stopped at a group.
    #[inline]
    pub(crate) fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// Reads operations into `chunk` until it is full, the frame ends, or the next group is refused, scans, or is to
    /// be deferred.
    #[inline]
    pub(crate) fn fill<'a>(
        &mut self,
        executor: &impl Executor,
        body: &'a [u8],
        chunk: &mut Vec<ChunkOperation<'a>>,
    ) -> Result<(), Malformed> {
        loop {
            self.fill_from_group(body, chunk)?;
            let full = chunk.len() == CHUNK_OPERATIONS;
            if full || !self.begin_group(executor, body)? || self.held.is_some() {
                return Ok(());
            }
        }
    }

    /// Reads operations of the current group into `chunk`.
    #[inline]
    fn fill_from_group<'a>(
        &mut self,
        body: &'a [u8],
        chunk: &mut Vec<ChunkOperation<'a>>,
    ) -> Result<(), Malformed> {
        loop {
            self.fill_with_gets(body, chunk);
            if chunk.len() == CHUNK_OPERATIONS {
                return Ok(());
            }
            let Some(operation) = self.cursor.next_operation(body)? else {
                return Ok(());
            };
            chunk.push(ChunkOperation {
                position: self.next,
                partition: self.partition,
                operation,
            });
            self.next.operation += 1;
        }
    }

    /// Reads gets until another operation comes. As a function of its own, its loop keeps everything in registers.
    #[inline(never)]
    fn fill_with_gets<'a>(&mut self, body: &'a [u8], chunk: &mut Vec<ChunkOperation<'a>>) {
        let mut position = self.next;
        let partition = self.partition;
        self.cursor
            .take_gets(body, CHUNK_OPERATIONS - chunk.len(), |key| {
                // The chunk has its capacity. The check takes the code that would grow it out of the loop.
                let fits = chunk.len() < chunk.capacity();
                if fits {
                    let operation = Operation::Get { key };
                    chunk.push(ChunkOperation {
                        position,
                        partition,
                        operation,
                    });
                    position.operation += 1;
                }
                fits
            });
        self.next = position;
    }

    /// Enters the next group and asks the executor for its decision. Returns `false` after the last group.
    fn begin_group(&mut self, executor: &impl Executor, body: &[u8]) -> Result<bool, Malformed> {
        let Some(group) = self.enter_group(body)? else {
            return Ok(false);
        };
        if !self.rights.include(ANY_GROUP) && !self.rights.include(group.needed_rights()) {
            self.refuse_all(Answer::Refused(Refusal::NotAllowed));
            return Ok(true);
        }
        match executor.admit(&group, self.has_pending_before) {
            GroupDecision::Execute => {}
            GroupDecision::Refuse(answer) => self.refuse_all(answer),
            GroupDecision::Defer => self.held = Some(CursorStop::Later(group.header)),
            GroupDecision::Scan => {
                let options = self.cursor.read_options(group.header.flags, body)?;
                self.held = options.scan.map(CursorStop::Scanned);
            }
        }
        Ok(true)
    }

    #[inline]
    fn enter_group<'a>(&mut self, body: &'a [u8]) -> Result<Option<Group<'a>>, Malformed> {
        let Some(header) = self.cursor.next_group(body)? else {
            return Ok(None);
        };
        let number = self.next_group;
        self.next = Position {
            group: number,
            operation: 0,
        };
        self.next_group += 1;
        self.partition = header.partition;
        Ok(Some(Group {
            header,
            number,
            bytes: self.cursor.group_body(body),
        }))
    }

    /// Sets `answer` as the answer to the whole group, of which no operation was read yet.
    pub(crate) fn refuse_all(&mut self, answer: Answer<'static>) {
        self.held = Some(CursorStop::Refused(answer, self.cursor.operations_left()));
        self.cursor.skip_group();
    }

    /// Skips `operations` that were applied. The executor has decided on their groups already and is not asked again.
    pub(crate) fn skip(&mut self, body: &[u8], operations: usize) -> Result<(), Malformed> {
        for _ in 0..operations {
            while self.cursor.next_operation(body)?.is_none() {
                self.enter_group(body)?;
            }
            self.next.operation += 1;
        }
        Ok(())
    }

    /// Answers the remaining scans of the group at the cursor. Returns `None` if that is no group of scans, and
    /// `Some(false)` if an answer did not fit. Once a frame holds more than half of `frame_bytes`, no further scan is
    /// tried in it. A scan whose answer does not fit must be repeated for the next frame.
    #[cold]
    pub(crate) fn answer_scans(
        &mut self,
        executor: &impl Executor,
        body: &[u8],
        (writer, frame_bytes): (&mut AnswerWriter<'_>, usize),
        found: &mut Found,
        counters: &mut Counters,
    ) -> Result<Option<bool>, Malformed> {
        let Some(CursorStop::Scanned(records_max)) = self.held else {
            return Ok(None);
        };
        loop {
            let mut ahead = self.cursor;
            let Some(get) = ahead.next_operation(body)? else {
                self.held = None;
                return Ok(Some(true));
            };
            if !writer.is_empty() && writer.bytes() > frame_bytes / 2 {
                return Ok(Some(false));
            }
            found.begin(records_max);
            let scanned = executor.scan(self.partition, &get.key(), found);
            let records = found.records();
            let answer = scanned.map_or_else(Answer::Refused, |()| Answer::Records(records));
            if !writer.answer(self.next, answer) {
                return Ok(Some(false));
            }
            match answer {
                Answer::Refused(_) => counters.refused += 1,
                _ => {
                    counters.gets += 1;
                    counters.hits += u64::from(!records.is_empty());
                }
            }
            self.cursor = ahead;
            self.next.operation += 1;
        }
    }

    /// Answers the remaining operations of the refused group. Returns `false` if an answer did not fit.
    pub(crate) fn answer_refused(
        &mut self,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> bool {
        while let Some(CursorStop::Refused(answer, left)) = self.held {
            if !answers.answer(self.next, answer) {
                return false;
            }
            match answer {
                Answer::WrongOwner(_) => counters.wrong_owner += 1,
                _ => counters.refused += 1,
            }
            self.next.operation += 1;
            self.held = (left > 1).then_some(CursorStop::Refused(answer, left - 1));
        }
        true
    }
}
