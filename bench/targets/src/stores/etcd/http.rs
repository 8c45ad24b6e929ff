//! The part of HTTP/1.1 that etcd's gateway needs. Requests are pipelined, which HTTP libraries do not offer.

use crate::store::{Fault, Parsed};
use crate::text::{line, number};

/// No response to a transaction is longer.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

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
    let Some((head, mut at)) = line(received)? else {
        return Ok(None);
    };
    let status = head.strip_prefix(b"HTTP/1.");
    let status = status.and_then(|rest| number(rest.get(2..5)?));
    let status = status.ok_or_else(|| foreign(received))?;
    let (mut length, mut is_chunked) = (None, false);
    loop {
        let Some((header, used)) = line(&received[at..])? else {
            return Ok(None);
        };
        at += used;
        let header = String::from_utf8_lossy(header).to_ascii_lowercase();
        if header.is_empty() {
            break;
        }
        if let Some(value) = header.strip_prefix("content-length:") {
            length = number(value.trim().as_bytes()).filter(|length| *length <= RESPONSE_BYTES_MAX);
        }
        is_chunked |= header.starts_with("transfer-encoding:") && header.ends_with("chunked");
    }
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
        let Some((digits, used)) = line(&received[at..])? else {
            return Ok(None);
        };
        at += used;
        let count = u64::from_str_radix(&String::from_utf8_lossy(digits), 16).ok();
        let count = count.filter(|count| *count <= RESPONSE_BYTES_MAX);
        let count = count.ok_or_else(|| foreign(received))? as usize;
        if count == 0 {
            break;
        }
        let Some(chunk) = received.get(at..at + count + 2) else {
            return Ok(None);
        };
        body.extend_from_slice(&chunk[..count]);
        at += count + 2;
    }
    while let Some((trailer, used)) = line(&received[at..])? {
        at += used;
        if trailer.is_empty() {
            return Ok(Some((at, body)));
        }
    }
    Ok(None)
}

fn foreign(received: &[u8]) -> Fault {
    Fault::foreign("etcd", received)
}
