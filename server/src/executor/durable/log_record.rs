//! Converts between operations and the [rows](LogRow) of log records and checkpoint blocks.

pub(super) use batchkv_journal::LogRow;
use batchkv_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::{Key, Operation};

const _: () = assert!(KEY_BYTES_MAX <= u16::MAX as usize && VALUE_BYTES_MAX <= u32::MAX as usize);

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
