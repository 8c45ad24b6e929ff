//! Answers [listings](batchkv_protocol::listing) from an engine, and checks their cursors.
//!
//! ```text
//! cursor := partition: u16 | order: u64 | the engine's cursor | check: u64          little-endian
//! ```
//!
//! The order of an engine in memory follows its secret hash. A cursor of another order begins its partition again.
//! The check detects mistakes. It is no secret, because any position is harmless.

use std::hash::{BuildHasher as _, RandomState};

use batchkv_protocol::listing::{ListedKeys, Listing};
use batchkv_protocol::record::Meta;
use batchkv_protocol::{Answer, AnswerSink, Counters, Position, Refusal, key_placement};

use crate::engine::{ExportCursor, Exportable, PackedKeys, answer_refused};

/// In place of an order: the partition has no more keys.
const ENDED: u64 = 0;
/// The order of the keys' bytes, which engines on disk have.
const SORTED: u64 = 1;

/// Lists the keys of one store.
#[derive(Debug, Clone, Copy)]
pub struct KeyLister {
    store: u128,
    order: u64,
}

impl KeyLister {
    /// `store` is the id of a data directory or a cluster; `None` for records that end with the process.
    #[must_use]
    pub fn new(store: Option<u128>) -> Self {
        let order = RandomState::new().hash_one("order").max(SORTED + 1);
        let store = store.unwrap_or(order.into());
        Self { store, order }
    }

    /// The encoded page of `partition`, whose records the engine has at `slot`. `is_alive` decides on each key.
    ///
    /// # Errors
    /// When the cursor is not one of this store, when the engine's files cannot be read, and the errors of `is_alive`.
    pub fn page(
        &self,
        engine: &dyn Exportable,
        (partition, slot): (u32, u32),
        listing: &[u8],
        mut is_alive: impl FnMut(&[u8], Meta) -> Result<bool, Refusal>,
    ) -> Result<Vec<u8>, Refusal> {
        let listing = Listing::decode(listing).map_err(|_| Refusal::InvalidCursor)?;
        let order = engine.on_disk().map_or(self.order, |_| SORTED);
        let read = |cursor| {
            PackedKeys::read(
                engine,
                slot,
                &cursor,
                listing.prefix,
                listing.keys_max as usize,
            )
        };
        let (keys, next) = match self
            .position(&listing, partition)
            .ok_or(Refusal::InvalidCursor)?
        {
            (ENDED, _) => (PackedKeys::default(), None),
            (found, place) if found == order => read(ExportCursor::at(place))?,
            _ => read(ExportCursor::default())?,
        };
        let position = next
            .as_ref()
            .map_or((ENDED, &[][..]), |next| (order, next.place()));
        let mut listed = ListedKeys {
            is_last: next.is_none(),
            cursor: &self.cursor(listing.prefix, partition, position),
            keys: Vec::new(),
        };
        for (key, meta) in keys.iter() {
            if is_alive(key, meta)? {
                listed.keys.push(key);
            }
        }
        let mut bytes = Vec::new();
        listed.encode(&mut bytes);
        Ok(bytes)
    }

    /// Answers with a [page](Self::page); returns `false` if it does not fit.
    pub fn answer(
        page: Result<Vec<u8>, Refusal>,
        position: Position,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> bool {
        match page {
            Ok(page) => {
                let fits = answers.answer(position, Answer::Keys(&page));
                counters.gets += u64::from(fits);
                fits
            }
            Err(reason) => answer_refused(position, reason, answers, counters),
        }
    }

    fn cursor(&self, prefix: &[u8], partition: u32, (order, place): (u64, &[u8])) -> Vec<u8> {
        let mut cursor = [
            &(partition as u16).to_le_bytes(),
            &order.to_le_bytes()[..],
            place,
        ]
        .concat();
        let check = key_placement(&[&self.store.to_le_bytes(), prefix, &cursor].concat());
        cursor.extend(check.to_le_bytes());
        cursor
    }

    /// The order and the engine's cursor; `None` if the listing's cursor is invalid.
    fn position<'a>(&self, listing: &Listing<'a>, partition: u32) -> Option<(u64, &'a [u8])> {
        if listing.cursor.is_empty() {
            return Some((SORTED, &[]));
        }
        let (order, rest) = listing
            .cursor
            .get(size_of::<u16>()..)?
            .split_first_chunk()?;
        let (place, _check) = rest.split_last_chunk::<{ size_of::<u64>() }>()?;
        let position = (u64::from_le_bytes(*order), place);
        (self.cursor(listing.prefix, partition, position) == listing.cursor).then_some(position)
    }
}
