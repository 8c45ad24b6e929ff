//! Lists the keys of a partition, page by page.
//!
//! ```text
//! listing := keys: u32 | prefix length: u16 | prefix | cursor: rest          an empty cursor is the partition's start
//! page    := last: 0 or 1 | cursor length: u32 | cursor | { key length: u16 | key }
//! cursor  := partition: u16 | bytes that only servers read
//! ```
//!
//! Integers are little-endian. The pages have each key that exists throughout the listing, and no key that is absent throughout.
//! A page may be empty. After a restart or a change of leader the partition may begin again, so keys may repeat.
//!
//! The cursor of the last page gives another last page without keys. A server refuses cursors of other stores and prefixes.

use crate::frame::{Malformed, within};
use crate::limits::LIST_KEYS_MAX;
use crate::wire::Reader;

/// A request for a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listing<'a> {
    /// Most keys in the page, from 1 to [`LIST_KEYS_MAX`].
    pub keys_max: u32,
    /// All listed keys begin with it. It is no longer than the longest key.
    pub prefix: &'a [u8],
    /// The cursor of the previous page; empty for the first page.
    pub cursor: &'a [u8],
}

impl<'a> Listing<'a> {
    /// Appends the request's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.keys_max.to_le_bytes());
        write_key(self.prefix, out);
        out.extend_from_slice(self.cursor);
    }

    /// Reads an [encoded](Self::encode) request.
    ///
    /// # Errors
    /// When the bytes are truncated, or ask for no keys or too many.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader { bytes, at: 0 };
        let keys_max = u32::from_le_bytes(reader.array("keys of a page")?);
        within(
            "keys of a page",
            keys_max as usize,
            1,
            LIST_KEYS_MAX as usize,
        )?;
        Ok(Self {
            keys_max,
            prefix: read_key(&mut reader)?,
            cursor: &bytes[reader.at..],
        })
    }
}

/// The partition that a cursor names; `None` if it is too short.
#[must_use]
pub fn cursor_partition(cursor: &[u8]) -> Option<u32> {
    Some(u16::from_le_bytes(*cursor.first_chunk()?).into())
}

/// The answer to a [`Listing`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedKeys<'a> {
    /// Whether the partition has no more keys.
    pub is_last: bool,
    /// The position after this page.
    pub cursor: &'a [u8],
    /// The keys, in no particular order.
    pub keys: Vec<&'a [u8]>,
}

impl<'a> ListedKeys<'a> {
    /// Appends the page's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.is_last.into());
        out.extend_from_slice(&(self.cursor.len() as u32).to_le_bytes());
        out.extend_from_slice(self.cursor);
        self.keys.iter().for_each(|key| write_key(key, out));
    }

    /// Reads an [encoded](Self::encode) page.
    ///
    /// # Errors
    /// When the bytes are truncated.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader { bytes, at: 0 };
        let is_last = reader.flag("last mark")?;
        let cursor_bytes = u32::from_le_bytes(reader.array("cursor length")?);
        let cursor = reader.slice(cursor_bytes as usize, "cursor")?;
        let mut keys = Vec::new();
        while reader.left() > 0 {
            keys.push(read_key(&mut reader)?);
        }
        Ok(Self {
            is_last,
            cursor,
            keys,
        })
    }
}

fn write_key(key: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(key.len() as u16).to_le_bytes());
    out.extend_from_slice(key);
}

fn read_key<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    let key_bytes = u16::from_le_bytes(reader.array("key length")?);
    reader.slice(key_bytes.into(), "key")
}
