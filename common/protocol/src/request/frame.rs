//! Reads frames of requests.

use super::{
    GroupHeader, OPERATION_BYTES_MIN, Operation, TAG_DELETE, TAG_GET, TAG_LIST, TAG_PUT, TAG_UPDATE,
};
use crate::frame::{LENGTH_BYTES, Malformed, TAG_REQUEST, within};
use crate::group_options::{self, GroupOptions, VERSION_BYTES};
use crate::key::Key;
use crate::limits::{
    KEY_BYTES_MAX, OPERATIONS_PER_GROUP_MAX, REQUEST_FRAME_BYTES, UPDATE_BYTES_MAX,
    VALUE_BYTES_MAX, VERSIONED_VALUE_BYTES_MAX,
};
use crate::listing::Listing;
use crate::partition_map::Partitioning;
use crate::record::Update;
use crate::wire::Reader;

/// One frame of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestFrame<'a> {
    /// The sender's number for the request, unique among the connection's unanswered requests.
    pub id: u64,
    /// Whether this is the request's last frame.
    pub last: bool,
    body: &'a [u8],
    cursor: RequestCursor,
}

/// Number of groups and operations in a frame.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FrameContent {
    /// Groups in the frame, at least 1.
    pub groups: usize,
    /// Operations in the frame, at least 1.
    pub operations: usize,
}

impl<'a> RequestFrame<'a> {
    /// Reads the frame's header.
    ///
    /// # Errors
    /// When the body is not a request, or ends inside its header.
    pub fn parse(body: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader { bytes: body, at: 0 };
        let (id, last, groups_left) = reader.header(TAG_REQUEST, "group count")?;
        let cursor = RequestCursor {
            at: reader.at,
            groups_left,
            group_end: reader.at,
            operations_left: 0,
        };
        Ok(Self {
            id,
            last,
            body,
            cursor,
        })
    }

    /// A cursor before the first group.
    #[must_use]
    pub fn cursor(&self) -> RequestCursor {
        self.cursor
    }

    /// Checks the whole frame before any of its operations is applied: the structure, the limits, and that every key belongs to
    /// the partition of its group.
    ///
    /// # Errors
    /// The first error found.
    pub fn validate(&self, partitioning: Partitioning) -> Result<FrameContent, Malformed> {
        let mut cursor = self.cursor;
        let mut content = FrameContent::default();
        while let Some(group) = cursor.next_group(self.body)? {
            content.groups += 1;
            content.operations += usize::from(group.operations);
            if group.flags != 0 && !enter_flagged(&mut cursor, &group, self.body)? {
                cursor.skip_group();
                continue;
            }
            check_operations(cursor, self.body, partitioning, group.partition)?;
            cursor.skip_group();
        }
        if self.body.len() + LENGTH_BYTES > REQUEST_FRAME_BYTES {
            within(
                "number of operations in an oversize frame",
                content.operations,
                1,
                1,
            )?;
            check_long_value(self.cursor, self.body)?;
        }
        Ok(content)
    }
}

/// Checks the remaining operations of the group at `cursor`, whose header names `partition`.
#[inline]
fn check_operations(
    mut cursor: RequestCursor,
    body: &[u8],
    partitioning: Partitioning,
    partition: u32,
) -> Result<(), Malformed> {
    loop {
        cursor.take_gets(body, usize::MAX, |key| partitioning.of(key) == partition);
        let Some(operation) = cursor.next_operation(body)? else {
            return Ok(());
        };
        check_partition(partitioning.of(operation.key()), partition)?;
        match operation {
            Operation::Update { update, .. } => Update::decode(update).map(drop)?,
            Operation::List { listing, .. } => Listing::decode(listing).map(drop)?,
            _ => {}
        }
    }
}

#[inline]
fn check_partition(actual: u32, claimed: u32) -> Result<(), Malformed> {
    if actual != claimed {
        return Err(Malformed::WrongPartition { claimed, actual });
    }
    Ok(())
}

