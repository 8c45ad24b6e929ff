//! Reads frames of answers.

use super::{
    Answer, Freshness, Position, Records, TAG_DELETED, TAG_KEYS, TAG_MISSING, TAG_OPENED,
    TAG_RECORDS, TAG_REFERENCE, TAG_REFUSED, TAG_STORED, TAG_STORED_AS, TAG_UPDATED, TAG_VALUE,
    TAG_WRONG_OWNER, refusal,
};
use crate::frame::{Malformed, TAG_ANSWER, TAG_FRESH_ANSWER, TAG_TIMED_ANSWER, within};
use crate::limits::{
    FRAME_BYTES, GROUPS_PER_REQUEST_MAX, OPERATIONS_PER_GROUP_MAX, UPDATE_BYTES_MAX,
    VERSIONED_VALUE_BYTES_MAX,
};
use crate::listing::ListedKeys;
use crate::partition_map::Ownership;
use crate::record::UpdateAnswer;
use crate::wire::{Reader, varint_bytes};
use std::ops::Range;
use std::time::Duration;

/// One frame of answers, read piece by piece and answer by answer.
#[derive(Debug, Clone, Copy)]
pub struct AnswerFrame<'a> {
    /// The id of the answered request.
    pub id: u64,
    /// Whether the request's last answer is in this frame.
    pub last: bool,
    /// The references read so far.
    pub references: References,
    /// How long the server took, if it reports that.
    pub server_time: Option<Duration>,
    /// How fresh the answers are, if the server reports that.
    pub freshness: Option<Freshness>,
    pieces_left: u16,
    answers_left: usize,
    reader: Reader<'a>,
}

/// Counts answers that are references to a value in their frame.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct References {
    /// Number of such answers.
    pub answers: u64,
    /// Total length of the values that were not sent again, in bytes.
    pub value_bytes: u64,
}

impl std::ops::AddAssign for References {
    fn add_assign(&mut self, other: Self) {
        self.answers += other.answers;
        self.value_bytes += other.value_bytes;
    }
}

impl std::ops::Sub for References {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            answers: self.answers - earlier.answers,
            value_bytes: self.value_bytes - earlier.value_bytes,
        }
    }
}

/// The header of a piece, which precedes its answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    /// The first answered operation.
    pub first: Position,
    /// Number of answers.
    pub answers: u16,
}

impl<'a> AnswerFrame<'a> {
    /// Reads the frame's header.
    ///
    /// # Errors
    /// When the body is not an answer, or ends inside its header.
    pub fn parse(body: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader { bytes: body, at: 0 };
        let tag = match body.first() {
            Some(&tag @ (TAG_TIMED_ANSWER | TAG_FRESH_ANSWER)) => tag,
            _ => TAG_ANSWER,
        };
        let (id, last, pieces_left) = reader.header(tag, "piece count")?;
        let server_time = match tag {
            TAG_ANSWER => None,
            _ => Some(Duration::from_nanos(reader.number("server time")?)),
        };
        let freshness = match tag {
            TAG_FRESH_ANSWER => Some(read_freshness(&mut reader)?),
            _ => None,
        };
        Ok(Self {
            id,
            last,
            references: References::default(),
            server_time,
            freshness,
            pieces_left,
            answers_left: 0,
            reader,
        })
    }

    /// The next piece's header, or `None` after the last piece. The caller must have read all answers of the previous piece.
    ///
    /// # Errors
    /// When the header is not allowed, or bytes follow the last piece.
    pub fn next_piece(&mut self) -> Result<Option<Piece>, Malformed> {
        debug_assert_eq!(self.answers_left, 0);
        if self.pieces_left == 0 {
            self.reader.end()?;
            return Ok(None);
        }
        let group = self.reader.count(GROUPS_PER_REQUEST_MAX - 1, "group")? as u32;
        let operation = self
            .reader
            .count(OPERATIONS_PER_GROUP_MAX - 1, "first operation")? as u32;
        let answers = u16::from_le_bytes(self.reader.array("answer count")?);
        within(
            "answer count",
            answers.into(),
            1,
            OPERATIONS_PER_GROUP_MAX - operation as usize,
        )?;
        self.pieces_left -= 1;
        self.answers_left = answers.into();
        Ok(Some(Piece {
            first: Position { group, operation },
            answers,
        }))
    }

