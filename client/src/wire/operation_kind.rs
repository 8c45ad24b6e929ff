//! The kinds of operations, and the answers that fit them.

use batchkv_protocol::Answer;
use batchkv_protocol::group_options::VERSION_BYTES;
use std::fmt;

/// The kind of an operation.
///
/// ```
/// use batchkv_client::internal::operation_kind::OperationKind;
/// use batchkv_client::protocol::Answer;
///
/// assert!(OperationKind::Get.check(&Answer::Missing).is_ok());
/// let mismatch = OperationKind::Get.check(&Answer::Stored).unwrap_err();
/// assert_eq!(mismatch.to_string(), "a get was answered with \"stored\"");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationKind {
    /// Reads a value.
    Get,
    /// Stores a value.
    Put,
    /// Removes a key.
    Delete,
    /// Reads records in the order of their keys.
    Scan,
    /// Reads or changes a record atomically.
    Update,
    /// Lists keys.
    List,
}

impl OperationKind {
    /// Checks that `answer` can answer an operation of this kind. "Refused" and "wrong owner" fit all kinds.
    ///
    /// # Errors
    /// When the answer does not fit.
    #[inline]
    pub fn check(self, answer: &Answer<'_>) -> Result<(), AnswerMismatch> {
        match (self, answer) {
            (Self::Get, Answer::Value(_) | Answer::Missing)
            | (Self::Put, Answer::Stored)
            | (Self::Delete, Answer::Deleted { .. })
            | (Self::Scan, Answer::Records(_))
            | (Self::Update, Answer::Updated(_))
            | (Self::List, Answer::Keys(_))
            | (_, Answer::Refused(_) | Answer::WrongOwner(_)) => Ok(()),
            _ => Err(AnswerMismatch {
                asked: self.name(),
                answer: answer_name(answer),
            }),
        }
    }

    /// [`check`](Self::check) for an operation of a group that asks for versions if `versions` is set.
    pub(crate) fn check_with_versions(
        self,
        answer: &Answer<'_>,
        versions: bool,
    ) -> Result<(), AnswerMismatch> {
        match (self, answer) {
            _ if !versions => self.check(answer),
            (Self::Get, Answer::Value(value)) if value.len() < VERSION_BYTES => {
                Err(AnswerMismatch {
                    asked: "get with a version",
                    answer: "a value without one",
                })
            }
            (Self::Put, Answer::StoredAs { .. }) => Ok(()),
            (Self::Put, Answer::Stored) => Err(AnswerMismatch {
                asked: "put with a version",
                answer: answer_name(answer),
            }),
            _ => self.check(answer),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Scan => "scan",
            Self::Update => "record update",
            Self::List => "listing",
        }
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cold]
fn answer_name(answer: &Answer<'_>) -> &'static str {
    match answer {
        Answer::Value(_) => "a value",
        Answer::Missing => "\"missing\"",
        Answer::Stored => "\"stored\"",
        Answer::Deleted { .. } => "\"deleted\"",
        Answer::Refused(_) => "\"refused\"",
        Answer::WrongOwner(_) => "\"wrong owner\"",
        Answer::Opened { .. } => "the name of a session",
        Answer::StoredAs { .. } => "\"stored\" with a version",
        Answer::Records(_) => "records",
        Answer::Updated(_) => "the answer to an update",
        Answer::Keys(_) => "keys",
    }
}

/// An answer that does not fit its operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a {asked} was answered with {answer}")]
pub struct AnswerMismatch {
    /// The operation, as text for messages.
    pub(crate) asked: &'static str,
    /// The answer, as text for messages.
    pub answer: &'static str,
}

impl AnswerMismatch {
    /// The error for an answer to the opening of a session that names no session.
    pub(crate) fn of_opening(answer: &Answer<'_>) -> Self {
        Self {
            asked: "session to be opened",
            answer: answer_name(answer),
        }
    }
}
