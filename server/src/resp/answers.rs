//! Turns the answers of operations into replies. Each operation's [`ReplyTag`] says into which.

use std::fmt::Display;
use std::sync::Arc;

use batchkv_client::{Answers, Outcome};
use batchkv_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::record::{UpdateAnswer, UpdateStatus};
use batchkv_protocol::{Answer, AnswerSink, Position, Refusal};

use super::client_counters::Lookups;
use super::replies::{Error, IN_PART, NO_INTEGER, Replies};
use super::reply_tag::{Format, ReplyTag};

/// Space for any reply besides a value: an error is the longest.
const STATUS_BYTES_MAX: usize = 256;

/// Redis' text, which some clients search for.
const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// Why an operation of a command was not executed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("{OOM}")]
    OutOfMemory,
    /// A lack of memory or disk space, with the whole text of its error.
    #[error("{0}")]
    Shortage(Arc<str>),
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
    #[error("{NO_INTEGER}")]
    NoInteger,
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    #[error("TRYAGAIN not executed: for {0} s other writers have always changed the key first")]
    Conflicts(u64),
    #[error(
        "TRYAGAIN not executed: this member has not compared its clock with the other members' yet"
    )]
    NoTime,
    #[error("ERR not executed: {0}")]
    NotSent(Arc<str>),
    #[error("ERR the outcome is unknown ({0}): it may take effect, or not")]
    Unknown(Arc<str>),
}

impl From<Refusal> for Failure {
    fn from(reason: Refusal) -> Self {
        match reason {
            Refusal::OutOfMemory => Self::OutOfMemory,
            Refusal::DiskFull | Refusal::DiskFailed => Self::Disk(reason),
            Refusal::NotANumber { .. } => Self::NoInteger,
            Refusal::Overflow { .. } => Self::Overflow,
            Refusal::Unsettled => {
                Self::Unknown("this server's disk has failed, or the server stops".into())
            }
            _ => Self::Refused(reason),
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        failure.to_string().into()
    }
}

impl Failure {
    /// The failure that an answer reports, if it reports one.
    pub(super) fn of(answer: Answer<'_>) -> Option<Self> {
        match answer {
            Answer::Refused(reason) => Some(reason.into()),
            Answer::WrongOwner(_) => Some(Self::Elsewhere),
            _ => None,
        }
    }

    /// Adds what is free, what is needed and the cure to a lack of memory or disk space.
    pub(super) fn with_figures(self, shortage: impl Fn(Refusal) -> Option<String>) -> Self {
        let (reason, refusal) = match self {
            Self::OutOfMemory => (OOM, Refusal::OutOfMemory),
            Self::Disk(Refusal::DiskFull) => {
                ("MISCONF the server's disk is full:", Refusal::DiskFull)
            }
            _ => return self,
        };
        match shortage(refusal) {
            Some(shortage) => Self::Shortage(format!("{reason} {shortage}").into()),
            None => self,
        }
    }

    /// Why an operation lacks the expected answer.
    pub(super) fn at(answers: &Answers, index: usize) -> Self {
        if let Some(cause) = answers.unanswered_because(index) {
            return Self::unanswered(answers.get(index) == Some(Outcome::Unknown), cause);
        }
        let unexpected = || Self::Unknown("the store has sent an answer of another kind".into());
        Self::of(answers.to_answer(index)).unwrap_or_else(unexpected)
    }

    fn unanswered(may_be_applied: bool, cause: impl Display) -> Self {
        let cause = cause.to_string().into();
        if may_be_applied {
            Self::Unknown(cause)
        } else {
            Self::NotSent(cause)
        }
    }

    /// Checks the length of a value.
    pub(super) fn of_value(bytes: usize) -> Option<Self> {
        (bytes > VALUE_BYTES_MAX).then_some(Self::ValueLength(bytes))
    }
}

/// Gives the figures and the cure for a refusal for lack of memory or disk space.
type ShortageLookup = Box<dyn Fn(Refusal) -> Option<String> + Send + Sync>;

/// The answers so far of a command that has one reply for many operations.
#[derive(Default)]
pub(super) struct Tally {
    shortage: Option<ShortageLookup>,
    /// Records that were found or deleted; negative after a failure. A mark needs only this word.
    records: i64,
    failure: Option<Failure>,
    /// All refusals of the connection that were not for lack of memory.
    pub(super) ruled_out: u64,
    /// The connection's lookups that its thread has not counted yet.
    pub(super) lookups: Lookups,
}

impl Tally {
    /// Values of `records` after a failure: no other operation has had an effect, or one may have.
    const FAILED: i64 = -1;
    const FAILED_IN_PART: i64 = -2;

