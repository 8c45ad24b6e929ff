//! Writes frames of answers, in the [format](super) of the parent module.

use std::time::Duration;

use super::{
    Answer, Freshness, PIECE_HEADER_BYTES_MAX, PIECES_BYTES, Position, REFERENCE_BYTES_MAX,
    Records, Refusal, SERVER_TIME_BYTES, STATUS_BYTES_MAX, TAG_DELETED, TAG_KEYS, TAG_MISSING,
    TAG_OPENED, TAG_RECORDS, TAG_REFERENCE, TAG_REFUSED, TAG_STORED, TAG_STORED_AS, TAG_UPDATED,
    TAG_VALUE, TAG_WRONG_OWNER,
};
use crate::buffer::SendBuffer;
use crate::frame::{LENGTH_BYTES, TAG_ANSWER, TAG_FRESH_ANSWER, TAG_TIMED_ANSWER};
use crate::limits::{FRAME_BYTES, GROUPS_PER_REQUEST_MAX, ONE_BYTE_MAX, VERSIONED_VALUE_BYTES_MAX};
use crate::value_dedup::ValueDedup;
use crate::wire::varint_bytes;

/// Writes one frame of answers directly into a send buffer.
///
/// If an answer does not fit, the writer returns `false` or `None` and writes nothing of it. The first answer of a frame
/// always fits.
#[derive(Debug)]
pub struct AnswerWriter<'a> {
    out: &'a mut SendBuffer,
    /// Values that references may point to; `None` if the client did not enable references.
    seen: Option<&'a mut ValueDedup>,
    frame_start: usize,
    /// The frame must end here, unless it has a single answer.
    frame_end: usize,
    pieces_at: usize,
    state: WriterState,
    ruled_out: u64,
    answer_bytes_max: usize,
    withheld_bytes: usize,
}

/// All state that changes while answers are written, so that the writer can undo answers.
#[derive(Debug, Clone, Copy)]
struct WriterState {
    filled: u32,
    /// Where the answer with the last value begins; after a reference, the answer that it refers to. 0 if that value is shorter
    /// than a reference.
    value_at: u32,
    /// The position that would continue the open piece; its group is [`NO_GROUP`] when no piece is open.
    next: Position,
    /// Where the open piece's count is, and the number of its first operation.
    count_at: u32,
    first: u32,
    pieces: u16,
}

/// A number that no group of a request has.
const NO_GROUP: u32 = u32::MAX;
const _: () = assert!(GROUPS_PER_REQUEST_MAX < NO_GROUP as usize);

/// A state of an [`AnswerWriter`] to which it can return.
#[derive(Debug, Clone, Copy)]
pub struct Mark(WriterState);

impl<'a> AnswerWriter<'a> {
    /// Begins a frame of answers to request `id`, after the bytes that are pending in `out`.
    pub fn begin(out: &'a mut SendBuffer, id: u64) -> Self {
        let frame_start = out.begin_frame(FRAME_BYTES);
        out.put(&[TAG_ANSWER]);
        out.put_varint(id);
        out.put(&[0]);
        let pieces_at = out.filled;
        out.put(&[0; PIECES_BYTES]);
        let next = Position {
            group: NO_GROUP,
            operation: 0,
        };
        let state = WriterState {
            filled: out.filled as u32,
            value_at: 0,
            next,
            count_at: 0,
            first: 0,
            pieces: 0,
        };
        Self {
            out,
            seen: None,
            frame_start,
            frame_end: frame_start + FRAME_BYTES,
            pieces_at,
            state,
            ruled_out: 0,
            answer_bytes_max: usize::MAX,
            withheld_bytes: 0,
        }
    }

    /// Limits the frame to `frame_bytes`, if that is less than [`FRAME_BYTES`].
    #[must_use]
    pub fn within(mut self, frame_bytes: usize) -> Self {
        self.frame_end = self.frame_start + frame_bytes.min(FRAME_BYTES);
        self
    }

    /// Enables references for repeated values in this frame, if `seen` is given.
    #[must_use]
    pub fn referring(mut self, mut seen: Option<&'a mut ValueDedup>) -> Self {
        if let Some(seen) = &mut seen {
            seen.clear();
        }
        self.seen = seen;
        self
    }

    /// Makes the frame report the server's time. Call it before the first answer.
    #[must_use]
    pub fn timed(mut self) -> Self {
        self.begin_as(TAG_TIMED_ANSWER);
        self.out.put(&[0; SERVER_TIME_BYTES]);
        self.state.filled = self.out.filled as u32;
        self
    }

