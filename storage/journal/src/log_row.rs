//! The format of a single server's log records, which have a window's writes, and of its checkpoint blocks.
//!
//! ```text
//! record, block := row .. row
//! row           := 0: u8 | key length: u16 | value length: u32 | key | value     the key has the value
//!                | 1: u8 | key length: u16 | key                                 the key is absent
//! ```
//!
//! Integers are little-endian. A row does not name its partition, which follows from the key. No row begins like the
//! block [`IN_FILES`](crate::IN_FILES).

const PRESENT: u8 = 0;
const ABSENT: u8 = 1;

/// A key and its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRow<'a> {
    /// At most 65,535 bytes.
    pub key: &'a [u8],
    /// `None` if the key is absent.
    pub value: Option<&'a [u8]>,
}

impl<'a> LogRow<'a> {
    /// Appends the row to `out`.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        let key_bytes = (self.key.len() as u16).to_le_bytes();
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
        Some(Self { key, value })
    }
}
