//! What a store tells of itself, by `INFO`, `CONFIG GET`, `TIME`, `SCAN` and `GETRANGE`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use batchkv_protocol::Counters;
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use super::optional::{CONFIG_GET, INFO_ALL, TIME, ask_optional};
use super::value::{Value, ask, ask_bytes};
use crate::contents::{CacheUsage, Contents, FIRST_KEYS, SampledRecord, keys_if_listed};
use crate::store::{Fault, Removed, StoreStatus, StoreStream};

/// Names and values.
pub(super) type Settings = Vec<(String, String)>;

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

/// A field of `INFO` that only KeyDB has. It tells its own version as that of Redis.
const KEYDB_FIELD: &str = "mvcc_depth";
/// These stores execute commands on several threads. Their "main thread" in `INFO` is the one that answers.
const WITHOUT_MAIN_THREAD: [&str; 2] = ["Dragonfly", "KeyDB"];
const MICROS_PER_SEC: u64 = 1_000_000;
/// An empty store may answer `SCAN` with a page for each of its partitions.
const PAGES_MAX: usize = 256;
const SAMPLE_RECORDS_MAX: usize = 100;
/// Each record of a sample takes a round trip. A distant store gets a smaller sample, so that [`contents`] does not time out.
const SAMPLE_TIME_MAX: Duration = Duration::from_millis(500);

/// The number of replicas that are connected to a primary; `None` if the store does not tell it.
pub(super) async fn replicas(store: &mut StoreStream) -> Result<Option<u64>, Fault> {
    let info = ask_optional(store, INFO_ALL, &[]).await?;
    let mut lines = info.text().lines();
    Ok(lines.find_map(|line| line.strip_prefix("connected_slaves:")?.parse().ok()))
}

/// A store without `INFO` gets no `SCAN`: it is a proxy or unfinished, and may not survive the command.
pub(super) async fn contents(store: &mut StoreStream, database: u32) -> Result<Contents, Fault> {
    let reply = ask_optional(store, INFO_ALL, &[]).await?;
    let info = fields(&reply);
    if product(&info).is_none() {
        return Ok(Contents {
            denies_statistics: matches!(&reply, Value::Error(error) if error.starts_with("NOPERM")),
            ..Contents::default()
        });
    }
    let cache = cache_usage(&info, database);
    let first_keys = keys_if_listed(first_keys(store)).await;
    let sample = match (cache, &first_keys) {
        (Some(cache), Some(keys)) if cache.counts_buffers => sample(store, keys).await,
        _ => Vec::new(),
    };
    Ok(Contents {
        first_keys,
        cache,
        sample,
        denies_statistics: false,
    })
}

fn cache_usage(info: &BTreeMap<&str, &str>, database: u32) -> Option<CacheUsage> {
    let number = |name: &str| info.get(name)?.parse::<u64>().ok();
    let max_bytes = number("maxmemory").filter(|bytes| *bytes > 0)?;
    if *info.get("maxmemory_policy")? == "noeviction" {
        return None;
    }
    // A database's line is `db0:keys=7,expires=0`.
    let keys = |line: &&str| {
        line.strip_prefix("keys=")?
            .split(',')
            .next()?
            .parse::<u64>()
            .ok()
    };
    let records = info.values().filter_map(keys).sum();
    let own_records = info.get(format!("db{database}").as_str()).and_then(keys);
    Some(CacheUsage {
        expired: number("expired_keys").unwrap_or(0),
        has_other_databases: records > own_records.unwrap_or(0),
        counts_buffers: !info.contains_key("batchkv_version"),
        ..CacheUsage::new(records, number("used_memory")?, max_bytes)
    })
}

