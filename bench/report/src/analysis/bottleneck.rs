//! The resource that limited a run. It follows from the figures of the summary.

use std::collections::HashSet;

use crate::formats::bridge_cpu::{self, BridgeCpu};
use crate::formats::busiest_threads::BusiestThread;
use crate::formats::limits::{Bottleneck, ClientLimits, Resource};
use crate::formats::nodes::{NodeUsage, Role};
use crate::formats::server_cpu::ServerCpu;
use crate::text::percent;
use crate::verdict::LINK_FULL;

/// A thread or a machine that is busy for a larger part of the time cannot do much more.
pub(super) const CPU_FULL: f64 = 0.85;
/// A machine is not its program's own if others use a larger part of its cores, like a store that does not report its machine.
const OTHERS_MAX: f64 = 0.2;
/// A program that uses fewer cores waits for something else than a CPU.
const IDLE_CORES_MAX: f64 = 0.1;
/// Threads that share a lock use one core, and a little more while some of them are in system calls.
const LOCKED_CORES_MAX: f64 = 1.3;
/// A thread that is busier does most of the work alone.
const LOCKED_THREAD_MAX: f64 = 0.7;
/// Bridges that use a larger part of a full machine's busy time are its bottleneck.
const BRIDGES_SHARE_MAX: f64 = 0.5;
const NOTHING_FULL: &str = "neither a full link nor a full CPU";

/// The use of a run's resources. A thread's use is the part of the window in which it was busy.
#[derive(Debug, Default)]
pub(super) struct ResourceUse<'a> {
    /// Whether an open loop reached its rate.
    pub(super) has_offered_rate: bool,
    pub(super) shares_machines: bool,
    /// Whether bridges run with `--colocate` on real nodes. The bridges of other nodes then do not use a node's CPU.
    pub(super) is_colocated_with_bridges: bool,
    pub(super) nodes: &'a [NodeUsage],
    pub(super) busiest_server_thread: Option<f64>,
    pub(super) busiest_worker: Option<f64>,
    /// Of all programs that name their threads. A store that was running already does not.
    pub(super) busiest_named_thread: Option<BusiestThread>,
    pub(super) server_cpu: &'a [ServerCpu],
    pub(super) bridges: &'a [BridgeCpu],
}

impl Bottleneck {
    fn new(kind: Resource, text: impl Into<String>) -> Self {
        let text = text.into();
        Self {
            kind,
            text,
            client_limits: ClientLimits::No,
            is_nothing_full: false,
        }
    }

    /// More operations in flight would only lengthen the queues of too few connections.
    pub(super) fn with_connections_as_cure(mut self) -> Self {
        if self.is_nothing_full {
            self.text = format!("{NOTHING_FULL}; more connections may raise the rate");
        }
        self
    }
}

