//! Writes frames of requests.

use super::layout::{
    FRAME_HEADER_BYTES_MAX, GROUP_BYTES_MAX, GROUP_HEADER_BYTES_MAX, write_get, write_key,
};
use super::{
    EncodedOperations, OPERATION_BYTES_MIN, Operation, TAG_DELETE, TAG_GET, TAG_PUT, TAG_UPDATE,
};
use crate::buffer::SendBuffer;
use crate::frame::TAG_REQUEST;
use crate::group_options::{GroupOptions, OPENING, OPTIONS_BYTES_MAX};
use crate::key::Key;
use crate::limits::{FRAME_OVERHEAD_BYTES_MAX, OPERATIONS_PER_GROUP_MAX, REQUEST_FRAME_BYTES};
use crate::wire::varint_bytes;

const _: () = {
    /// The tag, and the lengths of the longest key and value.
    const OPERATION_HEADER_BYTES_MAX: usize = 1 + 3 + 5;
    assert!(
        FRAME_HEADER_BYTES_MAX
            + GROUP_HEADER_BYTES_MAX
            + OPTIONS_BYTES_MAX
            + OPERATION_HEADER_BYTES_MAX
            <= FRAME_OVERHEAD_BYTES_MAX
    );
    assert!(OPENING.len() == OPERATION_BYTES_MIN);
    assert!(GROUP_BYTES_MAX / OPERATION_BYTES_MIN <= OPERATIONS_PER_GROUP_MAX);
};

/// Writes one frame of a request directly into a send buffer.
///
/// If an operation does not fit, the writer returns `false` or `None` and writes nothing of it. The first operation of a frame
/// always fits if its key and value are within the limits.
#[derive(Debug)]
pub struct RequestWriter<'a> {
    out: &'a mut SendBuffer,
    frame_start: usize,
    groups_at: usize,
    groups: u16,
    open: Option<OpenGroup>,
}

#[derive(Debug, Clone, Copy)]
struct OpenGroup {
    partition: u32,
    /// Where the two fields are that are patched later. The operations follow them.
    counts_at: usize,
    operations: u16,
}

impl<'a> RequestWriter<'a> {
    /// Begins a frame of request `id`, after the bytes that are pending in `out`.
    pub fn begin(out: &'a mut SendBuffer, id: u64) -> Self {
        let frame_start = out.begin_frame(REQUEST_FRAME_BYTES);
        out.put(&[TAG_REQUEST]);
        out.put_varint(id);
        out.put(&[0]);
        let groups_at = out.filled;
        out.put(&[0; 2]);
        Self {
            out,
            frame_start,
            groups_at,
            groups: 0,
            open: None,
        }
    }

    /// Number of groups in the frame so far. Consecutive operations on the same partition share a group.
    #[inline]
    #[must_use]
    pub fn groups(&self) -> usize {
        self.groups.into()
    }

