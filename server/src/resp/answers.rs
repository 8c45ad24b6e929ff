//! Turns the answers of operations into replies. An operation's position is a tag that names its [`Format`].

use batchkv_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::{Answer, AnswerSink, Position, Refusal};

use super::replies::Replies;

/// Space for any reply besides a value: an error is the longest.
const STATUS_BYTES_MAX: usize = 256;

/// The reply that an answer becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// The value, nil or OK.
    Plain,
    /// The same, after the header of an array whose length the tag has.
    FirstOfArray,
    /// No reply: the record counts for a later operation of its command.
    Counted,
    /// The number of records that the command has found.
    LastCounted,
    /// OK, if no operation of the command has failed.
    LastStored,
    Length,
}

impl Format {
    const ALL: &[Self] = &[
        Self::Plain,
        Self::FirstOfArray,
        Self::Counted,
        Self::LastCounted,
        Self::LastStored,
        Self::Length,
    ];

    #[inline(always)]
    pub(super) fn tag(self) -> Position {
        self.tag_with(0)
    }

    #[inline(always)]
    pub(super) fn tag_with(self, group: u32) -> Position {
        Position {
            group,
            operation: self as u32,
        }
    }

    fn of(tag: Position) -> Self {
        Self::ALL[tag.operation as usize]
    }
}

/// Why an operation of a command was not executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("OOM command not allowed when used memory > 'maxmemory'.")]
    OutOfMemory,
    #[error("MISCONF {0}")]
    Disk(Refusal),
    #[error("ERR {0}")]
    Refused(Refusal),
    #[error("ERR the key has {0} bytes; allowed are 1 to {KEY_BYTES_MAX}")]
    KeyLength(usize),
    #[error("ERR the value has {0} bytes; allowed are up to {VALUE_BYTES_MAX}")]
    ValueLength(usize),
    #[error("ERR the operation was not executed: another server has the key")]
    Elsewhere,
}

impl Failure {
    /// The failure that an answer reports, if it reports one.
    pub(super) fn of(answer: Answer<'_>) -> Option<Self> {
        match answer {
            Answer::Refused(Refusal::OutOfMemory) => Some(Self::OutOfMemory),
            Answer::Refused(reason @ (Refusal::DiskFull | Refusal::DiskFailed)) => {
                Some(Self::Disk(reason))
            }
            Answer::Refused(reason) => Some(Self::Refused(reason)),
            Answer::WrongOwner(_) => Some(Self::Elsewhere),
            _ => None,
        }
    }

    /// Checks the length of a key that is to be written.
    pub(super) fn of_key(bytes: usize) -> Option<Self> {
        let is_allowed = (1..=KEY_BYTES_MAX).contains(&bytes);
        (!is_allowed).then_some(Self::KeyLength(bytes))
    }

    /// Checks the length of a value.
    pub(super) fn of_value(bytes: usize) -> Option<Self> {
        (bytes > VALUE_BYTES_MAX).then_some(Self::ValueLength(bytes))
    }
}

/// The answers so far of a command that has one reply for many operations.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    /// Records that were found or deleted; negative after a failure. A mark needs only this word.
    records: i64,
    failure: Option<Failure>,
}

/// Receives answers, and writes their replies.
pub(super) struct ReplySink<'r, 'o> {
    pub(super) replies: &'r mut Replies<'o>,
    pub(super) tally: &'r mut Tally,
}

impl ReplySink<'_, '_> {
    /// Replies without a value. `found` has the length of the record, if there was one.
    pub(super) fn status(&mut self, tag: Position, found: Result<Option<usize>, Failure>) {
        let format = Format::of(tag);
        if format == Format::FirstOfArray {
            self.replies.array(tag.group as usize);
        }
        match (format, found) {
            (Format::Counted | Format::LastCounted | Format::LastStored, _) => {
                self.count(format, found)
            }
            (_, Err(failure)) => self.replies.error(failure.to_string()),
            (Format::Length, Ok(bytes)) => self.replies.integer(bytes.unwrap_or(0) as u64),
            (_, Ok(None)) => self.replies.null(),
            (_, Ok(Some(_))) => self.replies.ok(),
        }
    }

    fn count(&mut self, format: Format, found: Result<Option<usize>, Failure>) {
        match found {
            _ if self.tally.records < 0 => {}
            Ok(found) => self.tally.records += i64::from(found.is_some()),
            Err(failure) => (self.tally.records, self.tally.failure) = (-1, Some(failure)),
        }
        if format != Format::Counted {
            match (std::mem::take(&mut self.tally.records), self.tally.failure) {
                (..0, Some(failure)) => self.replies.error(failure.to_string()),
                _ if format == Format::LastStored => self.replies.ok(),
                (records, _) => self.replies.integer(records as u64),
            }
        }
    }

    #[inline(never)]
    fn tagged_value(&mut self, tag: Position, value_bytes: usize) -> Option<&mut [u8]> {
        if Format::of(tag) == Format::FirstOfArray {
            self.replies
                .make_room(STATUS_BYTES_MAX + value_bytes)
                .then_some(())?;
            self.replies.array(tag.group as usize);
            return Some(self.replies.value(value_bytes));
        }
        self.replies.make_room(STATUS_BYTES_MAX).then_some(())?;
        self.status(tag, Ok(Some(value_bytes)));
        // Nothing of the value is copied.
        Some(&mut [])
    }
}

impl AnswerSink for ReplySink<'_, '_> {
    type Mark = (usize, i64);

    #[inline(always)]
    fn mark(&self) -> Self::Mark {
        (self.replies.out.len(), self.tally.records)
    }

    #[inline(always)]
    fn rewind(&mut self, (bytes, records): Self::Mark) {
        self.replies.out.truncate(bytes);
        self.tally.records = records;
    }

    #[inline]
    fn answer(&mut self, tag: Position, answer: Answer<'_>) -> bool {
        match answer {
            Answer::Value(value) => {
                let room = self.value(tag, value.len());
                return room
                    .map(|room| room.copy_from_slice(&value[..room.len()]))
                    .is_some();
            }
            _ if !self.replies.make_room(STATUS_BYTES_MAX) => return false,
            Answer::Stored if tag.operation == Format::Plain as u32 => self.replies.ok(),
            Answer::Stored | Answer::Deleted { existed: true } => self.status(tag, Ok(Some(0))),
            other => self.status(tag, Failure::of(other).map_or(Ok(None), Err)),
        }
        true
    }

    #[inline(always)]
    fn value(&mut self, tag: Position, value_bytes: usize) -> Option<&mut [u8]> {
        if tag.operation != Format::Plain as u32 {
            return self.tagged_value(tag, value_bytes);
        }
        self.replies
            .make_room(STATUS_BYTES_MAX + value_bytes)
            .then_some(())?;
        Some(self.replies.value(value_bytes))
    }

    #[inline(always)]
    fn refer(&mut self, _: u64) {}
}
