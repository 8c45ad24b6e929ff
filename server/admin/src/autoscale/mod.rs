//! Starts and drains servers as the load changes.
//!
//! ```text
//! status, once a second -> policy (pure: how many, and why) -> a starter: this machine, ssh, or Kubernetes
//!                                                           -> drain, by which a server ends by itself
//! ```

mod kubernetes;
mod local;
mod policy;
mod ssh;
mod start_command;
mod time_limit;

use std::convert::Infallible;
use std::path::PathBuf;
use std::str::FromStr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use batchkv_cli::terminal::{complain, say};
use batchkv_cli::{home, value_parsers};
use batchkv_protocol::limits::SERVERS_MAX;
use batchkv_protocol::operator::{ServerState, ServerStatus};
use batchkv_protocol::{ClusterStatus, OperatorRequest};

use crate::text_output::{counted, surplus_servers};
use crate::{PROGRAM, admin_connection, drain};
use policy::{Decision, Policy, Sample, decide};
use start_command::StartCommand;

/// Time between two status requests.
const LOOK_TIME: Duration = Duration::from_secs(1);
/// How long a new server may take until it serves.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);
const SPAN_MAX: Duration = Duration::from_secs(86_400);

#[derive(Debug, clap::Args)]
pub(crate) struct Autoscale {
    /// Minimum number of servers
    #[arg(long, value_name = "SERVERS", value_parser = value_parsers::count(1, SERVERS_MAX))]
    min: u32,
    /// Maximum number of servers
    #[arg(long, value_name = "SERVERS", value_parser = value_parsers::count(1, SERVERS_MAX))]
    max: u32,
    /// Operations per second that one server should handle; cores, memory and network of the servers' machines count as
    /// well if each new server has its own machine
    #[arg(long, value_name = "N", value_parser = value_parsers::number(1.0, f64::MAX))]
    ops_per_server: f64,
    /// Where to start servers: `local`, on this machine; `ssh:FILE`, on the hosts of a file with one line `[user@]name[:ssh_port]
    /// [address]` for each, as run-cluster.sh takes it; `kubernetes:NAME`, by the size of that StatefulSet
    #[arg(long, value_name = "WHERE")]
    executor: Place,
    /// Prints each decision and its reason, but changes nothing
    #[arg(long)]
    dry_run: bool,
    /// How long the load must require more servers before one is added
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = value_parsers::seconds(LOOK_TIME, SPAN_MAX))]
    grow_secs: Duration,
    /// How long the load must fit on fewer servers before one is removed
    #[arg(long, value_name = "SECS", default_value = "60", value_parser = value_parsers::seconds(LOOK_TIME, SPAN_MAX))]
    shrink_secs: Duration,
    /// Time between two changes
    #[arg(long, value_name = "SECS", default_value = "30", value_parser = value_parsers::seconds(Duration::ZERO, SPAN_MAX))]
    cooldown_secs: Duration,
    /// Maximum number of servers that one change adds or removes
    #[arg(long, value_name = "SERVERS", default_value = "1", value_parser = value_parsers::count(1, SERVERS_MAX))]
    step: u32,
    /// The program of new servers [default: the batchkv-server beside this program; over ssh the one in PATH]
    #[arg(long, value_name = "FILE")]
    server_program: Option<PathBuf>,
    /// Further flags for new servers, as one argument: '--threads 2 --data-dir /data'. In a cluster on disks, a new server gets a
    /// data directory below batchkv-data/ by default
    #[arg(
        long,
        value_name = "FLAGS",
        default_value = "",
        allow_hyphen_values = true
    )]
    server_args: String,
}

/// The place where servers are started.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Local,
    Ssh(PathBuf),
    Kubernetes(String),
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(':') {
            None if text == "local" => Ok(Self::Local),
            Some(("ssh", file)) if !file.is_empty() => home::expand(file.as_ref()).map(Self::Ssh),
            Some(("kubernetes", name)) if !name.is_empty() => Ok(Self::Kubernetes(name.to_owned())),
            _ => Err("allowed are local, ssh:FILE and kubernetes:STATEFULSET".into()),
        }
    }
}