impl ResourceUse<'_> {
    pub(super) fn bottleneck(&self) -> Bottleneck {
        if self.has_offered_rate {
            return Bottleneck::new(Resource::OfferedRate, "the offered rate (--rate)");
        }
        let mut found = self
            .full_link()
            .or_else(|| self.full_bridge_thread())
            .or_else(|| self.full_machine())
            .or_else(|| self.full_thread())
            .unwrap_or_else(|| self.unknown());
        found.client_limits = self.client_limits(found.kind);
        found
    }

    /// Even on a full machine the store may wait for a thread of the client.
    fn client_limits(&self, kind: Resource) -> ClientLimits {
        let has_full_worker = self.busiest_worker.is_some_and(|used| used > CPU_FULL);
        match kind {
            Resource::MachineCpu | Resource::ClientCpu if has_full_worker => {
                if self.server_thread_max() > CPU_FULL || self.server_on_one_core().is_some() {
                    ClientLimits::Maybe
                } else {
                    ClientLimits::Yes
                }
            }
            Resource::ClientCpu | Resource::BridgeCpu => ClientLimits::Yes,
            _ => ClientLimits::No,
        }
    }

    /// The most that a server's thread can have used of a core. If the store does not report its threads, its process bounds them.
    fn server_thread_max(&self) -> f64 {
        let servers = self.nodes.iter().filter(|node| node.role == Role::Server);
        let processes = servers.map(process_cores);
        self.busiest_server_thread
            .or(processes.reduce(f64::max))
            .unwrap_or(1.0)
    }

    fn full_link(&self) -> Option<Bottleneck> {
        let (node, used) = self.busiest_node(|node| node.usage.link_use)?;
        let mut text = format!("the link of {}, {} full", node.name, percent(used));
        // A colocated node is listed for each of its roles.
        let full = self.nodes.iter().filter(|it| it.usage.link_use > LINK_FULL);
        let names: HashSet<&str> = full.map(|it| it.name.as_str()).collect();
        if names.len() > 1 {
            text += &format!(" (one of {} full links)", names.len());
        }
        (used > LINK_FULL).then(|| Bottleneck::new(Resource::Link, text))
    }

    /// Whether the servers are observed, and all programs of the run are nearly idle.
    fn is_idle(&self) -> bool {
        let is_idle =
            |node: &NodeUsage| node.usage.process_cpu_secs < IDLE_CORES_MAX * node.usage.secs;
        let has_servers = self.nodes.iter().any(|node| node.role == Role::Server);
        let are_bridges_idle = self.bridges.iter().all(|it| it.cores() < IDLE_CORES_MAX);
        has_servers && are_bridges_idle && self.nodes.iter().all(is_idle)
    }

    pub(super) fn full_machine(&self) -> Option<Bottleneck> {
        if self.is_idle() {
            return None;
        }
        let (node, used) = self.busiest_node(|NodeUsage { usage, .. }| {
            (usage.busy_cores() + usage.steal_cores) / usage.cores.max(1) as f64
        })?;
        let usage = &node.usage;
        let own = process_cores(node) + bridge_cpu::cores_of_client(self.bridges, node);
        let others = usage.user_cores + usage.system_cores - own;
        let has_others = others > OTHERS_MAX * usage.cores as f64;
        let (kind, whose) = match node.role {
            _ if self.shares_machines => {
                (Resource::MachineCpu, "that client and server share".into())
            }
            _ if has_others => (
                Resource::MachineCpu,
                format!("that {} shares with other programs", node.name),
            ),
            Role::Server => (Resource::ServerCpu, format!("of a server ({})", node.name)),
            Role::Client => (Resource::ClientCpu, format!("of a client ({})", node.name)),
        };
        let text = format!("the CPU {whose}, {} busy", percent(used));
        (used > CPU_FULL).then(|| self.with_bridge_share(Bottleneck::new(kind, text), node))
    }

    /// Adds the bridges' share of the CPU time of `node`, whose machine is full. Above `BRIDGES_SHARE_MAX`, they become the bottleneck.
    fn with_bridge_share(&self, full: Bottleneck, node: &NodeUsage) -> Bottleneck {
        let is_one_machine = self.shares_machines && !self.is_colocated_with_bridges;
        let is_on_machine = |it: &&BridgeCpu| is_one_machine || it.node == node.name;
        let bridges = self.bridges.iter().filter(is_on_machine);
        let share = bridges.map(BridgeCpu::cores).sum::<f64>() / node.usage.busy_cores();
        if share > BRIDGES_SHARE_MAX {
            let text = format!("the bridge, which uses {} of {}", percent(share), full.text);
            Bottleneck::new(Resource::BridgeCpu, text)
        } else if share > 0.0 {
            let text = format!("{}; the bridge uses {} of it", full.text, percent(share));
            Bottleneck::new(full.kind, text)
        } else {
            full
        }
    }

    /// A bridge's thread that is full, and busier than all threads of servers and clients.
    fn full_bridge_thread(&self) -> Option<Bottleneck> {
        let busy = |bridge: &BridgeCpu| bridge.busiest_thread_cores;
        let bridges = self.bridges.iter();
        let bridge = bridges.max_by(|one, other| busy(one).total_cmp(&busy(other)))?;
        let server = self.busiest_server_thread.unwrap_or(0.0);
        let worker = self.busiest_worker.unwrap_or(0.0);
        if busy(bridge) <= CPU_FULL.max(server).max(worker) {
            return None;
        }
        let text = format!(
            "a thread of the bridge of {}, {} busy",
            bridge.node,
            percent(busy(bridge))
        );
        Some(Bottleneck::new(Resource::BridgeCpu, text))
    }

    fn full_thread(&self) -> Option<Bottleneck> {
        let server = self.busiest_server_thread.unwrap_or(0.0);
        let worker = self.busiest_worker.unwrap_or(0.0);
        let (role, which, used) = match &self.busiest_named_thread {
            Some(named) if named.busy >= server.max(worker) => (
                named.role,
                format!("the thread {}", named.in_words()),
                named.busy,
            ),
            _ if server >= worker => (Role::Server, "a thread of a server".into(), server),
            _ => (Role::Client, "a thread of a client".into(), worker),
        };
        let kind = match role {
            Role::Server => Resource::ServerCpu,
            Role::Client => Resource::ClientCpu,
        };
        let text = format!("{which}, {} busy", percent(used));
        (used > CPU_FULL).then(|| Bottleneck::new(kind, text))
    }

    /// The number of a server with a process that uses about one core, spread over several threads.
    pub(super) fn server_on_one_core(&self) -> Option<usize> {
        if self.server_thread_max() > LOCKED_THREAD_MAX {
            return None;
        }
        let mut servers = self.server_cpu.iter();
        let found = servers.find(|it| it.busiest_process_cores.is_some_and(is_one_core));
        found.map(|it| it.server)
    }

    fn unknown(&self) -> Bottleneck {
        let has_servers = self.nodes.iter().any(|node| node.role == Role::Server);
        let is_observed = !self.nodes.is_empty() && (has_servers || self.shares_machines);
        let mut bridges = self.bridges.iter();
        let text = if let Some(server) = self.server_on_one_core() {
            format!(
                "perhaps a lock, such as an interpreter's: no thread of server {server} is full, but together they use about one \
                 core"
            )
        } else if let Some(bridge) = bridges.find(|it| is_one_core(it.busiest_process_cores)) {
            format!(
                "perhaps a lock in the bridge of {}, such as an interpreter's: its threads together use about one core",
                bridge.node
            )
        } else if self.server_thread_max() > CPU_FULL {
            "an unknown resource: the store's threads were not observed".into()
        } else if is_observed {
            let text = format!("{NOTHING_FULL}; more operations in flight may raise the rate");
            return Bottleneck {
                is_nothing_full: true,
                ..Bottleneck::new(Resource::Unknown, text)
            };
        } else {
            "an unknown resource: not all machines were observed".into()
        };
        Bottleneck::new(Resource::Unknown, text)
    }

    fn busiest_node(&self, use_of: fn(&NodeUsage) -> f64) -> Option<(&NodeUsage, f64)> {
        let uses = self.nodes.iter().map(|node| (node, use_of(node)));
        uses.max_by(|a, b| a.1.total_cmp(&b.1))
    }
}

