//! The settings of a cluster's member: from its flags to a [`Membership`]. `no_member.rs` replaces this module in a program
//! that was built without clusters.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use batchkv_cli::listen_address::host_and_port;
use batchkv_cluster::node::JoinMode;
use batchkv_consensus::LeaderCheck;
use batchkv_protocol::limits::PARTITIONS_DEFAULT;
use batchkv_server::executor::durable::Durability;
pub(crate) use batchkv_server::run_member;
use batchkv_server::{MemberError, Membership};

use crate::args::Args;
use crate::cluster_args::{ClusterArgs, Reads};
use crate::redis_args::check_advertise;

const DEAD_TIME_DEFAULT: Duration = Duration::from_secs(5);
const DRAIN_TIME_DEFAULT: Duration = Duration::from_secs(60);
const REPLICAS_DEFAULT: u32 = 3;
/// The difference between the port for peers and the port for clients.
const PEER_PORT_OFFSET: u16 = 10_000;

/// Whether a server that ended with this error can join again after a restart.
pub(crate) fn has_lost_membership(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(MemberError::Lost(_) | MemberError::DroppedWhileJoining)
    )
}

/// Whether the server has lost its membership before it had a replica.
pub(crate) fn was_dropped_while_joining(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(MemberError::DroppedWhileJoining))
}

/// The settings of a cluster's member, validated.
#[derive(Debug)]
pub(crate) struct ClusterSettings {
    entry: JoinMode,
    /// The address at which clients and other servers reach this one, if it differs from the one on which it listens.
    advertise: Option<String>,
    expected_replicas: Option<u32>,
    expected_partitions: Option<u32>,
    read_by: LeaderCheck,
    dead_after: Duration,
    drain_within: Option<Duration>,
    move_bytes_per_second: Option<u64>,
    peers: PeerListen,
}

/// The address on which to listen for peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerListen {
    At(SocketAddr),
    /// This address if it is free, otherwise a free port.
    Preferably(SocketAddr),
}

impl ClusterSettings {
    /// Binds the peers' port, and warns about unwise settings.
    pub(crate) fn membership(self, durability: Option<Durability>) -> anyhow::Result<Membership> {
        if let JoinMode::Bootstrap { replicas: 2, .. }
        | JoinMode::BootstrapOrJoin { replicas: 2, .. } = self.entry
        {
            tracing::warn!(
                "--replicas 2: a majority needs both, so a partition stops if either server dies; 3 replicas survive one failure",
            );
        }
        let (peers, peer_address) = self.bind_peers()?;
        Ok(Membership {
            entry: self.entry,
            address: self.advertise,
            peer_address,
            expected_replicas: self.expected_replicas,
            expected_partitions: self.expected_partitions,
            peers,
            durability,
            read_by: self.read_by,
            dead_after: self.dead_after,
            drain_within: self.drain_within,
            move_bytes_per_second: self.move_bytes_per_second,
            // The log has the same messages as events.
            notice: Arc::new(drop),
        })
    }

    /// Opens the listener for peers. Also returns the address at which they reach it, if that has another host name.
    fn bind_peers(&self) -> anyhow::Result<(TcpListener, Option<String>)> {
        let (PeerListen::At(address) | PeerListen::Preferably(address)) = self.peers;
        let bound = match (TcpListener::bind(address), self.peers) {
            (Err(_), PeerListen::Preferably(_)) => TcpListener::bind((address.ip(), 0)),
            (bound, _) => bound,
        };
        let set_up = |listener: TcpListener| {
            listener.set_nonblocking(true)?;
            io::Result::Ok(listener)
        };
        let listener = bound.and_then(set_up);
        let listener = listener
            .with_context(|| address.to_string())
            .context("cannot listen on --peer-listen")?;
        let is_elsewhere = matches!(self.peers, PeerListen::At(at) if !at.ip().is_unspecified());
        let advertised = self.advertise.as_deref().filter(|_| !is_elsewhere);
        let host = advertised.and_then(|it| it.rsplit_once(':'));
        Ok((listener, host.map(|(host, _)| format!("{host}:0"))))
    }
}