    pub(super) fn new(shortage: ShortageLookup) -> Self {
        Self {
            shortage: Some(shortage),
            ..Self::default()
        }
    }

    #[cold]
    fn failure(&self, reason: Refusal) -> Failure {
        match &self.shortage {
            Some(shortage) => Failure::from(reason).with_figures(shortage),
            None => reason.into(),
        }
    }

    fn add(&mut self, found: Result<Option<usize>, Failure>) {
        match (self.records, found) {
            (..0, Ok(Some(_)) | Err(Failure::Unknown(_))) => self.records = Self::FAILED_IN_PART,
            (..0, _) => {}
            (_, Ok(found)) => self.records += i64::from(found.is_some()),
            (records, Err(failure)) => {
                self.records = if records == 0 {
                    Self::FAILED
                } else {
                    Self::FAILED_IN_PART
                };
                self.failure = Some(failure);
            }
        }
    }
}

/// Receives answers, and writes their replies.
pub struct ReplySink<'r, 'o> {
    pub(super) replies: &'r mut Replies<'o>,
    pub(super) tally: &'r mut Tally,
}

impl ReplySink<'_, '_> {
    /// Replies without a value. `found` has the length of the record, if there was one.
    pub(super) fn status(&mut self, tag: ReplyTag, found: Result<Option<usize>, Failure>) {
        let format = tag.format;
        if format == Format::FirstOfArray {
            self.replies.array(tag.array_length as usize);
        }
        match (format, found) {
            (Format::Counted | Format::LastCounted | Format::LastStored, found) => {
                self.count(format, found)
            }
            (_, Err(failure)) => self.replies.error(failure.to_string()),
            (Format::Length, Ok(bytes)) => self.replies.integer(bytes.unwrap_or(0) as u64),
            (Format::Type, Ok(None)) => self.replies.raw(b"+none\r\n"),
            (Format::Type, Ok(Some(_))) => self.replies.raw(b"+string\r\n"),
            (_, Ok(None)) => self.replies.null(),
            (_, Ok(Some(_))) => self.replies.ok(),
        }
    }

    /// Replies to an update.
    pub(super) fn updated(&mut self, tag: ReplyTag, answer: &UpdateAnswer<'_>) {
        if tag.format.is_lookup() {
            self.tally.lookups.count(answer.existed);
        }
        let replies = &mut *self.replies;
        let time = |millis: u64, unit: u64| match (answer.existed, answer.meta.deadline) {
            (false, _) => -2,
            (true, 0) => -1,
            _ => ((millis + unit / 2) / unit) as i64,
        };
        match (tag.format, answer.value) {
            (Format::Plain, _) if answer.status != UpdateStatus::Unmet => replies.ok(),
            (Format::Value, Some(value)) => replies.text(value),
            (Format::Plain | Format::Value, _) => replies.null(),
            (Format::Number, Some(digits)) => {
                replies.raw(b":");
                replies.raw(digits);
                replies.raw(b"\r\n");
            }
            (Format::Length, _) => replies.integer(answer.value_bytes.into()),
            (Format::Changed, _) => replies.integer((answer.status == UpdateStatus::Stored).into()),
            (Format::TtlSecs, _) => replies.signed(time(answer.ttl_millis, 1000)),
            (Format::TtlMillis, _) => replies.signed(time(answer.ttl_millis, 1)),
            (Format::DeadlineSecs, _) => replies.signed(time(answer.meta.deadline, 1000)),
            (Format::DeadlineMillis, _) => replies.signed(time(answer.meta.deadline, 1)),
            _ => self.status(tag, Ok(answer.existed.then_some(0))),
        }
    }

