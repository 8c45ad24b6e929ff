//! The format of a log record, which has a window's writes, and of a checkpoint block, which has records of the store.
//!
//! ```text
//! record, block := row .. row
//! row           := 0: u8 | key length: u16 | value length: u32 | key | value     the key has the value
//!                | 1: u8 | key length: u16 | key                                 the key is absent
//! ```
//!
//! Integers are little-endian. A row does not name its partition, which follows from the key. No row begins like the
//! block [`IN_FILES`](batchkv_journal::IN_FILES).

use batchkv_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::{Key, Operation};

const PRESENT: u8 = 0;
const ABSENT: u8 = 1;

const _: () = assert!(KEY_BYTES_MAX <= u16::MAX as usize && VALUE_BYTES_MAX <= u32::MAX as usize);

/// A key and its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogRow<'a> {
    pub(super) key: &'a [u8],
    /// `None` if the key is absent.
    pub(super) value: Option<&'a [u8]>,
}

impl LogRow<'_> {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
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
}

/// Appends the rows of the operations that write.
#[inline]
pub(super) fn write_all<'a>(operations: impl Iterator<Item = Operation<'a>>, out: &mut Vec<u8>) {
    for operation in operations {
        match operation {
            Operation::Get { .. } => {}
            Operation::Put { key, value } => {
                let (key, value) = (key.bytes(), Some(value));
                LogRow { key, value }.write(out);
            }
            Operation::Delete { key } => {
                let key = key.bytes();
                LogRow { key, value: None }.write(out);
            }
        }
    }
}

/// The keys of the rows.
pub(super) fn keys(mut rows: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || next(&mut rows).map(|row| row.key))
}

/// Removes the first row from `bytes` and returns it. `None` if they do not begin with a complete row within the
/// limits.
pub(super) fn next<'a>(bytes: &mut &'a [u8]) -> Option<LogRow<'a>> {
    let kind = take(bytes, 1)?[0];
    let key_bytes = u16::from_le_bytes(*take(bytes, 2)?.first_chunk()?) as usize;
    let value_bytes = match kind {
        PRESENT => Some(u32::from_le_bytes(*take(bytes, 4)?.first_chunk()?) as usize),
        ABSENT => None,
        _ => return None,
    };
    if key_bytes == 0 || key_bytes > KEY_BYTES_MAX || value_bytes > Some(VALUE_BYTES_MAX) {
        return None;
    }
    let key = take(bytes, key_bytes)?;
    let value = match value_bytes {
        Some(length) => Some(take(bytes, length)?),
        None => None,
    };
    Some(LogRow { key, value })
}

fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, left) = bytes.split_at_checked(length)?;
    *bytes = left;
    Some(taken)
}

/// The row as an operation.
pub(super) fn operation<'a>(row: LogRow<'a>) -> Operation<'a> {
    let key = Key::from(row.key);
    match row.value {
        Some(value) => Operation::Put { key, value },
        None => Operation::Delete { key },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn rows_are_read_as_they_were_written_and_cut_ones_are_none(
            rows in prop::collection::vec(
                (prop::collection::vec(any::<u8>(), 1..20), any::<Option<Vec<u8>>>()),
                1..8,
            ),
            cut in any::<prop::sample::Index>(),
        ) {
            let mut bytes = Vec::new();
            let rows: Vec<_> = rows.iter().map(|(key, value)| LogRow { key, value: value.as_deref() }).collect();
            write_all(rows.iter().copied().map(operation), &mut bytes);
            prop_assert!(keys(&bytes).eq(rows.iter().map(|row| row.key)));
            let mut rest = &bytes[..];
            for row in &rows {
                prop_assert_eq!(next(&mut rest), Some(*row));
            }
            prop_assert!(rest.is_empty());
            let mut rest = &bytes[..cut.index(bytes.len())];
            let whole = std::iter::from_fn(|| next(&mut rest)).count();
            prop_assert!(whole < rows.len());
        }
    }

    #[test]
    fn gets_leave_nothing() {
        let mut bytes = Vec::new();
        let get = Operation::Get {
            key: Key::from(&b"k"[..]),
        };
        write_all([get].into_iter(), &mut bytes);
        assert!(bytes.is_empty());
    }
}
