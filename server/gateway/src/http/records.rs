//! Reads and writes a record under a request's conditions, and builds the response.

use batchkv_client::{Change, Refusal, Returns, Update, UpdateOutcome, When};
use hyper::body::Bytes;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderValue};
use hyper::{Response, StatusCode};

use super::conditions::Conditions;
use crate::fault::{Fault, FaultKind};
use crate::operations::{self, expiry_millis, plain};
use crate::store::Store;

/// Most attempts at a write with several entity tags, while other clients change the record.
const ATTEMPTS_MAX: usize = 100;
const BYTES: HeaderValue = HeaderValue::from_static("application/octet-stream");
pub(super) const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Answers `GET`, or `HEAD` with [`Returns::Nothing`].
pub(super) async fn read(
    store: &Store,
    key: &[u8],
    returns: Returns,
    conditions: &Conditions,
) -> Result<Response<Bytes>, Fault> {
    let get = Update::get().when(conditions.for_read()).returns(returns);
    let found = match operations::update(store, key, get).await {
        Ok(found) => found,
        Err(fault) => match fault.refusal {
            // The server cannot store the record's first version, so the response has no ETag.
            Some(Refusal::OutOfMemory | Refusal::DiskFull | Refusal::DiskFailed) => {
                plain(store, |batch| batch.get(key)).await?
            }
            _ => return Err(fault),
        },
    };
    if !found.existed {
        return Err(absent());
    }
    if !conditions.match_holds(Some(found.version)) {
        return Ok(unmet(&found));
    }
    if !conditions.none_match_holds(Some(found.version)) {
        return Ok(response(StatusCode::NOT_MODIFIED, &found, None));
    }
    let value = found.value.clone().unwrap_or_default();
    let mut response = response(StatusCode::OK, &found, Some(value));
    response
        .headers_mut()
        .insert(CONTENT_LENGTH, found.value_bytes.into());
    Ok(response)
}

/// Answers `PUT`, `POST` or `DELETE`.
pub(super) async fn write(
    store: &Store,
    key: &[u8],
    update: Update<'_>,
    conditions: &Conditions,
) -> Result<Response<Bytes>, Fault> {
    let mut when = conditions.for_write();
    for _ in 0..ATTEMPTS_MAX {
        let outcome = attempt(store, key, update.when(when)).await?;
        // A request that would fail without its conditions ignores them (RFC 9110, 13.2.1).
        if !outcome.existed && matches!(update.change, Change::Keep | Change::Remove) {
            return Err(absent());
        }
        let version = outcome.existed.then_some(outcome.version);
        let holds = conditions.match_holds(version) && conditions.none_match_holds(version);
        let status = match (outcome.is_met(), &outcome.value) {
            (true, Some(_)) => StatusCode::OK,
            (true, None) => StatusCode::NO_CONTENT,
            (false, _) if holds => {
                when = When::Version(outcome.version);
                continue;
            }
            (false, Some(_)) => StatusCode::PRECONDITION_FAILED,
            (false, None) => return Ok(unmet(&outcome)),
        };
        return Ok(response(status, &outcome, outcome.value.clone()));
    }
    let text = format!(
        "other clients changed the record during each of {ATTEMPTS_MAX} attempts: try again, or send a single ETag"
    );
    Err(Fault::new(FaultKind::Unavailable, text))
}

/// A plain delete costs less than an update that does the same.
async fn attempt(store: &Store, key: &[u8], update: Update<'_>) -> Result<UpdateOutcome, Fault> {
    if update == Update::delete() {
        return plain(store, |batch| batch.delete(key)).await;
    }
    operations::update(store, key, update).await
}

fn absent() -> Fault {
    Fault::new(FaultKind::Absent, "there is no record with this key")
}

fn unmet(record: &UpdateOutcome) -> Response<Bytes> {
    let text = match record.existed {
        true => format!(
            "the record has version {}, and the request expects another, or no record\n",
            record.version
        ),
        false => "there is no record with this key, and If-Match expects one\n".to_owned(),
    };
    let mut response = response(StatusCode::PRECONDITION_FAILED, record, Some(text.into()));
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response
}

/// A response whose headers describe the record after the request.
fn response(status: StatusCode, record: &UpdateOutcome, value: Option<Bytes>) -> Response<Bytes> {
    let mut response = Response::builder().status(status);
    if value.is_some() {
        response = response.header(CONTENT_TYPE, BYTES);
    }
    if record.version != 0 {
        response = response.header(ETAG, format!("\"{}\"", record.version));
    }
    if let Some((ttl, deadline)) = expiry_millis(record) {
        response = response.header("batchkv-ttl-ms", ttl);
        response = response.header("batchkv-expire-at", deadline);
    }
    response
        .body(value.unwrap_or_default())
        .expect("numbers are valid in headers")
}
