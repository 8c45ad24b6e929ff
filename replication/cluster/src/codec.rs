//! Encoding of values: one byte for the format, then the value in the encoding of bincode 2's `standard()`.
//!
//! Integers below 251 take one byte; larger ones are a marker and 2, 4 or 8 bytes, little-endian. Lists are their
//! length and their items. Enums are their tag and their fields. Bytes after the value are refused.

use wincode::config::Configuration;
use wincode::int_encoding::{LittleEndian, VarInt};
use wincode::len::BincodeLen;
use wincode::{SchemaRead, SchemaWrite};

/// Why bytes could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The input is empty, or a newer program wrote it.
    #[error("{what}: format {found:?} is not known, only {known}")]
    Format {
        /// The kind of data.
        what: &'static str,
        /// The first byte, if there is one.
        found: Option<u8>,
        /// The supported format.
        known: u8,
    },
    /// The bytes are truncated, corrupt, or followed by others.
    #[error("{what}: does not decode: {reason}")]
    Content {
        /// The kind of data.
        what: &'static str,
        /// The error.
        reason: String,
    },
    /// A length or count is out of range.
    #[error("{what} is {value}: allowed are {min} to {max}")]
    OutOfRange {
        /// The name of the length or count.
        what: &'static str,
        /// Its value.
        value: u64,
        /// Minimum.
        min: u64,
        /// Maximum.
        max: u64,
    },
}

/// Maximum memory that a forged count can make the decoder reserve at once, in bytes.
pub(crate) const RESERVE_BYTES_MAX: usize = 4 << 20;

/// bincode's `standard()`.
pub(crate) type Standard = Configuration<true, RESERVE_BYTES_MAX, BincodeLen, LittleEndian, VarInt>;

pub(crate) const STANDARD: Standard = Configuration::default()
    .with_varint_encoding()
    .with_preallocation_size_limit::<RESERVE_BYTES_MAX>();

/// Encodes the format byte and the value.
pub(crate) fn encode<T>(format: u8, value: &T) -> Vec<u8>
where
    T: SchemaWrite<Standard, Src = T>,
{
    let value_bytes = wincode::config::serialized_size(value, STANDARD).unwrap_or(0);
    let mut bytes = Vec::with_capacity(1 + value_bytes as usize);
    bytes.push(format);
    wincode::config::serialize_into(&mut bytes, value, STANDARD)
        .expect("plain values have no encoding that fails");
    bytes
}

/// Decodes the value after the format byte; it may borrow from `bytes`.
pub(crate) fn decode<'a, T>(what: &'static str, known: u8, bytes: &'a [u8]) -> Result<T, Malformed>
where
    T: SchemaRead<'a, Standard, Dst = T>,
{
    let Some(body) = bytes.strip_prefix(&[known]) else {
        let found = bytes.first().copied();
        return Err(Malformed::Format { what, found, known });
    };
    wincode::config::deserialize_exact(body, STANDARD).map_err(|error| Malformed::Content {
        what,
        reason: error.to_string(),
    })
}

pub(crate) fn within(
    what: &'static str,
    value: usize,
    min: usize,
    max: usize,
) -> Result<(), Malformed> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(Malformed::OutOfRange {
        what,
        value: value as u64,
        min: min as u64,
        max: max as u64,
    })
}
