//! The format of a single server's log records, which have an engine chunk's writes, and of its checkpoint blocks.
//!
//! ```text
//! record, block := row .. row
//! row           := 0: u8 | key length: u16 | value length: u32 | key | value     the key has the value
//!                | 1: u8 | key length: u16 | key                                 the key is absent
//!                | 3: u8 | version: u64 | deadline: u64 | a row of kind 0
//!                | 3: u8 | version: u64 | 0: u64 | a row of kind 1               its key is "__batchkv_\0v" and another key,
//!                                                                                whose plain record gets this version
//! first block   := 4: u8 | version: u64                                           the last version that was assigned
//! ```
//!
//! Integers are little-endian. A row does not name its partition, which follows from the key. No row begins like the
//! block [`IN_FILES`](crate::IN_FILES).

const PRESENT: u8 = 0;
const ABSENT: u8 = 1;
const WITH_META: u8 = 3;
const LAST_VERSION: u8 = 4;

/// The first block of a checkpoint. It covers the versions of deleted records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastVersion(pub u64);

impl LastVersion {
    /// The block's bytes.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        [&[LAST_VERSION][..], &self.0.to_le_bytes()].concat()
    }

    /// `None` for any other block.
    #[must_use]
    pub fn decode(block: &[u8]) -> Option<Self> {
        let version = block.strip_prefix(&[LAST_VERSION])?.try_into().ok()?;
        Some(Self(u64::from_le_bytes(version)))
    }
}

/// A key and its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRow<'a> {
    /// At most 65,535 bytes.
    pub key: &'a [u8],
    /// `None` if the key is absent.
    pub value: Option<&'a [u8]>,
    /// 0 = none.
    pub version: u64,
    /// Milliseconds since 1970; 0 = none.
    pub deadline: u64,
}

impl<'a> LogRow<'a> {
    /// A row without version and deadline.
    #[inline]
    #[must_use]
    pub fn plain(key: &'a [u8], value: Option<&'a [u8]>) -> Self {
        Self {
            key,
            value,
            version: 0,
            deadline: 0,
        }
    }

    /// Appends the row to `out`.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        let key_bytes = (self.key.len() as u16).to_le_bytes();
        if (self.version, self.deadline) != (0, 0) {
            out.push(WITH_META);
            out.extend_from_slice(&self.version.to_le_bytes());
            out.extend_from_slice(&self.deadline.to_le_bytes());
        }
        match self.value {
            Some(value) => {
                out.push(PRESENT);
                out.extend_from_slice(&key_bytes);
                out.extend_from_slice(&(value.len() as u32).to_le_bytes());
                out.extend_from_slice(self.key);
                out.extend_from_slice(value);
            }
            None => {
                out.push(ABSENT);
                out.extend_from_slice(&key_bytes);
                out.extend_from_slice(self.key);
            }
        }
    }

    /// Removes the first row from `bytes` and returns it. `None` if they do not begin with a complete row.
    #[inline]
    pub fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let (mut version, mut deadline) = (0, 0);
        if let Some(rest) = bytes.strip_prefix(&[WITH_META]) {
            *bytes = rest;
            version = u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?);
            deadline = u64::from_le_bytes(*bytes.split_off(..8)?.first_chunk()?);
        }
        let kind = *bytes.split_off_first()?;
        let key_bytes = u16::from_le_bytes(*bytes.split_off(..2)?.first_chunk()?) as usize;
        let value_bytes = match kind {
            PRESENT => Some(u32::from_le_bytes(*bytes.split_off(..4)?.first_chunk()?) as usize),
            ABSENT => None,
            _ => return None,
        };
        let key = bytes.split_off(..key_bytes)?;
        let value = match value_bytes {
            Some(length) => Some(bytes.split_off(..length)?),
            None => None,
        };
        Some(Self {
            key,
            value,
            version,
            deadline,
        })
    }
}
