//! Converts between operations and the [rows](LogRow) of log records and checkpoint blocks.

pub(super) use batchkv_journal::LogRow;
use batchkv_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::record::{Meta, Record};
use batchkv_protocol::{Key, Operation};

const _: () = assert!(KEY_BYTES_MAX <= u16::MAX as usize && VALUE_BYTES_MAX <= u32::MAX as usize);

/// Precedes the key in a row that has only a version. A reader that does not know such rows thus deletes a key that nobody has.
const VERSION_OF: &[u8] = b"__batchkv_\0v";

/// The row of a plain put or delete.
#[inline]
pub(super) fn row_of(write: Operation<'_>) -> LogRow<'_> {
    match write {
        Operation::Put { key, value } => LogRow::plain(key.bytes(), Some(value)),
        _ => LogRow::plain(write.key().bytes(), None),
    }
}

/// The row of a key that has this record.
pub(super) fn row<'a>(key: &'a [u8], record: Record<'a>) -> LogRow<'a> {
    let Meta { version, deadline } = record.meta;
    LogRow {
        key,
        value: Some(record.value),
        version,
        deadline,
    }
}

/// The shortest row for a plain record that has got its first version. Its key may lie in `buffer`.
pub(super) fn version_row<'a>(
    key: &'a [u8],
    record: Record<'a>,
    buffer: &'a mut Vec<u8>,
) -> LogRow<'a> {
    if record.value.len() <= VERSION_OF.len() || VERSION_OF.len() + key.len() > KEY_BYTES_MAX {
        return row(key, record);
    }
    *buffer = [VERSION_OF, key].concat();
    LogRow {
        version: record.meta.version,
        ..LogRow::plain(buffer, None)
    }
}

/// The key of a [`version_row`] that has no value.
pub(super) fn versioned_key(row: LogRow<'_>) -> Option<&[u8]> {
    let is_version_row = row.value.is_none() && row.version != 0;
    row.key
        .strip_prefix(VERSION_OF)
        .filter(|key| is_version_row && !key.is_empty())
}

/// The keys of the rows.
pub(super) fn keys(mut rows: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || next(&mut rows).map(|row| row.key))
}

/// Removes the first row from `bytes` and returns it. `None` if they do not begin with a complete row within the
/// limits.
pub(super) fn next<'a>(bytes: &mut &'a [u8]) -> Option<LogRow<'a>> {
    LogRow::read(bytes).filter(|row| {
        (1..=KEY_BYTES_MAX).contains(&row.key.len())
            && row.value.map(<[u8]>::len) <= Some(VALUE_BYTES_MAX)
    })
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
            let rows: Vec<_> = rows.iter().map(|(key, value)| LogRow::plain(key, value.as_deref())).collect();
            rows.iter().for_each(|row| row_of(operation(*row)).write(&mut bytes));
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
    fn a_row_keeps_version_and_deadline() {
        let meta = Meta {
            version: 7,
            deadline: 9,
        };
        let (written, mut bytes) = (row(b"k", Record { value: b"v", meta }), Vec::new());
        written.write(&mut bytes);
        assert_eq!(
            bytes,
            b"\x03\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\0\x01\0\x01\0\0\0kv"
        );
        assert_eq!(next(&mut &bytes[..]), Some(written));
        assert!((0..bytes.len()).all(|end| next(&mut &bytes[..end]).is_none()));
    }
}