    /// Makes the frame report the server's time and how fresh its answers are. All its answers must belong to one group. Call
    /// it before the first answer, instead of [`timed`](Self::timed).
    #[must_use]
    pub fn fresh(mut self, freshness: Freshness) -> Self {
        self.begin_as(TAG_FRESH_ANSWER);
        self.out.put(&[0; SERVER_TIME_BYTES]);
        self.out.put(&freshness_bytes(freshness));
        self.state.filled = self.out.filled as u32;
        self
    }

    /// Updates the freshness in a frame that is [`fresh`](Self::fresh). Data read since the frame began may be newer.
    pub fn freshen(&mut self, freshness: Freshness) {
        debug_assert_eq!(
            self.out.bytes[self.frame_start + LENGTH_BYTES],
            TAG_FRESH_ANSWER
        );
        let freshness_at = self.pieces_at + PIECES_BYTES + SERVER_TIME_BYTES;
        self.out.patch(freshness_at, &freshness_bytes(freshness));
    }

    fn begin_as(&mut self, tag: u8) {
        debug_assert!(
            self.is_empty() && self.out.bytes[self.frame_start + LENGTH_BYTES] == TAG_ANSWER
        );
        self.out.patch(self.frame_start + LENGTH_BYTES, &[tag]);
    }

    /// Sets the server's time in a frame that is [`timed`](Self::timed) or [`fresh`](Self::fresh).
    pub fn took(&mut self, server_time: Duration) {
        debug_assert_ne!(self.out.bytes[self.frame_start + LENGTH_BYTES], TAG_ANSWER);
        let time_at = self.pieces_at + PIECES_BYTES;
        self.out.patch(time_at, &nanos(server_time).to_le_bytes());
    }

