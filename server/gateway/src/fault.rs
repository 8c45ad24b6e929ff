//! The reasons why a request fails, for all protocols.

use std::borrow::Cow;

use batchkv_client::{Answers, BatchError, OperationError, Outcome, Refusal};
use hyper::StatusCode;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::store::Backend;

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    /// The store's reason, if it has refused the operation.
    pub(crate) refusal: Option<Refusal>,
    text: Cow<'static, str>,
}

/// What the client can do about a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// The request is wrong.
    Invalid,
    /// The value is too long.
    TooLong,
    /// The value has a content coding.
    Encoded,
    /// There is no such record.
    Absent,
    /// The path has only these methods.
    Method(&'static str),
    /// The record's value does not allow the operation.
    Conflict,
    /// The record does not have the version that the request expects.
    VersionMismatch,
    /// The store lacks memory or disk space.
    Full,
    /// The request did not arrive in time.
    Late,
    /// Nothing was changed, and the same request may succeed later.
    Unavailable,
    /// A write may have taken effect.
    Unknown,
    /// The server cannot do this.
    Unsupported,
    /// The server has failed.
    Broken,
    /// The client has not named a user.
    NoUser,
    /// The user lacks a role.
    NotAllowed,
}

impl Fault {
    pub(crate) fn new(kind: FaultKind, text: impl Into<Cow<'static, str>>) -> Self {
        let text = text.into();
        Self {
            kind,
            refusal: None,
            text,
        }
    }

    /// Why the first operation of a batch has failed.
    pub(crate) fn of_first(answers: &Answers, is_write: bool) -> Self {
        Self::at(answers, 0, is_write)
    }

    /// Why an operation of a batch has failed.
    pub(crate) fn at(answers: &Answers, index: usize, is_write: bool) -> Self {
        let mut fault = Self::from(match answers.get(index).unwrap_or(Outcome::Unknown) {
            Outcome::Unknown if !is_write => Outcome::NotSent,
            outcome => outcome,
        });
        if let Some(cause) = answers.unanswered_because(index) {
            fault.text = format!("{fault}: {cause}").into();
        }
        fault
    }

    /// Adds what is free, what is needed and the cure to a lack of memory or disk space.
    pub(crate) fn with_figures(mut self, backend: &dyn Backend) -> Self {
        let reason = match self.refusal {
            Some(Refusal::OutOfMemory) => "the server's memory limit is reached",
            Some(Refusal::DiskFull) => "the server's disk is full",
            _ => return self,
        };
        if let Some(shortage) = self.refusal.and_then(|it| backend.shortage(it)) {
            self.text = format!("{reason}: {shortage}").into();
        }
        self
    }

    /// The status of an HTTP response.
    pub(crate) fn http_status(&self) -> StatusCode {
        match self.kind {
            FaultKind::Invalid => StatusCode::BAD_REQUEST,
            FaultKind::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
            FaultKind::Encoded => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            FaultKind::Absent => StatusCode::NOT_FOUND,
            FaultKind::Conflict => StatusCode::CONFLICT,
            FaultKind::Method(_) => StatusCode::METHOD_NOT_ALLOWED,
            FaultKind::VersionMismatch => StatusCode::PRECONDITION_FAILED,
            FaultKind::Full => StatusCode::INSUFFICIENT_STORAGE,
            FaultKind::Late => StatusCode::REQUEST_TIMEOUT,
            FaultKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            FaultKind::Unknown => StatusCode::GATEWAY_TIMEOUT,
            FaultKind::Unsupported => StatusCode::NOT_IMPLEMENTED,
            FaultKind::Broken => StatusCode::INTERNAL_SERVER_ERROR,
            FaultKind::NoUser => StatusCode::UNAUTHORIZED,
            FaultKind::NotAllowed => StatusCode::FORBIDDEN,
        }
    }