/// Checks the single value of an oversize frame. Only a group with versions may have a version after its value.
#[cold]
fn check_long_value(mut cursor: RequestCursor, body: &[u8]) -> Result<(), Malformed> {
    let Some(group) = cursor.next_group(body)? else {
        return Ok(());
    };
    let is_plain = group.flags == 0 || {
        let options = cursor.read_options(group.flags, body)?;
        !options.opens && !options.versions
    };
    match is_plain.then(|| cursor.next_operation(body)).transpose()? {
        Some(Some(Operation::Put { value, .. })) => {
            within("value length", value.len(), 0, VALUE_BYTES_MAX)
        }
        _ => Ok(()),
    }
}

/// Skips the options of a group with flags, and checks that the operations fit them. Returns `false` if there are no
/// operations to check.
#[cold]
fn enter_flagged(
    cursor: &mut RequestCursor,
    group: &GroupHeader,
    body: &[u8],
) -> Result<bool, Malformed> {
    let options = cursor.read_options(group.flags, body)?;
    if options.opens {
        group_options::check_opening(group.operations, cursor.group_body(body))?;
        return Ok(false);
    }
    let mut ahead = *cursor;
    while options.scan.is_some()
        && let Some(operation) = ahead.next_operation(body)?
    {
        if !matches!(operation, Operation::Get { .. }) {
            return Err(Malformed::Unknown {
                what: "operation in a group that scans, of length",
                value: operation.bytes() as u64,
            });
        }
    }
    while options.versions
        && let Some(operation) = ahead.next_operation(body)?
    {
        if let Operation::Put { value, .. } = operation {
            let value_bytes = value.len();
            within(
                "length of a value with a version",
                value_bytes,
                VERSION_BYTES,
                VERSIONED_VALUE_BYTES_MAX,
            )?;
        }
    }
    Ok(true)
}

/// A position in a request frame, as plain numbers. A session can therefore stop in the middle of a frame and continue
/// later. The cursor is valid only for the body from which it was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestCursor {
    at: usize,
    groups_left: u16,
    group_end: usize,
    operations_left: u16,
}

impl RequestCursor {
    /// The next group's header, or `None` after the last group. The caller must have read or skipped the operations of the
    /// previous group.
    ///
    /// # Errors
    /// When the header is not allowed, or bytes follow the last group.
    pub fn next_group(&mut self, body: &[u8]) -> Result<Option<GroupHeader>, Malformed> {
        let mut reader = Reader {
            bytes: body,
            at: self.at,
        };
        if self.groups_left == 0 {
            reader.end()?;
            return Ok(None);
        }
        let partition = reader.count(u32::MAX as usize, "partition")? as u32;
        let epoch = reader.varint("epoch")?;
        let flags = reader.byte("flags")?;
        let operations = u16::from_le_bytes(reader.array("operation count")?);
        let [b0, b1, b2] = reader.array("group length")?;
        let bytes = u32::from_le_bytes([b0, b1, b2, 0]) as usize;
        if bytes > reader.left() {
            return Err(Malformed::Truncated("group"));
        }
        within(
            "operation count",
            operations.into(),
            1,
            OPERATIONS_PER_GROUP_MAX.min(bytes / OPERATION_BYTES_MIN),
        )?;
        self.at = reader.at;
        self.groups_left -= 1;
        self.group_end = reader.at + bytes;
        self.operations_left = operations;
        Ok(Some(GroupHeader {
            partition,
            epoch,
            flags,
            operations,
        }))
    }