    /// Whether no answer has been written yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.pieces == 0
    }

    /// The writer's current state; see [`rewind`](Self::rewind).
    #[inline]
    #[must_use]
    pub fn mark(&self) -> Mark {
        Mark(self.state)
    }

    /// Removes every answer written since `mark`.
    #[inline]
    pub fn rewind(&mut self, mark: Mark) {
        self.state = mark.0;
    }

    /// Answers a get with a value of `value_bytes`. Returns the space for the value, which the caller fills.
    #[inline(always)]
    pub fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        debug_assert!(value_bytes <= VERSIONED_VALUE_BYTES_MAX);
        let header_bytes = 1 + varint_bytes(value_bytes as u64);
        let answer_bytes = header_bytes + value_bytes;
        if !self.ensure_space(position, answer_bytes) {
            return None;
        }
        let at = self.state.filled;
        self.state.value_at = at;
        self.state.filled = at + answer_bytes as u32;
        let answer = &mut self.out.bytes[at as usize..][..answer_bytes];
        Some(value_part(answer, value_bytes))
    }

    #[inline(always)]
    pub(crate) fn continues_piece(&self, position: Position) -> bool {
        self.state.next == position
    }

    /// [`AnswerSink::try_value`](crate::AnswerSink::try_value) for the open piece. The state changes last, so no mark is needed:
    /// copying a state that was just written stalls the processor.
    #[inline(always)]
    pub(crate) fn append_value(
        &mut self,
        value_bytes: usize,
        fill: impl FnOnce(&mut [u8]) -> bool,
    ) -> bool {
        let at = self.state.filled as usize;
        let rest = self
            .out
            .bytes
            .get_mut(at..self.frame_end)
            .unwrap_or_default();
        let header_bytes = 1 + varint_bytes(value_bytes as u64);
        let target = match rest {
            [tag, length, rest @ ..] if value_bytes <= ONE_BYTE_MAX.into() => {
                *tag = TAG_VALUE;
                *length = value_bytes as u8;
                rest.get_mut(..value_bytes)
            }
            _ => rest
                .get_mut(..header_bytes + value_bytes)
                .map(|answer| value_part(answer, value_bytes)),
        };
        let Some(target) = target else { return false };
        if !fill(target) {
            return false;
        }
        self.state.value_at = at as u32;
        self.state.filled = (at + header_bytes + value_bytes) as u32;
        self.state.next.operation += 1;
        true
    }

    /// Replaces the value that was just written with a reference, if references are enabled and the frame already has the same
    /// bytes. `record` is a hint where to look: any number that is always the same for one record and seldom for others.
    #[inline]
    pub fn refer(&mut self, record: u64) {
        if self.seen.is_some() {
            self.refer_back(record);
        }
    }

    pub(crate) fn has_references(&self) -> bool {
        self.seen.is_some()
    }

    /// See [`AnswerSink::repeat`](crate::AnswerSink::repeat).
    #[inline(always)]
    pub(crate) fn repeat(&mut self, position: Position) -> bool {
        let fits = self.has_references()
            && self.state.value_at != 0
            && self.ensure_space(position, REFERENCE_BYTES_MAX);
        if fits {
            self.put_reference(self.state.filled as usize);
        }
        fits
    }

    /// Ends the frame's answers with a reference at `at` to the last value.
    #[inline(always)]
    fn put_reference(&mut self, at: usize) {
        let (bytes, distance) = (&mut self.out.bytes, at - self.state.value_at as usize);
        bytes[at] = TAG_REFERENCE;
        self.state.filled = crate::wire::put_varint(bytes, at + 1, distance as u64) as u32;
    }

    #[inline]
    fn refer_back(&mut self, record: u64) {
        let Some(seen) = self.seen.as_deref_mut() else {
            return;
        };
        let (at, filled) = (self.state.value_at as usize, self.state.filled as usize);
        if filled - at <= REFERENCE_BYTES_MAX {
            self.state.value_at = 0;
            return;
        }
        if let Some(offset) = seen.find(record) {
            let earlier = self.frame_start + offset;
            let (before, answer) = self.out.bytes[..filled].split_at(at);
            // The remembered answer may have been removed since.
            let known = before.get(earlier..).unwrap_or(&[]);
            if known.starts_with(answer) {
                self.state.value_at = earlier as u32;
                return self.put_reference(at);
            }
        }
        seen.set(record, at - self.frame_start);
    }

    /// Writes any answer; a value is copied.
    #[inline]
    pub fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        match answer {
            Answer::Value(value) => {
                let target = self.value(position, value.len());
                return target.map(|target| target.copy_from_slice(value)).is_some();
            }
            Answer::Records(records) => return self.records(position, records),
            Answer::Updated(bytes) => return self.string(position, TAG_UPDATED, bytes),
            Answer::Keys(bytes) => return self.string(position, TAG_KEYS, bytes),
            _ => {}
        }
        if !self.ensure_space(position, STATUS_BYTES_MAX) {
            return false;
        }
        let at = self.state.filled as usize;
        let bytes = &mut self.out.bytes;
        let filled = match answer {
            Answer::Value(_)
            | Answer::Records(_)
            | Answer::Updated(_)
            | Answer::Keys(_)
            | Answer::Missing => put2(bytes, at, TAG_MISSING, None),
            Answer::Stored => put2(bytes, at, TAG_STORED, None),
            Answer::Deleted { existed } => put2(bytes, at, TAG_DELETED, Some(existed.into())),
            Answer::Refused(reason) => {
                self.ruled_out += u64::from(reason != Refusal::OutOfMemory);
                let at = put2(bytes, at, TAG_REFUSED, Some(reason.code()));
                reason
                    .number()
                    .map_or(at, |number| crate::wire::put_varint(bytes, at, number))
            }
            Answer::Opened { session: number } => put_number(bytes, at, TAG_OPENED, number),
            Answer::StoredAs { version: number } => put_number(bytes, at, TAG_STORED_AS, number),
            Answer::WrongOwner(known) => {
                let at = put2(bytes, at, TAG_WRONG_OWNER, None);
                let at = crate::wire::put_varint(bytes, at, known.owner.into());
                crate::wire::put_varint(bytes, at, known.epoch)
            }
        };
        self.state.filled = filled as u32;
        true
    }

    fn string(&mut self, position: Position, tag: u8, string: &[u8]) -> bool {
        let length = string.len() as u64;
        let fits = self.ensure_space(position, 1 + varint_bytes(length) + string.len());
        if fits {
            let bytes = &mut self.out.bytes;
            let at = put2(bytes, self.state.filled as usize, tag, None);
            let at = crate::wire::put_varint(bytes, at, length);
            bytes[at..at + string.len()].copy_from_slice(string);
            self.state.filled = (at + string.len()) as u32;
        }
        fits
    }

    #[cold]
    fn records(&mut self, position: Position, records: Records<'_>) -> bool {
        let bytes = records.as_bytes();
        let fits = self.ensure_space(position, 1 + bytes.len());
        if fits {
            let answer = &mut self.out.bytes[self.state.filled as usize..][..1 + bytes.len()];
            answer[0] = TAG_RECORDS;
            answer[1..].copy_from_slice(bytes);
            self.state.filled += answer.len() as u32;
        }
        fits
    }

    /// Makes the writer refuse an answer above this length if the frame would have to grow for it. An empty frame is no exception.
    #[must_use]
    pub fn withholding_above(mut self, answer_bytes_max: usize) -> Self {
        self.answer_bytes_max = answer_bytes_max;
        self
    }

    /// The length of the answer that was [withheld](Self::withholding_above); 0 if there was none.
    #[must_use]
    pub fn withheld_bytes(&self) -> usize {
        self.withheld_bytes
    }

    /// Number of refusals so far, without those for lack of memory.
    #[must_use]
    pub fn ruled_out(&self) -> u64 {
        self.ruled_out
    }

    /// Length of the frame so far, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.state.filled as usize - self.frame_start
    }

    /// Removes the whole frame.
    pub fn discard(self) {
        self.out.filled = self.frame_start;
    }

    /// Ends the frame; `last` says that it has the request's last answer.
    pub fn finish(mut self, last: bool) {
        self.close_piece();
        self.out.filled = self.state.filled as usize;
        self.out.patch(self.pieces_at - 1, &[u8::from(last)]);
        self.out
            .patch(self.pieces_at, &self.state.pieces.to_le_bytes());
        self.out.end_frame(self.frame_start);
    }

    #[inline]
    fn ensure_space(&mut self, position: Position, answer_bytes: usize) -> bool {
        let state = &mut self.state;
        if state.next != position {
            return self.open_piece(position, answer_bytes);
        }
        let fits = state.filled as usize + answer_bytes <= self.frame_end;
        state.next.operation += u32::from(fits);
        fits
    }

    fn open_piece(&mut self, position: Position, answer_bytes: usize) -> bool {
        let needed = PIECE_HEADER_BYTES_MAX + answer_bytes;
        let filled = self.state.filled as usize;
        let full = filled + needed > self.frame_end || self.state.pieces == u16::MAX;
        if full && !self.is_empty() {
            return false;
        }
        if answer_bytes > self.answer_bytes_max {
            self.withheld_bytes = answer_bytes;
            return false;
        }
        self.close_piece();
        self.out.filled = filled;
        self.out.reserve(needed);
        self.out.put_varint(position.group.into());
        self.out.put_varint(position.operation.into());
        self.state.count_at = self.out.filled as u32;
        self.out.put(&[0; 2]);
        self.state.filled = self.out.filled as u32;
        self.state.pieces += 1;
        self.state.first = position.operation;
        self.state.next = Position {
            group: position.group,
            operation: position.operation + 1,
        };
        true
    }

    fn close_piece(&mut self) {
        if self.state.next.group != NO_GROUP {
            // A group has at most that many operations.
            let answers = (self.state.next.operation - self.state.first) as u16;
            let count_at = self.state.count_at as usize;
            self.out.patch(count_at, &answers.to_le_bytes());
        }
    }
}

