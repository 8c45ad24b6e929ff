//! Batches: operations that a client sends together.

use crate::api::readable_bytes::ReadableBytes;
use crate::wire::operation_kind::OperationKind;
use batchkv_protocol::group_options::{ANY_VERSION, RESTORED, VERSION_BYTES};
use batchkv_protocol::limits::{KEY_BYTES_MAX, SCAN_RECORDS_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::record::{Update, When};
use batchkv_protocol::{Key, Operation};
use std::fmt;
use std::ops::Range;

/// Gets, puts, deletes, updates and scans, in any order. The batch copies keys and values.
///
/// A batch is not atomic: a part of it may take effect. Its operations on the same key apply in the order of the batch.
///
/// ```
/// use batchkv_client::Batch;
///
/// # fn main() -> Result<(), batchkv_client::BatchError> {
/// let mut batch = Batch::new();
/// batch.put(b"fruit", b"apple")?.get(b"fruit")?.delete(b"nut")?;
/// assert_eq!(batch.len(), 3);
/// assert_eq!(format!("{batch:?}"), r#"[Put("fruit", "apple"), Get("fruit"), Delete("nut")]"#);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct Batch {
    entries: Vec<BatchOperation>,
    /// Keys and values, each key directly before its value.
    bytes: Vec<u8>,
    /// What the operations include, so that routing need not look at each.
    contents: BatchContents,
}

#[derive(Debug, Clone, Copy, Default)]
struct BatchContents {
    has_writes: bool,
    has_scans: bool,
    has_versions: bool,
}

#[derive(Debug, Clone, Copy)]
struct BatchOperation {
    at: usize,
    /// The value's length; for a scan, which has no value, the maximum number of records.
    value_bytes: u32,
    key_bytes: u16,
    kind: OperationKind,
    /// Whether the operation asks for a version. A put then has its expected version after its value, and `value_bytes`
    /// counts it.
    versions: bool,
}

/// An operation that every server would refuse. The batch is unchanged.
///
/// ```
/// use batchkv_client::Batch;
///
/// let error = Batch::new().get(b"").unwrap_err();
/// assert_eq!(error.to_string(), "a key of 0 bytes: allowed are 1 to 65535");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The key is empty or too long.
    #[error("a key of {bytes} bytes: allowed are 1 to {KEY_BYTES_MAX}")]
    Key {
        /// Its length.
        bytes: usize,
    },
    /// The value is too long.
    #[error("a value of {bytes} bytes: allowed are 0 to {VALUE_BYTES_MAX}")]
    Value {
        /// Its length.
        bytes: usize,
    },
    /// The scan asks for no records, or for too many.
    #[error("a scan or a page of {records} records: allowed are 1 to {SCAN_RECORDS_MAX}")]
    Scan {
        /// The number of records.
        records: u32,
    },
    /// The batch is full.
    #[error("a batch has at most {} operations", u32::MAX)]
    Full,
}

