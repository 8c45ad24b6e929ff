//! Translates the messages of updates.

use batchkv_client::{Expiry, Returns, Update, UpdateOutcome, UpdateStatus, When};

use super::generated::raw_update_request::{Change, Condition, Deadline, Returns as Returned};
use super::generated::raw_update_response::Status;
use super::generated::{RawUpdateRequest, RawUpdateResponse};
use crate::fault::{Fault, FaultKind};
use crate::operations::expiry_millis;

pub(super) fn update_of(request: &RawUpdateRequest) -> Result<Update<'_>, Fault> {
    let update = match &request.change {
        Some(Change::Put(value)) => Update::put(value),
        Some(Change::Append(suffix)) => Update::append(suffix),
        Some(Change::Increment(amount)) => Update::increment(*amount),
        Some(Change::Delete(true)) => Update::delete(),
        Some(Change::Delete(false)) | None => match request.deadline {
            Some(_) => Update::expire(Expiry::Keep),
            None => Update::get(),
        },
    };
    let when = match request.condition {
        None => When::Always,
        Some(Condition::IfPresent(true)) => When::Present,
        Some(Condition::IfPresent(false)) => When::Absent,
        Some(Condition::IfVersion(version)) => When::Version(version),
        Some(Condition::IfNotVersion(version)) => When::NotVersion(version),
    };
    let expiry = match request.deadline {
        None => update.expiry,
        Some(Deadline::TtlMs(millis)) => Expiry::In(millis),
        Some(Deadline::KeepOrTtlMs(millis)) => Expiry::KeepOrIn(millis),
        Some(Deadline::ExpireAtMs(millis)) => Expiry::At(millis),
        Some(Deadline::KeepTtl(true)) => Expiry::Keep,
        Some(Deadline::KeepTtl(false)) => Expiry::Never,
    };
    let returns = match Returned::try_from(request.returns) {
        Ok(Returned::Default) => update.returns,
        Ok(Returned::Nothing) => Returns::Nothing,
        Ok(Returned::Old) => Returns::Old,
        Ok(Returned::New) => Returns::New,
        Err(_) => {
            let text = format!(
                "returns is {}: allowed are DEFAULT, NOTHING, OLD and NEW",
                request.returns
            );
            return Err(Fault::new(FaultKind::Invalid, text));
        }
    };
    Ok(update.when(when).expiry(expiry).returns(returns))
}

pub(super) fn response_of(outcome: UpdateOutcome) -> RawUpdateResponse {
    let status = match outcome.status {
        UpdateStatus::Unmet => Status::Unmet,
        UpdateStatus::Unchanged => Status::Unchanged,
        UpdateStatus::Stored => Status::Stored,
        UpdateStatus::Deleted => Status::Deleted,
    };
    let (ttl_ms, expire_at_ms) = expiry_millis(&outcome).unwrap_or_default();
    RawUpdateResponse {
        status: status.into(),
        existed: outcome.existed,
        version: outcome.version,
        expire_at_ms,
        ttl_ms,
        value_bytes: outcome.value_bytes as u32,
        value: outcome.value,
        value_omitted: false,
    }
}
