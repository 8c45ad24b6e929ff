//! Writes replies. Those to gets and sets are written by the engine, which has an [`AnswerSink`] here.

use std::fmt::Display;

use batchkv_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::{Answer, AnswerSink, Position, Refusal};

use super::bytes::Bytes;

/// Space for any reply of the engine besides a value: an error is the longest.
const STATUS_BYTES_MAX: usize = 256;
/// The line with a value's length, and more: it is copied as a whole.
const HEADER_BYTES: usize = 16;

/// Writes the replies of one call of `Session::advance`.
pub(super) struct Replies<'o> {
    out: &'o mut Bytes,
    /// About how many bytes are written before they are sent.
    bytes: usize,
    /// Whether the client has asked for RESP3.
    pub(super) is_resp3: bool,
    pub(super) header: ValueHeader,
}

/// The line before a value. Most values of a client have the same length, so the last line is kept.
#[derive(Debug, Clone, Copy)]
pub(super) struct ValueHeader {
    value_bytes: usize,
    line: [u8; HEADER_BYTES],
    line_bytes: usize,
}

impl ValueHeader {
    pub(super) fn of(value_bytes: usize) -> Self {
        let (mut line, mut digits, mut left) = ([0; HEADER_BYTES], [0; HEADER_BYTES], value_bytes);
        let mut count = 0;
        while count == 0 || left > 0 {
            digits[count] = b'0' + (left % 10) as u8;
            (left, count) = (left / 10, count + 1);
        }
        line[0] = b'$';
        for (place, digit) in line[1..].iter_mut().zip(digits[..count].iter().rev()) {
            *place = *digit;
        }
        line[count + 1..count + 3].copy_from_slice(b"\r\n");
        Self {
            value_bytes,
            line,
            line_bytes: count + 3,
        }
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

impl<'o> Replies<'o> {
    /// Appends to `out`, up to about `bytes`.
    pub(super) fn begin(
        out: &'o mut Bytes,
        bytes: usize,
        is_resp3: bool,
        header: ValueHeader,
    ) -> Self {
        out.reserve(bytes.saturating_sub(out.len()));
        Self {
            out,
            bytes,
            is_resp3,
            header,
        }
    }

    /// Whether what is written should be sent before more commands are executed.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.out.len() > self.bytes - self.bytes / 4
    }

    /// Writes bytes that are a reply, or a part of one.
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.out.push(bytes);
    }

    pub(super) fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    pub(super) fn null(&mut self) {
        self.raw(if self.is_resp3 { b"_\r\n" } else { b"$-1\r\n" });
    }

    pub(super) fn integer(&mut self, number: u64) {
        self.raw(format!(":{number}\r\n").as_bytes());
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        let header = ValueHeader::of(text.len());
        self.raw(&header.line[..header.line_bytes]);
        self.raw(text);
        self.raw(b"\r\n");
    }

    pub(super) fn array(&mut self, items: usize) {
        self.raw(format!("*{items}\r\n").as_bytes());
    }

    /// Begins a map, which is an array of names and values in RESP2.
    pub(super) fn map(&mut self, entries: usize) {
        match self.is_resp3 {
            true => self.raw(format!("%{entries}\r\n").as_bytes()),
            false => self.array(2 * entries),
        }
    }

    /// Begins a set, which is an array in RESP2.
    pub(super) fn set(&mut self, items: usize) {
        match self.is_resp3 {
            true => self.raw(format!("~{items}\r\n").as_bytes()),
            false => self.array(items),
        }
    }

    /// Writes an error that begins with its code. Line ends inside become blanks.
    pub(super) fn error(&mut self, text: impl AsRef<[u8]>) {
        let blank = |byte: &u8| match byte {
            b'\r' | b'\n' => b' ',
            other => *other,
        };
        let text: Vec<u8> = text.as_ref().iter().map(blank).collect();
        self.raw(b"-");
        self.raw(&text);
        self.raw(b"\r\n");
    }

    /// Writes an error with the code `ERR`.
    pub(super) fn refuse(&mut self, text: impl Display) {
        self.error(format!("ERR {text}"));
    }

