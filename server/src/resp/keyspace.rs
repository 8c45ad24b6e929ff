//! Commands on all keys of a database. They walk the store's listings, and other connections are served between two pages.
//!
//! ```text
//! cursor of SCAN := random number below 2^40 * PARTITIONS_MAX + partition          the number 0 is the partition's start
//! ```
//!
//! The server remembers the store's cursor under that number. A server that does not know it lists the partition again.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use batchkv_client::{Batch, Outcome};
use batchkv_protocol::limits::PARTITIONS_MAX;
use batchkv_protocol::listing::{ListedKeys, Listing};
use batchkv_protocol::{Answer, Operation, Refusal};
use tokio::task::JoinSet;

use super::answers::Failure;
use super::bounded_map::BoundedMap;
use super::database::{Database, HIDDEN};
use super::glob;
use super::replies::{Error, IN_PART, Replies, SYNTAX};
use super::strings::integer;
use super::task::TimeSlice;
use crate::dispatch::{KeyChoice, Store};

const PAGE_KEYS: usize = 1000;
const FLUSHING_PARTITIONS_MAX: usize = 16;
const PATTERN_BYTES_MAX: usize = 1024;
/// Most keys that one command compares with its pattern, and most bytes of those that match.
const COMPARED_KEYS_MAX: usize = 1_000_000;
const FOUND_BYTES_MAX: usize = 32 << 20;
/// A `SCAN` that has found few keys ends after so many pages.
const SCAN_PAGES: usize = 64;

/// The store's cursors, by the number and the prefix of their scan.
pub(super) type Cursors = BoundedMap<Vec<u8>>;

/// A position in the listing of all keys with a prefix.
struct Walk {
    store: Arc<dyn Store>,
    prefix: Vec<u8>,
    partition: u32,
    cursor: Vec<u8>,
    slice: TimeSlice,
}

impl Walk {
    fn new(store: Arc<dyn Store>, prefix: &[u8]) -> Self {
        Self {
            store,
            prefix: prefix.to_vec(),
            partition: 0,
            cursor: Vec::new(),
            slice: TimeSlice::new(),
        }
    }

    fn has_more(&self) -> bool {
        self.partition < self.store.partitioning().partitions()
    }

    async fn page(&mut self, keys: usize) -> Result<Vec<Vec<u8>>, Failure> {
        let mut page = Vec::new();
        self.visit_page(keys, |key| page.push(key.to_vec())).await?;
        Ok(page)
    }

    async fn visit_page(&mut self, keys: usize, visit: impl FnMut(&[u8])) -> Result<(), Failure> {
        self.slice.check().await;
        let (mut batch, listing) = (Batch::new(), &mut Vec::new());
        Listing {
            keys_max: keys.min(PAGE_KEYS) as u32,
            prefix: &self.prefix,
            cursor: &self.cursor,
        }
        .encode(listing);
        let key = self.store.partitioning().any_key_of(self.partition);
        batch
            .add(&Operation::List {
                key: (&key).into(),
                listing,
            })
            .map_err(|_| Refusal::InvalidCursor)?;
        let answers = Arc::clone(&self.store).execute(batch).await;
        let (Answer::Value(page) | Answer::Keys(page)) = answers.to_answer(0) else {
            return Err(Failure::at(&answers, 0));
        };
        let page = ListedKeys::decode(page).map_err(|_| Refusal::InvalidCursor)?;
        self.partition += u32::from(page.is_last);
        self.cursor = if page.is_last {
            Vec::new()
        } else {
            page.cursor.to_vec()
        };
        page.keys.into_iter().for_each(visit);
        Ok(())
    }
}

