//! Writes replies.

use std::fmt::Display;

use super::bytes::Bytes;
use crate::budget::answer_limit::AnswerLimit;

/// The text of an error reply, beginning with its code.
pub(super) type Error = Vec<u8>;

pub(super) const SYNTAX: &str = "ERR syntax error";
/// Follows the error of a command on many keys, unless it has certainly had no effect.
pub(super) const IN_PART: &str =
    " (for some keys; the command may have been executed for the others)";
pub(super) const NO_INTEGER: &str = "ERR value is not an integer or out of range";

/// The line with a value's length, and more: it is copied as a whole.
const HEADER_BYTES: usize = 16;

/// Writes the replies of one call of `Session::advance`.
pub(super) struct Replies<'o> {
    pub(super) out: &'o mut Bytes,
    /// About how many bytes are written before they are sent.
    bytes: usize,
    pub(super) limit: AnswerLimit,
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
            limit: AnswerLimit::NONE,
            is_resp3,
            header,
        }
    }

    /// The bytes that `write` writes, or only its error.
    pub(super) fn collect(
        is_resp3: bool,
        write: impl FnOnce(&mut Replies<'_>) -> Result<(), Error>,
    ) -> Vec<u8> {
        let mut out = Bytes::default();
        out.reserve(4 * HEADER_BYTES);
        let replies = &mut Replies {
            out: &mut out,
            bytes: usize::MAX,
            limit: AnswerLimit::NONE,
            is_resp3,
            header: ValueHeader::of(0),
        };
        if let Err(error) = write(replies) {
            replies.out.truncate(0);
            replies.error(error);
        }
        out.into_vec()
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

    pub(super) fn null_array(&mut self) {
        self.raw(if self.is_resp3 { b"_\r\n" } else { b"*-1\r\n" });
    }

    pub(super) fn integer(&mut self, number: u64) {
        self.number_line(b':', number);
    }

    pub(super) fn signed(&mut self, number: i64) {
        if number < 0 {
            self.raw(b":");
        }
        self.number_line(if number < 0 { b'-' } else { b':' }, number.unsigned_abs());
    }

    fn number_line(&mut self, kind: u8, mut number: u64) {
        let (mut line, mut start) = (*b":18446744073709551615\r\n", 20);
        loop {
            line[start] = b'0' + (number % 10) as u8;
            (start, number) = (start - 1, number / 10);
            if number == 0 {
                break;
            }
        }
        line[start] = kind;
        self.raw(&line[start..]);
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        let header = ValueHeader::of(text.len());
        self.raw(&header.line[..header.line_bytes]);
        self.raw(text);
        self.raw(b"\r\n");
    }

    /// Writes a text with a format of up to three bytes, which RESP2 leaves out.
    pub(super) fn verbatim(&mut self, format: &[u8], text: &[u8]) {
        if !self.is_resp3 {
            return self.text(text);
        }
        let mut prefix = *b"   :";
        prefix[..format.len()].copy_from_slice(format);
        self.number_line(b'=', (prefix.len() + text.len()) as u64);
        self.raw(&prefix);
        self.raw(text);
        self.raw(b"\r\n");
    }

    pub(super) fn array(&mut self, items: usize) {
        self.number_line(b'*', items as u64);
    }

    /// Begins a map, which is an array of names and values in RESP2.
    pub(super) fn map(&mut self, entries: usize) {
        match self.is_resp3 {
            true => self.raw(format!("%{entries}\r\n").as_bytes()),
            false => self.array(2 * entries),
        }
    }

    /// Begins a message for a subscriber, which is an array in RESP2.
    pub(super) fn push(&mut self, items: usize) {
        self.number_line(if self.is_resp3 { b'>' } else { b'*' }, items as u64);
    }

    /// Begins a set, which is an array in RESP2.
    pub(super) fn set(&mut self, items: usize) {
        match self.is_resp3 {
            true => self.raw(format!("~{items}\r\n").as_bytes()),
            false => self.array(items),
        }
    }

    /// Writes an error that begins with its code.
    pub(super) fn error(&mut self, text: impl AsRef<[u8]>) {
        self.line(b'-', text.as_ref());
    }

    /// Writes a status or an error. Line ends inside become blanks.
    pub(super) fn line(&mut self, kind: u8, text: &[u8]) {
        let blank = |byte: &u8| match byte {
            b'\r' | b'\n' => b' ',
            other => *other,
        };
        let text: Vec<u8> = text.iter().map(blank).collect();
        self.raw(&[kind]);
        self.raw(&text);
        self.raw(b"\r\n");
    }

    /// Writes an error with the code `ERR`.
    pub(super) fn refuse(&mut self, text: impl Display) {
        self.error(format!("ERR {text}"));
    }

    #[inline(always)]
    pub(super) fn ensure_space(&mut self, bytes: usize) -> bool {
        let filled = self.out.len();
        if filled > 0 && filled + bytes > self.bytes || !self.limit.allows(bytes) {
            return false;
        }
        self.out.reserve(bytes);
        true
    }

    /// Writes a text, and returns the space for its bytes. The caller has ensured that they fit.
    #[inline(always)]
    pub(super) fn value(&mut self, value_bytes: usize) -> &mut [u8] {
        if self.header.value_bytes != value_bytes {
            self.header = ValueHeader::of(value_bytes);
        }
        let line_bytes = self.header.line_bytes;
        let reply = self.out.claim(line_bytes + value_bytes + 2);
        reply[..HEADER_BYTES].copy_from_slice(&self.header.line);
        let value = &mut reply[line_bytes..][..value_bytes + 2];
        let (value, end) = value.split_at_mut(value_bytes);
        end.copy_from_slice(b"\r\n");
        value
    }
}
