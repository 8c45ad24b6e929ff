//! Commands of any number of keys: `MGET`, `MSET`, `DEL` and `EXISTS`. Their arguments are executed while they arrive.

use super::answers::Failure;
use super::commands::Job;
use super::database::Database;
use super::parse::{self, Fault};
use super::reply_tag::{Format, ReplyTag};
use super::staging::Action;

/// A command whose name has been read, and its arguments in part.
#[derive(Debug, Clone, Copy)]
pub(super) struct LongCommand {
    pub(super) job: Job,
    pub(super) arguments: usize,
    /// Number of arguments that are not used yet.
    pub(super) left: usize,
}

/// What comes next in the input.
pub(super) enum Next<'a> {
    /// A key, its operation, and the length of their arguments.
    Operation(&'a [u8], Action<'a>, usize),
    /// A key or a value that no record has.
    Impossible(Failure),
    Incomplete,
}

impl LongCommand {
    /// Number of arguments of each operation.
    pub(super) fn stride(&self) -> usize {
        1 + usize::from(self.job == Job::MultiSet)
    }

    /// The tag of the next operation.
    pub(super) fn tag(&self) -> ReplyTag {
        match self.job {
            Job::MultiGet if self.left == self.arguments => ReplyTag {
                format: Format::FirstOfArray,
                array_length: self.left as u32,
            },
            Job::MultiGet => Format::Plain.tag(),
            _ if self.left > self.stride() => Format::Counted.tag(),
            Job::MultiSet => Format::LastStored.tag(),
            _ => Format::LastCounted.tag(),
        }
    }

    #[inline]
    pub(super) fn next<'a>(&self, held: &'a [u8], database: &Database) -> Result<Next<'a>, Fault> {
        let Some(first) = parse::argument(held, 0)? else {
            return Ok(Next::Incomplete);
        };
        if let Err(failure) = database.check_key(first.bytes) {
            return Ok(Next::Impossible(failure));
        }
        let Some(key) = first.within(held) else {
            return Ok(Next::Incomplete);
        };
        Ok(match self.job {
            Job::Delete => Next::Operation(key, Action::Delete, first.end()),
            Job::MultiSet => match parse::argument(held, first.end())? {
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
