//! `If-Match` and `If-None-Match`, as in section 13 of RFC 9110. A record's entity tag is its version.
//!
//! Records have no modification date, so the RFC has the server ignore conditions with dates.

use batchkv_client::When;
use batchkv_client::protocol::group_options::RESTORED;
use hyper::header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH};

use crate::fault::{Fault, FaultKind};

/// A version that no record has.
const UNUSED_VERSION: u64 = RESTORED - 1;

/// The conditions of a request. In its methods, the version `None` means that there is no record.
pub(super) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

/// The records that a header names.
enum Tags {
    Any,
    Versions(Vec<u64>),
}

impl Conditions {
    /// An item that is no entity tag matches no record.
    pub(super) fn new(headers: &HeaderMap) -> Self {
        Self {
            if_match: Tags::new(headers, IF_MATCH),
            if_none_match: Tags::new(headers, IF_NONE_MATCH),
        }
    }

    /// Refuses items that are no entity tags, so that a mistyped condition overwrites nothing.
    pub(super) fn checked(headers: &HeaderMap) -> Result<Self, Fault> {
        for name in [IF_MATCH, IF_NONE_MATCH] {
            let is_wrong = |item: &&[u8]| *item != b"*" && unquoted(strong(item)).is_none();
            if let Some(item) = items(headers, &name).find(is_wrong) {
                let item = item.escape_ascii();
                let text =
                    format!("{name} has {item}: allowed are *, or ETags in quotes such as \"17\"");
                return Err(Fault::new(FaultKind::Invalid, text));
            }
        }
        Ok(Self::new(headers))
    }

    pub(super) fn match_holds(&self, version: Option<u64>) -> bool {
        self.if_match
            .as_ref()
            .is_none_or(|tags| tags.contain(version))
    }

    pub(super) fn none_match_holds(&self, version: Option<u64>) -> bool {
        self.if_none_match
            .as_ref()
            .is_none_or(|tags| !tags.contain(version))
    }

    /// A condition for a read. It is unmet only if the response needs no value.
    pub(super) fn for_read(&self) -> When {
        match &self.if_none_match {
            None => When::Always,
            Some(Tags::Any) => When::Absent,
            Some(Tags::Versions(cached)) => cached
                .iter()
                .max()
                .copied()
                .map_or(When::Always, When::NotVersion),
        }
    }

    /// A condition for the first attempt at a write. It holds only if both headers do. If no condition equals the headers, it
    /// never holds, and the attempt only finds the record's version.
    pub(super) fn for_write(&self) -> When {
        match (&self.if_match, &self.if_none_match) {
            (None, None) => When::Always,
            (Some(Tags::Any), None) => When::Present,
            (None, Some(Tags::Any)) => When::Absent,
            (Some(Tags::Versions(one)), None) if one.len() == 1 => When::Version(one[0]),
            (None, Some(Tags::Versions(one))) if one.len() == 1 => When::NotVersion(one[0]),
            _ => When::Version(UNUSED_VERSION),
        }
    }
}

impl Tags {
    fn new(headers: &HeaderMap, name: HeaderName) -> Option<Self> {
        headers.get(&name)?;
        if items(headers, &name).any(|item| item == b"*") {
            return Some(Self::Any);
        }
        // Only If-None-Match compares weakly.
        let version = |tag| version_of(if name == IF_MATCH { tag } else { strong(tag) });
        Some(Self::Versions(
            items(headers, &name).filter_map(version).collect(),
        ))
    }

    fn contain(&self, version: Option<u64>) -> bool {
        version.is_some_and(|version| match self {
            Self::Any => true,
            Self::Versions(versions) => versions.contains(&version),
        })
    }
}

/// The items of a header's list, over all of its lines. Commas within quotes separate nothing.
pub(super) fn items<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let items = headers.get_all(name).into_iter().flat_map(|line| {
        let mut is_quoted = false;
        line.as_bytes().split(move |byte| {
            is_quoted ^= *byte == b'"';
            *byte == b',' && !is_quoted
        })
    });
    items
        .map(<[u8]>::trim_ascii)
        .filter(|item| !item.is_empty())
}

fn strong(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

fn unquoted(tag: &[u8]) -> Option<&[u8]> {
    let text = tag.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    (!text.contains(&b'"')).then_some(text)
}

/// The version that a strong entity tag names. Tags are compared as text, so `"07"` names none.
fn version_of(tag: &[u8]) -> Option<u64> {
    let digits = str::from_utf8(unquoted(tag)?).ok()?;
    let version = digits.parse().ok()?;
    (version < UNUSED_VERSION && !digits.starts_with(['0', '+'])).then_some(version)
}
