//! Starts servers over ssh on the hosts that a file lists, one on each.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use batchkv_cli::text_file;
use batchkv_protocol::ClusterStatus;
use batchkv_protocol::operator::ServerState;

use super::{StartCommand, Starter, time_limit, up};

/// The time limit for starting a server on a host.
const SSH_TIME_MAX: Duration = Duration::from_secs(60);
/// The port at which a server listens on each host.
const PORT: u16 = 8080;

pub(super) struct Ssh {
    words: StartCommand,
    hosts: Vec<Host>,
}

/// One line of the hosts file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Host {
    /// The destination for ssh: `[user@]name`.
    destination: String,
    ssh_port: Option<u16>,
    /// The address at which servers and clients reach the host.
    address: SocketAddr,
}

impl Ssh {
    pub(super) fn new(words: StartCommand, file: &Path) -> anyhow::Result<Self> {
        let text = text_file::read(file).with_context(|| file.display().to_string())?;
        let mut hosts = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.split('#').next().unwrap_or_default().trim();
            if !line.is_empty() {
                let host = Host::read(line);
                hosts.push(host.with_context(|| format!("{}, line {number}", file.display()))?);
            }
        }
        if hosts.is_empty() {
            bail!("{} names no host", file.display());
        }
        Ok(Self { words, hosts })
    }
}

impl Host {
    fn read(line: &str) -> anyhow::Result<Self> {
        let mut words = line.split_whitespace();
        let (login, address) = (words.next().unwrap_or_default(), words.next());
        let (destination, ssh_port) = match login.rsplit_once(':') {
            Some((destination, port)) => (destination, Some(port.parse().context("its ssh port")?)),
            None => (login, None),
        };
        let name = destination.rsplit('@').next().unwrap_or_default();
        if name.is_empty() || destination.starts_with('-') || words.next().is_some() {
            bail!("allowed is [user@]name[:ssh_port] [address]");
        }
        let reached = address.unwrap_or(name);
        let mut addresses = (reached, PORT)
            .to_socket_addrs()
            .context(reached.to_owned())?;
        Ok(Self {
            destination: destination.to_owned(),
            ssh_port,
            address: addresses.next().context("it has no address")?,
        })
    }

    fn is_at(&self, address: &str) -> bool {
        let mut addresses = address.to_socket_addrs().into_iter().flatten();
        addresses.any(|address| address.ip() == self.address.ip())
    }
}

impl Starter for Ssh {
    fn start(&mut self, cluster: &ClusterStatus) -> anyhow::Result<String> {
        let there = || { cluster.servers.iter() }.filter(|it| it.state != ServerState::Gone);
        let is_free = |host: &&Host| there().all(|server| !host.is_at(&server.address));
        let host = self
            .hosts
            .iter()
            .find(is_free)
            .context("every host of the file has a server")?;
        let program = self
            .words
            .program
            .as_deref()
            .unwrap_or(Path::new("batchkv-server"));
        let program = program
            .to_str()
            .context("--server-program is no text")?
            .to_owned();
        let flags = self.words.flags(&host.address.to_string(), cluster);
        let words: Vec<_> = std::iter::once(program).chain(flags).collect();
        let words = shlex::try_join(words.iter().map(String::as_str))?;
        let mut ssh = Command::new("ssh");
        ssh.args(["-o", "BatchMode=yes"]);
        if let Some(port) = host.ssh_port {
            ssh.args(["-p", &port.to_string()]);
        }
        ssh.arg(&host.destination);
        // The server must neither end with the connection nor keep it open.
        let started = ssh
            .arg(format!(
                "nohup {words} </dev/null >batchkv-server.log 2>&1 &"
            ))
            .spawn();
        let ended = started.and_then(|mut ssh| time_limit::wait(&mut ssh, SSH_TIME_MAX));
        match ended.context("ssh")?.success() {
            true => Ok(format!("a server at {} over ssh", host.address)),
            false => bail!("ssh to {} has failed", host.destination),
        }
    }

    /// Returns the newest server that runs on one of the file's hosts.
    fn leaving(&mut self, cluster: &ClusterStatus) -> anyhow::Result<u64> {
        let is_ours = |address: &str| self.hosts.iter().any(|host| host.is_at(address));
        let ours = up(cluster).filter(|server| is_ours(&server.address));
        let newest = ours.map(|server| server.id).max();
        newest.context("no server that is up is on a host of the file")
    }
}
