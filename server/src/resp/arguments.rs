//! Commands of any number of keys: `MGET`, `MSET`, `DEL` and `EXISTS`. Their arguments are executed while they arrive.

use batchkv_protocol::Key;

use super::answers::Failure;
use super::commands::Job;
use super::database::Database;
use super::operation_maker::Action;
use super::parse::{self, Fault};
use super::reply_tag::{Format, ReplyTag};

/// A command whose name has been read, and its arguments in part. It is small, because an engine chunk notes it for each operation.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LongCommand {
    kind: LongKind,
    is_begun: bool,
    /// Number of arguments that are not used yet.
    pub(super) left: u32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum LongKind {
    #[default]
    Get,
    Set,
    Delete,
    Exists,
}

/// What comes next in the input.
pub(super) enum Next<'a> {
    /// A key, its operation, and the length of their arguments.
    Operation(Key<'a>, Action<'a>, usize),
    /// A key or a value that no record has.
    Impossible(Failure),
    Incomplete,
}

impl LongCommand {
    /// `None` for a job with one key, or none. The parser limits `arguments` to 31 bits.
    pub(super) fn new(job: Job, arguments: usize) -> Option<Self> {
        let kind = match job {
            Job::MultiGet => LongKind::Get,
            Job::MultiSet => LongKind::Set,
            Job::Delete => LongKind::Delete,
            Job::Exists => LongKind::Exists,
            _ => return None,
        };
        Some(Self {
            kind,
            is_begun: false,
            left: arguments as u32,
        })
    }

    pub(super) fn is_get(&self) -> bool {
        self.kind == LongKind::Get
    }

    pub(super) fn has_values(&self) -> bool {
        self.kind == LongKind::Set
    }

    /// Number of arguments of each operation.
    pub(super) fn stride(&self) -> u32 {
        1 + u32::from(self.has_values())
    }

    /// Counts the next operation as read, and returns its tag.
    #[inline(always)]
    pub(super) fn take_tag(&mut self) -> ReplyTag {
        let tag = match self.kind {
            LongKind::Get if self.is_begun => Format::Plain.tag(),
            LongKind::Get => ReplyTag {
                format: Format::FirstOfArray,
                array_length: self.left,
            },
            _ if self.left > self.stride() => Format::Counted.tag(),
            LongKind::Set => Format::LastStored.tag(),
            _ => Format::LastCounted.tag(),
        };
        self.is_begun = true;
        self.left -= self.stride();
        tag
    }

    #[inline(always)]
    pub(super) fn next<'a>(&self, held: &'a [u8], database: &Database) -> Result<Next<'a>, Fault> {
        let Some(first) = parse::argument(held, 0)? else {
            return Ok(Next::Incomplete);
        };
        if let Err(failure) = database.check_key(first.bytes) {
            return Ok(Next::Impossible(failure));
        }
        let key = Key::within(held, first.start, first.bytes);
        let Some(key) = key.filter(|_| first.end() <= held.len()) else {
            return Ok(Next::Incomplete);
        };
        Ok(match self.kind {
            LongKind::Delete => Next::Operation(key, Action::Delete, first.end()),
            LongKind::Set => match parse::argument(held, first.end())? {
                Some(second) => match (Failure::of_value(second.bytes), second.within(held)) {
                    (Some(failure), _) => Next::Impossible(failure),
                    (None, Some(value)) => Next::Operation(key, Action::Put(value), second.end()),
                    (None, None) => Next::Incomplete,
                },
                None => Next::Incomplete,
            },
            _ => Next::Operation(key, Action::Get, first.end()),
        })
    }
}