impl Batch {
    /// An empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty batch with capacity for this many operations, whose keys and values have `bytes` together. Large batches are then
    /// filled faster. They may still get larger.
    ///
    /// ```
    /// use batchkv_client::Batch;
    ///
    /// # fn main() -> Result<(), batchkv_client::BatchError> {
    /// let keys = ["apple", "pear", "plum"];
    /// let mut batch = Batch::with_capacity(keys.len(), 16 * keys.len());
    /// for key in keys {
    ///     batch.get(key.as_bytes())?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_capacity(operations: usize, bytes: usize) -> Self {
        Self {
            entries: Vec::with_capacity(operations),
            bytes: Vec::with_capacity(bytes),
            contents: BatchContents::default(),
        }
    }

    /// Adds a get of `key`, of 1 to [`KEY_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// When the key's length is not allowed, or the batch is full.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Result<&mut Self, BatchError> {
        self.push(OperationKind::Get, key, &[])
    }

    /// Adds a get of `key` that also returns the record's version.
    ///
    /// ```no_run
    /// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::BatchError> {
    /// use batchkv_client::{Batch, Outcome};
    ///
    /// let mut read = Batch::new();
    /// read.get_with_version(b"fruit")?;
    /// if let Some(Outcome::Versioned { version, .. }) = client.execute(read).await.get(0) {
    ///     let mut write = Batch::new();
    ///     write.put_if(b"fruit", b"pear", version)?;
    ///     println!("{:?}", client.execute(write).await);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub fn get_with_version(&mut self, key: &[u8]) -> Result<&mut Self, BatchError> {
        self.push(OperationKind::Get, key, &[])?;
        Ok(self.with_version())
    }

    /// Adds a conditional put: the server stores `value` under `key` only if the record has this `version`. Otherwise it
    /// refuses the put with [`Refusal::VersionMismatch`](batchkv_protocol::Refusal::VersionMismatch). Two versions are special:
    /// - 0: there must be no record.
    /// - [`ANY_VERSION`](batchkv_protocol::group_options::ANY_VERSION): the put is unconditional.
    ///
    /// The answer has the record's new version.
    ///
    /// # Errors
    /// As [`put`](Self::put).
    pub fn put_if(
        &mut self,
        key: &[u8],
        value: &[u8],
        version: u64,
    ) -> Result<&mut Self, BatchError> {
        self.push(OperationKind::Put, key, value)?;
        self.bytes
            .extend_from_slice(&expected_on_wire(version).to_le_bytes());
        if let Some(entry) = self.entries.last_mut() {
            entry.value_bytes += VERSION_BYTES as u32;
        }
        Ok(self.with_version())
    }

    fn with_version(&mut self) -> &mut Self {
        if let Some(entry) = self.entries.last_mut() {
            entry.versions = true;
        }
        self.contents.has_versions = true;
        self
    }

    /// Adds a put of `value`, of up to [`VALUE_BYTES_MAX`] bytes, under `key`.
    ///
    /// # Errors
    /// When one of the lengths is not allowed, or the batch is full.
    #[inline]
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<&mut Self, BatchError> {
        self.push(OperationKind::Put, key, value)
    }

    /// Adds a delete of `key`.
    ///
    /// # Errors
    /// When the key's length is not allowed, or the batch is full.
    pub fn delete(&mut self, key: &[u8]) -> Result<&mut Self, BatchError> {
        self.push(OperationKind::Delete, key, &[])
    }

    /// Adds an update of `key`. [`Answers::update`](crate::Answers::update) has its whole answer.
    ///
    /// ```
    /// use batchkv_client::{Batch, Expiry, Update};
    ///
    /// # fn main() -> Result<(), batchkv_client::BatchError> {
    /// let mut batch = Batch::new();
    /// batch.update(b"visits", Update::increment(1))?;
    /// batch.update(b"session", Update::put(b"alice").expiry(Expiry::In(30_000)))?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`put`](Self::put).
    pub fn update(&mut self, key: &[u8], update: Update<'_>) -> Result<&mut Self, BatchError> {
        if let Some(bytes) = update
            .added_bytes()
            .filter(|bytes| *bytes > VALUE_BYTES_MAX)
        {
            return Err(BatchError::Value { bytes });
        }
        self.push(OperationKind::Update, key, &[])?;
        let start = self.bytes.len();
        update.encode(&mut self.bytes);
        if let Some(entry) = self.entries.last_mut() {
            entry.value_bytes = (self.bytes.len() - start) as u32;
        }
        self.contents.has_writes |= update.is_write();
        Ok(self)
    }

    /// The same batch for a server outside a cluster, which has no groups with versions.
    #[must_use]
    #[doc(hidden)]
    pub fn versions_as_updates(self) -> Self {
        if !self.has_versions() {
            return self;
        }
        let mut batch = self.empty_of_same_size();
        for index in 0..self.len() {
            let (operation, key) = (self.operation(index), self.key(index));
            let added = match self.scan_records(index) {
                Some(records) => batch.scan(&key, records),
                None if self.has_version(index) => batch.update(&key, versioned_update(operation)),
                None => batch.add(&operation),
            };
            added.expect("a batch has accepted the operation");
        }
        batch
    }

    /// Adds a scan: it returns up to `records` records with keys from `start` on, in the order of the keys' bytes. `records` is
    /// from 1 to [`SCAN_RECORDS_MAX`]; a scan also ends after about 1 MiB.
    ///
    /// Each record is as it was at some moment during the scan, after the batch's earlier operations. Only a single server
    /// with an engine on disk can scan; other servers refuse it with
    /// [`Refusal::NoScans`](batchkv_protocol::Refusal::NoScans).
    ///
    /// ```no_run
    /// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::BatchError> {
    /// use batchkv_client::{Batch, Outcome};
    ///
    /// let mut batch = Batch::new();
    /// batch.scan(b"apple", 10)?;
    /// if let Some(Outcome::Records(records)) = client.execute(batch).await.get(0) {
    ///     for (key, value) in records.iter() {
    ///         println!("{}: {} bytes", key.escape_ascii(), value.len());
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the number or the key's length is not allowed, or the batch is full.
    pub fn scan(&mut self, start: &[u8], records: u32) -> Result<&mut Self, BatchError> {
        if !(1..=SCAN_RECORDS_MAX).contains(&records) {
            return Err(BatchError::Scan { records });
        }
        self.push(OperationKind::Scan, start, &[])?;
        if let Some(entry) = self.entries.last_mut() {
            entry.value_bytes = records;
        }
        Ok(self)
    }

    /// Adds any operation, for example one of [another batch](Self::operation).
    ///
    /// # Errors
    /// As [`put`](Self::put).
    #[doc(hidden)]
    pub fn add(&mut self, operation: &Operation<'_>) -> Result<&mut Self, BatchError> {
        match operation {
            Operation::Get { key } => self.get(key),
            Operation::Put { key, value } => self.put(key, value),
            Operation::Delete { key } => self.delete(key),
            Operation::Update { key, update } => {
                let bytes = update.len();
                self.update(
                    key,
                    Update::decode(update).map_err(|_| BatchError::Value { bytes })?,
                )
            }
            Operation::List { key, listing } => self.push(OperationKind::List, key, listing),
        }
    }

    #[inline(always)]
    fn push(
        &mut self,
        kind: OperationKind,
        key: &[u8],
        value: &[u8],
    ) -> Result<&mut Self, BatchError> {
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(BatchError::Key { bytes: key.len() });
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(BatchError::Value { bytes: value.len() });
        }
        if self.entries.len() == u32::MAX as usize {
            return Err(BatchError::Full);
        }
        self.entries.push(BatchOperation {
            at: self.bytes.len(),
            value_bytes: value.len() as u32,
            key_bytes: key.len() as u16,
            kind,
            versions: false,
        });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        match kind {
            OperationKind::Get | OperationKind::Update | OperationKind::List => {}
            OperationKind::Put | OperationKind::Delete => self.contents.has_writes = true,
            OperationKind::Scan => self.contents.has_scans = true,
        }
        Ok(self)
    }

    /// Number of operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The length of all keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether there is no operation.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes all operations but keeps the allocated memory.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.bytes.clear();
        self.contents = BatchContents::default();
    }

    /// An empty batch with capacity for what this one holds.
    pub(crate) fn empty_of_same_size(&self) -> Self {
        Self::with_capacity(self.entries.len(), self.bytes.len())
    }

    /// A batch of the operations at `indexes`, which must be no scans.
    pub(crate) fn select(&self, indexes: &[usize]) -> Self {
        let mut batch = Self {
            contents: self.contents,
            ..Self::default()
        };
        for &index in indexes {
            let entry = self.entries[index];
            let bytes = usize::from(entry.key_bytes) + entry.value_bytes as usize;
            let at = batch.bytes.len();
            batch.entries.push(BatchOperation { at, ..entry });
            batch
                .bytes
                .extend_from_slice(&self.bytes[entry.at..][..bytes]);
        }
        batch
    }

    /// The length of all operations on the wire, if keys and values are short.
    pub(crate) fn encoded_bytes_min(&self) -> usize {
        2 * self.entries.len() + self.bytes.len()
    }

    /// Operation `index`, counted from 0 in the order of the batch. For a scan it is a get of the scan's start key.
    ///
    /// # Panics
    /// When there is no such operation.
    #[inline]
    #[must_use]
    #[doc(hidden)]
    pub fn operation(&self, index: usize) -> Operation<'_> {
        let (entry, key) = (&self.entries[index], self.key(index));
        let value = || &self.bytes[entry.at + key.len()..][..entry.value_bytes as usize];
        match entry.kind {
            OperationKind::Get | OperationKind::Scan => Operation::Get { key },
            OperationKind::Put => Operation::Put {
                key,
                value: value(),
            },
            OperationKind::Delete => Operation::Delete { key },
            OperationKind::Update => Operation::Update {
                key,
                update: value(),
            },
            OperationKind::List => Operation::List {
                key,
                listing: value(),
            },
        }
    }

    /// The key of operation `index`.
    #[inline]
    pub(crate) fn key(&self, index: usize) -> Key<'_> {
        let entry = &self.entries[index];
        self.key_at(entry.at, entry.key_bytes.into())
    }

    /// The place of the key of operation `index`, for [`key_at`](Self::key_at).
    #[inline]
    pub(crate) fn key_range(&self, index: usize) -> Range<usize> {
        let entry = &self.entries[index];
        entry.at..entry.at + usize::from(entry.key_bytes)
    }

    #[inline(always)]
    pub(crate) fn key_at(&self, at: usize, key_bytes: usize) -> Key<'_> {
        Key::within(&self.bytes, at, key_bytes).expect("the arena holds every key")
    }

    /// The maximum number of records of operation `index`, if it is a scan.
    pub(crate) fn scan_records(&self, index: usize) -> Option<u32> {
        let entry = &self.entries[index];
        (entry.kind == OperationKind::Scan).then_some(entry.value_bytes)
    }

    /// Whether any operation is a write.
    #[must_use]
    #[doc(hidden)]
    pub fn has_writes(&self) -> bool {
        self.contents.has_writes
    }

    /// Whether any operation is a scan.
    pub(crate) fn has_scans(&self) -> bool {
        self.contents.has_scans
    }

    /// Whether operation `index` asks for a version.
    #[inline]
    pub(crate) fn has_version(&self, index: usize) -> bool {
        self.entries[index].versions
    }

    /// Whether any operation asks for a version.
    #[inline]
    pub(crate) fn has_versions(&self) -> bool {
        self.contents.has_versions
    }

    #[inline]
    pub(crate) fn kind(&self, index: usize) -> OperationKind {
        self.entries[index].kind
    }
}

