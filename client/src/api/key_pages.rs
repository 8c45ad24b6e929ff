//! Lists the keys of a whole store, one partition after the other.

use crate::api::answers::{Answers, Outcome};
use crate::api::batch::{Batch, BatchError};
use crate::api::client::Client;
use crate::api::operation_error::OperationError;
use crate::api::operation_queues::Kind;
use batchkv_protocol::limits::{KEY_BYTES_MAX, LIST_KEYS_MAX};
use batchkv_protocol::listing::{ListedKeys, Listing, cursor_partition};
use batchkv_protocol::{Operation, Partitioning, Refusal};
use bytes::Bytes;

/// A page ends after this many requests, or with this many bytes of keys.
const PAGE_REQUESTS_MAX: usize = 256;
const PAGE_BYTES: usize = 1 << 20;
const INVALID_CURSOR: OperationError = OperationError::Refused(Refusal::InvalidCursor);

/// One page of a [listing](Client::keys).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys, in no particular order. A page before the last may be short or empty.
    pub keys: Vec<Bytes>,
    /// The cursor for the next page, in hexadecimal digits; `None` after the last page.
    pub cursor: Option<String>,
}

impl Client {
    /// How the store divides its keys, for a [`KeyPager`].
    #[must_use]
    #[doc(hidden)]
    pub fn partitioning(&self) -> Partitioning {
        self.shared.routes().live().partitioning()
    }

    /// Lists up to `keys_max` keys that begin with `prefix`. `cursor` is that of the previous page, from any client of the store.
    ///
    /// The pages have each key that exists throughout the listing. A key may repeat after a restart or a change of leader.
    ///
    /// ```no_run
    /// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::OperationError> {
    /// let mut cursor = None;
    /// loop {
    ///     let page = client.keys("session:", cursor.as_deref(), 1000).await?;
    ///     println!("{:?}", page.keys);
    ///     cursor = page.cursor;
    ///     if cursor.is_none() {
    ///         return Ok(());
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// When `keys_max` is not from 1 to [`LIST_KEYS_MAX`], or the cursor belongs to another store or prefix; for others see
    /// [`OperationError`].
    pub async fn keys(
        &self,
        prefix: impl AsRef<[u8]>,
        cursor: Option<&str>,
        keys_max: u32,
    ) -> Result<KeyPage, OperationError> {
        let mut pager = KeyPager::new(self.partitioning(), prefix.as_ref(), cursor, keys_max)?;
        loop {
            let answers = self.execute(pager.request()?).await;
            match pager.take(&answers) {
                Ok(Some(page)) => return Ok(page),
                Ok(None) => {}
                Err(outcome) => return Err(self.error(outcome, answers.cause(0), Kind::Get)),
            }
        }
    }
}

/// Builds one page from the pages of partitions, without I/O.
#[derive(Debug)]
pub struct KeyPager<'a> {
    partitioning: Partitioning,
    prefix: &'a [u8],
    keys_max: u32,
    partition: u32,
    cursor: Vec<u8>,
    requests: usize,
    keys: Vec<Bytes>,
}

impl<'a> KeyPager<'a> {
    /// Begins a page.
    ///
    /// # Errors
    /// As [`Client::keys`].
    pub fn new(
        partitioning: Partitioning,
        prefix: &'a [u8],
        cursor: Option<&str>,
        keys_max: u32,
    ) -> Result<Self, OperationError> {
        if !(1..=LIST_KEYS_MAX).contains(&keys_max) {
            return Err(BatchError::Scan { records: keys_max }.into());
        }
        if prefix.len() > KEY_BYTES_MAX {
            return Err(BatchError::Key {
                bytes: prefix.len(),
            }
            .into());
        }
        let position = |text| {
            let cursor = from_hex(text)?;
            let partition = cursor_partition(&cursor)?;
            (partition < partitioning.partitions()).then_some((partition, cursor))
        };
        let (partition, cursor) = cursor
            .map_or(Some((0, Vec::new())), position)
            .ok_or(INVALID_CURSOR)?;
        Ok(Self {
            partitioning,
            prefix,
            keys_max,
            partition,
            cursor,
            requests: 0,
            keys: Vec::new(),
        })
    }

    /// The next batch to execute.
    ///
    /// # Errors
    /// When the cursor is too long.
    pub fn request(&self) -> Result<Batch, OperationError> {
        let (mut batch, listing) = (Batch::new(), &mut Vec::new());
        let request = Listing {
            keys_max: self.keys_max - self.keys.len() as u32,
            prefix: self.prefix,
            cursor: &self.cursor,
        };
        request.encode(listing);
        let key = self.partitioning.any_key_of(self.partition);
        batch
            .add(&Operation::List {
                key: (&key).into(),
                listing,
            })
            .map_err(|_| INVALID_CURSOR)?;
        Ok(batch)
    }

    /// Takes the answer to that batch. Returns the page if it is complete.
    ///
    /// # Errors
    /// The outcome, if it is no page.
    pub fn take<'o>(
        &mut self,
        answers: &'o Answers,
    ) -> Result<Option<KeyPage>, Option<Outcome<'o>>> {
        let listed = match answers.get(0) {
            Some(Outcome::Value(page)) => ListedKeys::decode(page).map_err(|_| None)?,
            other => return Err(other),
        };
        self.keys
            .extend(listed.keys.iter().copied().map(Bytes::copy_from_slice));
        self.requests += 1;
        self.partition += u32::from(listed.is_last);
        self.cursor = if listed.is_last {
            Vec::new()
        } else {
            listed.cursor.to_vec()
        };
        let has_more = self.partition < self.partitioning.partitions();
        let is_full = self.keys.len() >= self.keys_max as usize
            || self.requests == PAGE_REQUESTS_MAX
            || self.keys.iter().map(Bytes::len).sum::<usize>() >= PAGE_BYTES;
        let hex = listed.cursor.iter().map(|byte| format!("{byte:02x}"));
        Ok((is_full || !has_more).then(|| KeyPage {
            keys: std::mem::take(&mut self.keys),
            cursor: has_more.then(|| hex.collect()),
        }))
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let byte = |pair: &[u8]| Some((digit(&pair[0])? << 4 | digit(pair.get(1)?)?) as u8);
    text.as_bytes().chunks(2).map(byte).collect()
}
