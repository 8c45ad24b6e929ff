//! The HTTP interface: `GET`, `PUT` and `DELETE` of `/v1/keys/KEY`, where the body is the value.

use batchkv_client::protocol::limits::VALUE_BYTES_MAX;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::{Body, Bytes};
use hyper::header::{
    ACCEPT_ENCODING, ALLOW, CONNECTION, CONTENT_TYPE, ETAG, HeaderValue, WWW_AUTHENTICATE,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Uri};

use crate::fault::{Fault, FaultKind};
use crate::http_headers::{check_write, expected_version, is_modified};
use crate::memory::RequestBody;
use crate::store::Store;

const PREFIX: &str = "/v1/keys/";
const METHODS: &str = "GET, HEAD, PUT, DELETE";

/// Executes a request.
pub(crate) async fn respond(request: Request<RequestBody>, store: &Store) -> Response<Bytes> {
    let (head, mut body) = request.into_parts();
    let executed = execute(head, &mut body, store).await;
    executed.unwrap_or_else(|fault| fault_response(&fault, &body))
}

/// The response to a request that has failed: the reason as a line of text.
pub(crate) fn fault_response(fault: &Fault, request: &impl Body) -> Response<Bytes> {
    let mut response = Response::new(format!("{fault}\n").into());
    *response.status_mut() = fault.http_status();
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, text);
    if fault.kind == FaultKind::Method {
        let methods = HeaderValue::from_static(METHODS);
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
) -> Result<Response<Bytes>, Fault> {
    let key = key(&head.uri)?;
    match head.method {
        Method::GET | Method::HEAD => {
            let record = store.get(&key).await?.ok_or_else(absent)?;
            if !is_modified(&head.headers, record.version)? {
                return Ok(success(
                    StatusCode::NOT_MODIFIED,
                    Bytes::new(),
                    record.version,
                ));
            }
            let mut response = success(StatusCode::OK, record.value, record.version);
            let bytes = HeaderValue::from_static("application/octet-stream");
            response.headers_mut().insert(CONTENT_TYPE, bytes);
            Ok(response)
        }
        Method::PUT => {
            check_write(&head.headers)?;
            let expected = expected_version(&head.headers)?;
            let version = store.put(&key, &value(body).await?, expected).await?;
            Ok(success(StatusCode::NO_CONTENT, Bytes::new(), version))
        }
        Method::DELETE => {
            check_write(&head.headers)?;
            if expected_version(&head.headers)?.is_some() {
                let text = "DELETE has no conditions: send it without If-Match and If-None-Match";
                return Err(Fault::new(FaultKind::Unsupported, text));
            }
            match store.delete(&key).await? {
                true => Ok(success(StatusCode::NO_CONTENT, Bytes::new(), None)),
                false => Err(absent()),
            }
        }
        method => {
            let text = format!("a record has no method {method}: allowed are {METHODS}");
            Err(Fault::new(FaultKind::Method, text))
        }
    }
}

fn absent() -> Fault {
    Fault::new(FaultKind::Absent, "there is no record with this key")
}

fn success(status: StatusCode, body: Bytes, version: Option<u64>) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    if let Some(tag) = version.and_then(|version| format!("\"{version}\"").parse().ok()) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}

/// The key in a path. It may contain slashes.
fn key(uri: &Uri) -> Result<Vec<u8>, Fault> {
    let invalid = |text: &'static str| Fault::new(FaultKind::Invalid, text);
    let Some(encoded) = uri.path().strip_prefix(PREFIX) else {
        let text = format!(
            "there is nothing at {}: records are at {PREFIX}KEY",
            uri.path()
        );
        return Err(Fault::new(FaultKind::Absent, text));
    };
    if uri.query().is_some() {
        return Err(invalid("a question mark in a key must be written as %3F"));
    }
    percent_decoded(encoded.as_bytes()).ok_or_else(|| {
        invalid("a percent sign in a key must begin an escape such as %2F, or be written as %25")
    })
}

/// `None` if a percent sign has no two hexadecimal digits after it.
fn percent_decoded(mut encoded: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut decoded = Vec::with_capacity(encoded.len());
    while let Some((&byte, rest)) = encoded.split_first() {
        encoded = rest;
        decoded.push(match (byte, rest) {
            (b'%', &[high, low, ref rest @ ..]) => {
                encoded = rest;
                (digit(high)? * 16 + digit(low)?) as u8
            }
            (b'%', _) => return None,
            _ => byte,
        });
    }
    Some(decoded)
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
    match Limited::new(body, VALUE_BYTES_MAX).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_long()),
        Err(error) => Err(match error.downcast::<Fault>() {
            Ok(fault) => *fault,
            Err(error) => Fault::new(FaultKind::Invalid, error.to_string()),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_percent_encoded_bytes() {
        let key = |path: &str| key(&path.parse().unwrap()).map_err(|fault| fault.kind);
        assert_eq!(key("/v1/keys/fruit"), Ok(b"fruit".to_vec()));
        assert_eq!(key("/v1/keys/a/b+%2f%00%Ff"), Ok(b"a/b+/\0\xFF".to_vec()));
        for wrong in ["/v1/keys/%", "/v1/keys/%4", "/v1/keys/%+1", "/v1/keys/a?b"] {
            assert_eq!(key(wrong), Err(FaultKind::Invalid), "{wrong}");
        }
        assert_eq!(key("/v2/keys/a"), Err(FaultKind::Absent));
    }
}
