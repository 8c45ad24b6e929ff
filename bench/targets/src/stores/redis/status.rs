//! What a store tells of itself, by `INFO`, `CONFIG GET` and `TIME`.

use std::collections::BTreeMap;

use batchkv_protocol::Counters;

use super::optional::{CONFIG_GET, INFO_ALL, TIME, ask_optional};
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

/// The number of replicas that are connected to a primary; `None` if the store does not tell it.
pub(super) async fn replicas(store: &mut StoreStream) -> Result<Option<u64>, Fault> {
    let info = ask_optional(store, INFO_ALL, &[]).await?;
    let mut lines = info.text().lines();
    Ok(lines.find_map(|line| line.strip_prefix("connected_slaves:")?.parse().ok()))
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
    let cpu_secs = ["used_cpu_user_main_thread", "used_cpu_sys_main_thread"]
        .map(|name| told(name).and_then(|secs| secs.parse::<f64>().ok()));
    let time = ask_optional(store, TIME, &[]).await?;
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
        removed: told("evicted_keys").map(|_| Removed {
            evicted: count("evicted_keys"),
            expired: count("expired_keys"),
        }),
    })
}