fn is_one_core(cores: f64) -> bool {
    CPU_FULL < cores && cores < LOCKED_CORES_MAX
}

fn process_cores(node: &NodeUsage) -> f64 {
    node.usage.process_cpu_secs / node.usage.secs
}

#[cfg(test)]
mod tests {
    use batchkv_telemetry::Usage;

    use super::*;

    fn node(role: Role, user_cores: f64, link_use: f64) -> NodeUsage {
        NodeUsage {
            name: "node3".into(),
            role,
            address: None,
            cpu_ns_per_op: 0.0,
            bytes_per_op: 0.0,
            usage: Usage {
                cores: 16,
                secs: 1.0,
                process_cpu_secs: user_cores,
                user_cores,
                link_use,
                ..Usage::default()
            },
        }
    }

    #[test]
    fn the_full_resource_of_any_node_is_named() {
        let mut beside_a_store = node(Role::Client, 16.0, 0.0);
        beside_a_store.usage.process_cpu_secs = 7.0;
        for (busy, kind, words) in [
            (beside_a_store, Resource::MachineCpu, "other programs"),
            (
                node(Role::Server, 15.0, 0.96),
                Resource::Link,
                "the link of node3, 96 % full",
            ),
            (
                node(Role::Server, 15.0, 0.5),
                Resource::ServerCpu,
                "a server (node3), 94 % busy",
            ),
            (
                node(Role::Client, 15.0, 0.5),
                Resource::ClientCpu,
                "a client",
            ),
            (node(Role::Server, 0.5, 0.5), Resource::Unknown, "neither"),
            (
                node(Role::Server, 4.0, 0.5),
                Resource::Unknown,
                "threads were not observed",
            ),
            (
                node(Role::Client, 4.0, 0.5),
                Resource::Unknown,
                "threads were not observed",
            ),
        ] {
            let nodes = &[node(Role::Client, 1.0, 0.1), busy];
            let found = ResourceUse {
                nodes,
                ..ResourceUse::default()
            }
            .bottleneck();
            assert!(
                found.kind == kind && found.text.contains(words),
                "{found:?}"
            );
        }
    }