    /// Replaces the value that was written since `mark` by its bytes from `first` to `last`, which count from the value's
    /// end if they are negative.
    pub(super) fn cut(&mut self, mark: usize, [first, last]: [i64; 2]) {
        let bytes = self.header.value_bytes as i64;
        let from_start = |at: i64| if at < 0 { (at + bytes).max(0) } else { at };
        let is_reversed = first < 0 && last < 0 && first > last;
        let (first, last) = (from_start(first), from_start(last).min(bytes - 1));
        if is_reversed || first > last {
            self.out.truncate(mark);
            return self.text(b"");
        }
        let (first, cut_bytes) = (first as usize, (last - first + 1) as usize);
        let header = ValueHeader::of(cut_bytes);
        let old_header_bytes = self.header.line_bytes;
        let reply = self.out.held_from(mark);
        // The new line is never longer than the old one.
        reply[..header.line_bytes].copy_from_slice(&header.line[..header.line_bytes]);
        let from = old_header_bytes + first;
        reply.copy_within(from..from + cut_bytes, header.line_bytes);
        reply[header.line_bytes + cut_bytes..][..2].copy_from_slice(b"\r\n");
        self.out.truncate(mark + header.line_bytes + cut_bytes + 2);
    }

    #[inline(always)]
    fn make_room(&mut self, bytes: usize) -> bool {
        let filled = self.out.len();
        if filled > 0 && filled + bytes > self.bytes {
            return false;
        }
        self.out.reserve(bytes);
        true
    }
}

impl AnswerSink for Replies<'_> {
    type Mark = usize;

    #[inline(always)]
    fn mark(&self) -> usize {
        self.out.len()
    }

    #[inline(always)]
    fn rewind(&mut self, mark: usize) {
        self.out.truncate(mark);
    }

    #[inline]
    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        if let Answer::Value(value) = answer {
            let room = self.value(position, value.len());
            return room.map(|room| room.copy_from_slice(value)).is_some();
        }
        if !self.make_room(STATUS_BYTES_MAX) {
            return false;
        }
        match answer {
            Answer::Missing => self.null(),
            Answer::Stored => self.ok(),
            Answer::Deleted { existed } => self.integer(existed.into()),
            other => {
                let failure = Failure::of(other).unwrap_or(Failure::Elsewhere);
                self.error(failure.to_string());
            }
        }
        true
    }

    #[inline(always)]
    fn value(&mut self, _: Position, value_bytes: usize) -> Option<&mut [u8]> {
        if !self.make_room(HEADER_BYTES + value_bytes + 2) {
            return None;
        }
        if self.header.value_bytes != value_bytes {
            self.header = ValueHeader::of(value_bytes);
        }
        let line_bytes = self.header.line_bytes;
        let reply = self.out.claim(line_bytes + value_bytes + 2);
        reply[..HEADER_BYTES].copy_from_slice(&self.header.line);
        let value = &mut reply[line_bytes..][..value_bytes + 2];
        let (value, end) = value.split_at_mut(value_bytes);
        end.copy_from_slice(b"\r\n");
        Some(value)
    }

    #[inline(always)]
    fn refer(&mut self, _: u64) {}
}

/// Counts what a command of many arguments did; its reply is one for all of them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    /// Records that were found or deleted.
    pub(super) records: u64,
    /// Length of the last value that was found.
    pub(super) value_bytes: usize,
    /// The first failure.
    pub(super) failure: Option<Failure>,
}

impl AnswerSink for Tally {
    type Mark = Self;

    fn mark(&self) -> Self {
        *self
    }

    fn rewind(&mut self, mark: Self) {
        *self = mark;
    }

    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        match answer {
            Answer::Value(value) => drop(self.value(position, value.len())),
            Answer::Deleted { existed } => self.records += u64::from(existed),
            other => self.failure = self.failure.or(Failure::of(other)),
        }
        true
    }

    /// Nothing of the value is copied.
    fn value(&mut self, _: Position, value_bytes: usize) -> Option<&mut [u8]> {
        self.records += 1;
        self.value_bytes = value_bytes;
        Some(&mut [])
    }

    fn refer(&mut self, _: u64) {}
}
