//! Stored values with their versions.
//!
//! In a cluster, a record is stored as its value, followed by its version as 8 bytes, little-endian. Because the
//! version comes last, a get's answer is a prefix of the stored bytes, and is still copied only once. The engine's own
//! [`Meta`] holds only the deadline.

use crate::limits::VERSION_BYTES;
use batchkv_protocol::record::{Meta, Record};
use batchkv_protocol::{Answer, AnswerSink, Position};

/// Splits stored bytes into value and version; `None` if they are too short to have a version.
#[inline]
#[must_use]
pub fn split(stored: &[u8]) -> Option<(&[u8], u64)> {
    let (value, version) = stored.split_last_chunk::<VERSION_BYTES>()?;
    Some((value, u64::from_le_bytes(*version)))
}

/// The record that an engine's record stands for.
#[inline]
pub(crate) fn record_of(stored: Record<'_>) -> Record<'_> {
    let (value, version) = split(stored.value).unwrap_or((stored.value, 0));
    Record {
        value,
        meta: Meta {
            version,
            ..stored.meta
        },
    }
}

/// The reverse of [`record_of`]. The stored value lies in `buffer`.
#[inline]
pub(crate) fn stored_as<'b>(record: Record<'_>, buffer: &'b mut Vec<u8>) -> Record<'b> {
    record.value.clone_into(buffer);
    buffer.extend_from_slice(&record.meta.version.to_le_bytes());
    Record {
        value: buffer,
        meta: Meta {
            version: 0,
            ..record.meta
        },
    }
}

/// Removes the versions from an engine's answers, for gets that do not ask for them.
#[derive(Debug)]
pub struct Unversioned<'a, A>(pub &'a mut A);

impl<A: AnswerSink> AnswerSink for Unversioned<'_, A> {
    type Mark = A::Mark;

    #[inline(always)]
    fn mark(&self) -> A::Mark {
        self.0.mark()
    }

    #[inline(always)]
    fn rewind(&mut self, mark: A::Mark) {
        self.0.rewind(mark);
    }

    #[inline(always)]
    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        let answer = match answer {
            Answer::Value(stored) => {
                let value_bytes = stored.len().saturating_sub(VERSION_BYTES);
                Answer::Value(&stored[..value_bytes])
            }
            other => other,
        };
        self.0.answer(position, answer)
    }

    #[inline(always)]
    fn value(&mut self, position: Position, stored_bytes: usize) -> Option<&mut [u8]> {
        self.0
            .value(position, stored_bytes.saturating_sub(VERSION_BYTES))
    }

    #[inline(always)]
    fn refer(&mut self, record: u64) {
        self.0.refer(record);
    }
}
