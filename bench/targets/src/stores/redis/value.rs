//! Commands of which the relay sends few, and their replies as values.

use batchkv_protocol::Key;
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use super::errors::fault;
use crate::store::{Fault, Parsed, StoreStream};
use crate::text::{line, number, put_number, value};

/// No reply that the relay asks for has more lists in lists.
const LEVELS_MAX: usize = 8;

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    Text(String),
    Error(String),
    Number(u64),
    Nothing,
    List(Vec<Value>),
}

impl Value {
    /// The value of `received`'s first reply, and its length; `None` if it is incomplete.
    pub(super) fn parse(received: &[u8]) -> Parsed<Self> {
        Self::nested(received, LEVELS_MAX)
    }

    /// As [`parse`](Self::parse), for a value that may have this many levels of lists.
    fn nested(received: &[u8], levels: usize) -> Parsed<Self> {
        let Some((head, at)) = line(received)? else {
            return Ok(None);
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let foreign = || Fault::foreign("Redis", received);
        let value = match head.split_first() {
            Some((b'+', rest)) => Self::Text(text(rest)),
            Some((b'-', rest)) => Self::Error(text(rest)),
            Some((b':', rest)) => Self::Number(number(rest).ok_or_else(foreign)?),
            Some((b'$' | b'*', b"-1")) => Self::Nothing,
            Some((b'$', length)) => {
                let length = number(length).filter(|length| *length <= VALUE_BYTES_MAX as u64);
                let found = value(received, at, length.ok_or_else(foreign)? as usize)?;
                return Ok(found.map(|(used, bytes)| (used, Self::Text(text(bytes)))));
            }
            Some((b'*', count)) if levels > 0 => {
                let (mut items, mut end) = (Vec::new(), at);
                for _ in 0..number(count).ok_or_else(foreign)? {
                    let Some((used, item)) = Self::nested(&received[end..], levels - 1)? else {
                        return Ok(None);
                    };
                    items.push(item);
                    end += used;
                }
                return Ok(Some((end, Self::List(items))));
            }
            _ => return Err(foreign()),
        };
        Ok(Some((at, value)))
    }

    /// Makes sure that the reply is no error.
    pub(super) fn accepted(self, what: &str) -> Result<Self, Fault> {
        match self {
            Self::Error(error) => Err(Fault::new(format!(
                "{what} failed: {}",
                fault(error.as_bytes())
            ))),
            value => Ok(value),
        }
    }

    pub(super) fn text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            _ => "",
        }
    }

    pub(super) fn number(&self) -> u64 {
        match self {
            Self::Number(number) => *number,
            Self::Text(text) => text.parse().unwrap_or(0),
            _ => 0,
        }
    }

    pub(super) fn items(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }
}

/// The reply to a command.
pub(super) async fn ask(store: &mut StoreStream, words: &[&str]) -> Result<Value, Fault> {
    store.ask(&encoded(words), Value::parse).await
}

/// The reply to a command that returns a value, which need not be text. `None` if the reply is an error or has another type.
pub(super) async fn ask_bytes(
    store: &mut StoreStream,
    words: &[&str],
) -> Result<Option<Vec<u8>>, Fault> {
    let parse = |received: &[u8]| {
        let Some((used, reply)) = Value::parse(received)? else {
            return Ok(None);
        };
        let bytes = match (reply, line(received)?) {
            (Value::Text(_), Some(([b'$', ..], at))) => Some(received[at..used - 2].to_vec()),
            _ => None,
        };
        Ok(Some((used, bytes)))
    };
    store.ask(&encoded(words), parse).await
}

pub(super) fn encoded(words: &[&str]) -> Vec<u8> {
    let mut command = Vec::new();
    put_head(words.len(), &mut command);
    words
        .iter()
        .for_each(|word| put_word(word.as_bytes(), &mut command));
    command
}

/// Begins a command of so many words.
pub(super) fn put_head(words: usize, commands: &mut Vec<u8>) {
    commands.push(b'*');
    put_number(words, commands);
    commands.extend_from_slice(b"\r\n");
}

#[inline(always)]
pub(super) fn put_word<'a>(word: impl Into<Key<'a>>, commands: &mut Vec<u8>) {
    let word = word.into();
    if let Some(short) = word.short_word() {
        return put_short_word(short, word.len(), commands);
    }
    commands.push(b'$');
    put_number(word.len(), commands);
    commands.extend_from_slice(b"\r\n");
    commands.extend_from_slice(&word);
    commands.extend_from_slice(b"\r\n");
}

/// Appends a word of up to 8 `bytes`, like a default key, by copies of fixed lengths.
#[inline(always)]
fn put_short_word(padded: u64, bytes: usize, commands: &mut Vec<u8>) {
    let start = commands.len();
    commands.extend_from_slice(b"$0\r\n\0\0\0\0\0\0\0\0\0\0");
    let argument = &mut commands[start..];
    argument[1] = b'0' + bytes as u8;
    argument[4..12].copy_from_slice(&padded.to_le_bytes());
    argument[4 + bytes..][..2].copy_from_slice(b"\r\n");
    commands.truncate(start + 4 + bytes + 2);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_all_lengths_have_their_framing() {
        for bytes in 0..=120 {
            let word: String = ('a'..='z').cycle().take(bytes).collect();
            let expected = format!("*2\r\n${bytes}\r\n{word}\r\n$1\r\nx\r\n");
            assert_eq!(encoded(&[&word, "x"]), expected.as_bytes());
        }
    }

    #[test]
    fn lists_in_lists_end_somewhere() {
        let nested = |levels| format!("{}:7\r\n", "*1\r\n".repeat(levels));
        assert!(matches!(
            Value::parse(nested(LEVELS_MAX).as_bytes()),
            Ok(Some(_))
        ));
        assert!(Value::parse(nested(100_000).as_bytes()).is_err());
    }
}
