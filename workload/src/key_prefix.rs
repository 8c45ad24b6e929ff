//! The text at the start of all keys of a workload, which keeps them apart from a store's other keys.

use std::str::FromStr;

use thiserror::Error;

/// The longest prefix, in bytes. With it the length of every key still takes one byte on the wire.
pub const KEY_PREFIX_BYTES_MAX: usize = 100;

/// Text of 1 to [`KEY_PREFIX_BYTES_MAX`] bytes without control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPrefix(String);

/// The reason why a text is no [`KeyPrefix`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum KeyPrefixError {
    /// The text is too long, or empty. An empty one is usually a script's unset variable, and would protect no key.
    #[error("a key prefix of {0} bytes: allowed are 1 to {KEY_PREFIX_BYTES_MAX}, like bench:")]
    Length(usize),
    /// The text has a character that summaries and line-based protocols cannot carry.
    #[error(
        "a key prefix with the control character {0:?}: allowed is printable text, like bench:"
    )]
    Control(char),
}

impl KeyPrefix {
    /// The prefix as typed.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for KeyPrefix {
    type Err = KeyPrefixError;

    fn from_str(text: &str) -> Result<Self, KeyPrefixError> {
        if !(1..=KEY_PREFIX_BYTES_MAX).contains(&text.len()) {
            return Err(KeyPrefixError::Length(text.len()));
        }
        match text.chars().find(|it| it.is_control()) {
            Some(control) => Err(KeyPrefixError::Control(control)),
            None => Ok(Self(text.into())),
        }
    }
}
