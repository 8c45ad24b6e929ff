//! Refuses bodies that are not the plain bytes of a value.

use hyper::header::{CONTENT_ENCODING, CONTENT_RANGE, HeaderMap, TRANSFER_ENCODING};

use super::conditions::items;
use crate::fault::{Fault, FaultKind};

/// Refuses a write that would do something else than its headers say.
pub(super) fn check_write(headers: &HeaderMap) -> Result<(), Fault> {
    let other_coding = |name, plain: &str| {
        let mut codings = items(headers, &name);
        let other = codings.find(|it| !it.eq_ignore_ascii_case(plain.as_bytes()));
        other.map(<[u8]>::escape_ascii)
    };
    if headers.contains_key(CONTENT_RANGE) {
        let text = "a write replaces the whole value: send all of it, without Content-Range";
        return Err(Fault::new(FaultKind::Invalid, text));
    }
    if let Some(coding) = other_coding(CONTENT_ENCODING, "identity") {
        let text = format!(
            "Content-Encoding is {coding}, but a record stores only bytes: send the value without this header"
        );
        return Err(Fault::new(FaultKind::Encoded, text));
    }
    if let Some(coding) = other_coding(TRANSFER_ENCODING, "chunked") {
        let text = format!("Transfer-Encoding has {coding}: allowed is only chunked");
        return Err(Fault::new(FaultKind::Unsupported, text));
    }
    Ok(())
}
