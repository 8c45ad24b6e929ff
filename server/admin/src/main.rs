//! `batchkv-admin`: shows and controls a cluster of batchkv servers, and checks and copies a server's data directory.
//!
//! ```text
//! args (the command line) -> admin_connection (to a server that answers) -> text_output, json_output (the status)
//!                         -> server_versions (asks each member, for the status)
//!                         -> wait (until any server may be stopped)
//!                         -> drain (shows a server's progress until it is empty)
//!                         -> autoscale (starts and drains servers as the load changes)
//!                         -> replica_comparison (whether replicas are the same)
//!                         -> backup, restore (a cluster's records, to files and back)
//!                         -> data_dir (checks or copies a directory)
//!                         -> certificates, users (files for servers with TLS and users) -> file_replacement
//! ```
//!
//! The program can ask any server of the cluster. Where only one certain server can do something, the program asks that one.

mod admin_connection;
mod args;
mod autoscale;
mod backup;
mod certificates;
mod data_dir;
mod drain;
mod file_replacement;
mod json_output;
mod mixed_storage;
mod replica_comparison;
mod restore;
mod server_versions;
mod shortages;
mod snapshot_file;
mod target;
mod text_output;
mod users;
mod wait;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use admin_connection::AdminConnection;
use anyhow::{Context, bail};
use args::{Args, Command, Setting, UserCommand};
use batchkv_cli::terminal::{complain, end, say};
use batchkv_protocol::health::SILENT_MILLIS;
use batchkv_protocol::operator::{OtherCluster, ServerState};
use batchkv_protocol::{ClusterStatus, OperatorAnswer, OperatorRequest};
use text_output::counted;

const PROGRAM: &str = "batchkv-admin";
/// The most servers that are asked one after the other, each named by the one before.
const HOPS_MAX: usize = 8;
/// The end of a server's reason while there is an election.
const NO_LEADER: &str = "has no leader at the moment";
/// How long to wait for an election, which takes a second on a machine that is not busy.
const ELECTION_TIME: Duration = Duration::from_secs(10);
const ELECTION_PAUSE: Duration = Duration::from_millis(250);

