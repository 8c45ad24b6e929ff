//! Databases above 0 are prefixes of keys. Only this protocol hides them.

use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_store::{DATABASE_PREFIX, DATABASES};

use super::answers::Failure;

/// The start of all prefixes. Two digits and a colon follow.
pub(super) const HIDDEN: &[u8] = DATABASE_PREFIX;
const PREFIX_BYTES: usize = HIDDEN.len() + 3;

/// A database, as its prefix.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Database(Option<[u8; PREFIX_BYTES]>);

impl Database {
    pub(super) fn numbered(number: i32) -> Option<Self> {
        let number = usize::try_from(number).ok().filter(|it| *it < DATABASES)?;
        let prefix = [HIDDEN, format!("{number:02}:").as_bytes()].concat();
        Some(Self(prefix.try_into().ok().filter(|_| number > 0)))
    }

    #[inline]
    pub(super) fn prefix(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |prefix| prefix)
    }

    /// A copy of a known length is faster. `None` for database 0.
    #[inline(always)]
    pub(super) fn prefix_array(&self) -> Option<&[u8; PREFIX_BYTES]> {
        self.0.as_ref()
    }

    /// The store's key for a client's key. An empty key stays impossible.
    pub(super) fn stored(&self, key: &[u8]) -> Vec<u8> {
        if key.is_empty() {
            Vec::new()
        } else {
            [self.prefix(), key].concat()
        }
    }

    /// The client's key for a store's key, if this database has it.
    pub(super) fn shown<'k>(&self, stored: &'k [u8]) -> Option<&'k [u8]> {
        stored
            .strip_prefix(self.prefix())
            .filter(|_| self.0.is_some() || !stored.starts_with(HIDDEN))
    }

    /// Checks the length of a client's key.
    #[inline]
    pub(super) fn check_key(&self, bytes: usize) -> Result<(), Failure> {
        match bytes + self.prefix().len() {
            _ if bytes == 0 => Err(Failure::KeyLength(0)),
            ..=KEY_BYTES_MAX => Ok(()),
            stored => Err(Failure::KeyLength(stored)),
        }
    }
}
