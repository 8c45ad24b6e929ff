//! Commands of which the relay sends few: their replies as values, and what `INFO` tells.

use std::collections::BTreeMap;

use batchkv_protocol::Counters;
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use super::errors::fault;
use super::{put_head, put_word};
use crate::store::{Fault, Parsed, Removed, StoreStatus, StoreStream, line, number, value};

/// The settings that decide about speed and durability.
const SETTINGS: [&str; 6] = [
    "io-threads",
    "maxmemory",
    "maxmemory-policy",
    "save",
    "appendonly",
    "appendfsync",
];
/// Where the stores with Redis' protocol tell their version. The last one is what they are compatible with.
const VERSIONS: [(&str, &str); 6] = [
    ("batchkv_version", "batchkv"),
    ("valkey_version", "Valkey"),
    ("dragonfly_version", "Dragonfly"),
    ("garnet_version", "Garnet"),
    ("kvrocks_version", "kvrocks"),
    ("redis_version", "Redis"),
];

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
    fn parse(received: &[u8]) -> Parsed<Self> {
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
    let mut command = Vec::new();
    put_head(words.len(), &mut command);
    words
        .iter()
        .for_each(|word| put_word(word.as_bytes(), &mut command));
    store.ask(&command, Value::parse).await
}

/// A setting's value; `None` if the store does not tell it.
pub(super) async fn setting(store: &mut StoreStream, name: &str) -> Result<Option<String>, Fault> {
    let told = ask(store, &["CONFIG", "GET", name]).await?;
    Ok(told.items().get(1).map(|value| value.text().to_owned()))
}

/// What the store tells of itself; some do not know each of the commands. It does not count the operations of `MSET`, so with these there are no counters.
pub(super) async fn status(store: &mut StoreStream, has_multi: bool) -> Result<StoreStatus, Fault> {
    let mut settings = Vec::new();
    let info = ask(store, &["INFO", "all"]).await?;
    let info: BTreeMap<&str, &str> = { info.text().lines() }
        .filter_map(|line| line.split_once(':'))
        .collect();
    let told = |name: &str| info.get(name).copied();
    let count = |name: &str| told(name).and_then(|count| count.parse().ok()).unwrap_or(0);
    let mut versions = VERSIONS
        .iter()
        .filter_map(|(name, store)| Some((store, told(name)?)));
    if let Some((name, version)) = versions.next() {
        settings.push(("store".into(), format!("{name} {version}")));
    }
    for name in SETTINGS {
        // Some services do not tell their settings.
        let value = setting(store, name).await?;
        let value = value.map(|value| {
            if value.is_empty() {
                "off".into()
            } else {
                value
            }
        });
        settings.extend(value.map(|value| (name.into(), value)));
    }
    let calls = |command: &str| {
        let told = told(&format!("cmdstat_{command}")).unwrap_or_default();
        let calls = told.split(',').find_map(|part| part.strip_prefix("calls="));
        calls.and_then(|calls| calls.parse().ok()).unwrap_or(0)
    };
    let counters = Counters {
        gets: calls("get"),
        hits: count("keyspace_hits"),
        puts: calls("set") + calls("incr"),
        deletes: calls("del"),
        ..Counters::default()
    };
    let cpu_secs = ["used_cpu_user_main_thread", "used_cpu_sys_main_thread"]
        .map(|name| told(name).and_then(|secs| secs.parse::<f64>().ok()));
    let time = ask(store, &["TIME"]).await?;
    let time = match time.items() {
        [secs, micros] => secs.number() * 1_000_000 + micros.number(),
        _ => 0,
    };
    Ok(StoreStatus {
        unix_nanos: time * 1000,
        threads_cpu_micros: match cpu_secs {
            [Some(user), Some(system)] => vec![((user + system) * 1e6) as u64],
            _ => Vec::new(),
        },
        counters: if has_multi {
            Counters::default()
        } else {
            counters
        },
        settings,
        removed: Removed {
            evicted: count("evicted_keys"),
            expired: count("expired_keys"),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