fn main() -> ExitCode {
    let args: Args = match batchkv_cli::parse_with_config(std::env::args_os()) {
        Ok(args) => args,
        Err(said) => return end(&said),
    };
    match run(&args) {
        Ok(text) => {
            say(text);
            ExitCode::SUCCESS
        }
        Err(error) => {
            complain(PROGRAM, format_args!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Executes the command and returns the text to print.
fn run(args: &Args) -> anyhow::Result<String> {
    // A configuration file may name the very files that these commands create.
    if !matches!(
        args.command,
        Command::Certificates { .. } | Command::User(_)
    ) {
        args.credentials.load().map_err(anyhow::Error::msg)?;
    }
    let link = || admin_connection::to_any(&args.hosts);
    let named = |server: &str| named(&args.hosts, server);
    let order = |request, said: &str| done(link()?, request).map(|()| said.to_owned());
    match &args.command {
        Command::Certificates { directory, days } => {
            certificates::make(directory, &args.hosts, *days)
        }
        Command::User(UserCommand::Add { name, roles, file }) => users::add(name, *roles, file),
        Command::User(UserCommand::Remove { name, file }) => users::remove(name, file),
        Command::User(UserCommand::List { file }) => users::list(file),
        Command::CheckData { directory } => data_dir::check(directory),
        Command::Backup { directory, to } => match directory {
            Some(directory) => data_dir::backup(directory, to),
            None => backup::take(&args.hosts, to),
        },
        Command::Restore { directory, flags } => restore::restore(directory, &args.hosts, flags),
        Command::Status { json, wait } => show_status(&args.hosts, *json, *wait),
        Command::Transfer { partition, server } => {
            let ((link, to), partition) = (named(server)?, *partition);
            done(link, OperatorRequest::Transfer { partition, to })?;
            Ok(format!("server {to} leads partition {partition}"))
        }
        Command::Drain { server } => {
            let (link, server) = named(server)?;
            done(link, OperatorRequest::Drain { server })?;
            drain::follow(&args.hosts, server)
        }
        Command::Undrain { server } => {
            let (link, server) = named(server)?;
            done(link, OperatorRequest::Undrain { server })?;
            Ok(format!("server {server} stays"))
        }
        Command::Remove {
            server,
            accept_data_loss,
        } => remove(named(server)?, *accept_data_loss),
        Command::ResetPartition {
            partitions,
            from,
            accept_data_loss,
        } => {
            let (_, from) = named(from)?;
            reset(&args.hosts, partitions, from, *accept_data_loss)
        }
        &Command::RecoverDirectory { accept_data_loss } => order(
            OperatorRequest::RecoverDirectory { accept_data_loss },
            "the directory works again; `status` shows which partitions must be reset",
        ),
        &Command::Set(Setting::Replicas { replicas }) => order(
            OperatorRequest::SetReplicas { replicas },
            &format!(
                "{replicas} replicas of each partition are wanted; `status` shows how many are missing"
            ),
        ),
        Command::PauseMoves => order(
            OperatorRequest::PauseMoves,
            "no partition changes its servers until `resume-moves`",
        ),
        Command::ResumeMoves => order(
            OperatorRequest::ResumeMoves,
            "partitions move between servers again where that is needed",
        ),
        Command::Rebalance => rebalance(&mut link()?),
        Command::Autoscale(wanted) => match autoscale::run(&args.hosts, wanted)? {},
        Command::Verify { patience_secs } => {
            replica_comparison::verify(&mut link()?, Duration::from_secs(*patience_secs))
        }
    }
}

/// Describes the cluster, after waiting for it if `wait_secs` is given.
fn show_status(hosts: &[String], json: bool, wait_secs: Option<u64>) -> anyhow::Result<String> {
    let status = match wait_secs {
        Some(secs) => wait::wait(hosts, Duration::from_secs(secs)),
        None => admin_connection::to_any(hosts).and_then(|mut link| status(&mut link)),
    };
    let status = match status {
        Ok(status) => status,
        // Programs that read JSON expect a cluster's.
        Err(error) if json => return Err(error),
        Err(error) => {
            let single = hosts
                .iter()
                .find_map(|host| admin_connection::to_single_server(host));
            let mut link = single.ok_or(error)?;
            let details = link.details()?;
            let version = server_versions::of_server(&details);
            let store = text_output::single_store(&details);
            let host = link.address();
            return Ok(format!(
                "the server at {host} serves clients; it is in no cluster{store}\nversion: {version}"
            ));
        }
    };
    let others = other_clusters(&status);
    let members = server_versions::details_of_members(&status);
    let mut link = admin_connection::to_any(hosts)?;
    let shortages = shortages::Shortages::of(&link.details()?, &members);
    let full = match link.ask(OperatorRequest::FullServers)? {
        OperatorAnswer::FullServers(full) => full,
        other => bail!("{}", refusal(&link, other)),
    };
    let versions = server_versions::of_members(&members);
    let mixed = mixed_storage::MixedStorage::of(&status, &members);
    let output = if json {
        json_output::status
    } else {
        text_output::status
    };
    Ok(output(
        &status, &others, &full, &shortages, &mixed, &versions,
    ))
}

/// Returns a connection to any server that answers, and the id of the server that `server` names.
fn named(hosts: &[String], server: &str) -> anyhow::Result<(AdminConnection, u64)> {
    let mut link = admin_connection::to_any(hosts)?;
    let id = server_id(&status(&mut link)?, server)?;
    Ok((link, id))
}

fn remove(
    (link, server): (AdminConnection, u64),
    accept_data_loss: bool,
) -> anyhow::Result<String> {
    let remove = OperatorRequest::Remove {
        server,
        accept_data_loss,
    };
    done(link, remove)?;
    Ok(format!(
        "server {server} is removed; its partitions are copied to other servers if there are enough"
    ))
}

fn reset(
    hosts: &[String],
    partitions: &[u32],
    from: u64,
    accept_data_loss: bool,
) -> anyhow::Result<String> {
    let mut restarted = Vec::new();
    let mut failures = Vec::new();
    for &partition in partitions {
        let reset = OperatorRequest::ResetPartition {
            partition,
            from,
            accept_data_loss,
        };
        match admin_connection::to_any(hosts).and_then(|link| done(link, reset)) {
            Ok(_) => restarted.push(partition),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    if !failures.is_empty() {
        failures.dedup();
        if !restarted.is_empty() {
            let restarted = text_output::named("partition", &restarted);
            failures.push(format!("only {restarted} restarted on server {from}"));
        }
        bail!("{}", failures.join("\n"));
    }
    let partitions = counted(partitions.len() as u64, "partition");
    Ok(format!(
        "{partitions} restarted on server {from}; other servers get copies"
    ))
}

/// Tells each server to forget which leaderships it has transferred for an operator, so that they are balanced again.
fn rebalance(link: &mut AdminConnection) -> anyhow::Result<String> {
    let status = status(link)?;
    let there = { status.servers.iter() }.filter(|it| it.state != ServerState::Gone);
    let there = there.filter(|it| it.heard_millis.is_some_and(|millis| millis < SILENT_MILLIS));
    for server in there {
        done(
            admin_connection::to(&server.address)?,
            OperatorRequest::Rebalance,
        )?;
    }
    Ok("leaderships are balanced again; `status` shows the leaders".to_owned())
}

/// Servers of other clusters that members have met where they looked for silent ones of their own.
fn other_clusters(status: &ClusterStatus) -> Vec<OtherCluster> {
    if status.health().silent == 0 {
        return Vec::new();
    }
    let mut others = BTreeMap::new();
    for server in status.servers.iter().filter(|server| server.is_heard()) {
        // A member that does not answer is left out: the status shows it as silent soon.
        let answer = admin_connection::to(&server.address)
            .and_then(|mut link| link.ask(OperatorRequest::OtherClusters));
        if let Ok(OperatorAnswer::OtherClusters(met)) = answer {
            others.extend(met.into_iter().map(|it| (it.address, it.cluster)));
        }
    }
    let other = |(address, cluster)| OtherCluster { address, cluster };
    others.into_iter().map(other).collect()
}

fn status(link: &mut AdminConnection) -> anyhow::Result<ClusterStatus> {
    match link.ask(OperatorRequest::Status)? {
        OperatorAnswer::Status(status) => Ok(status),
        other => bail!("{}", refusal(link, other)),
    }
}

/// Sends the request to a server that can execute it.
fn done(link: AdminConnection, request: OperatorRequest) -> anyhow::Result<()> {
    match ask_with_redirects(link, request)? {
        (_, OperatorAnswer::Done) => Ok(()),
        (link, other) => bail!("{}", refusal(&link, other)),
    }
}

/// Sends the request to servers until one has an answer. Waits for an election that is under way. Returns the answer and the
/// connection to its server.
fn ask_with_redirects(
    mut link: AdminConnection,
    request: OperatorRequest,
) -> anyhow::Result<(AdminConnection, OperatorAnswer)> {
    let deadline = Instant::now() + ELECTION_TIME;
    let mut hops = 0;
    while hops < HOPS_MAX {
        match link.ask(request)? {
            OperatorAnswer::NotHere { address } => {
                let named_by = link.address().to_owned();
                link = admin_connection::to(&address).with_context(|| {
                    format!(
                        "{named_by} redirects to the server at {address}, which does not answer"
                    )
                })?;
                hops += 1;
            }
            OperatorAnswer::Refused { reason }
                if reason.ends_with(NO_LEADER) && Instant::now() < deadline =>
            {
                sleep(ELECTION_PAUSE);
            }
            answer => return Ok((link, answer)),
        }
    }
    bail!("{HOPS_MAX} servers in turn named another one: leaders are changing, try again")
}

fn refusal(link: &AdminConnection, answer: OperatorAnswer) -> String {
    let address = link.address();
    match answer {
        OperatorAnswer::Refused { reason } => format!("{address} refuses: {reason}"),
        _ => format!("{address} sent an unexpected answer"),
    }
}

/// The node id of a server that the user named by its id or by its address.
fn server_id(status: &ClusterStatus, typed: &str) -> anyhow::Result<u64> {
    let is_typed = |id: u64, address: &str| typed.parse() == Ok(id) || typed == address;
    // If several servers had the address one after the other, the last one has it now.
    let mut servers = status.servers.iter();
    let found = servers.rfind(|server| is_typed(server.id, &server.address));
    found.map(|server| server.id).with_context(|| {
        let known = status.servers.iter();
        let known: Vec<_> = known.map(|server| server.id.to_string()).collect();
        let known = known.join(", ");
        format!("the cluster has no server {typed}: there are {known}, or name one by its address")
    })
}
