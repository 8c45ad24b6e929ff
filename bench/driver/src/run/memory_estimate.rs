//! Checks before the load whether the servers' memory can hold the records at all.

use std::collections::BTreeMap;

use batchkv_protocol::FullStatus;

use crate::command::config::Config;
use crate::terminal::grouped;

const MIB: f64 = (1_u64 << 20) as f64;
const GIB: f64 = (1_u64 << 30) as f64;

/// The reason why a load cannot succeed; `None` when it may. The estimate covers only keys and values. An engine's overhead and
/// an uneven distribution over the servers show when a server refuses the first put.
pub(super) fn hopeless(config: &Config, servers: Option<&[&FullStatus]>) -> Option<String> {
    let records = config.spec.records();
    let needed_bytes = records as f64 * config.spec.record_bytes();
    let room_bytes = room(servers.filter(|_| config.load)?)?;
    too_much(records, needed_bytes, room_bytes)
}

/// The number of bytes that all servers together can hold; `None` if a server does not report its memory. Servers on one
/// machine share its memory.
fn room(servers: &[&FullStatus]) -> Option<u64> {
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

fn too_much(records: u64, needed_bytes: f64, room_bytes: u64) -> Option<String> {
    let room = room_bytes as f64;
    (needed_bytes > room).then(|| {
        format!(
            "the keys and values of {} records are {}, but all servers together can hold {} at most, by the \
             memory of their machines and their --max-memory; load fewer records (--records) or shorter values \
             (--value-bytes)",
            grouped(records),
            size_text(needed_bytes),
            size_text(room)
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
        let room = |servers: &[FullStatus]| room(&servers.iter().collect::<Vec<_>>());
        let (free, limited) = (server(1, 100, None), server(1, 100, Some(30)));
        assert_eq!(room(&[free.clone(), free.clone()]), Some(100));
        assert_eq!(room(&[limited.clone(), limited.clone()]), Some(60));
        assert_eq!(
            room(&[limited.clone(), free.clone(), server(2, 50, None)]),
            Some(150)
        );
        assert_eq!(room(&[server(2, 50, Some(u64::MAX))]), Some(50));
        // A server that does not report its memory may have any amount.
        assert_eq!(room(&[free.clone(), server(0, 100, None)]), None);
        assert_eq!(room(&[free, server(2, 0, Some(9))]), None);
    }

    #[test]
    fn a_data_set_larger_than_memory_is_refused() {
        assert_eq!(too_much(1_000_000, 135e6, 1 << 30), None);
        assert!(
            too_much(200_000, 27e6, 16 << 20)
                .unwrap()
                .contains("hold 16.00 MiB")
        );
        let text = too_much(1_000_000_000, 137e9, 16 << 30).unwrap();
        for words in [
            "1,000,000,000 records are 127.59 GiB",
            "hold 16.00 GiB",
            "--records",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