/// Writes the header of an answer that ends with a value of `value_bytes`, and returns the space for the value.
#[inline(always)]
fn value_part(answer: &mut [u8], value_bytes: usize) -> &mut [u8] {
    let (header, value) = answer.split_at_mut(answer.len() - value_bytes);
    header[0] = TAG_VALUE;
    crate::wire::put_varint(header, 1, value_bytes as u64);
    value
}

/// The bytes of a freshness in a frame.
fn freshness_bytes(freshness: Freshness) -> [u8; 3 * size_of::<u64>()] {
    let mut bytes = [0; 3 * size_of::<u64>()];
    let fields = [freshness.entry, freshness.behind, nanos(freshness.heard)];
    let (places, _) = bytes.as_chunks_mut();
    for (place, field) in places.iter_mut().zip(fields) {
        *place = field.to_le_bytes();
    }
    bytes
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cold]
fn put_number(bytes: &mut [u8], at: usize, tag: u8, number: u64) -> usize {
    bytes[at] = tag;
    crate::wire::put_varint(bytes, at + 1, number)
}

/// Writes a tag and at most one more byte.
#[inline]
fn put2(bytes: &mut [u8], at: usize, tag: u8, detail: Option<u8>) -> usize {
    bytes[at] = tag;
    match detail {
        None => at + 1,
        Some(detail) => {
            bytes[at + 1] = detail;
            at + 2
        }
    }
}