/// Starts servers, and chooses the server to remove.
trait Starter {
    /// Starts one more server, which joins the cluster. Returns its place, for people.
    fn start(&mut self, cluster: &ClusterStatus) -> anyhow::Result<String>;

    /// The id of the server to remove.
    fn leaving(&mut self, cluster: &ClusterStatus) -> anyhow::Result<u64> {
        let newest = up(cluster).map(|server| server.id).max();
        newest.context("no server is up")
    }

    /// Called when the removed server is empty and has ended.
    fn emptied(&mut self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Whether each new server has cores, memory and a network of its own.
    fn brings_a_machine(&self) -> bool {
        true
    }
}

/// Watches the cluster and changes its size until this program is ended. The servers that it started continue.
///
/// # Errors
/// When the autoscaler cannot start with these arguments. Later errors are printed, and the step is tried again.
pub(crate) fn run(hosts: &[String], args: &Autoscale) -> anyhow::Result<Infallible> {
    let mut scaler = Scaler::new(hosts, args)?;
    if let Some(surplus) = surplus_servers(args.max as usize, &scaler.look()?) {
        complain(PROGRAM, format_args!("at --max, {surplus}"));
    }
    let mut last_error = String::new();
    loop {
        let error = scaler.step().err();
        let error = error.map_or_else(String::new, |error| format!("{error:#}"));
        // What lasts, such as a missing permission, is said once.
        if !error.is_empty() && error != last_error {
            complain(PROGRAM, &error);
        }
        last_error = error;
        sleep(LOOK_TIME);
    }
}

struct Scaler {
    /// The servers to ask: those that were up at the last status.
    hosts: Vec<String>,
    policy: Policy,
    starter: Box<dyn Starter>,
    is_dry: bool,
    began: Instant,
    samples: Vec<Sample>,
    /// When the number of servers last changed.
    changed: Option<Duration>,
    /// The last printed decision: the number of servers at that time, and the wanted number.
    said: Option<(u32, Option<u32>)>,
}

impl Scaler {
    fn new(hosts: &[String], args: &Autoscale) -> anyhow::Result<Self> {
        if args.min > args.max {
            bail!("--min {} is more than --max {}", args.min, args.max);
        }
        let user_flags = shlex::split(&args.server_args);
        let words = StartCommand {
            program: args.server_program.clone(),
            user_flags: user_flags.context("--server-args has a quote that is not closed")?,
        };
        Ok(Self {
            hosts: hosts.to_vec(),
            policy: Policy {
                min: args.min,
                max: args.max,
                ops_per_server: args.ops_per_server,
                grow_after: args.grow_secs,
                shrink_after: args.shrink_secs,
                cooldown: args.cooldown_secs,
                step: args.step,
            },
            starter: match &args.executor {
                Place::Local => Box::new(local::Local::new(words)?),
                Place::Ssh(file) => Box::new(ssh::Ssh::new(words, file)?),
                Place::Kubernetes(name) => Box::new(kubernetes::StatefulSet::new(name)),
            },
            is_dry: args.dry_run,
            began: Instant::now(),
            samples: Vec::new(),
            changed: None,
            said: None,
        })
    }

    fn look(&mut self) -> anyhow::Result<ClusterStatus> {
        let status = crate::status(&mut admin_connection::to_any(&self.hosts)?)?;
        self.hosts = up(&status).map(|server| server.address.clone()).collect();
        Ok(status)
    }

    fn step(&mut self) -> anyhow::Result<()> {
        let status = self.look()?;
        let now = self.began.elapsed();
        self.note(sample(&status, now, self.starter.brings_a_machine()));
        let there = up(&status).count() as u32;
        if let Some(obstacle) = obstacle(&status) {
            self.say(there, None, &format!("waits: {obstacle}"));
            return Ok(());
        }
        let Decision { wanted, reason } = decide(&self.policy, &self.samples, self.changed);
        self.say(there, Some(wanted), &format!("{wanted} wanted: {reason}"));
        if self.is_dry || wanted == there {
            return Ok(());
        }
        let changed = match wanted > there {
            true => self.grow(wanted - there),
            false => self.shrink(there - wanted),
        };
        // A failed change also starts the cooldown, so that it is not retried at once.
        self.changed = Some(self.began.elapsed());
        changed
    }

