//! A buffer for answers that are sent later: it stores them as bytes until they are written to a frame.

use crate::answer::{Answer, Position, Records, Refusal};
use crate::answer_sink::AnswerSink;
use crate::limits::VERSIONED_VALUE_BYTES_MAX;
use crate::partition_map::Ownership;

const RECORD_BYTES: usize = size_of::<u64>();
const NUMBER_BYTES: usize = size_of::<u64>();
const OWNER_BYTES: usize = size_of::<u32>();
const OWNERSHIP_BYTES: usize = OWNER_BYTES + size_of::<u64>();
const _: () =
    assert!(size_of::<BufferedAnswer>() == 20 && VERSIONED_VALUE_BYTES_MAX <= u32::MAX as usize);

/// Answers in the order in which they were added, with the bytes of their values.
///
/// A server that answers a group later, or elsewhere, executes it into this buffer and passes the answers on
/// afterwards. The buffer reuses its memory, so it allocates only when it holds more than ever before.
#[derive(Debug)]
pub struct AnswerBuffer {
    entries: Vec<BufferedAnswer>,
    /// The bytes of all entries, one after the other. Longer than the part in use.
    bytes: Vec<u8>,
    filled: usize,
    bytes_max: usize,
}

/// One answer without its bytes.
#[derive(Debug, Clone, Copy)]
struct BufferedAnswer {
    position: Position,
    kind: AnswerKind,
    /// Where its bytes begin.
    start: u32,
}

/// The kind of an answer, and the content of its bytes.
#[derive(Debug, Clone, Copy)]
enum AnswerKind {
    /// The value, then the record's number if the caller gave it.
    Value {
        value_bytes: u32,
        has_record: bool,
    },
    Missing,
    Stored,
    Deleted {
        existed: bool,
    },
    /// The reason's code. The bytes are its number, or 0.
    Refused(u8),
    /// Owner, then epoch.
    WrongOwner,
    /// The session.
    Opened,
    /// The version.
    StoredAs,
    /// The records that the scan found.
    Records {
        bytes: u32,
    },
    Updated {
        bytes: u32,
    },
    Keys {
        bytes: u32,
    },
}

/// A state to which an [`AnswerBuffer`] can return.
#[derive(Debug, Clone, Copy)]
pub struct AnswerBufferMark {
    entries: usize,
    filled: usize,
}

/// The number of answers in an [`AnswerBuffer`] that were passed on; 0 by default.
#[derive(Debug, Clone, Copy, Default)]
pub struct AnswerBufferCursor {
    entry: usize,
}

impl AnswerBuffer {
    /// A buffer for `bytes_max` bytes of answers, or for a single answer that is longer.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            entries: Vec::new(),
            bytes: Vec::new(),
            filled: 0,
            bytes_max,
        }
    }

    /// Number of answers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no answers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Memory that the answers use, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.entries.len() * size_of::<BufferedAnswer>() + self.filled
    }

    /// Removes all answers but keeps the allocated memory.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.filled = 0;
    }

    /// Passes the answers from `cursor` on to `answers`, and moves the cursor past those that fit. Returns `true` when none is
    /// left.
    pub fn hand_on(&self, cursor: &mut AnswerBufferCursor, answers: &mut impl AnswerSink) -> bool {
        while let Some(entry) = self.entries.get(cursor.entry) {
            let bytes = &self.bytes[entry.start as usize..][..entry.kind.bytes()];
            if !entry.hand_on(bytes, answers) {
                return false;
            }
            cursor.entry += 1;
        }
        true
    }

    /// Reserves memory for this many more answers. It assumes that they are as long as the present ones on average.
    pub fn expect(&mut self, answers: usize) {
        self.entries.reserve(answers);
        let mean_bytes = self.filled / self.entries.len().max(1) + 1;
        let spare_bytes = self.bytes.len() - self.filled;
        self.bytes
            .reserve((answers * mean_bytes).saturating_sub(spare_bytes));
    }

    /// Gives the operation at `position` the answer that was added as number `earlier`, without a copy of its bytes. It ignores
    /// the bound on the bytes.
    #[inline]
    pub fn repeat(&mut self, position: Position, earlier: usize) {
        let earlier = self.entries[earlier];
        self.entries.push(BufferedAnswer {
            position,
            ..earlier
        });
    }

    /// Sorts the answers to a whole group by operation. There must be one answer to each operation.
    pub fn put_in_order(&mut self) {
        let mut ordered = self.entries.clone();
        for entry in &self.entries {
            ordered[entry.position.operation as usize] = *entry;
        }
        self.entries = ordered;
    }

    /// Adds an entry, if it fits together with `spare_bytes`. Returns the space for its bytes, which the caller fills.
    #[inline]
    fn push(
        &mut self,
        position: Position,
        kind: AnswerKind,
        spare_bytes: usize,
    ) -> Option<&mut [u8]> {
        let end = self.filled + kind.bytes();
        let needed = (self.entries.len() + 1) * size_of::<BufferedAnswer>() + end + spare_bytes;
        if needed > self.bytes_max && !self.entries.is_empty() {
            return None;
        }
        let start = self.grow_to(end);
        self.entries.push(BufferedAnswer {
            position,
            kind,
            start: start as u32,
        });
        Some(&mut self.bytes[start..end])
    }

    /// Adds an entry with these bytes, if it fits. `kind` gets their length.
    fn copy(&mut self, position: Position, bytes: &[u8], kind: fn(u32) -> AnswerKind) -> bool {
        let target = self.push(position, kind(bytes.len() as u32), 0);
        target.map(|target| target.copy_from_slice(bytes)).is_some()
    }

    /// Extends the used bytes to `end`, and returns where the new ones begin.
    #[inline]
    fn grow_to(&mut self, end: usize) -> usize {
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        std::mem::replace(&mut self.filled, end)
    }
}

