//! Finds the machines of a run: programs that share a kernel count as one machine.

use crate::analysis::gather::Client;
use crate::formats::bridge_cpu::{self, BridgeCpu};
use crate::formats::nodes::{NodeUsage, Role};
use crate::formats::summary::{ServerFigures, Summary};
use crate::verdict::{Machine, is_store_on_loopback};

/// The machines of a run. A client and the servers that it has found on its own machine have one entry, if the samples of both
/// are there.
pub(super) fn machines(clients: &[Client], summary: &Summary) -> Vec<Machine> {
    let here: Vec<bool> = summary.per_server.iter().filter_map(is_here).collect();
    let is_local = !here.is_empty() && !here.contains(&false);
    let mut machines: Vec<(Option<usize>, Vec<&NodeUsage>)> = Vec::new();
    // A client's samples cover the whole window, so they come first.
    for role in [Role::Client, Role::Server] {
        for node in summary.nodes.iter().filter(|node| node.role == role) {
            let shared = if summary.is_colocated_with_bridges() {
                clients.iter().position(|it| it.node_name() == node.name)
            } else {
                shared_machine(clients, node, is_local)
            };
            match machines
                .iter_mut()
                .find(|it| shared.is_some() && it.0 == shared)
            {
                Some((_, nodes)) => nodes.push(node),
                None => machines.push((shared, vec![node])),
            }
        }
    }
    let has_server = |nodes: &[&NodeUsage]| nodes.iter().any(|node| node.role == Role::Server);
    machines.retain(|(shared, nodes)| shared.is_none() || has_server(nodes));
    let has_server_apart = { machines.iter() }.any(|it| it.0.is_none() && has_server(&it.1));
    let unseen = (!is_local && !has_server_apart).then(|| Machine {
        name: "the servers' machines".into(),
        usage: None,
        own_cores: 0.0,
    });
    let seen = machines
        .iter()
        .map(|(_, nodes)| machine(nodes, &summary.bridge_cpu));
    seen.chain(unseen).collect()
}

/// Another store does not report its machine. On loopback its CPU time must not count as that of other programs.
fn is_here(server: &ServerFigures) -> Option<bool> {
    if is_store_on_loopback(&server.address) {
        return Some(true);
    }
    server.told?.on_client_machine
}

/// The number of the first client on the machine of `node`, if that machine has both a client and a server.
fn shared_machine(clients: &[Client], node: &NodeUsage, is_local: bool) -> Option<usize> {
    let reports = |address: &str| -> Vec<Option<bool>> {
        let of_server = |client: &Client| {
            let mut servers = client.results.summary.per_server.iter();
            servers.find(|it| it.address == address).and_then(is_here)
        };
        clients.iter().map(of_server).collect()
    };
    let first_client = |address: &str| reports(address).iter().position(|it| *it == Some(true));
    match (node.role, &node.address) {
        (Role::Client, _) => {
            let is_its = |it: &&Client| clients.len() == 1 || it.node_name() == node.name;
            let mut servers = clients
                .iter()
                .find(is_its)?
                .results
                .summary
                .per_server
                .iter();
            first_client(&servers.find(|it| is_here(it) == Some(true))?.address)
        }
        (Role::Server, Some(address)) if reports(address).iter().any(Option::is_some) => {
            first_client(address)
        }
        // A server that came or went has told nothing.
        (Role::Server, _) => is_local.then_some(0),
    }
}

fn machine(nodes: &[&NodeUsage], bridges: &[BridgeCpu]) -> Machine {
    let mut usage = nodes[0].usage;
    // Programs in network namespaces have links of their own.
    usage.link_use = { nodes.iter() }.fold(0.0, |most, node| node.usage.link_use.max(most));
    let cpu_secs: f64 = nodes.iter().map(|node| node.usage.process_cpu_secs).sum();
    let bridge_cores = nodes
        .iter()
        .map(|node| bridge_cpu::cores_of_client(bridges, node));
    Machine {
        name: nodes[0].name.clone(),
        usage: Some(usage),
        own_cores: cpu_secs / usage.secs + bridge_cores.sum::<f64>(),
    }
}