    /// The key of the group's next operation, if that is a get of a key of up to 250 bytes, as most are. This is a fast path: it
    /// leaves all other operations and all errors to [`next_operation`](Self::next_operation).
    #[inline(always)]
    pub fn next_get<'a>(&mut self, body: &'a [u8]) -> Option<Key<'a>> {
        let mut found = None;
        self.take_gets(body, 1, |key| {
            found = Some(key);
            true
        });
        found
    }

    /// Takes up to `gets_max` gets, as [`next_get`](Self::next_get) does, while `accepts` returns `true`. Returns their number.
    #[inline(always)]
    pub fn take_gets<'a>(
        &mut self,
        body: &'a [u8],
        gets_max: usize,
        mut accepts: impl FnMut(Key<'a>) -> bool,
    ) -> usize {
        let Some(mut rest) = body.get(self.at..) else {
            return 0;
        };
        let after_group_bytes = body.len().saturating_sub(self.group_end);
        let mut gets = 0;
        let gets_max = gets_max.min(self.operations_left.into());
        while gets < gets_max
            && let [TAG_GET, key_bytes, buffer @ ..] = rest
            && let Some(key) = Key::after_length(buffer, *key_bytes)
            && buffer.len() - key.len() >= after_group_bytes
            && accepts(key)
        {
            rest = &buffer[key.len()..];
            gets += 1;
        }
        self.at = body.len() - rest.len();
        self.operations_left -= gets as u16;
        gets
    }

    /// The group's next operation, or `None` after the last one.
    ///
    /// # Errors
    /// When the operation is not allowed, or bytes of the group follow its last operation.
    #[inline(always)]
    pub fn next_operation<'a>(
        &mut self,
        body: &'a [u8],
    ) -> Result<Option<Operation<'a>>, Malformed> {
        let mut reader = Reader {
            bytes: body,
            at: self.at,
        };
        if self.operations_left == 0 {
            return match self.group_end - self.at {
                0 => Ok(None),
                left => Err(Malformed::Trailing(left)),
            };
        }
        let (tag, key) = match reader.tag_and_key() {
            Some(tag_and_key) => tag_and_key,
            None => (reader.byte("operation tag")?, read_key(&mut reader)?),
        };
        let operation = match tag {
            TAG_GET => Operation::Get { key },
            TAG_PUT => Operation::Put {
                key,
                value: reader.string(VERSIONED_VALUE_BYTES_MAX)?,
            },
            TAG_DELETE => Operation::Delete { key },
            TAG_UPDATE => Operation::Update {
                key,
                update: reader.string(UPDATE_BYTES_MAX)?,
            },
            TAG_LIST => Operation::List {
                key,
                listing: reader.string(UPDATE_BYTES_MAX)?,
            },
            tag => {
                return Err(Malformed::Unknown {
                    what: "operation tag",
                    value: u64::from(tag),
                });
            }
        };
        if reader.at > self.group_end {
            return Err(Malformed::Truncated("group"));
        }
        self.at = reader.at;
        self.operations_left -= 1;
        Ok(Some(operation))
    }

    /// A cursor before the first of `operations` operations, for a group that was taken out of its frame. The operations fill a
    /// body of `bytes` bytes, see [`group_body`](Self::group_body).
    #[must_use]
    pub fn of_group(operations: u16, bytes: usize) -> Self {
        Self {
            at: 0,
            groups_left: 0,
            group_end: bytes,
            operations_left: operations,
        }
    }

    /// Reads the options of the current group and moves past them. The group's `flags` must not be 0, and nothing of it may have
    /// been read. A group that opens a session has no operations after its options: skip it.
    ///
    /// # Errors
    /// As [`GroupOptions::read`].
    pub fn read_options(&mut self, flags: u8, body: &[u8]) -> Result<GroupOptions, Malformed> {
        let (options, bytes) = GroupOptions::read(flags, self.group_body(body))?;
        self.at += bytes;
        Ok(options)
    }

    /// The bytes of the current group that were not read yet: its options, if it has flags, and its operations.
    #[must_use]
    pub fn group_body<'a>(&self, body: &'a [u8]) -> &'a [u8] {
        &body[self.at..self.group_end]
    }

    /// Number of operations of the current group that were not read yet.
    #[must_use]
    pub fn operations_left(&self) -> u16 {
        self.operations_left
    }

    /// Moves past the current group's last operation without reading.
    pub fn skip_group(&mut self) {
        self.at = self.group_end;
        self.operations_left = 0;
    }
}

#[inline(always)]
fn read_key<'a>(reader: &mut Reader<'a>) -> Result<Key<'a>, Malformed> {
    let key_bytes = reader.count(KEY_BYTES_MAX, "key length")?;
    within("key length", key_bytes, 1, KEY_BYTES_MAX)?;
    reader.key(key_bytes)
}
