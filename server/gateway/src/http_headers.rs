//! The headers that change the meaning of an HTTP request. Each is honoured or refused (RFC 9110).

use batchkv_client::protocol::group_options::RESTORED;
use hyper::header::{
    CONTENT_ENCODING, CONTENT_RANGE, HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH,
    IF_UNMODIFIED_SINCE, TRANSFER_ENCODING,
};

use crate::fault::{Fault, FaultKind};

/// A version that no record has.
const UNUSED_VERSION: u64 = RESTORED - 1;

/// The items of a header's list, over all of its lines.
fn items(headers: &HeaderMap, name: HeaderName) -> Vec<&[u8]> {
    let lines = headers.get_all(name).into_iter();
    let items = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    items.map(<[u8]>::trim_ascii).collect()
}

/// Refuses a write that would do something else than its headers say.
pub(crate) fn check_write(headers: &HeaderMap) -> Result<(), Fault> {
    let other_coding = |name, plain: &str| {
        let mut codings = items(headers, name).into_iter();
        let other = codings.find(|it| !it.is_empty() && !it.eq_ignore_ascii_case(plain.as_bytes()));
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
    // If-Match replaces the date.
    if headers.contains_key(IF_UNMODIFIED_SINCE) && !headers.contains_key(IF_MATCH) {
        let text = "records have no dates: use If-Match with the ETag, not If-Unmodified-Since";
        return Err(Fault::new(FaultKind::Unsupported, text));
    }
    Ok(())
}

/// The version that a strong entity tag names. Tags are compared as text, so `"07"` names no record's version.
fn version_of(tag: &[u8]) -> Option<u64> {
    let text = tag.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    let digits = str::from_utf8(text)
        .ok()
        .filter(|it| !it.starts_with(['0', '+']));
    let version = digits.and_then(|digits| digits.parse::<u64>().ok());
    Some(version.map_or(UNUSED_VERSION, |version| version.min(UNUSED_VERSION)))
}

/// The version that a put expects: `If-Match: "17"`, or 0 for `If-None-Match: *`, which asks for no record.
pub(crate) fn expected_version(headers: &HeaderMap) -> Result<Option<u64>, Fault> {
    let expected = match (
        &items(headers, IF_MATCH)[..],
        &items(headers, IF_NONE_MATCH)[..],
    ) {
        ([], []) => return Ok(None),
        ([tag], []) => version_of(tag),
        ([], [b"*"]) => Some(0),
        _ => None,
    };
    let text = "allowed conditions are If-Match with one ETag, and If-None-Match: *";
    expected
        .map(Some)
        .ok_or_else(|| Fault::new(FaultKind::Invalid, text))
}

/// Whether a read of a record with this version needs the value: `If-None-Match` does not name it.
///
/// # Errors
/// When `If-Match` names only other versions.
pub(crate) fn is_modified(headers: &HeaderMap, version: Option<u64>) -> Result<bool, Fault> {
    let matches = |tag: &[u8]| tag == b"*" || (version.is_some() && version_of(tag) == version);
    let wanted = items(headers, IF_MATCH);
    if !wanted.is_empty() && !wanted.into_iter().any(matches) {
        let text = "the record has none of the ETags in If-Match";
        return Err(Fault::new(FaultKind::VersionMismatch, text));
    }
    let mut cached = items(headers, IF_NONE_MATCH).into_iter();
    Ok(!cached.any(|tag| matches(tag.strip_prefix(b"W/").unwrap_or(tag))))
}
