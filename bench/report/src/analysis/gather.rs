//! A run's directory: the files of its clients and servers, and what is wrong with them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use batchkv_telemetry::{Series as Samples, csv_table};

use crate::formats::directory::{ReadError, parse};
use crate::formats::nodes::{NodeSeries, Role};
use crate::formats::results::Results;
use crate::formats::summary::Summary;
use crate::measurement::counts::Kinds;

/// A server's statistics are in a file of this name, behind it the node's.
const SERVER_PREFIX: &str = "server-";
/// Its samples are in this one.
const RESOURCES_PREFIX: &str = "resources-";

/// One client's directory, and what is in it.
pub(super) struct Client {
    /// The directory's name, `client-node1`.
    pub(super) name: String,
    pub(super) results: Results,
    /// A file that is of another run or client, in words.
    pub(super) foreign: Option<String>,
}

impl Client {
    fn read(run_dir: &Path, name: &str) -> Result<Self, ReadError> {
        let (results, foreign) = Results::read(&run_dir.join(name))?;
        Ok(Self {
            name: name.into(),
            results,
            foreign,
        })
    }

    /// The name of its node, `node1`.
    pub(super) fn node_name(&self) -> &str {
        self.name.trim_start_matches("client-")
    }
}

/// A server's statistics, of which the last row counts.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ServerTotals {
    /// The file's name, `server-node0.csv`.
    pub(super) name: String,
    pub(super) kinds: Kinds,
    /// The id of the client that came to it last, which begins with the run's; empty if none came, and in files of older programs.
    pub(super) client: String,
    /// Whether connections were open at the last row, so that the server may have executed more.
    pub(super) has_connections: bool,
}

/// Why there is nothing to merge.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    #[error("{0} cannot be read: {1}")]
    Directory(PathBuf, io::Error),
    #[error(
        "no client's results can be read in {0}: expected are client-*/summary.json, throughput.csv and latency.hlog. {1}"
    )]
    NoClient(PathBuf, String),
}

/// All nodes' samples by the clock of client 0, with the operations of each. Where servers came and went, nobody knows which
/// samples are whose: they have no address, and stay on their own clock.
pub(super) fn read_nodes(
    dir: &Path,
    clients: &[Client],
    summary: &Summary,
    faults: &mut Vec<String>,
) -> Result<Vec<(NodeSeries, u64)>, MergeError> {
    let mut nodes = Vec::new();
    let names = entries(dir, RESOURCES_PREFIX, ".csv")?;
    let are_known = names.len() == summary.per_server.len();
    // The clients see the members of another, replicated store as one server, and also the servers behind a bridge.
    let are_replicas = summary.flags.is_other_store() && summary.per_server.len() == 1;
    let unknown_share = if are_replicas { 1.0 } else { 0.0 };
    for (place, name) in names.iter().enumerate() {
        let mut samples = match read_samples(dir, name) {
            Ok(samples) => samples,
            Err(error) => {
                faults.push(unreadable(name, &error));
                continue;
            }
        };
        let part = summary.per_server.get(place).filter(|_| are_known);
        let told = part.and_then(|part| part.told);
        samples.shift(told.map_or(0.0, |told| told.clock.secs));
        let node = name.trim_start_matches(RESOURCES_PREFIX);
        let node = NodeSeries {
            name: node.trim_end_matches(".csv").into(),
            role: Role::Server,
            address: part.map(|part| part.address.clone()),
            samples,
        };
        let share = part.map_or(unknown_share, |part| part.share);
        nodes.push((node, (share * summary.counts.ops() as f64) as u64));
    }
    for client in clients {
        let samples = client.results.resources.clone();
        nodes.extend(samples.map(|samples| {
            let node = NodeSeries {
                name: client.node_name().into(),
                role: Role::Client,
                address: None,
                samples,
            };
            (node, client.results.summary.counts.ops())
        }));
    }
    Ok(nodes)
}

/// A server's samples, with those of its restarts.
fn read_samples(dir: &Path, name: &str) -> Result<Samples, ReadError> {
    let mut samples = parse(dir, name, Samples::from_csv)?;
    for name in restart_files(dir, name) {
        parse(dir, &name, |text| {
            // A server that ends before it is ready has written nothing.
            if text.is_empty() {
                return Ok(());
            }
            samples.continue_with(Samples::from_csv(text)?)
        })?;
    }
    Ok(samples)
}

