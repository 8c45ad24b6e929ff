//! Which reply an operation's answer becomes.
//!
//! The executor returns each operation's [`Position`] with its answer. Redis' replies keep their order and need no position, so that
//! value carries a [`ReplyTag`] instead. Only this file knows the encoding.

use batchkv_protocol::Position;

/// The reply that an answer becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// The value, nil or OK.
    Plain,
    /// The same, after the header of an array whose length the tag has.
    FirstOfArray,
    /// No reply: the record counts for a later operation of its command.
    Counted,
    /// The number of records that the command has found.
    LastCounted,
    /// OK, if no operation of the command has failed.
    LastStored,
    Length,
    Type,
    /// The value that an update returns, or nil.
    Value,
    /// The same as an integer.
    Number,
    /// 1 if the record has a new version.
    Changed,
    TtlSecs,
    TtlMillis,
    DeadlineSecs,
    DeadlineMillis,
}

impl Format {
    /// In the order of their numbers.
    const ALL: &[Self] = &[
        Self::Plain,
        Self::FirstOfArray,
        Self::Counted,
        Self::LastCounted,
        Self::LastStored,
        Self::Length,
        Self::Type,
        Self::Value,
        Self::Number,
        Self::Changed,
        Self::TtlSecs,
        Self::TtlMillis,
        Self::DeadlineSecs,
        Self::DeadlineMillis,
    ];

    #[inline(always)]
    pub(super) fn tag(self) -> ReplyTag {
        ReplyTag {
            format: self,
            array_length: 0,
        }
    }

    /// Whether an update with this reply reads its key, for the counts of hits and misses.
    pub(super) fn is_lookup(self) -> bool {
        use Format::{DeadlineMillis, DeadlineSecs, TtlMillis, TtlSecs, Value};
        matches!(
            self,
            Value | TtlSecs | TtlMillis | DeadlineSecs | DeadlineMillis
        )
    }
}

/// All that the reply to an operation needs besides its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReplyTag {
    pub(super) format: Format,
    /// Used by [`Format::FirstOfArray`].
    pub(super) array_length: u32,
}

impl ReplyTag {
    #[inline(always)]
    pub(super) fn encode(self) -> Position {
        Position {
            group: self.array_length,
            operation: self.format as u32,
        }
    }

    pub(super) fn decode(position: Position) -> Self {
        Self {
            format: Format::ALL[position.operation as usize],
            array_length: position.group,
        }
    }

    /// Whether `position` has [`Format::Plain`]. Gets and sets ask this, because it needs no table.
    #[inline(always)]
    pub(super) fn is_plain(position: Position) -> bool {
        position.operation == Format::Plain as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_survives_its_position() {
        for &format in Format::ALL {
            let tag = ReplyTag {
                format,
                array_length: u32::MAX,
            };
            assert_eq!(ReplyTag::decode(tag.encode()), tag);
            assert_eq!(ReplyTag::is_plain(tag.encode()), format == Format::Plain);
        }
    }
}
