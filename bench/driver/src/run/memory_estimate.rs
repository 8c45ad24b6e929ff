//! Checks before the load whether the servers' memory can hold the records at all.

use std::collections::BTreeMap;

use batchkv_protocol::FullStatus;

use crate::command::config::Config;
use crate::terminal::grouped;

const MIB: f64 = (1_u64 << 20) as f64;
const GIB: f64 = (1_u64 << 30) as f64;

/// The stores that keep all records in memory, by the start of the name that they tell.
const IN_MEMORY: [&str; 2] = ["Redis ", "Valkey "];

/// The reason why a load cannot succeed; `None` when it may. The estimate covers only keys and values. An engine's overhead and
/// an uneven distribution over the servers show when a server refuses the first put.
pub(super) fn hopeless(config: &Config, servers: Option<&[&FullStatus]>) -> Option<String> {
    let records = config.spec.records();
    let needed_bytes = records as f64 * config.spec.record_bytes();
    let available_bytes = available_memory(servers.filter(|_| config.load)?)?;
    too_much(
        records,
        needed_bytes,
        available_bytes,
        " and their --max-memory",
    )
}

/// As [`hopeless`], for another store that the launcher has started. Shards on one machine share its memory.
pub(super) fn beyond_store_memory(config: &Config) -> Option<String> {
    let machines = config.started_store.as_ref()?;
    if machines.is_empty() || !config.load {
        return None;
    }
    let records = config.spec.records();
    let needed_bytes = records as f64 * config.spec.record_bytes();
    too_much(records, needed_bytes, machines.values().sum(), "")
}

/// Whether a store with these settings certainly keeps its records in memory. Stores with a disk imitate Redis' name, but not
/// its settings. memcached evicts instead of growing, which also fails the run.
pub(super) fn is_in_memory(settings: &BTreeMap<String, String>) -> bool {
    let name = settings.get("store").map_or("", String::as_str);
    let is_redis =
        IN_MEMORY.iter().any(|it| name.starts_with(it)) && settings.contains_key("io-threads");
    is_redis || settings.contains_key("maxbytes")
}

/// The number of bytes that all servers together can hold; `None` if a server does not report its memory. Servers on one
/// machine share its memory.
fn available_memory(servers: &[&FullStatus]) -> Option<u64> {
    let mut machines: BTreeMap<u64, u64> = BTreeMap::new();
    for server in servers {
        let (machine, memory_bytes) = (server.status.machine, server.memory_bytes);
        if machine == 0 || memory_bytes == 0 {
            return None;
        }
        let allowed = server.max_memory_bytes.unwrap_or(memory_bytes);
        let held = machines.entry(machine).or_default();
        *held = held.saturating_add(allowed).min(memory_bytes);
    }
    let add = |sum: u64, held: &u64| sum.saturating_add(*held);
    Some(machines.values().fold(0, add))
}

fn too_much(
    records: u64,
    needed_bytes: f64,
    available_bytes: u64,
    other_limit: &str,
) -> Option<String> {
    let available = available_bytes as f64;
    (needed_bytes > available).then(|| {
        format!(
            "the keys and values of {} records are {}, but all servers together can hold {} at most, by the \
             memory of their machines{other_limit}; load fewer records (--records) or shorter values \
             (--value-bytes)",
            grouped(records),
            size_text(needed_bytes),
            size_text(available)
        )
    })
}

fn size_text(bytes: f64) -> String {
    if bytes < GIB {
        return format!("{:.2} MiB", bytes / MIB);
    }
    format!("{:.2} GiB", bytes / GIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(machine: u64, memory_bytes: u64, max_memory_bytes: Option<u64>) -> FullStatus {
        let mut told = FullStatus::default();
        (
            told.status.machine,
            told.memory_bytes,
            told.max_memory_bytes,
        ) = (machine, memory_bytes, max_memory_bytes);
        told
    }

    #[test]
    fn servers_of_a_machine_share_its_memory() {
        let available =
            |servers: &[FullStatus]| available_memory(&servers.iter().collect::<Vec<_>>());
        let (free, limited) = (server(1, 100, None), server(1, 100, Some(30)));
        assert_eq!(available(&[free.clone(), free.clone()]), Some(100));
        assert_eq!(available(&[limited.clone(), limited.clone()]), Some(60));
        assert_eq!(
            available(&[limited.clone(), free.clone(), server(2, 50, None)]),
            Some(150)
        );
        assert_eq!(available(&[server(2, 50, Some(u64::MAX))]), Some(50));
        // A server that does not report its memory may have any amount.
        assert_eq!(available(&[free.clone(), server(0, 100, None)]), None);
        assert_eq!(available(&[free, server(2, 0, Some(9))]), None);
    }

    #[test]
    fn a_data_set_larger_than_memory_is_refused() {
        assert_eq!(too_much(1_000_000, 135e6, 1 << 30, ""), None);
        assert!(
            too_much(200_000, 27e6, 16 << 20, "")
                .unwrap()
                .contains("hold 16.00 MiB")
        );
        let text = too_much(1_000_000_000, 137e9, 16 << 30, "").unwrap();
        for words in [
            "1,000,000,000 records are 127.59 GiB",
            "hold 16.00 GiB",
            "--records",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
