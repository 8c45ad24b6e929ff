//! Reads the CPU time of the servers, the bridges and their threads from a run's directory.

use std::path::Path;

use batchkv_telemetry::{Series as Samples, ThreadLog, ThreadUse};

use super::gather::{Client, restart_files, unreadable};
use crate::formats::bridge_cpu::BridgeCpu;
use crate::formats::busiest_threads::BusiestThread;
use crate::formats::directory::{ReadError, parse};
use crate::formats::nodes::{NodeSeries, Role};
use crate::formats::server_cpu::ServerCpu;
use crate::formats::summary::Summary;

/// The figures of the servers among `nodes`, and the busiest thread of each that `batchkv-client run-store` has observed. The files
/// of older programs have neither.
pub(super) fn read<'a>(
    dir: &Path,
    summary: &Summary,
    nodes: impl Iterator<Item = &'a NodeSeries>,
    start_unix_time: f64,
    faults: &mut Vec<String>,
) -> (Vec<ServerCpu>, Vec<BusiestThread>) {
    let end_unix_time = start_unix_time + summary.measured_secs;
    let mut servers = Vec::new();
    let mut threads = Vec::new();
    for (server, node) in nodes.filter(|node| node.role == Role::Server).enumerate() {
        let samples = node.samples.ending_at(end_unix_time);
        let Some([user_cores, system_cores]) =
            samples.user_and_system_cores(start_unix_time, end_unix_time)
        else {
            continue;
        };
        let file = format!("threads-{}.csv", node.name);
        let logs = read_logs(dir, &file).unwrap_or_else(|error| {
            faults.push(unreadable(&file, &error));
            Vec::new()
        });
        let behind_secs = clock_behind_secs(summary, node);
        let used = ThreadUse::of(
            &logs,
            start_unix_time - behind_secs,
            end_unix_time - behind_secs,
        );
        servers.push(ServerCpu {
            server,
            node: node.name.clone(),
            user_cores,
            system_cores,
            busiest_process_cores: used.as_ref().map(|it| it.busiest_process_cores),
            active_threads: used.as_ref().map(|it| it.active_threads),
        });
        threads.extend(used.map(|it| {
            let busy = it.busiest_thread_cores.min(1.0);
            BusiestThread::new(Role::Server, server, &it.busiest_name, busy)
        }));
    }
    (servers, threads)
}

/// The figures of each client's bridge. A bridge that has ended before the measured window has none.
pub(super) fn read_bridges(
    dir: &Path,
    clients: &[Client],
    start_unix_time: f64,
    secs: f64,
    faults: &mut Vec<String>,
) -> Vec<BridgeCpu> {
    let mut bridges = Vec::new();
    for client in clients {
        match read_bridge(dir, client, start_unix_time, secs) {
            Ok(bridge) => bridges.extend(bridge),
            Err(error) => faults.push(unreadable(
                &format!("the bridge of {}", client.node_name()),
                &error,
            )),
        }
    }
    bridges
}

fn read_bridge(
    dir: &Path,
    client: &Client,
    start_unix_time: f64,
    secs: f64,
) -> Result<Option<BridgeCpu>, ReadError> {
    let node = client.node_name();
    let summary = &client.results.summary;
    // The bridge's files have the times of its client's clock.
    let start = start_unix_time - summary.clock.secs;
    let end = start + secs;
    let resources_file = format!("bridge-resources-{node}.csv");
    let samples = parse(dir, &resources_file, Samples::from_csv)?.ending_at(end);
    let Some([user_cores, system_cores]) = samples.user_and_system_cores(start, end) else {
        return Ok(None);
    };
    let threads_file = format!("bridge-threads-{node}.csv");
    let log = parse(dir, &threads_file, ThreadLog::from_csv)?;
    let threads = ThreadUse::of(&[log], start, end);
    let cpu_ns_per_op = if summary.ops_per_sec > 0.0 {
        1e9 * (user_cores + system_cores) / summary.ops_per_sec
    } else {
        0.0
    };
    Ok(Some(BridgeCpu {
        node: node.into(),
        user_cores,
        system_cores,
        cpu_ns_per_op,
        busiest_thread_cores: threads.as_ref().map_or(0.0, |it| it.busiest_thread_cores),
        busiest_process_cores: threads.map_or(0.0, |it| it.busiest_process_cores),
    }))
}

fn read_logs(dir: &Path, file: &str) -> Result<Vec<ThreadLog>, ReadError> {
    let first = Some(file.to_owned()).filter(|name| dir.join(name).exists());
    let names = first.into_iter().chain(restart_files(dir, file));
    names
        .map(|name| parse(dir, &name, ThreadLog::from_csv))
        .collect()
}

/// The time by which the clock of a server's node is behind that of client 0.
fn clock_behind_secs(summary: &Summary, node: &NodeSeries) -> f64 {
    let mut servers = summary.per_server.iter();
    let server = servers.find(|it| Some(&it.address) == node.address.as_ref());
    server
        .and_then(|it| it.told)
        .map_or(0.0, |told| told.clock.secs)
}