/// The names of the files that continue a server's file after its restarts.
pub(super) fn restart_files(dir: &Path, name: &str) -> impl Iterator<Item = String> {
    let names = (1..).map(move |count| format!("again-{count}-{name}"));
    names.take_while(|name| dir.join(name).exists())
}

pub(super) fn read_clients(
    dir: &Path,
    faults: &mut Vec<String>,
) -> Result<Vec<Client>, MergeError> {
    let mut clients = Vec::new();
    for name in entries(dir, "client-", "")? {
        match Client::read(dir, &name) {
            Ok(client) => clients.push(client),
            Err(error) => faults.push(unreadable(&name, &error)),
        }
    }
    Ok(clients)
}

pub(super) fn read_servers(
    dir: &Path,
    faults: &mut Vec<String>,
) -> Result<Vec<Option<ServerTotals>>, MergeError> {
    let mut servers = Vec::new();
    for name in entries(dir, SERVER_PREFIX, ".csv")? {
        let told = parse(dir, &name, |csv| served(&name, csv));
        if let Err(error) = &told {
            faults.push(unreadable(&name, error));
        }
        servers.push(told.ok());
    }
    Ok(servers)
}

pub(super) fn unreadable(name: &str, error: &ReadError) -> String {
    format!("The results of {name} are needed, but {error}; look at its log.")
}

/// Names in `dir` between prefix and suffix, in the order of their numbers.
fn entries(dir: &Path, prefix: &str, suffix: &str) -> Result<Vec<String>, MergeError> {
    let failed = |error| MergeError::Directory(dir.into(), error);
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let name = name.to_string_lossy().into_owned();
        if name.starts_with(prefix) && name.ends_with(suffix) {
            names.push(name);
        }
    }
    names.sort_by_key(|name| (number_in(name), name.clone()));
    Ok(names)
}

/// The digits of a name as a number, so that node10 comes behind node9.
pub(super) fn number_in(name: &str) -> u64 {
    let digits: String = name.chars().filter(char::is_ascii_digit).collect();
    digits.parse().unwrap_or(u64::MAX)
}

/// What a server executed, and its last client, from its statistics: the text of `file`.
fn served(file: &str, csv: &str) -> Result<ServerTotals, String> {
    let lines = csv_table::lines(csv)?;
    let (header, rows) = lines.split_first().ok_or("it has no line")?;
    let Some(last) = rows.last() else {
        // The server was killed in its first second. Where totals are compared, any answer of it is a fault.
        return Ok(ServerTotals {
            name: file.into(),
            ..ServerTotals::default()
        });
    };
    let text = |name: &str| {
        let column = header.iter().position(|column| column == name)?;
        last.get(column)
    };
    let count = |name: &str| {
        let count = text(name).and_then(|text| text.parse().ok());
        count.ok_or_else(|| format!("its last row has no number in column {name}"))
    };
    // A server writes zeros until a client comes.
    let client = text("newest_client").filter(|id| id.bytes().any(|digit| digit != b'0'));
    Ok(ServerTotals {
        name: file.into(),
        kinds: Kinds {
            gets: count("gets")?,
            hits: count("hits")?,
            puts: count("puts")?,
            deletes: count("deletes")?,
        },
        client: client.unwrap_or_default().into(),
        has_connections: text("connections").is_some_and(|count| count != "0"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_of_a_restarted_server_adds_up() {
        let dir = std::env::temp_dir().join(format!("batchkv-restarts-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let columns = "unix_time,user_secs,system_secs,softirq_secs,steal_secs,memory_used_bytes,process_memory_bytes,process_cpu_secs,\
            received_bytes,sent_bytes,received_packets,sent_packets,segments_sent,retransmissions,context_switches,link_busy_secs";
        let row = |time: u32, cpu: u32| format!("{time},{time},0,0,0,0,0,{cpu},0,0,0,0,0,0,0,0\n");
        let life = |start| format!("{columns}\n{}{}", row(start, 0), row(start + 4, 3));
        for (name, text) in [
            ("r", life(0)),
            ("again-1-r", String::new()),
            ("again-2-r", life(6)),
        ] {
            std::fs::write(dir.join(name), text).unwrap();
        }
        let usage = read_samples(&dir, "r").unwrap().usage(0.0, 10.0).unwrap();
        std::fs::remove_dir_all(dir).unwrap();
        assert_eq!((usage.process_cpu_secs, usage.user_cores), (6.0, 1.0));
    }
}