    /// Keeps a sample, and the earlier ones for as long as the policy looks back.
    fn note(&mut self, sample: Sample) {
        let span = self.policy.grow_after.max(self.policy.shrink_after) + 2 * LOOK_TIME;
        let since = sample.at.saturating_sub(span);
        self.samples.retain(|earlier| earlier.at >= since);
        self.samples.push(sample);
    }

    /// Prints a decision, once for each number of servers.
    fn say(&mut self, there: u32, wanted: Option<u32>, what: &str) {
        if self.said.replace((there, wanted)) != Some((there, wanted)) {
            let ops_per_sec = self.samples.last().map_or(0.0, |sample| sample.ops_per_sec);
            let servers = counted(there.into(), "server");
            say(format_args!("{servers}, {ops_per_sec:.0} ops/s; {what}"));
        }
    }

    fn grow(&mut self, servers: u32) -> anyhow::Result<()> {
        for _ in 0..servers {
            let before = self.look()?;
            say(format_args!("started {}", self.starter.start(&before)?));
            let deadline = Instant::now() + JOIN_TIMEOUT;
            while up(&self.look()?).count() <= up(&before).count() {
                if Instant::now() > deadline {
                    bail!(
                        "the server does not serve after {JOIN_TIMEOUT:?}: see its log; flags for TLS and users belong in --server-args"
                    );
                }
                sleep(LOOK_TIME / 4);
            }
        }
        Ok(())
    }

    fn shrink(&mut self, servers: u32) -> anyhow::Result<()> {
        for _ in 0..servers {
            let status = self.look()?;
            let server = self.starter.leaving(&status)?;
            crate::done(
                admin_connection::to_any(&self.hosts)?,
                OperatorRequest::Drain { server },
            )?;
            say(drain::follow(&self.hosts, server)?);
            self.starter.emptied()?;
        }
        Ok(())
    }
}

/// The servers that are up and not draining.
fn up(status: &ClusterStatus) -> impl Iterator<Item = &ServerStatus> {
    { status.servers.iter() }.filter(|server| server.state == ServerState::Up)
}

/// The reason that the cluster must not be changed now, if there is one.
fn obstacle(status: &ClusterStatus) -> Option<String> {
    let health = status.health();
    let is = |state| status.servers.iter().find(|server| server.state == state);
    if let Some(server) = is(ServerState::Joining) {
        return Some(format!("server {} is joining", server.id));
    }
    if let Some(server) = is(ServerState::Draining) {
        return Some(format!("server {} is being emptied", server.id));
    }
    if health.copies > 0 {
        return Some("partitions are being copied".to_owned());
    }
    let has_enough_servers = up(status).count() >= status.replicas as usize;
    (has_enough_servers && health.missing > 0).then(|| "replicas are missing".to_owned())
}

/// Takes a sample from the status; it includes the machines' resources only if a new server `brings_a_machine`.
fn sample(status: &ClusterStatus, at: Duration, brings_a_machine: bool) -> Sample {
    let servers = up(status).count() as u32;
    let share = |percent: fn(&ServerStatus) -> u8| {
        let sum: f64 = up(status).map(|server| f64::from(percent(server))).sum();
        match brings_a_machine {
            true => sum / 100.0 / f64::from(servers.max(1)),
            false => 0.0,
        }
    };
    Sample {
        at,
        servers,
        ops_per_sec: up(status).map(|server| server.ops_per_sec as f64).sum(),
        cpu: share(|server| server.machine_use.cpu_percent),
        memory: share(|server| server.machine_use.memory_percent),
        link: share(|server| server.machine_use.link_percent),
    }
}