    #[test]
    fn bridges_are_the_bottleneck_if_they_use_over_half_of_a_full_machine() {
        for (client_cores, bridge_cores, kind, words) in [
            (
                4.0,
                12.0,
                Resource::BridgeCpu,
                "the bridge, which uses 75 %",
            ),
            (12.0, 4.0, Resource::ClientCpu, "the bridge uses 25 %"),
            (
                1.0,
                2.0,
                Resource::MachineCpu,
                "other programs, 100 % busy; the bridge uses 12 %",
            ),
        ] {
            let mut client = node(Role::Client, 16.0, 0.0);
            client.usage.process_cpu_secs = client_cores;
            let bridge = BridgeCpu {
                node: client.name.clone(),
                user_cores: bridge_cores,
                ..BridgeCpu::default()
            };
            let used = ResourceUse {
                nodes: &[client, node(Role::Server, 5.0, 0.0)],
                bridges: &[bridge],
                ..ResourceUse::default()
            };
            let found = used.bottleneck();
            assert!(
                found.kind == kind && found.text.contains(words),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_machine_that_others_fill_does_not_limit_a_store_that_sleeps() {
        for (store_cores, kind) in [(0.02, Resource::Unknown), (0.5, Resource::MachineCpu)] {
            let mut nodes = [node(Role::Client, 16.0, 0.0), node(Role::Server, 16.0, 0.0)];
            nodes[0].usage.process_cpu_secs = 0.01;
            nodes[1].usage.process_cpu_secs = store_cores;
            let used = ResourceUse {
                nodes: &nodes,
                shares_machines: true,
                ..ResourceUse::default()
            };
            assert_eq!(used.bottleneck().kind, kind);
        }
    }

    #[test]
    fn a_full_worker_limits_unless_the_store_may_be_full_too() {
        for (worker, store_thread, store_process, expected) in [
            (0.99, Some(0.4), 3.0, ClientLimits::Yes),
            (0.99, None, 0.7, ClientLimits::Yes),
            (0.92, Some(0.99), 3.0, ClientLimits::Maybe),
            (0.99, None, 1.0, ClientLimits::Maybe),
            (0.5, Some(0.5), 3.0, ClientLimits::No),
        ] {
            let nodes = [
                node(Role::Client, 16.0, 0.0),
                node(Role::Server, store_process, 0.0),
            ];
            let used = ResourceUse {
                nodes: &nodes,
                shares_machines: true,
                busiest_worker: Some(worker),
                busiest_server_thread: store_thread,
                ..ResourceUse::default()
            };
            assert_eq!(used.bottleneck().client_limits, expected, "{used:?}");
        }
    }

    #[test]
    fn idle_threads_of_an_unobserved_machine_do_not_show_the_limit() {
        let used = ResourceUse {
            nodes: &[node(Role::Client, 1.0, 0.1)],
            busiest_server_thread: Some(0.3),
            ..ResourceUse::default()
        };
        assert!(used.bottleneck().text.contains("not all machines"));
    }

    #[test]
    fn full_links_are_counted_by_node() {
        let mut nodes = [0.95, 0.95, 0.96].map(|used| node(Role::Client, 1.0, used));
        nodes[2].name = "node4".into();
        let used = ResourceUse {
            nodes: &nodes,
            ..ResourceUse::default()
        };
        assert_eq!(
            used.bottleneck().text,
            "the link of node4, 96 % full (one of 2 full links)"
        );
    }

    #[test]
    fn a_thread_a_shared_machine_and_a_schedule_limit_too() {
        let nodes = [node(Role::Client, 16.0, 0.0)];
        let mut used = ResourceUse {
            busiest_worker: Some(0.9),
            ..ResourceUse::default()
        };
        assert_eq!(used.bottleneck().kind, Resource::ClientCpu);
        used.busiest_server_thread = Some(0.99);
        assert_eq!(used.bottleneck().kind, Resource::ServerCpu);
        used.nodes = &nodes;
        used.shares_machines = true;
        assert_eq!(used.bottleneck().kind, Resource::MachineCpu);
        used.has_offered_rate = true;
        assert_eq!(used.bottleneck().kind, Resource::OfferedRate);
    }
}