impl ClusterArgs {
    /// `None` if the server is not to be a member of a cluster. `args` has the rest of the command line.
    pub(crate) fn validate(
        &self,
        args: &Args,
        listen: SocketAddr,
    ) -> Result<Option<ClusterSettings>, String> {
        if !self.cluster {
            return self.nothing_without_cluster().map(|()| None);
        }
        if args.servers != 1 || args.server_index != 0 {
            return Err(
                "--servers and --server-index are for servers outside a cluster; \
                        in a cluster the directory knows its servers"
                    .to_owned(),
            );
        }
        if let Some(text) = &self.advertise {
            check_advertise(text).map_err(|reason| format!("--advertise {text}: {reason}"))?;
        } else if listen.ip().is_unspecified() {
            return Err(format!(
                "--listen {listen}: clients and other servers need an address of this one: add --advertise HOST:PORT"
            ));
        }
        Ok(Some(ClusterSettings {
            entry: self.entry(args, listen)?,
            advertise: self.advertise.clone(),
            expected_replicas: self.replicas,
            expected_partitions: args.partitions,
            read_by: match self.reads {
                Some(Reads::Lease) => LeaderCheck::Lease,
                Some(Reads::Confirm) | None => LeaderCheck::Confirm,
            },
            dead_after: self.dead_secs.unwrap_or(DEAD_TIME_DEFAULT),
            drain_within: { self.drain_on_exit }
                .then(|| self.drain_secs.unwrap_or(DRAIN_TIME_DEFAULT)),
            move_bytes_per_second: self.move_bytes_per_sec,
            peers: self.peers(args, listen)?,
        }))
    }

    fn peers(&self, args: &Args, listen: SocketAddr) -> Result<PeerListen, String> {
        if let Some(text) = &self.peer_listen {
            return Ok(PeerListen::At(args.address("--peer-listen", text)?));
        }
        let port = match listen.port() {
            0 => 0,
            port => port.checked_add(PEER_PORT_OFFSET).unwrap_or(0),
        };
        Ok(PeerListen::Preferably(SocketAddr::new(listen.ip(), port)))
    }

    fn entry(&self, args: &Args, listen: SocketAddr) -> Result<JoinMode, String> {
        let partitions = args.partitions.unwrap_or(PARTITIONS_DEFAULT);
        let replicas = self.replicas.unwrap_or(REPLICAS_DEFAULT);
        let seeds = self.others(listen)?;
        let names_itself = seeds.len() < self.join.len();
        match (self.bootstrap, self.join.is_empty()) {
            // A --join that names only this server is ignored.
            (true, _) if seeds.is_empty() => Ok(JoinMode::Bootstrap {
                partitions,
                replicas,
            }),
            (false, true) if args.data_dir.is_some() => Ok(JoinMode::Rejoin),
            (false, true) => Err(
                "--cluster: add --join with the addresses of all servers, this one's own among them, or the --data-dir of a \
                 server that was a member, or --bootstrap for the first server of a cluster"
                    .to_owned(),
            ),
            (false, false) if seeds.is_empty() => Err(format!(
                "--join {} is this server's own --listen or --advertise: name the others, too",
                self.join.join(",")
            )),
            (false, false) if !names_itself => Ok(JoinMode::Join { seeds }),
            _ => Ok(JoinMode::BootstrapOrJoin {
                seeds,
                partitions,
                replicas,
            }),
        }
    }

    /// The servers of --join without this server itself.
    fn others(&self, listen: SocketAddr) -> Result<Vec<String>, String> {
        let mut others = Vec::new();
        for seed in &self.join {
            let (host, port) =
                host_and_port(seed).map_err(|reason| format!("--join {seed}: {reason}"))?;
            let own = self.advertise.as_ref();
            let listens_there = !listen.ip().is_unspecified() && port == listen.port();
            let is_own = own.is_some_and(|own| own.eq_ignore_ascii_case(seed))
                || listens_there && leads_only_to(host, listen.ip());
            if !is_own {
                others.push(seed.clone());
            }
        }
        Ok(others)
    }
}