    /// The piece's next answer, or `None` after the last one.
    ///
    /// # Errors
    /// When the answer is not allowed.
    #[inline(always)]
    pub fn next_answer(&mut self) -> Result<Option<Answer<'a>>, Malformed> {
        if self.answers_left == 0 {
            return Ok(None);
        }
        self.answers_left -= 1;
        let answer = match self.reader.byte("answer tag")? {
            TAG_VALUE => {
                let value_bytes = self
                    .reader
                    .count(VERSIONED_VALUE_BYTES_MAX, "value length")?;
                Answer::Value(self.reader.slice(value_bytes, "value")?)
            }
            TAG_STORED => Answer::Stored,
            tag => self.rarer_answer(tag)?,
        };
        Ok(Some(answer))
    }

    /// Takes the piece's next answer if it is a value of less than 64 KiB, as most are. This is a fast path: it leaves all other
    /// answers and all errors to [`next_answer`](Self::next_answer).
    #[inline(always)]
    pub fn next_value(&mut self) -> Option<&'a [u8]> {
        let (header_bytes, value) = match self.reader.bytes.get(self.reader.at..)? {
            _ if self.answers_left == 0 => return None,
            [TAG_VALUE, value_bytes @ ..=250, rest @ ..] => {
                (2, rest.get(..usize::from(*value_bytes))?)
            }
            [TAG_VALUE, 251, low, high, rest @ ..] => (
                4,
                rest.get(..usize::from(u16::from_le_bytes([*low, *high])))?,
            ),
            _ => return None,
        };
        self.answers_left -= 1;
        self.reader.at += header_bytes + value.len();
        Some(value)
    }

    /// Takes the piece's next answer if it is [`Answer::Stored`]. This is a fast path, as [`next_value`](Self::next_value) is.
    #[inline(always)]
    pub fn take_if_stored(&mut self) -> bool {
        let is_stored =
            self.answers_left != 0 && self.reader.bytes.get(self.reader.at) == Some(&TAG_STORED);
        if is_stored {
            self.answers_left -= 1;
            self.reader.at += 1;
        }
        is_stored
    }

    /// The value to which the piece's next answer refers, if it is a reference to a value of up to 250 bytes. The answer is not taken.
    #[inline(always)]
    pub fn next_short_reference(&self) -> Option<&'a [u8]> {
        let before = self.reader.bytes.get(..self.reader.at)?;
        match &before[before.len().checked_sub(self.next_distance()?)?..] {
            [TAG_VALUE, value_bytes @ ..=250, rest @ ..] => rest.get(..usize::from(*value_bytes)),
            _ => None,
        }
    }

    /// Whether the piece's next answer is a reference to `value`, which this frame has returned.
    #[inline(always)]
    pub fn next_refers_to(&self, value: &[u8]) -> bool {
        let next = self.reader.bytes.as_ptr().addr() + self.reader.at;
        let header_bytes = 1 + varint_bytes(value.len() as u64);
        self.next_distance()
            == Some(
                next.wrapping_sub(value.as_ptr().addr())
                    .wrapping_add(header_bytes),
            )
    }

    /// Takes the reference to `value` that one of the last two functions has found.
    #[inline(always)]
    pub fn take_short_reference(&mut self, value: &[u8]) {
        let is_wide = self.reader.bytes[self.reader.at + 1] > 250;
        self.reader.at += if is_wide { 4 } else { 2 };
        self.answers_left -= 1;
        self.references += References {
            answers: 1,
            value_bytes: value.len() as u64,
        };
    }

    /// The distance of the piece's next answer, if that is a reference with a distance of 16 bits.
    #[inline(always)]
    fn next_distance(&self) -> Option<usize> {
        match *self.reader.bytes.get(self.reader.at..)? {
            _ if self.answers_left == 0 => None,
            [TAG_REFERENCE, distance @ ..=250, ..] => Some(distance.into()),
            [TAG_REFERENCE, 251, low, high, ..] => Some(u16::from_le_bytes([low, high]).into()),
            _ => None,
        }
    }

    /// Takes the piece's next answers as long as [`next_value`](Self::next_value) would, and `accepts` returns `true`. Returns a
    /// part of the frame that has all of these values. `accepts` gets the place of each value in it.
    #[inline(always)]
    pub fn take_value_run(&mut self, mut accepts: impl FnMut(Range<usize>) -> bool) -> &'a [u8] {
        let start = self.reader.at;
        // Copies stay in registers.
        let mut answers = *self;
        let mut ahead = answers;
        while let Some(value) = ahead.next_value() {
            let end = ahead.reader.at - start;
            if !accepts(end - value.len()..end) {
                break;
            }
            answers = ahead;
        }
        *self = answers;
        &self.reader.bytes[start..self.reader.at]
    }

    /// A separate function, so that values and stored puts are recognized with one comparison each.
    #[inline(never)]
    fn rarer_answer(&mut self, tag: u8) -> Result<Answer<'a>, Malformed> {
        Ok(match tag {
            TAG_MISSING => Answer::Missing,
            TAG_DELETED => Answer::Deleted {
                existed: self.reader.flag("existed mark")?,
            },
            TAG_REFUSED => Answer::Refused(refusal::read(&mut self.reader)?),
            TAG_WRONG_OWNER => Answer::WrongOwner(Ownership {
                owner: self.reader.count(u32::MAX as usize, "owner")? as u32,
                epoch: self.reader.varint("epoch")?,
            }),
            TAG_REFERENCE => Answer::Value(self.read_reference()?),
            TAG_OPENED => Answer::Opened {
                session: self.reader.varint("session")?,
            },
            TAG_STORED_AS => Answer::StoredAs {
                version: self.reader.varint("version")?,
            },
            TAG_RECORDS => Answer::Records(Records::read(&mut self.reader)?),
            TAG_UPDATED => {
                let bytes = self.reader.string(UPDATE_BYTES_MAX)?;
                UpdateAnswer::decode(bytes).map(|_| Answer::Updated(bytes))?
            }
            TAG_KEYS => {
                let bytes = self.reader.string(UPDATE_BYTES_MAX)?;
                ListedKeys::decode(bytes).map(|_| Answer::Keys(bytes))?
            }
            tag => {
                return Err(Malformed::Unknown {
                    what: "answer tag",
                    value: u64::from(tag),
                });
            }
        })
    }

    /// The value to which the current reference points. Its tag was just read.
    #[inline(never)]
    fn read_reference(&mut self) -> Result<&'a [u8], Malformed> {
        let at = self.reader.at - 1;
        let distance = self.reader.count(FRAME_BYTES, "distance")?;
        within("distance", distance, 1, at)?;
        let mut earlier = Reader {
            bytes: &self.reader.bytes[..at],
            at: at - distance,
        };
        let tag = earlier.byte("answer tag")?;
        if tag != TAG_VALUE {
            return Err(Malformed::Unknown {
                what: "tag of an answer that is referred to",
                value: tag.into(),
            });
        }
        let value_bytes = earlier.count(VERSIONED_VALUE_BYTES_MAX, "value length")?;
        let value = earlier.slice(value_bytes, "value that is referred to")?;
        self.references += References {
            answers: 1,
            value_bytes: value_bytes as u64,
        };
        Ok(value)
    }
}

#[cold]
fn read_freshness(reader: &mut Reader<'_>) -> Result<Freshness, Malformed> {
    Ok(Freshness {
        entry: reader.number("entry")?,
        behind: reader.number("entries behind")?,
        heard: Duration::from_nanos(reader.number("time since the leader was heard")?),
    })
}
