//! The part of HTTP/1.1 that etcd's gateway needs. Requests are pipelined, which HTTP clients do not offer.

use httparse::{EMPTY_HEADER, Status};

use crate::store::{Fault, Parsed};
use crate::text::number;

/// No response to a transaction is longer.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;
/// The limits of a head, and of the trailers. etcd sends fewer than ten headers, and a proxy adds some.
const HEAD_BYTES_MAX: usize = 64 << 10;
const HEADERS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u64,
    pub(super) body: Vec<u8>,
}

/// Appends a request. `headers` are whole lines.
pub(super) fn request(method_and_path: &str, headers: &str, body: &str, out: &mut Vec<u8>) {
    let length = body.len();
    let head = format!(
        "{method_and_path} HTTP/1.1\r\nHost: etcd\r\n{headers}Content-Length: {length}\r\n\r\n"
    );
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(body.as_bytes());
}

/// The first response in `received`, and its length; `None` if it is incomplete.
pub(super) fn response(received: &[u8]) -> Parsed<Response> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let Some(at) = complete(head.parse(received), received)? else {
        return Ok(None);
    };
    let status = head.code.expect("a complete head has a status").into();
    let header = |name: &str| {
        let found = head
            .headers
            .iter()
            .find(|it| it.name.eq_ignore_ascii_case(name));
        found.map(|it| it.value)
    };
    let length = header("content-length")
        .and_then(number)
        .filter(|length| *length <= RESPONSE_BYTES_MAX);
    let is_chunked = header("transfer-encoding")
        .is_some_and(|codings| codings.to_ascii_lowercase().ends_with(b"chunked"));
    let rest = &received[at..];
    let body = match length {
        _ if is_chunked => chunks(rest)?,
        Some(length) => { rest.get(..length as usize) }.map(|body| (body.len(), body.to_vec())),
        // The body of such an error ends with the connection.
        None if status != 200 => Some((rest.len(), rest.to_vec())),
        None => return Err(foreign(received)),
    };
    Ok(body.map(|(used, body)| (at + used, Response { status, body })))
}

/// A body in chunks. Trailers follow them, which etcd sends with errors.
fn chunks(received: &[u8]) -> Parsed<Vec<u8>> {
    let (mut body, mut at) = (Vec::new(), 0);
    loop {
        let rest = &received[at..];
        let Some((used, count)) = complete(httparse::parse_chunk_size(rest), rest)? else {
            return Ok(None);
        };
        if count > RESPONSE_BYTES_MAX {
            return Err(foreign(received));
        }
        at += used;
        let count = count as usize;
        if count == 0 {
            break;
        }
        let Some(chunk) = received.get(at..at + count + 2) else {
            return Ok(None);
        };
        body.extend_from_slice(&chunk[..count]);
        at += count + 2;
    }
    let rest = &received[at..];
    let mut trailers = [EMPTY_HEADER; HEADERS_MAX];
    let trailers = complete(httparse::parse_headers(rest, &mut trailers), rest)?;
    Ok(trailers.map(|(used, _)| (at + used, body)))
}

/// The part that httparse has found at the start of `received`; `None` if it is incomplete.
fn complete<T, E>(parsed: Result<Status<T>, E>, received: &[u8]) -> Result<Option<T>, Fault> {
    match parsed {
        Ok(Status::Complete(part)) => Ok(Some(part)),
        Ok(Status::Partial) if received.len() <= HEAD_BYTES_MAX => Ok(None),
        Ok(Status::Partial) | Err(_) => Err(foreign(received)),
    }
}

fn foreign(received: &[u8]) -> Fault {
    Fault::foreign("etcd", received)
}