/// Whether a host resolves to `ip` only. A name that has no address at present does not.
fn leads_only_to(host: &str, ip: IpAddr) -> bool {
    let found = (host.trim_matches(['[', ']']), 0).to_socket_addrs();
    let mut of_family: Vec<IpAddr> = { found.into_iter().flatten() }
        .map(|found| found.ip())
        .filter(|found| found.is_ipv4() == ip.is_ipv4())
        .collect();
    of_family.dedup();
    of_family == [ip]
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn settings(line: &str) -> Result<ClusterSettings, String> {
        let words = format!("batchkv-server --cluster {line}");
        let args = Args::try_parse_from(words.split_whitespace()).unwrap();
        let listen: SocketAddr = args.listen.parse().unwrap();
        Ok(args.cluster.validate(&args, listen)?.unwrap())
    }

    fn entry(line: &str) -> JoinMode {
        settings(line).unwrap().entry
    }

    #[test]
    fn every_server_has_one_line_and_founds_only_where_it_is_named() {
        let seeds = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let join = "--join kv1:8080,kv2:8080,kv3:8080";
        let line = format!("{join} --replicas 3 --advertise kv2:8080 --listen 0.0.0.0:8080");
        let founds = JoinMode::BootstrapOrJoin {
            seeds: seeds(&["kv1:8080", "kv3:8080"]),
            partitions: PARTITIONS_DEFAULT,
            replicas: 3,
        };
        assert_eq!(entry(&line), founds);
        assert_eq!(entry(&format!("{line} --data-dir d")), founds);
        let joins = JoinMode::Join {
            seeds: seeds(&["kv1:8080", "kv2:8080", "kv3:8080"]),
        };
        let fourth = format!("{join} --advertise kv4:8080 --listen 0.0.0.0:8080");
        assert_eq!(entry(&fourth), joins);
        // Without --advertise, every name that resolves to the --listen address means this server.
        let here = "--join localhost:7001,127.0.0.1:7002 --listen 127.0.0.1:7001";
        let founds = JoinMode::BootstrapOrJoin {
            seeds: seeds(&["127.0.0.1:7002"]),
            partitions: PARTITIONS_DEFAULT,
            replicas: 3,
        };
        assert_eq!(entry(here), founds);
    }

    #[test]
    fn old_lines_mean_what_they_did() {
        let alone = JoinMode::Bootstrap {
            partitions: 4,
            replicas: 2,
        };
        let flags = "--bootstrap --partitions 4 --replicas 2 --listen 127.0.0.1:7001";
        assert_eq!(entry(flags), alone);
        assert_eq!(entry(&format!("{flags} --join 127.0.0.1:7001")), alone);
        assert_eq!(entry("--data-dir d"), JoinMode::Rejoin);
        let one_name = entry("--bootstrap --join peers:8080 --listen 127.0.0.1:8080");
        assert!(
            matches!(one_name, JoinMode::BootstrapOrJoin { seeds, .. } if seeds == ["peers:8080"])
        );
    }

    #[test]
    fn peers_have_a_port_that_is_known_and_the_host_that_is_advertised() {
        let at = |line: &str| settings(line).unwrap().peers;
        let preferably = |text: &str| PeerListen::Preferably(text.parse().unwrap());
        let line = "--bootstrap --advertise kv1:8080 --listen";
        assert_eq!(
            at(&format!("{line} 0.0.0.0:8080")),
            preferably("0.0.0.0:18080")
        );
        assert_eq!(
            at(&format!("{line} 127.0.0.1:0")),
            preferably("127.0.0.1:0")
        );
        assert_eq!(
            at(&format!("{line} 127.0.0.1:60000")),
            preferably("127.0.0.1:0")
        );
        let advertised = |line: &str| settings(line).unwrap().bind_peers().unwrap().1;
        let named = advertised(&format!("{line} 127.0.0.1:0"));
        assert_eq!(named.as_deref(), Some("kv1:0"));
        let apart = advertised(&format!("{line} 127.0.0.1:0 --peer-listen 127.0.0.1:0"));
        assert_eq!(apart, None);
    }

    #[test]
    fn what_others_cannot_reach_is_refused() {
        for (line, named) in [
            ("--bootstrap --listen 0.0.0.0:1", "--advertise"),
            ("--bootstrap --advertise 0.0.0.0:1", "is unreachable"),
            ("--bootstrap --advertise kv1", "HOST:PORT"),
            ("--join kv1", "HOST:PORT"),
            ("--join kv1:1 --advertise kv1:1", "name the others"),
        ] {
            let error = settings(line).unwrap_err();
            assert!(error.contains(named), "{line}: {error}");
        }
    }
}
