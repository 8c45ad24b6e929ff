//! The HTTP interface: records are at `/v1/keys/KEY`, where the body is the value, and `/v1/keys` lists their keys.

mod codings;
mod conditions;
mod origin;
mod percent;
mod query;
mod records;

use batchkv_cli::value_parsers::count;
use batchkv_client::protocol::limits::{LIST_KEYS_MAX, VALUE_BYTES_MAX};
use batchkv_client::{Returns, Update};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Body, Bytes};
use hyper::header::{
    ACCEPT_ENCODING, ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Uri};

use crate::departure::DepartureWatch;
use crate::fault::{Fault, FaultKind};
use crate::operations;
use crate::request_body::RequestBody;
use crate::store::Store;
use conditions::Conditions;
use query::Query;
use records::TEXT;

const PREFIX: &str = "/v1/keys/";
const LISTING: &str = "/v1/keys";

/// Executes a request.
pub(crate) async fn respond(
    request: Request<RequestBody>,
    store: &Store,
    departure: &DepartureWatch,
) -> Response<Bytes> {
    let (head, mut body) = request.into_parts();
    let executed = execute(head, &mut body, store, departure).await;
    let mut response = executed.unwrap_or_else(|fault| fault_response(&fault, &body));
    // Otherwise a proxy may reuse a 200 or a 404 for a time of its own choice (RFC 9111, 4.2.2).
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// The response to a request that has failed: the reason as a line of text.
pub(crate) fn fault_response(fault: &Fault, request: &impl Body) -> Response<Bytes> {
    let mut response = Response::new(format!("{fault}\n").into());
    *response.status_mut() = fault.http_status();
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    if let FaultKind::Method(methods) = fault.kind {
        let methods = HeaderValue::from_static(methods);
        response.headers_mut().insert(ALLOW, methods);
    }
    if fault.kind == FaultKind::Encoded {
        let identity = HeaderValue::from_static("identity");
        response.headers_mut().insert(ACCEPT_ENCODING, identity);
    }
    // No request can follow an unread body.
    if !request.is_end_stream() {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    if fault.kind == FaultKind::NoUser {
        let bearer = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, bearer);
    }
    response
}

async fn execute(
    head: Parts,
    body: &mut RequestBody,
    store: &Store,
    departure: &DepartureWatch,
) -> Result<Response<Bytes>, Fault> {
    if head.uri.path() == LISTING {
        return list(&head, store).await;
    }
    let key = key(&head.uri)?;
    let parameters: &[&str] = match head.method {
        Method::GET | Method::HEAD => &[],
        Method::PUT => &["ttl", "expire-at", "keep-ttl", "no-ttl", "return"],
        Method::POST => &[
            "incr",
            "append",
            "ttl",
            "expire-at",
            "keep-ttl",
            "no-ttl",
            "return",
        ],
        Method::DELETE => &["return"],
        _ => return Err(no_method(&head, "GET, HEAD, PUT, DELETE, POST")),
    };
    let query = Query::new(&head.uri, parameters)?;
    if head.method.is_safe() {
        let returns = match head.method {
            Method::HEAD => Returns::Nothing,
            _ => Returns::New,
        };
        return records::read(store, &key, returns, &Conditions::new(&head.headers)).await;
    }
    origin::check_write(&head)?;
    codings::check_write(&head.headers)?;
    let conditions = Conditions::checked(&head.headers)?;
    let value = value(body).await?;
    let update = update_of(&head.method, &query, &value)?;
    let write = records::write(store, &key, update, &conditions);
    departure.unless_departed(write).await?
}

/// The update that a request asks for, without its conditions.
fn update_of<'a>(method: &Method, query: &Query<'_>, body: &'a [u8]) -> Result<Update<'a>, Fault> {
    let expiry = query.expiry()?;
    let update = match (
        method,
        query.amount()?,
        query.has_switch("append")?,
        expiry,
        body,
    ) {
        (&Method::PUT, ..) => Update::put(body),
        (&Method::DELETE, ..) => Update::delete(),
        (_, Some(amount), false, _, []) => Update::increment(amount),
        (_, None, true, ..) => Update::append(body),
        (_, None, false, Some(expiry), []) => Update::expire(expiry),
        _ => {
            let text = "POST takes ?append with a body, or ?incr=N or an expiry time without a body: use PUT to store a value";
            return Err(Fault::new(FaultKind::Invalid, text));
        }
    };
    let returns = query.returns()?.unwrap_or(update.returns);
    Ok(update
        .expiry(expiry.unwrap_or(update.expiry))
        .returns(returns))
}

/// A page of keys, each percent-encoded on a line of its own.
async fn list(head: &Parts, store: &Store) -> Result<Response<Bytes>, Fault> {
    if !matches!(head.method, Method::GET | Method::HEAD) {
        return Err(no_method(head, "GET, HEAD"));
    }
    let query = Query::new(&head.uri, &["prefix", "cursor", "count"])?;
    let keys_max = query.parsed("count", count(1, LIST_KEYS_MAX))?;
    let cursor = String::from_utf8_lossy(query.bytes("cursor"));
    let page = operations::keys(store, query.bytes("prefix"), &cursor, keys_max).await?;
    // A listing exists and has no entity tag, so only `*` names it.
    let conditions = Conditions::new(&head.headers);
    if !conditions.match_holds(Some(0)) {
        let text = "a listing has no ETag: leave If-Match out";
        return Err(Fault::new(FaultKind::VersionMismatch, text));
    }
    if !conditions.none_match_holds(Some(0)) {
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return Ok(response);
    }
    let mut lines = String::new();
    for key in &page.keys {
        percent::encode(key, &mut lines);
        lines.push('\n');
    }
    let mut response = Response::builder().header(CONTENT_TYPE, TEXT);
    if let Some(cursor) = page.cursor {
        response = response.header("batchkv-cursor", cursor);
    }
    Ok(response
        .body(lines.into())
        .expect("a cursor is hexadecimal"))
}

fn no_method(head: &Parts, allowed: &'static str) -> Fault {
    let text = format!(
        "this path has no method {}: allowed are {allowed}",
        head.method
    );
    Fault::new(FaultKind::Method(allowed), text)
}

/// The key in a path. It may contain slashes.
fn key(uri: &Uri) -> Result<Vec<u8>, Fault> {
    let Some(encoded) = uri.path().strip_prefix(PREFIX) else {
        let text = format!(
            "there is nothing at {}: records are at {PREFIX}KEY",
            uri.path()
        );
        return Err(Fault::new(FaultKind::Absent, text));
    };
    percent::decoded(encoded)
}

/// The value in a request's body.
async fn value(body: &mut RequestBody) -> Result<Bytes, Fault> {
    let too_long = || {
        let text = format!("the value is too long: allowed are up to {VALUE_BYTES_MAX} bytes");
        Fault::new(FaultKind::TooLong, text)
    };
    if body.size_hint().lower() > VALUE_BYTES_MAX as u64 {
        return Err(too_long());
    }
    match join_frames(Limited::new(body, VALUE_BYTES_MAX)).await {
        Ok(value) => Ok(value),
        Err(error) if error.is::<LengthLimitError>() => Err(too_long()),
        Err(error) => Err(match error.downcast::<Fault>() {
            Ok(fault) => *fault,
            Err(error) => Fault::new(FaultKind::Invalid, error.to_string()),
        }),
    }
}

/// Drops each frame before the next one, so that hyper reads all into the same buffer.
async fn join_frames<B: hyper::body::Body<Data = Bytes>>(body: B) -> Result<Bytes, B::Error> {
    let mut body = std::pin::pin!(body);
    let mut joined = Vec::new();
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame?.data_ref() {
            joined.extend_from_slice(data);
        }
    }
    Ok(joined.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_percent_encoded_bytes() {
        let key = |path: &str| key(&path.parse().unwrap()).map_err(|fault| fault.kind);
        assert_eq!(key("/v1/keys/fruit"), Ok(b"fruit".to_vec()));
        assert_eq!(key("/v1/keys/a/b+%2f%00%Ff"), Ok(b"a/b+/\0\xFF".to_vec()));
        for wrong in ["/v1/keys/%", "/v1/keys/%4", "/v1/keys/%+1"] {
            assert_eq!(key(wrong), Err(FaultKind::Invalid), "{wrong}");
        }
        assert_eq!(key("/v2/keys/a"), Err(FaultKind::Absent));
    }
}