    /// The status code of a gRPC response.
    pub(crate) fn grpc_code(&self) -> Code {
        match self.kind {
            FaultKind::Invalid | FaultKind::TooLong | FaultKind::Encoded => Code::InvalidArgument,
            FaultKind::Absent => Code::NotFound,
            FaultKind::VersionMismatch | FaultKind::Conflict => Code::FailedPrecondition,
            FaultKind::Full => Code::ResourceExhausted,
            FaultKind::Late => Code::DeadlineExceeded,
            FaultKind::Unavailable => Code::Unavailable,
            // Clients repeat what is UNAVAILABLE, and such a write must not be repeated.
            FaultKind::Unknown => Code::Unknown,
            FaultKind::Method(_) | FaultKind::Unsupported => Code::Unimplemented,
            FaultKind::Broken => Code::Internal,
            FaultKind::NoUser => Code::Unauthenticated,
            FaultKind::NotAllowed => Code::PermissionDenied,
        }
    }
}

impl From<BatchError> for Fault {
    fn from(error: BatchError) -> Self {
        let kind = match error {
            BatchError::Value { .. } => FaultKind::TooLong,
            _ => FaultKind::Invalid,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        let kind = match refusal {
            Refusal::OutOfMemory | Refusal::DiskFull | Refusal::TooMuchReturned => FaultKind::Full,
            Refusal::NoLeader | Refusal::Busy | Refusal::TooFarAhead => FaultKind::Unavailable,
            Refusal::Unsettled
            | Refusal::SessionExpired
            | Refusal::Answered
            | Refusal::Forgotten => FaultKind::Unknown,
            Refusal::VersionMismatch { .. } => FaultKind::VersionMismatch,
            Refusal::ValueTooLong | Refusal::AppendTooLong { .. } => FaultKind::TooLong,
            Refusal::KeyTooLong | Refusal::InvalidTime { .. } | Refusal::InvalidCursor => {
                FaultKind::Invalid
            }
            Refusal::UnknownFlag | Refusal::NoCluster | Refusal::NoScans | Refusal::NoUpdates => {
                FaultKind::Unsupported
            }
            Refusal::DiskFailed => FaultKind::Broken,
            Refusal::NotAllowed => FaultKind::NotAllowed,
            Refusal::NotANumber { .. } | Refusal::Overflow { .. } => FaultKind::Conflict,
        };
        Self {
            refusal: Some(refusal),
            ..Self::new(kind, refusal.to_string())
        }
    }
}

impl From<OperationError> for Fault {
    fn from(error: OperationError) -> Self {
        let kind = match error {
            OperationError::Invalid(error) => return error.into(),
            OperationError::Refused(refusal) => return refusal.into(),
            OperationError::VersionMismatch { .. } => FaultKind::VersionMismatch,
            OperationError::Unknown(_) => FaultKind::Unknown,
            _ => FaultKind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}

/// The outcome of an operation that has failed.
impl From<Outcome<'_>> for Fault {
    fn from(outcome: Outcome<'_>) -> Self {
        let (kind, text) = match outcome {
            Outcome::Refused(refusal) => return refusal.into(),
            Outcome::NotSent | Outcome::WrongOwner(_) => (
                FaultKind::Unavailable,
                "no server could be reached in time, and nothing was changed",
            ),
            _ => (
                FaultKind::Unknown,
                "it is unknown whether the operation took effect",
            ),
        };
        Self::new(kind, text)
    }
}

/// Client libraries make status codes themselves, too. Only the metadata tells that the server has changed nothing.
impl From<Fault> for Status {
    fn from(fault: Fault) -> Self {
        let mut status = Self::new(fault.grpc_code(), fault.text);
        if !matches!(fault.kind, FaultKind::Unknown | FaultKind::Broken) {
            let outcome = MetadataValue::from_static("not-applied");
            status.metadata_mut().insert("batchkv-outcome", outcome);
        }
        status
    }
}
