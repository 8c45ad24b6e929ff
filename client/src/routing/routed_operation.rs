//! Operations in the order in which requests send them.
//!
//! A request reads its operations one after the other. What it needs of most of them is here, so it does not jump about in the
//! memory of the batch.

use crate::api::batch::Batch;
use crate::wire::operation_kind::OperationKind;
use batchkv_protocol::RequestWriter;
use batchkv_protocol::limits::PARTITIONS_MAX;

/// An operation of a batch that has its place in a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoutedOperation {
    /// The key of a get, padded with zeros, if it has at most eight bytes.
    short_key: u64,
    /// Its place in the batch.
    pub(crate) index: u32,
    partition: u16,
    pub(crate) kind: OperationKind,
    /// The length of `short_key`; 0 if there is none.
    short_key_bytes: u8,
}

const _: () = assert!(PARTITIONS_MAX <= u16::MAX as u32 && size_of::<RoutedOperation>() == 16);

/// A placeholder, until a sort overwrites it.
impl Default for RoutedOperation {
    fn default() -> Self {
        Self {
            short_key: 0,
            index: 0,
            partition: 0,
            kind: OperationKind::Get,
            short_key_bytes: 0,
        }
    }
}

impl RoutedOperation {
    /// Operation `index` of the batch, whose key belongs to `partition`.
    #[inline(always)]
    pub(crate) fn new(batch: &Batch, index: u32, partition: u32) -> Self {
        let (key, kind) = (batch.key(index as usize), batch.kind(index as usize));
        let short_key = key.short_word().filter(|_| kind == OperationKind::Get);
        Self {
            short_key: short_key.unwrap_or_default(),
            index,
            partition: partition as u16,
            kind,
            short_key_bytes: short_key.map_or(0, |_| key.len() as u8),
        }
    }

    #[inline]
    pub(crate) fn partition(&self) -> u32 {
        self.partition.into()
    }
}

/// Writes gets of short keys from the start of `operations`, as many as join the open group and fit the frame. Returns their
/// number.
#[inline]
pub(crate) fn write_short_gets(
    operations: &[RoutedOperation],
    frame: &mut RequestWriter<'_>,
) -> usize {
    let Some(first) = operations.first() else {
        return 0;
    };
    let keys = operations.iter().map_while(|it| {
        let joins = it.partition == first.partition && it.short_key_bytes > 0;
        joins.then_some((it.short_key, it.short_key_bytes))
    });
    let (gets, _) = frame.padded_gets(first.partition(), keys);
    gets
}