    /// Adds a get of `key`, which must belong to `partition` and have 1 to [`KEY_BYTES_MAX`](crate::limits::KEY_BYTES_MAX) bytes.
    #[inline]
    pub fn get<'k>(&mut self, partition: u32, epoch: u64, key: impl Into<Key<'k>>) -> bool {
        self.key_only(TAG_GET, partition, epoch, key.into())
    }

    /// Adds gets to the open group, if that is of `partition`. Returns their number, and the number of bytes of their keys. The
    /// result is the same as with [`get`](Self::get), but checks common to all gets run only once.
    ///
    /// This is a fast path: it may stop at any key, such as one of more than 250 bytes or one near the frame's end.
    #[inline(always)]
    pub fn gets<'k>(
        &mut self,
        partition: u32,
        mut keys: impl Iterator<Item = Key<'k>>,
    ) -> (usize, usize) {
        self.add_gets(
            partition,
            #[inline(always)]
            |target| write_get(target, keys.next()?),
        )
    }

    /// Adds gets to the open group until `write` returns `None`. It writes one into the rest of the frame, and returns its length.
    #[inline(always)]
    fn add_gets(
        &mut self,
        partition: u32,
        mut write: impl FnMut(&mut [u8]) -> Option<usize>,
    ) -> (usize, usize) {
        const { assert!(REQUEST_FRAME_BYTES / OPERATION_BYTES_MIN <= OPERATIONS_PER_GROUP_MAX) };
        let open = self.open.as_mut();
        let Some(group) = open.filter(|group| group.partition == partition) else {
            return (0, 0);
        };
        let rest = self.out.filled..self.frame_start + REQUEST_FRAME_BYTES;
        let mut spare = self.out.bytes.get_mut(rest).unwrap_or_default();
        let spare_bytes = spare.len();
        let mut gets = 0;
        while let Some(get_bytes) = write(spare) {
            spare = &mut spare[get_bytes..];
            gets += 1;
        }
        let written_bytes = spare_bytes - spare.len();
        self.out.filled += written_bytes;
        group.operations += gets as u16;
        (gets, written_bytes - 2 * gets)
    }

    /// Adds a delete of `key`.
    #[inline]
    pub fn delete<'k>(&mut self, partition: u32, epoch: u64, key: impl Into<Key<'k>>) -> bool {
        self.key_only(TAG_DELETE, partition, epoch, key.into())
    }

    /// Adds a put of `key` with a value of `value_bytes`, up to [`VALUE_BYTES_MAX`](crate::limits::VALUE_BYTES_MAX). Returns the
    /// space for the value, which the caller fills.
    #[inline]
    pub fn put<'k>(
        &mut self,
        partition: u32,
        epoch: u64,
        key: impl Into<Key<'k>>,
        value_bytes: usize,
    ) -> Option<&mut [u8]> {
        self.with_value(TAG_PUT, partition, epoch, key.into(), value_bytes)
    }

    /// Adds an update of `key`. Returns the space for its [bytes](crate::record::Update::encode), which the caller fills.
    #[inline]
    pub fn update<'k>(
        &mut self,
        partition: u32,
        epoch: u64,
        key: impl Into<Key<'k>>,
        update_bytes: usize,
    ) -> Option<&mut [u8]> {
        self.with_value(TAG_UPDATE, partition, epoch, key.into(), update_bytes)
    }

    #[inline(always)]
    fn with_value(
        &mut self,
        tag: u8,
        partition: u32,
        epoch: u64,
        key: Key<'_>,
        value_bytes: usize,
    ) -> Option<&mut [u8]> {
        let length_bytes = varint_bytes(value_bytes as u64);
        if !self.ensure_space(partition, epoch, key.len(), length_bytes + value_bytes) {
            return None;
        }
        write_key(self.out, tag, key);
        self.out.put_varint(value_bytes as u64);
        let value_at = self.out.filled;
        self.out.filled += value_bytes;
        Some(&mut self.out.bytes[value_at..value_at + value_bytes])
    }

    /// Adds an operation of any kind in `partition`.
    #[inline]
    pub fn operation(&mut self, partition: u32, epoch: u64, operation: Operation<'_>) -> bool {
        match operation.fields() {
            (tag, None) => self.key_only(tag, partition, epoch, operation.key()),
            (tag, Some(value)) => self
                .with_value(tag, partition, epoch, operation.key(), value.len())
                .map(|target| target.copy_from_slice(value))
                .is_some(),
        }
    }

    /// Begins a group with `options`. The caller must add at least one operation of its partition. Operations join the group
    /// until the caller adds one of another partition or begins another group.
    ///
    /// Returns `false` and writes nothing if the whole group does not fit this frame with up to `operations_bytes` of
    /// [operations](Operation::bytes). The first group of a frame always fits if it has a single operation or at most
    /// [`GROUP_BYTES_MAX`].
    pub fn begin_group(
        &mut self,
        (partition, epoch): (u32, u64),
        options: &GroupOptions,
        operations_bytes: usize,
    ) -> bool {
        self.open_flagged((partition, epoch), options, operations_bytes)
    }

    /// Adds operations to the group that was [begun](Self::begin_group) last.
    ///
    /// # Panics
    /// When no group is open. The group must have been begun with space for the operations.
    pub fn encoded(&mut self, operations: &EncodedOperations) {
        let group = self.open.as_mut().expect("the caller has begun a group");
        group.operations += operations.count() as u16;
        self.out.put(operations.as_bytes());
    }

    /// Adds a group that opens a session in `partition`. Returns `false` if it does not fit.
    pub fn open_session(&mut self, partition: u32, epoch: u64) -> bool {
        let fits = self.open_flagged((partition, epoch), &GroupOptions::OPENING, OPENING.len());
        if fits {
            self.out.put(&OPENING);
            if let Some(group) = &mut self.open {
                group.operations = 1;
            }
            self.close_group();
        }
        fits
    }

    /// Adds a group that scans `partition` from `key` on for up to `records` records, from 1 to
    /// [`SCAN_RECORDS_MAX`](crate::limits::SCAN_RECORDS_MAX). Returns `false` if it does not fit.
    pub fn scan<'k>(
        &mut self,
        (partition, epoch): (u32, u64),
        key: impl Into<Key<'k>>,
        records: u32,
    ) -> bool {
        let key = key.into();
        let options = GroupOptions {
            scan: Some(records),
            ..GroupOptions::default()
        };
        let fits = self.open_flagged((partition, epoch), &options, Operation::Get { key }.bytes());
        if fits {
            write_key(self.out, TAG_GET, key);
            if let Some(group) = &mut self.open {
                group.operations = 1;
            }
            self.close_group();
        }
        fits
    }

    /// Opens a group with flags and without operations.
    fn open_flagged(
        &mut self,
        (partition, epoch): (u32, u64),
        options: &GroupOptions,
        operations_bytes: usize,
    ) -> bool {
        if !self.open_group(partition, epoch, OPTIONS_BYTES_MAX + operations_bytes) {
            return false;
        }
        let Some(group) = &mut self.open else {
            return false;
        };
        group.operations = 0;
        self.out.patch(group.counts_at - 1, &[options.flags()]);
        self.out.filled = options.put(&mut self.out.bytes, self.out.filled);
        true
    }

    /// Ends the frame; `last` says that it is the request's last one.
    pub fn finish(mut self, last: bool) {
        self.close_group();
        self.out.patch(self.groups_at - 1, &[u8::from(last)]);
        self.out.patch(self.groups_at, &self.groups.to_le_bytes());
        self.out.end_frame(self.frame_start);
    }

    #[inline]
    fn key_only(&mut self, tag: u8, partition: u32, epoch: u64, key: Key<'_>) -> bool {
        let fits = self.ensure_space(partition, epoch, key.len(), 0);
        if fits {
            write_key(self.out, tag, key);
        }
        fits
    }

    /// Makes space for an operation with a key of `key_bytes` and `value_field_bytes` more, in an open group of its partition.
    /// Returns `false` if it does not fit.
    #[inline]
    fn ensure_space(
        &mut self,
        partition: u32,
        epoch: u64,
        key_bytes: usize,
        value_field_bytes: usize,
    ) -> bool {
        let operation_bytes = 1 + varint_bytes(key_bytes as u64) + key_bytes + value_field_bytes;
        match &mut self.open {
            Some(group)
                if group.partition == partition
                    && usize::from(group.operations) < OPERATIONS_PER_GROUP_MAX =>
            {
                // The space for the first operation of a group with options is already reserved.
                let fits = self.out.filled + operation_bytes
                    <= self.frame_start + REQUEST_FRAME_BYTES
                    || group.operations == 0;
                group.operations += u16::from(fits);
                fits
            }
            _ => self.open_group(partition, epoch, operation_bytes),
        }
    }

    fn open_group(&mut self, partition: u32, epoch: u64, operation_bytes: usize) -> bool {
        let needed = GROUP_HEADER_BYTES_MAX + operation_bytes;
        let full = self.out.filled + needed > self.frame_start + REQUEST_FRAME_BYTES
            || self.groups == u16::MAX;
        if full && self.groups > 0 {
            return false;
        }
        self.close_group();
        self.out.reserve(needed);
        self.out.put_varint(partition.into());
        self.out.put_varint(epoch);
        self.out.put(&[0]);
        self.open = Some(OpenGroup {
            partition,
            counts_at: self.out.filled,
            operations: 1,
        });
        self.out.put(&[0; 5]);
        self.groups += 1;
        true
    }

    fn close_group(&mut self) {
        if let Some(group) = self.open.take() {
            let bytes = (self.out.filled - group.counts_at - 5) as u32;
            self.out
                .patch(group.counts_at, &group.operations.to_le_bytes());
            self.out
                .patch(group.counts_at + 2, &bytes.to_le_bytes()[..3]);
        }
    }
}