/// Only `SCAN` proves that a store is empty, because some stores answer `DBSIZE` and `INFO` with an old count.
async fn first_keys(store: &mut StoreStream) -> Result<Option<Vec<String>>, Fault> {
    let count = FIRST_KEYS.to_string();
    let mut cursor = "0".to_owned();
    let mut found = Vec::new();
    for _ in 0..PAGES_MAX {
        let page = ask(store, &["SCAN", &cursor, "COUNT", &count]).await?;
        let [Value::Text(next), Value::List(keys)] = page.items() else {
            break;
        };
        cursor.clone_from(next);
        found.extend(keys.iter().map(|key| key.text().to_owned()));
        if cursor == "0" || found.len() >= FIRST_KEYS {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Reads one value at a time, so that the replies take little of the store's memory.
async fn sample(store: &mut StoreStream, keys: &[String]) -> Vec<SampledRecord> {
    let last_byte = (VALUE_BYTES_MAX - 1).to_string();
    let mut records = Vec::new();
    let began = Instant::now();
    for key in keys.iter().take(SAMPLE_RECORDS_MAX) {
        if began.elapsed() > SAMPLE_TIME_MAX {
            break;
        }
        let value = ask_bytes(store, &["GETRANGE", key, "0", &last_byte]).await;
        // A failed read must not hide that the store evicts, so it only makes this record unreadable.
        let value = value.unwrap_or_default();
        // A record that has vanished since the listing reads as empty, and is left out.
        // A key that is not UTF-8 also reads as empty, because we send its lossy form. That record still exists.
        let is_gone =
            value.as_ref().is_some_and(Vec::is_empty) && !key.contains(char::REPLACEMENT_CHARACTER);
        if !is_gone {
            records.push(SampledRecord {
                key: key.clone(),
                value: value.unwrap_or_default(),
            });
        }
    }
    records
}

/// The names and values in a reply to `INFO`.
fn fields(info: &Value) -> BTreeMap<&str, &str> {
    info.text()
        .lines()
        .filter_map(|line| line.split_once(':'))
        .collect()
}

/// A setting's value; `None` if the store does not tell it.
pub(super) async fn setting(store: &mut StoreStream, name: &str) -> Result<Option<String>, Fault> {
    let told = ask_optional(store, CONFIG_GET, &[name]).await?;
    Ok(told.items().get(1).map(|value| value.text().to_owned()))
}

/// Those of the [`SETTINGS`] that the store tells. Some services tell none.
async fn configuration(store: &mut StoreStream) -> Result<Settings, Fault> {
    let mut settings = Vec::new();
    for name in SETTINGS {
        match setting(store, name).await? {
            Some(value) if value.is_empty() => settings.push((name.into(), "off".into())),
            Some(value) => settings.push((name.into(), value)),
            None => {}
        }
    }
    Ok(settings)
}

/// What the store tells of itself. It counts an `MGET` or `MSET` once, so with these there are no counters.
/// `cached_settings` keeps the settings of the first call, because later calls disturb a measured store.
pub(super) async fn status(
    store: &mut StoreStream,
    has_multi: bool,
    cached_settings: &mut Option<Settings>,
) -> Result<StoreStatus, Fault> {
    let mut settings = Vec::new();
    let info = ask_optional(store, INFO_ALL, &[]).await?;
    let info = fields(&info);
    let told = |name: &str| info.get(name).copied();
    let count = |name: &str| told(name).and_then(|count| count.parse().ok()).unwrap_or(0);
    if let Some((name, version)) = product(&info) {
        settings.push(("store".into(), format!("{name} {version}")));
    }
    if cached_settings.is_none() {
        *cached_settings = Some(configuration(store).await?);
    }
    settings.extend(cached_settings.iter().flatten().cloned());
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
    let time = ask_optional(store, TIME, &[]).await?;
    Ok(StoreStatus {
        unix_nanos: unix_micros(&time).saturating_mul(1000),
        threads_cpu_micros: main_thread_micros(&info).into_iter().collect(),
        counters: if has_multi {
            Counters::default()
        } else {
            counters
        },
        settings,
        removed: told("evicted_keys").map(|_| Removed {
            evicted: count("evicted_keys"),
            expired: count("expired_keys"),
        }),
    })
}

/// The store's name and version.
fn product<'a>(info: &BTreeMap<&str, &'a str>) -> Option<(&'static str, &'a str)> {
    let told = |(field, name): &(&str, &'static str)| Some((*name, *info.get(field)?));
    let (name, version) = VERSIONS.iter().find_map(told)?;
    if info.contains_key(KEYDB_FIELD) {
        return Some(("KeyDB", version));
    }
    Some((name, version))
}

/// The CPU time of the thread that executes all commands, if the store has one.
fn main_thread_micros(info: &BTreeMap<&str, &str>) -> Option<u64> {
    if product(info).is_some_and(|(name, _)| WITHOUT_MAIN_THREAD.contains(&name)) {
        return None;
    }
    let secs = |field| info.get(field)?.parse::<f64>().ok();
    let cpu_secs = secs("used_cpu_user_main_thread")? + secs("used_cpu_sys_main_thread")?;
    Some((cpu_secs * 1e6) as u64)
}

/// The time in a reply to `TIME`; 0 if it has none.
fn unix_micros(reply: &Value) -> u64 {
    let [secs, micros] = reply.items() else {
        return 0;
    };
    // Envoy has all microseconds since 1970 in the second item.
    let micros = micros.number() % MICROS_PER_SEC;
    secs.number()
        .saturating_mul(MICROS_PER_SEC)
        .saturating_add(micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_with_one_executing_thread_tells_its_load() {
        for (field, name, micros) in [
            ("os", "Redis", Some(3_000_000)),
            ("mvcc_depth", "KeyDB", None),
            ("dragonfly_version", "Dragonfly", None),
        ] {
            let info = BTreeMap::from([
                ("redis_version", "6.3.4"),
                ("used_cpu_user_main_thread", "1.0"),
                ("used_cpu_sys_main_thread", "2.0"),
                (field, "6.3.4"),
            ]);
            assert_eq!(product(&info), Some((name, "6.3.4")));
            assert_eq!(main_thread_micros(&info), micros, "{name}");
        }
    }

    #[test]
    fn the_time_of_envoy_equals_that_of_redis() {
        for micros in [250_000, 1_800_000_000_250_000] {
            let reply = Value::List(vec![Value::Number(1_800_000_000), Value::Number(micros)]);
            assert_eq!(unix_micros(&reply), 1_800_000_000_250_000);
        }
    }
}