/// The update that equals a get or a put with a version.
fn versioned_update(operation: Operation<'_>) -> Update<'_> {
    let Operation::Put { value, .. } = operation else {
        return Update::get();
    };
    let (value, version) = value
        .split_last_chunk()
        .expect("a version follows the value");
    match u64::from_le_bytes(*version) {
        ANY_VERSION => Update::put(value),
        version => Update::put(value).when(When::Version(version)),
    }
}

/// An expected version as it is sent. On the wire bit 63 asks for a restore. No record has such a version, so it becomes the
/// highest version without that bit, which no partition reaches.
fn expected_on_wire(version: u64) -> u64 {
    match version {
        ANY_VERSION => ANY_VERSION,
        version => version.min(RESTORED - 1),
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operations = (0..self.len()).map(|index| DebugOperation(self, index));
        f.debug_list().entries(operations).finish()
    }
}

/// Operation `.1` of a batch, for debug output.
struct DebugOperation<'a>(&'a Batch, usize);

impl fmt::Debug for DebugOperation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(batch, index) = *self;
        let operation = batch.operation(index);
        let mut tuple = match (batch.scan_records(index), &operation) {
            (Some(_), _) => f.debug_tuple("Scan"),
            (None, Operation::Get { .. }) => f.debug_tuple("Get"),
            (None, Operation::Put { .. }) => f.debug_tuple("Put"),
            (None, Operation::Delete { .. }) => f.debug_tuple("Delete"),
            (None, Operation::Update { .. }) => f.debug_tuple("Update"),
            (None, Operation::List { .. }) => f.debug_tuple("List"),
        };
        tuple.field(&ReadableBytes(operation.key().bytes()));
        if let Some(records) = batch.scan_records(index) {
            tuple.field(&records);
        }
        if let Operation::Put { value, .. } = operation {
            let version_bytes = usize::from(batch.has_version(index)) * VERSION_BYTES;
            let (value, _version) = value.split_at(value.len() - version_bytes);
            tuple.field(&ReadableBytes(value));
        }
        if let Operation::Update { update, .. } = operation
            && let Ok(update) = Update::decode(update)
        {
            tuple.field(&update);
        }
        tuple.finish()
    }
}

const _: () = assert!(KEY_BYTES_MAX <= u16::MAX as usize && VALUE_BYTES_MAX <= u32::MAX as usize);