/// The reply to `DBSIZE`. The store counts only all records, so those of the databases above 0 are listed.
/// That takes no time in a store that has never had one.
pub(super) async fn count(store: Arc<dyn Store>, database: Database) -> Result<Vec<u8>, Error> {
    let is_first = database.prefix().is_empty();
    let (mut walk, mut records) = (
        Walk::new(store, if is_first { HIDDEN } else { database.prefix() }),
        0,
    );
    while walk.has_more() {
        records += walk.page(PAGE_KEYS).await?.len() as u64;
    }
    if is_first {
        let all = walk
            .store
            .count_records()
            .await
            .map_err(|reason| format!("ERR {reason}"))?;
        records = all.saturating_sub(records);
    }
    Ok(format!(":{records}\r\n").into())
}

/// Deletes the records of one database, or of all.
pub(super) async fn flush(
    store: Arc<dyn Store>,
    database: Option<Database>,
) -> Result<Vec<u8>, Error> {
    let is_chosen = |key: &[u8]| is_in(database, key);
    let choice = database.map(|_| &is_chosen as KeyChoice<'_>);
    let flushed = match store.delete_own(database.unwrap_or_default().prefix(), choice) {
        Some(deleted) => deleted.await.map_err(Failure::from),
        None => flush_partitions(&store, database).await,
    };
    flushed.map_err(|failure| format!("{failure}{IN_PART}"))?;
    Ok("+OK\r\n".into())
}

/// `None` stands for all databases.
fn is_in(database: Option<Database>, key: &[u8]) -> bool {
    database.is_none_or(|it| it.shown(key).is_some())
}

/// Flushes partitions side by side, so that an unavailable one keeps no records in the others. Returns the first failure.
async fn flush_partitions(
    store: &Arc<dyn Store>,
    database: Option<Database>,
) -> Result<(), Failure> {
    let mut waiting = 0..store.partitioning().partitions();
    let mut running = JoinSet::new();
    let mut flushed = Ok(());
    loop {
        for partition in waiting
            .by_ref()
            .take(FLUSHING_PARTITIONS_MAX - running.len())
        {
            running.spawn(flush_partition(Arc::clone(store), database, partition));
        }
        let Some(ended) = running.join_next().await else {
            return flushed;
        };
        flushed = flushed
            .and(ended.unwrap_or_else(|error| Err(Failure::Unknown(error.to_string().into()))));
    }
}

async fn flush_partition(
    store: Arc<dyn Store>,
    database: Option<Database>,
    partition: u32,
) -> Result<(), Failure> {
    let mut walk = Walk::new(store, database.unwrap_or_default().prefix());
    walk.partition = partition;
    while walk.partition == partition {
        let mut batch = Batch::new();
        let delete = |key: &[u8]| {
            if is_in(database, key) {
                batch.delete(key).expect("the store has this key");
            }
        };
        walk.visit_page(PAGE_KEYS, delete).await?;
        let answers = Arc::clone(&walk.store).execute(batch).await;
        if let Some(failed) = answers
            .iter()
            .position(|it| !matches!(it, Outcome::Deleted { .. }))
        {
            return Err(Failure::at(&answers, failed));
        }
    }
    Ok(())
}

/// One `KEYS` or `SCAN`.
pub(super) struct Search {
    walk: Walk,
    database: Database,
    pattern: Vec<u8>,
    compared: usize,
    found: Vec<Vec<u8>>,
    found_bytes: usize,
}

impl Search {
    pub(super) fn new(
        store: Arc<dyn Store>,
        database: Database,
        pattern: &[u8],
    ) -> Result<Self, Error> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(format!(
                "ERR the pattern has {} bytes; allowed are up to {PATTERN_BYTES_MAX}",
                pattern.len()
            )
            .into());
        }
        let walk = Walk::new(store, &[database.prefix(), glob::prefix(pattern)].concat());
        Ok(Self {
            walk,
            database,
            pattern: pattern.to_vec(),
            compared: 0,
            found: Vec::new(),
            found_bytes: 0,
        })
    }

    fn is_full(&self) -> bool {
        self.compared > COMPARED_KEYS_MAX || self.found_bytes > FOUND_BYTES_MAX
    }

    async fn page(&mut self, keys: usize) -> Result<(), Failure> {
        for key in self.walk.page(keys).await? {
            if let Some(key) = self
                .database
                .shown(&key)
                .filter(|key| glob::matches(&self.pattern, key))
            {
                self.found.push(key.to_vec());
                self.found_bytes += key.len();
            }
            self.compared += 1;
            self.walk.slice.check().await;
        }
        Ok(())
    }

    fn reply(&self, cursor: Option<u64>) -> Vec<u8> {
        Replies::collect(false, |replies| {
            if let Some(cursor) = cursor {
                replies.array(2);
                replies.text(cursor.to_string().as_bytes());
            }
            replies.array(self.found.len());
            self.found.iter().for_each(|key| replies.text(key));
            Ok(())
        })
    }

    pub(super) async fn keys(mut self) -> Result<Vec<u8>, Error> {
        while self.walk.has_more() {
            self.page(PAGE_KEYS).await?;
            if self.is_full() {
                return Err(format!("ERR KEYS compares up to {COMPARED_KEYS_MAX} keys, and returns up to {FOUND_BYTES_MAX} bytes: use SCAN").into());
            }
        }
        Ok(self.reply(None))
    }

    pub(super) async fn scan(
        mut self,
        cursors: &Cursors,
        cursor: u64,
        count: usize,
    ) -> Result<Vec<u8>, Error> {
        const PARTITIONS: u64 = PARTITIONS_MAX as u64;
        let name = |cursor: u64, walk: &Walk| [&cursor.to_le_bytes()[..], &walk.prefix].concat();
        let (first, known) = (
            (cursor % PARTITIONS) as u32,
            cursors.get(&name(cursor, &self.walk)),
        );
        // Completing the partition lets a scan end even if each call reaches another server.
        let completes = known.is_none() && cursor >= PARTITIONS;
        (self.walk.partition, self.walk.cursor) = (first, known.unwrap_or_default());
        let mut pages = 0;
        while self.walk.has_more() && !self.is_full() {
            match completes && self.walk.partition == first {
                true => self.page(PAGE_KEYS).await?,
                false if self.compared < count && pages < SCAN_PAGES => {
                    self.page(count - self.compared).await?
                }
                false => break,
            }
            pages += 1;
        }
        let mut next = if self.walk.has_more() {
            self.walk.partition.into()
        } else {
            0
        };
        if !self.walk.cursor.is_empty() {
            next += (RandomState::new().hash_one(cursor) >> 24).max(1) * PARTITIONS;
            cursors.insert(
                name(next, &self.walk),
                self.walk.cursor.clone(),
                self.walk.cursor.len(),
            );
        }
        Ok(self.reply(Some(next)))
    }
}

/// The cursor, the pattern and the count of a `SCAN`.
pub(super) fn scan_arguments<'a>(arguments: &[&'a [u8]]) -> Result<(u64, &'a [u8], usize), Error> {
    let cursor = String::from_utf8_lossy(arguments[0])
        .parse()
        .map_err(|_| "ERR invalid cursor")?;
    let (mut pattern, mut count, mut wants_strings) = (&b"*"[..], 10, true);
    for option in arguments[1..].chunks(2) {
        match (option[0].to_ascii_lowercase().as_slice(), option.get(1)) {
            (b"match", Some(given)) => pattern = given,
            (b"count", Some(given)) => {
                count = usize::try_from(integer(given)?)
                    .ok()
                    .filter(|it| *it > 0)
                    .ok_or(SYNTAX)?
            }
            (b"type", Some(given)) => wants_strings = given.eq_ignore_ascii_case(b"string"),
            _ => return Err(SYNTAX.into()),
        }
    }
    // No key is empty.
    Ok((cursor, if wants_strings { pattern } else { b"" }, count))
}
