//! A record as a value of the tree.
//!
//! ```text
//! stored := value                                                   without version and deadline
//!         | value | version: u64 | deadline: u64 | tag: 16 bytes    little-endian
//! ```
//!
//! Each store draws its own tag, so values that are older than the tag do not end with it, and files need no migration.
//! A later value that ends with the tag is stored in the second form.

use std::hash::{BuildHasher as _, RandomState};

use batchkv_protocol::record::{Meta, Record};
use lsm_tree::Slice;

/// Marks the values that have a version and a deadline.
#[derive(Debug, Clone, Copy)]
pub(super) struct MetaTag(pub(super) [u8; 16]);

impl MetaTag {
    pub(super) fn random() -> Self {
        let half = |number: u8| u128::from(RandomState::new().hash_one(number));
        Self((half(0) << 64 | half(1)).to_le_bytes())
    }

    pub(super) fn encode(&self, Record { value, meta }: Record<'_>) -> Slice {
        if meta == Meta::default() && !value.ends_with(&self.0) {
            return Slice::new(value);
        }
        let fields = [meta.version, meta.deadline].map(u64::to_le_bytes);
        [value, fields.as_flattened(), &self.0].concat().into()
    }

    pub(super) fn decode<'a>(&self, stored: &'a [u8]) -> Record<'a> {
        let tagged = || {
            let (rest, deadline) = stored.strip_suffix(&self.0)?.split_last_chunk()?;
            let (value, version) = rest.split_last_chunk()?;
            let [version, deadline] = [*version, *deadline].map(u64::from_le_bytes);
            let meta = Meta { version, deadline };
            Some(Record { value, meta })
        };
        tagged().unwrap_or(Record::plain(stored))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_looks_tagged_comes_back_whole() {
        let tag = MetaTag::random();
        let meta = Meta {
            version: 7,
            deadline: 9,
        };
        let stored = tag.encode(Record { value: b"x", meta });
        assert_eq!(tag.decode(&stored), Record { value: b"x", meta });
        let plain = Record::plain(&stored);
        assert_eq!(tag.decode(&tag.encode(plain)), plain);
    }
}
