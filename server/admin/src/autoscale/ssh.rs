//! Starts servers over ssh on the hosts that a file lists, one on each.

use std::io::Write;
use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::process::{Command, Stdio};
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
        let (user, place) = login.split_at(login.rfind('@').map_or(0, |at| at + 1));
        let (name, ssh_port) = match place.rsplit_once(':') {
            Some(_) if place.ends_with(']') || place.parse::<Ipv6Addr>().is_ok() => (place, None),
            Some((name, port)) => (name, Some(port.parse().context("its ssh port")?)),
            None => (place, None),
        };
        let name = name.trim_matches(['[', ']']);
        let destination = format!("{user}{name}");
        if name.is_empty() || destination.starts_with('-') || words.next().is_some() {
            bail!("allowed is [user@]name[:ssh_port] [address]");
        }
        let reached = address.unwrap_or(name).trim_matches(['[', ']']);
        let mut addresses = (reached, PORT)
            .to_socket_addrs()
            .context(reached.to_owned())?;
        Ok(Self {
            destination,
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
        let program = program.to_str().context("--server-program is no text")?;
        let program = shlex::try_quote(program)?;
        let flags = self.words.flags(&host.address.to_string(), cluster)?;
        let flags = shlex::try_join(flags.iter().map(String::as_str))?;
        // `type` fails if the program is missing. The server must neither end with the connection nor keep it open.
        let script = format!(
            "type {program} >/dev/null || exit\nnohup {program} {flags} </dev/null >batchkv-server.log 2>&1 &\n"
        );
        let mut ssh = Command::new("ssh");
        ssh.args(["-o", "BatchMode=yes"]);
        if let Some(port) = host.ssh_port {
            ssh.args(["-p", &port.to_string()]);
        }
        // The login shell may be tcsh or fish, so bash reads the script from its input.
        ssh.args([&host.destination, "bash -s"]);
        let ended = ssh.stdin(Stdio::piped()).spawn().and_then(|mut ssh| {
            // A write fails only if ssh has ended, and its exit code then says so.
            let _ = { ssh.stdin.take() }.map(|mut input| input.write_all(script.as_bytes()));
            time_limit::wait(&mut ssh, SSH_TIME_MAX)
        });
        match ended.context("ssh")?.success() {
            true => Ok(format!(
                "a server at {} over ssh: {program} {flags}",
                host.address
            )),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_may_have_an_ipv6_address() {
        for (line, destination, ssh_port) in [
            ("me@[::1]:2201", "me@::1", Some(2201)),
            ("[::1]", "::1", None),
            ("::1", "::1", None),
            ("far:22 [::1]", "far", Some(22)),
        ] {
            let expected = Host {
                destination: destination.to_owned(),
                ssh_port,
                address: (Ipv6Addr::LOCALHOST, PORT).into(),
            };
            assert_eq!(Host::read(line).unwrap(), expected);
        }
    }
}
