//! The replies that are due for operations, and the answers that they mean.

use batchkv_protocol::{Answer, Refusal};

use super::errors::fault;
use crate::store::{Fault, OUT_OF_STEP, Parsed, Reply};
use crate::text::{line, number, short_value, value, value_length};
use crate::update::AnswerBuffer;

/// The time limit of `WAIT`, in milliseconds.
pub(super) const WAIT_MILLIS: &str = "10000";
const NAME: &str = "Redis";
const SHOWN_BYTES_MAX: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Get,
    Set,
    Del,
    MGet,
    MSet,
    Wait,
    /// Precedes the command for a key that is moving to this server.
    Asking,
    VersionedGet,
    Incr,
    /// A put with a time to live or a condition.
    Update,
}

/// Operations with commands of one kind: a command for each, or one for all.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpectedReplies {
    pub(super) command: Command,
    /// Operations without an answer.
    pub(super) left: u32,
    /// Whether the head of the reply to an `MGET` was read.
    is_begun: bool,
    /// The answer to all that is left, after the reply to an `MSET`, or an error.
    common: Option<Answer<'static>>,
}

impl ExpectedReplies {
    pub(super) fn new(command: Command, operations: u32) -> Self {
        Self {
            command,
            left: operations,
            is_begun: false,
            common: None,
        }
    }

    /// See [`StoreProtocol::take_values`](crate::store::StoreProtocol::take_values).
    #[inline(always)]
    pub(super) fn take_values(
        &mut self,
        received: &[u8],
        mut take: impl FnMut(&[u8]) -> bool,
    ) -> usize {
        if self.command != Command::Get && !self.is_begun {
            return 0;
        }
        let mut rest = received;
        while self.left > 0
            && let [b'$', reply @ ..] = rest
            && let Some((value, after)) = short_value(reply)
            && take(value)
        {
            rest = after;
            self.left -= 1;
        }
        received.len() - rest.len()
    }

    /// `refused` judges an error reply.
    pub(super) fn reply<'a>(
        &mut self,
        received: &'a [u8],
        buffer: &'a mut AnswerBuffer,
        refused: impl FnOnce(&[u8]) -> Result<Refusal, Fault>,
    ) -> Parsed<Reply<'a>> {
        if let Some(answer) = self.common {
            return Ok(Some((0, Reply::Answer(answer))));
        }
        let Some((head, at)) = line(received)? else {
            return Ok(None);
        };
        let is_joined = matches!(self.command, Command::MGet | Command::MSet);
        let updated = |answer| Ok(Some((at, Reply::Answer(answer))));
        let answer = match (self.command, head) {
            (Command::MGet, [b'*', count @ ..]) if !self.is_begun => {
                if number(count) != Some(self.left.into()) {
                    return Err(Fault::foreign(NAME, received));
                }
                self.is_begun = true;
                return Ok(Some((at, Reply::Nothing)));
            }
            (Command::Get | Command::MGet, b"$-1") => Answer::Missing,
            (Command::VersionedGet, b"$-1") => return updated(buffer.read(None)),
            (Command::Incr, [b':', sum @ ..]) => return updated(buffer.stored(Some(sum))),
            (Command::Update, b"+OK") => return updated(buffer.stored(None)),
            (Command::Update, b":0" | b":1") => return updated(buffer.conflict(head == b":1")),
            (Command::Get | Command::MGet | Command::VersionedGet, [b'$', length @ ..]) => {
                let length = value_length(length).ok_or_else(|| Fault::foreign(NAME, received))?;
                let Some((used, value)) = value(received, at, length)? else {
                    return Ok(None);
                };
                let version = || value.last_chunk().copied().map_or(0, u64::from_le_bytes);
                let answer = match self.command {
                    Command::VersionedGet => buffer.read(Some((value, version()))),
                    _ => Answer::Value(value),
                };
                return Ok(Some((used, Reply::Answer(answer))));
            }
            (Command::Set | Command::MSet, b"+OK") => Answer::Stored,
            (Command::Del, b":0") => Answer::Deleted { existed: false },
            (Command::Del, b":1") => Answer::Deleted { existed: true },
            (_, [b'-', error @ ..]) => Answer::Refused(refused(error)?),
            (Command::Set, _) => return Err(unexpected("SET", "+OK", head)),
            (Command::Get, _) => return Err(unexpected("GET", "a value with its length", head)),
            _ => return Err(Fault::foreign(NAME, received)),
        };
        if is_joined && !self.is_begun {
            self.common = Some(answer);
        }
        Ok(Some((at, Reply::Answer(answer))))
    }
}

/// The fault for an unexpected reply to a get or a set. It quotes the reply's first line.
#[cold]
fn unexpected(command: &str, due: &str, head: &[u8]) -> Fault {
    let came = head[..head.len().min(SHOWN_BYTES_MAX)].escape_ascii();
    Fault::new(format!(
        "it answers a {command} with \"{came}\" instead of {due}: a refusal of its own, {OUT_OF_STEP}"
    ))
}

/// Checks the reply to `WAIT`.
pub(super) fn confirmed(received: &[u8], replicas: u64) -> Result<Option<usize>, Fault> {
    let Some((head, used)) = line(received)? else {
        return Ok(None);
    };
    match head.split_first() {
        Some((b':', count)) if number(count).is_some_and(|count| count >= replicas) => {
            Ok(Some(used))
        }
        Some((b':', count)) => Err(Fault::lost(format!(
            "{} replicas had the writes of a batch after {WAIT_MILLIS} ms, and wait={replicas} needs more: look at its \
             replicas",
            String::from_utf8_lossy(count)
        ))),
        Some((b'-', error)) => Err(fault(error)),
        _ => Err(Fault::foreign(NAME, received)),
    }
}
