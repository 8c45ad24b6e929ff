//! Whether more connections would make another store faster: the key `connection_advice` of `summary.json`.
//!
//! Many stores execute the commands of a connection in order. While one of them waits, for a disk or a lock, all later ones wait too.
//! The rate then depends on the number of connections, however many operations are in flight.

use std::collections::BTreeMap;

use super::bottleneck::{CPU_FULL, ResourceUse};
use crate::formats::flags::Flags;
use crate::formats::limits::{Bottleneck, ClientLimits, ConnectionAdvice, Resource};
use crate::formats::server_cpu;
use crate::text::{counted, grouped};

/// From this many operations in flight on a connection, most of them wait for earlier ones.
const QUEUED_MIN: f64 = 3.0;
const ADVISED_MIN: usize = 64;
const ADVISED_FACTOR: usize = 4;
/// Of one client. Simple servers fail at about 1,000 connections of all clients.
const ADVISED_MAX: usize = 256;
/// A store that uses less than this waits, even if other programs fill its machine.
const WAITING_CORES_MAX: f64 = 0.25;
/// The settings by which stores tell their threads. By default a client has a connection for each.
const THREAD_SETTINGS: [&str; 2] = ["io-threads", "num_threads"];

/// The parts of a summary that describe its load.
pub(super) struct RunLoad<'a> {
    pub(super) flags: &'a Flags,
    /// Of the first server.
    pub(super) settings: &'a BTreeMap<String, String>,
    pub(super) clients: usize,
    pub(super) servers: usize,
    /// Of all clients, on average.
    pub(super) in_flight: f64,
}

/// The load of one client on one server.
struct Load {
    connections: usize,
    in_flight: f64,
    tasks: usize,
    /// Otherwise the client raises its tasks to its connections. A task uses one connection to each server.
    has_given_tasks: bool,
    is_serial: bool,
}

impl Load {
    /// `None` if the summary lacks the flags.
    fn of(run: &RunLoad<'_>) -> Option<Self> {
        let store_threads = THREAD_SETTINGS
            .iter()
            .find_map(|name| run.settings.get(*name)?.parse().ok());
        let by_default = run.flags.threads()?.max(store_threads.unwrap_or(1));
        let pairs = run.clients * run.servers;
        Some(Self {
            connections: run.flags.connections().unwrap_or(by_default),
            in_flight: run.in_flight / pairs.max(1) as f64,
            tasks: run.flags.tasks()?,
            has_given_tasks: run.flags.has_given_tasks(),
            is_serial: run.flags.is_serial(),
        })
    }

    fn used_connections(&self) -> usize {
        self.connections.min(self.tasks)
    }

    /// The connections to try, which are more than the used ones.
    fn advised(&self) -> usize {
        let wanted = (ADVISED_FACTOR * self.used_connections()).clamp(ADVISED_MIN, ADVISED_MAX);
        let has_spare_tasks = self.has_given_tasks && self.tasks >= 2 * self.used_connections();
        if has_spare_tasks {
            return self.tasks.min(ADVISED_MAX);
        }
        wanted
    }
}

impl ConnectionAdvice {
    /// `None` for batchkv's own protocol, and for a run that reached its offered rate.
    pub(super) fn of(
        run: &RunLoad<'_>,
        used: &ResourceUse<'_>,
        limit: &Bottleneck,
    ) -> Option<Self> {
        if !run.flags.is_other_store() || used.has_offered_rate {
            return None;
        }
        let load = Load::of(run)?;
        let open = load.used_connections();
        let peer = if used.bridges.is_empty() {
            "each server"
        } else {
            "its bridge"
        };
        let state = format!(
            "{open} from each client to {peer}, for {} in flight",
            counted_operations(load.in_flight)
        );
        let store_cores = server_cpu::busiest(used.server_cpu).map(|it| it.cores());
        let all_connections = (open * run.clients) as f64;
        let has_core_each = store_cores.is_some_and(|cores| cores > CPU_FULL * all_connections);
        if let Some(reason) = obstacle(&load, used, limit, has_core_each) {
            return Some(Self {
                connections: None,
                text: format!("{state}; more are unlikely to help, because {reason}"),
            });
        }
        let reason = match store_cores {
            Some(_) if has_core_each => {
                "each keeps a core busy, so more may help if the store serves them in parallel"
            }
            _ if load.is_serial => "each has only one command at a time, so more may help",
            Some(_) => "the store's CPU is not full, so more may help",
            None => "more may help, unless the store's CPU is full",
        };
        let connections = load.advised();
        let mut text = format!("{state}; {reason}: try --connections {connections}");
        if load.has_given_tasks && load.tasks < connections {
            text += &format!(" --tasks {connections}");
        }
        Some(Self {
            connections: Some(connections),
            text,
        })
    }
}

fn counted_operations(mean: f64) -> String {
    match mean.round() as u64 {
        count @ ..=1 => counted(count as usize, "operation"),
        count => format!("{} operations", grouped(count)),
    }
}

/// The reason that more connections would not help. `has_core_each`: the store uses a core for each connection.
fn obstacle(
    load: &Load,
    used: &ResourceUse<'_>,
    limit: &Bottleneck,
    has_core_each: bool,
) -> Option<&'static str> {
    let store_cores = server_cpu::busiest(used.server_cpu).map(|it| it.cores());
    let is_waiting = store_cores.is_some_and(|cores| cores < WAITING_CORES_MAX);
    if limit.kind == Resource::Link {
        return Some("a link is full");
    }
    if limit.kind == Resource::BridgeCpu {
        return Some("the bridge's CPU is full");
    }
    if limit.client_limits != ClientLimits::No {
        return Some("the client's CPU is full");
    }
    // Without pipelines, more connections also save CPU time: each wake-up finds more commands.
    let saves_cpu = load.is_serial && load.used_connections() < ADVISED_MIN;
    if used.full_machine().is_some() && !is_waiting && !saves_cpu {
        return Some("a machine's CPU is full");
    }
    let has_full_thread = used.busiest_server_thread.is_some_and(|it| it > CPU_FULL);
    if has_full_thread && !has_core_each {
        return Some("a thread of the store is full");
    }
    if used.server_on_one_core().is_some() && !has_core_each && !saves_cpu {
        return Some("the store's threads seem to share one core");
    }
    if load.in_flight < QUEUED_MIN * load.used_connections() as f64 {
        return Some("few operations share a connection");
    }
    (load.used_connections() >= ADVISED_MAX).then_some("the store has many already")
}