impl AnswerKind {
    #[inline]
    fn bytes(self) -> usize {
        match self {
            Self::Value {
                value_bytes,
                has_record,
            } => value_bytes as usize + usize::from(has_record) * RECORD_BYTES,
            Self::WrongOwner => OWNERSHIP_BYTES,
            Self::Opened | Self::StoredAs | Self::Refused(_) => NUMBER_BYTES,
            Self::Records { bytes } | Self::Updated { bytes } | Self::Keys { bytes } => {
                bytes as usize
            }
            Self::Missing | Self::Stored | Self::Deleted { .. } => 0,
        }
    }
}

impl BufferedAnswer {
    /// Passes the answer, whose bytes are `bytes`, to `answers`. Returns `false` if it does not fit there.
    fn hand_on(&self, bytes: &[u8], answers: &mut impl AnswerSink) -> bool {
        let answer = match self.kind {
            AnswerKind::Value { value_bytes, .. } => {
                let (value, record) = bytes.split_at(value_bytes as usize);
                let fits = answers.answer(self.position, Answer::Value(value));
                if let (true, Some(record)) = (fits, record.first_chunk()) {
                    answers.refer(u64::from_le_bytes(*record));
                }
                return fits;
            }
            AnswerKind::Missing => Answer::Missing,
            AnswerKind::Stored => Answer::Stored,
            AnswerKind::Deleted { existed } => Answer::Deleted { existed },
            AnswerKind::Refused(code) => {
                let reason = Refusal::of(code, read_number(bytes));
                Answer::Refused(reason.expect("the code of a reason"))
            }
            AnswerKind::Opened => Answer::Opened {
                session: read_number(bytes),
            },
            AnswerKind::StoredAs => Answer::StoredAs {
                version: read_number(bytes),
            },
            AnswerKind::WrongOwner => Answer::WrongOwner(read_ownership(bytes)),
            AnswerKind::Updated { .. } => Answer::Updated(bytes),
            AnswerKind::Keys { .. } => Answer::Keys(bytes),
            AnswerKind::Records { .. } => {
                Answer::Records(Records::parse(bytes).expect("the bytes of records"))
            }
        };
        answers.answer(self.position, answer)
    }
}

/// The number in `bytes`, or 0 if they are too short.
fn read_number(bytes: &[u8]) -> u64 {
    bytes
        .first_chunk()
        .map_or(0, |number| u64::from_le_bytes(*number))
}

fn read_ownership(bytes: &[u8]) -> Ownership {
    let (owner, epoch) = bytes.split_at(OWNER_BYTES);
    Ownership {
        owner: u32::from_le_bytes(*owner.first_chunk().expect("an owner")),
        epoch: u64::from_le_bytes(*epoch.first_chunk().expect("an epoch")),
    }
}

impl AnswerSink for AnswerBuffer {
    type Mark = AnswerBufferMark;

    #[inline]
    fn mark(&self) -> AnswerBufferMark {
        AnswerBufferMark {
            entries: self.entries.len(),
            filled: self.filled,
        }
    }

    #[inline]
    fn rewind(&mut self, mark: AnswerBufferMark) {
        self.entries.truncate(mark.entries);
        self.filled = mark.filled;
    }

    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        let kind = match answer {
            Answer::Value(value) => {
                let target = self.value(position, value.len());
                return target.map(|target| target.copy_from_slice(value)).is_some();
            }
            Answer::Records(records) => {
                return self.copy(position, records.as_bytes(), |bytes| AnswerKind::Records {
                    bytes,
                });
            }
            Answer::Updated(answer) => {
                return self.copy(position, answer, |bytes| AnswerKind::Updated { bytes });
            }
            Answer::Keys(page) => {
                return self.copy(position, page, |bytes| AnswerKind::Keys { bytes });
            }
            Answer::Missing => AnswerKind::Missing,
            Answer::Stored => AnswerKind::Stored,
            Answer::Deleted { existed } => AnswerKind::Deleted { existed },
            Answer::Refused(reason) => AnswerKind::Refused(reason.code()),
            Answer::WrongOwner(_) => AnswerKind::WrongOwner,
            Answer::Opened { .. } => AnswerKind::Opened,
            Answer::StoredAs { .. } => AnswerKind::StoredAs,
        };
        let Some(target) = self.push(position, kind, OWNERSHIP_BYTES - kind.bytes()) else {
            return false;
        };
        match answer {
            Answer::WrongOwner(known) => {
                let (owner, epoch) = target.split_at_mut(OWNER_BYTES);
                owner.copy_from_slice(&known.owner.to_le_bytes());
                epoch.copy_from_slice(&known.epoch.to_le_bytes());
            }
            Answer::Refused(reason) => {
                target.copy_from_slice(&reason.number().unwrap_or(0).to_le_bytes())
            }
            Answer::Opened { session: number } | Answer::StoredAs { version: number } => {
                target.copy_from_slice(&number.to_le_bytes())
            }
            _ => {}
        }
        true
    }

    #[inline]
    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        debug_assert!(value_bytes <= VERSIONED_VALUE_BYTES_MAX);
        let kind = AnswerKind::Value {
            value_bytes: value_bytes as u32,
            has_record: false,
        };
        self.push(position, kind, RECORD_BYTES)
    }

    fn refer(&mut self, record: u64) {
        let Some(entry) = self.entries.last_mut() else {
            return;
        };
        if let AnswerKind::Value { has_record, .. } = &mut entry.kind
            && !std::mem::replace(has_record, true)
        {
            let start = self.grow_to(self.filled + RECORD_BYTES);
            self.bytes[start..self.filled].copy_from_slice(&record.to_le_bytes());
        }
    }
}