    fn count(&mut self, format: Format, found: Result<Option<usize>, Failure>) {
        self.tally.add(found);
        if format != Format::Counted {
            match (std::mem::take(&mut self.tally.records), &self.tally.failure) {
                (Tally::FAILED, Some(failure)) => self.replies.error(failure.to_string()),
                (Tally::FAILED_IN_PART, Some(failure)) => {
                    self.replies.error(format!("{failure}{IN_PART}"))
                }
                _ if format == Format::LastStored => self.replies.ok(),
                (records, _) => self.replies.integer(records as u64),
            }
        }
    }

    #[inline(never)]
    fn tagged_value(&mut self, tag: ReplyTag, value_bytes: usize) -> Option<&mut [u8]> {
        if tag.format == Format::FirstOfArray {
            if !self.replies.ensure_space(STATUS_BYTES_MAX + value_bytes) {
                return None;
            }
            self.replies.array(tag.array_length as usize);
            self.tally.lookups.count(true);
            return Some(self.replies.value(value_bytes));
        }
        if !self.replies.ensure_space(STATUS_BYTES_MAX) {
            return None;
        }
        self.tally.lookups.count(true);
        self.status(tag, Ok(Some(value_bytes)));
        // Nothing of the value is copied.
        Some(&mut [])
    }
}

impl AnswerSink for ReplySink<'_, '_> {
    type Mark = (usize, i64, [u64; 2]);

    #[inline(always)]
    fn mark(&self) -> Self::Mark {
        let Lookups { hits, misses } = self.tally.lookups;
        (self.replies.out.len(), self.tally.records, [hits, misses])
    }

    #[inline(always)]
    fn rewind(&mut self, (bytes, records, [hits, misses]): Self::Mark) {
        self.replies.out.truncate(bytes);
        self.tally.records = records;
        self.tally.lookups = Lookups { hits, misses };
    }

    #[inline]
    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        match answer {
            Answer::Value(value) => {
                let target = self.value(position, value.len());
                return target
                    .map(|target| target.copy_from_slice(&value[..target.len()]))
                    .is_some();
            }
            Answer::Updated(bytes) => {
                if !self.replies.ensure_space(STATUS_BYTES_MAX + bytes.len()) {
                    return false;
                }
                let tag = ReplyTag::decode(position);
                match UpdateAnswer::decode(bytes) {
                    Ok(answer) => self.updated(tag, &answer),
                    Err(error) => self.status(tag, Err(Failure::unanswered(true, error))),
                }
            }
            _ if !self.replies.ensure_space(STATUS_BYTES_MAX) => return false,
            Answer::Stored if ReplyTag::is_plain(position) => self.replies.ok(),
            other => self.answer_again(position, other),
        }
        true
    }

    #[inline]
    fn answer_again(&mut self, position: Position, answer: Answer<'_>) {
        let tag = ReplyTag::decode(position);
        match answer {
            Answer::Stored | Answer::Deleted { existed: true } => self.status(tag, Ok(Some(0))),
            Answer::Refused(reason) => {
                self.tally.ruled_out += u64::from(reason != Refusal::OutOfMemory);
                self.status(tag, Err(self.tally.failure(reason)));
            }
            Answer::Missing => {
                self.tally.lookups.count(false);
                self.status(tag, Ok(None));
            }
            other => self.status(tag, Failure::of(other).map_or(Ok(None), Err)),
        }
    }

    fn unanswered(
        &mut self,
        position: Position,
        may_be_applied: bool,
        cause: &(dyn std::error::Error + 'static),
    ) -> bool {
        let fits = self.replies.ensure_space(STATUS_BYTES_MAX);
        if fits {
            let tag = ReplyTag::decode(position);
            self.status(tag, Err(Failure::unanswered(may_be_applied, cause)));
        }
        fits
    }

    #[inline(always)]
    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        if !ReplyTag::is_plain(position) {
            return self.tagged_value(ReplyTag::decode(position), value_bytes);
        }
        if !self.replies.ensure_space(STATUS_BYTES_MAX + value_bytes) {
            return None;
        }
        self.tally.lookups.count(true);
        Some(self.replies.value(value_bytes))
    }

    #[inline(always)]
    fn refer(&mut self, _: u64) {}

    fn shows_versions(&self) -> bool {
        false
    }
}
