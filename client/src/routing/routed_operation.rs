//! Operations in the order in which requests send them.
//!
//! A request reads its operations one after the other. Each says where its key is, so a get needs only one read in the memory of
//! the batch.

use crate::api::batch::Batch;
use crate::wire::operation_kind::OperationKind;
use batchkv_protocol::RequestWriter;
use batchkv_protocol::limits::PARTITIONS_MAX;

/// An operation of a batch that has its place in a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoutedOperation {
    /// The offset of its key in the batch's bytes.
    key_at: u64,
    /// Its place in the batch.
    pub(crate) index: u32,
    partition: u16,
    pub(crate) kind: OperationKind,
    /// The length of a get's key; 0 for a key that is too long for this field, and for other operations.
    get_key_bytes: u8,
}

const _: () = assert!(PARTITIONS_MAX <= u16::MAX as u32 && size_of::<RoutedOperation>() == 16);

/// A placeholder, until a sort overwrites it.
impl Default for RoutedOperation {
    fn default() -> Self {
        Self {
            key_at: 0,
            index: 0,
            partition: 0,
            kind: OperationKind::Get,
            get_key_bytes: 0,
        }
    }
}

impl RoutedOperation {
    /// Operation `index` of the batch, whose key belongs to `partition`.
    #[inline(always)]
    pub(crate) fn new(batch: &Batch, index: u32, partition: u32) -> Self {
        let key = batch.key_range(index as usize);
        let key_bytes = u8::try_from(key.len()).unwrap_or(0);
        let kind = batch.kind(index as usize);
        Self {
            key_at: key.start as u64,
            index,
            partition: partition as u16,
            kind,
            get_key_bytes: if kind == OperationKind::Get {
                key_bytes
            } else {
                0
            },
        }
    }

    #[inline]
    pub(crate) fn partition(&self) -> u32 {
        self.partition.into()
    }
}

/// Writes gets from the start of `operations`, as many as join the open group and fit the frame. Returns their number.
#[inline]
pub(crate) fn write_gets(
    batch: &Batch,
    operations: &[RoutedOperation],
    frame: &mut RequestWriter<'_>,
) -> usize {
    let Some(first) = operations.first() else {
        return 0;
    };
    let keys = operations.iter().map_while(|it| {
        let joins = it.partition == first.partition && it.get_key_bytes > 0;
        joins.then(|| batch.key_at(it.key_at as usize, it.get_key_bytes.into()))
    });
    let (gets, _) = frame.gets(first.partition(), keys);
    gets
}
