//! The rules of the contract, the usual causes of their breaches, and the flags that avoid them.

use std::mem::discriminant;

use crate::options::{SERIAL, TEXT};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    MissingKey,
    NextCommand,
    NextConnection,
    Set,
    Get,
    Overwrite {
        /// Whether the run overwrites values. If not, only the case of the order does.
        is_needed: bool,
    },
    Pipeline,
    Pieces,
    Remainder,
    LongPipeline,
    Order,
    LongValue {
        bytes: usize,
        /// The length of the last value that has passed.
        passed_bytes: Option<usize>,
    },
    LineEnd,
    ZeroByte,
    InvalidText,
    AnyByte,
    SecondConnection,
}

/// The flag with which a run does not need a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cure {
    Option(&'static str),
    ValueBytes(Option<usize>),
    OneConnection,
}

impl Rule {
    /// Whether every other case needs this rule.
    pub(super) fn is_basic(self) -> bool {
        self.cure().is_none()
    }

    pub(super) fn cure(self) -> Option<Cure> {
        match self {
            Self::MissingKey
            | Self::NextCommand
            | Self::NextConnection
            | Self::Set
            | Self::Get
            | Self::Overwrite { is_needed: true } => None,
            Self::Overwrite { is_needed: false }
            | Self::Pipeline
            | Self::Pieces
            | Self::Remainder
            | Self::LongPipeline
            | Self::Order => Some(Cure::Option(SERIAL)),
            Self::LongValue { passed_bytes, .. } => Some(Cure::ValueBytes(passed_bytes)),
            Self::LineEnd | Self::ZeroByte | Self::InvalidText | Self::AnyByte => {
                Some(Cure::Option(TEXT))
            }
            Self::SecondConnection => Some(Cure::OneConnection),
        }
    }

    /// Whether the same flag avoids both rules.
    pub(super) fn has_cure_of(self, other: Self) -> bool {
        match (self.cure(), other.cure()) {
            (Some(Cure::Option(own)), Some(Cure::Option(others))) => own == others,
            (Some(own), Some(others)) => discriminant(&own) == discriminant(&others),
            _ => false,
        }
    }

    /// The end of a sentence that begins with "The store must".
    pub(super) fn demand(self) -> String {
        let demand = match self {
            Self::MissingKey => "reply that a missing key has no value",
            Self::NextCommand => "answer several commands on one connection",
            Self::NextConnection => "serve a new connection after another one has closed",
            Self::Set => "acknowledge a write",
            Self::Get => "return the value that it has acknowledged",
            Self::Overwrite { .. } => "replace the value of a key",
            Self::Pipeline => "answer commands that arrive together",
            Self::Pieces => "wait for the rest of a command that arrives in two pieces",
            Self::Remainder => {
                "keep the first part of a command that arrives together with a whole one"
            }
            Self::LongPipeline => "answer each command of a longer pipeline",
            Self::Order => "execute the commands of one connection in their order",
            Self::LongValue { bytes, .. } => return format!("keep a value of {bytes} bytes"),
            Self::LineEnd => "keep a value that contains a line end",
            Self::ZeroByte => "keep a value that contains a zero byte",
            Self::InvalidText => "keep a value that is not UTF-8",
            Self::AnyByte => "keep a value with any of the 256 bytes",
            Self::SecondConnection => "serve two connections at once, with the same records",
        };
        demand.to_owned()
    }

    /// The usual cause of a well-formed reply with another value, if it is not that of any other reply.
    pub(super) fn cause_of_wrong_answer(self) -> Option<&'static str> {
        match self {
            Self::MissingKey => {
                Some("the server replies with an empty or a default value for a missing key")
            }
            Self::Get => Some(
                "the server does not store the write, changes its value, or takes an expiry time of 0 for now",
            ),
            Self::NextConnection => Some(
                "the server takes different keys for one, for example because it reads them as numbers or cuts them short",
            ),
            Self::SecondConnection => {
                Some("each connection or process of the server has its own map")
            }
            _ => None,
        }
    }

    /// `has_reply` says whether the store has sent anything.
    pub(super) fn usual_cause(self, has_reply: bool) -> &'static str {
        match (self, has_reply) {
            (Self::MissingKey, true) => {
                "the server has a reply of its own for a missing key, knows the command only in lower case, or speaks another protocol"
            }
            (Self::MissingKey, false) => {
                "the server does not flush its replies, fails at a missing key, waits for more input, or speaks another protocol"
            }
            (Self::NextCommand, true) => {
                "the first reply had extra bytes, or the server does not clear its input buffer"
            }
            (Self::NextCommand, false) => {
                "the server reads one command per connection: it needs a loop around the read"
            }
            (Self::NextConnection, _) => {
                "the server accepts only one connection, or ends or spins when a read finds the connection closed"
            }
            (Self::Set, true) => {
                "the server has a reply of its own for a write, expects other words, or does not take such a key"
            }
            (Self::Set, false) => {
                "the server does not reply to a write, waits for more words, or fails at a key that is no number"
            }
            (Self::Get, true) => {
                "the reply has a wrong length, or lacks the length, a line end or memcached's END"
            }
            (Self::Get, false) => {
                "a write does not release its lock, or the server does not flush a value"
            }
            (Self::Overwrite { .. }, _) => {
                "the server has another reply for a key that exists, or then fails, or keeps a lock"
            }
            (Self::Pipeline, _) => {
                "the server takes each read from its socket for one command, or makes a new buffered reader for each command"
            }
            (Self::Pieces, _) => {
                "the server takes each read from its socket for whole commands, or reads a value with a single call"
            }
            (Self::Remainder, _) => {
                "the server clears its buffer after a command: it must keep the bytes that follow"
            }
            (Self::LongPipeline, _) => {
                "the server loses a command that its read buffer cuts, mixes up its replies, or drops connections at random"
            }
            (Self::Order, _) => {
                "the server executes a pipeline in parallel or from its end, or replies before it applies a write"
            }
            (Self::LongValue { .. }, _) => {
                "the server has a buffer of a fixed size, or reads a value with a single call"
            }
            (Self::LineEnd, _) => {
                "the server reads a value up to a line end, and not by its length"
            }
            (Self::ZeroByte, _) => {
                "the server keeps a value as a C string, which ends at the first zero byte"
            }
            (Self::InvalidText, _) => "the server decodes a value as text: it must keep the bytes",
            (Self::AnyByte, _) => {
                "the server trims or splits a value, changes its case, or takes a part of it for a command"
            }
            (Self::SecondConnection, true) => {
                "the server limits its clients, or its connections share a buffer"
            }
            (Self::SecondConnection, false) => {
                "the server serves one connection until it closes: each needs its own thread or task, or an event loop"
            }
        }
    }
}
