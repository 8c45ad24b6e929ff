//! The validated configuration, in which every option has a value and all flags fit each other. `args` defines each flag, its
//! default and its allowed values.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use batchkv_cli::credentials::credentials;
use batchkv_cli::listen_address::address;
use batchkv_client::Credentials;
use batchkv_report::formats::flags::BRIDGE_SCHEME;
use batchkv_security::AccessControl;
use batchkv_targets::{FaultPlan, Target};
use batchkv_workload::watchlist::hottest;
use batchkv_workload::{Inserts, Kind, Options, Spec, SpecError, WatchList, WorkerPosition};

use crate::command::address::ClientPosition;
use crate::command::args::RunArgs;
use crate::command::cluster_load::ClusterLoad;
use crate::command::config_error::{ConfigError, MixFlag, wrong};
use crate::command::consistency_levels::ConsistencyLevels;
use crate::command::load_size::{LoadOrigin, LoadSize, Reduction, batch_size_min};
use crate::command::offered_load::OfferedLoad;
use crate::command::targets;
use crate::history::unsettled_loads::UnsettledLoads;
use crate::terminal::{counted, grouped};

/// The number of records in the closing part of a run that checks histories.
const CLOSING_RECORDS: usize = 16;
/// The number of records that the members' readers ask for.
const MEMBER_RECORDS: usize = 4;

/// Whether a run overwrites values that no benchmark wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overwrite {
    Never,
    /// Only if the user agrees at a terminal.
    Ask,
    /// It does not look for them.
    Always,
}

/// The configuration of a measured run.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    /// `host:port` of each server, by its index; for another store the URL of each target.
    /// A store behind bridges is `bridge://` and its servers, because the merge needs the same name from every client.
    pub(crate) hosts: Vec<String>,
    /// Another store, which is measured instead of servers of batchkv: the whole store, or each shard.
    pub(crate) targets: Vec<Target>,
    /// The number of the store's servers, if the only target is a bridge to them.
    pub(crate) bridged_servers: Option<usize>,
    /// The flags that only such a run has, for the result files.
    target_flags: Vec<(&'static str, String)>,
    /// Whether the targets may go down and return.
    pub(crate) reconnects: bool,
    /// Present if the launcher has started the store for this run: the bytes of memory of each known machine, by its id.
    pub(crate) started_store: Option<BTreeMap<u64, u64>>,
    /// Whether the run is a load of the study `check`, which may use features that the store lacks, and must be short.
    pub(crate) is_for_check: bool,
    /// The times of the run's events, if it has any.
    pub(crate) faults: Option<FaultPlan>,
    /// The records that a reader asks each member for. Empty without events and without histories.
    pub(crate) member_records: Vec<u64>,
    /// Whether these readers may get old values.
    pub(crate) allows_stale_members: bool,
    pub(crate) unsettled_loads: Arc<UnsettledLoads>,
    pub(crate) spec: Spec,
    pub(crate) mix_flag: MixFlag,
    pub(crate) overwrite: Overwrite,
    /// Before the clients met, and so before any write of the run.
    pub(crate) created: Instant,
    /// The seed of the random streams.
    pub(crate) seed: u64,
    /// Whether the run [draws its seed](Self::draw_seed).
    draws_seed: bool,
    pub(crate) load_origin: LoadOrigin,
    /// Present if the default load has smaller batches than usual.
    pub(crate) reduction: Option<Reduction>,
    /// Whether a calibration fits the load to another store's speed.
    pub(crate) has_calibration: bool,
    /// At most `in_flight`, so that each task has a share.
    pub(crate) tasks: u32,
    /// Operations per request on the wire, where a read-modify-write counts as two.
    pub(crate) batch_size: usize,
    /// The requests that a task may have in flight to each server.
    pub(crate) window: usize,
    /// The part of the window that batches may use which leave before they are full.
    pub(crate) partial_window: usize,
    /// The tasks and the window for the steps before and after the workload, which `in_flight` does not bound.
    pub(crate) loading_tasks: u32,
    pub(crate) loading_window: usize,
    /// Whether the tasks of the workload send their requests in waves.
    pub(crate) has_waves: bool,
    /// The load instead, if the servers turn out to be a cluster.
    cluster_load: Option<ClusterLoad>,
    /// Whether that load has replaced the first one.
    has_cluster_load: bool,
    /// The operations that all tasks together may have generated and unanswered.
    pub(crate) in_flight: Option<usize>,
    /// Present in an open loop.
    pub(crate) offer: Option<OfferedLoad>,
    /// The number of connections to each server, not fewer than workers. `None`: one per thread of the server, and at least one
    /// per worker.
    pub(crate) connections: Option<usize>,
    /// The number of workers; at most the number of tasks.
    pub(crate) threads: usize,
    pub(crate) measured_secs: u64,
    /// The operations of all clients after which the window ends, unless `measured_secs` are over first.
    pub(crate) operations: Option<u64>,
    pub(crate) warmup_secs: u64,
    pub(crate) load: bool,
    /// Whether the store may evict records, and a put follows each miss.
    pub(crate) cache: bool,
    pub(crate) verify: bool,
    /// Whether all written records are read back at the end, and not only a sample.
    pub(crate) audit: bool,
    /// Whether servers may send references to repeated values.
    pub(crate) dedup_answers: bool,
    /// Whether servers report their processing time.
    pub(crate) server_time: bool,
    /// Whether servers run on this client's machine on purpose.
    pub(crate) shares_machine: bool,
    /// The consistency levels of a cluster; the default if the servers are not members of one.
    pub(crate) levels: ConsistencyLevels,
    pub(crate) position: ClientPosition,
    /// Where client 0 listens; present when there are several clients.
    pub(crate) barrier: Option<String>,
    pub(crate) output: Option<PathBuf>,
    /// The address for Prometheus metrics.
    pub(crate) metrics_listen: Option<SocketAddr>,
    /// Decides who may connect to this client: readers of its metrics, and the run's other clients.
    pub(crate) access: AccessControl,
    /// The records whose histories are checked.
    pub(crate) watch_list: Option<Arc<WatchList>>,
}

/// The requirement of a workload with scans.
pub(crate) const SCANS_NEED: &str = "the workload's scans need ordered records: use a single server with --engine lsm --data-dir DIR, \
                                     not a cluster or another store";

impl Config {
    /// Checks the command line.
    ///
    /// # Errors
    /// The first flag whose value is not allowed.
    pub(crate) fn new(args: &RunArgs) -> Result<Self, ConfigError> {
        let spec = spec(args)?;
        let threads_max = threads_max(args);
        let load = LoadSize::new(args, &spec, threads_max);
        check_batch_size(load.batch_size, &spec)?;
        check_cache(args, &spec)?;
        let barrier = barrier(args)?;
        let threads = threads_max.min(load.tasks as usize);
        check_connections(args, threads)?;
        check_workers(args.client, threads)?;
        let watch_list = watch_list(args, &spec)?.map(Arc::new);
        let targets = targets::of_run(args, &spec, &load)?;
        let hosts = hosts(args, &targets);
        let mix_flag = args
            .mix
            .map_or(MixFlag::Workload(args.workload), MixFlag::Mix);
        if hosts.len() > 1 && spec.mix().share(Kind::Scan) > 0.0 {
            return Err(mix_flag.wrong(SCANS_NEED));
        }
        let has_calibration = load.is_open && !targets.is_empty();
        Ok(Self {
            hosts,
            target_flags: targets::flags(args, &targets),
            allows_stale_members: allows_stale_members(args)?,
            targets,
            bridged_servers: Some(args.bridged_servers.len()).filter(|count| *count > 0),
            reconnects: !args.restarted_shards.is_empty(),
            started_store: targets::started_store(args),
            is_for_check: args.for_check,
            faults: args.fault_secs.clone(),
            member_records: member_records(args, &spec),
            unsettled_loads: Arc::default(),
            spec,
            mix_flag,
            overwrite: overwrite(args),
            created: Instant::now(),
            seed: args.seed.unwrap_or(1),
            draws_seed: args.cache && args.seed.is_none(),
            load_origin: load.origin,
            reduction: load.reduction,
            has_calibration,
            tasks: load.tasks,
            batch_size: load.batch_size,
            window: load.window,
            partial_window: load.window,
            loading_tasks: load.loading_tasks(),
            loading_window: args.window.unwrap_or(1),
            has_waves: false,
            cluster_load: ClusterLoad::new(args, load.tasks, threads),
            has_cluster_load: false,
            in_flight: load.in_flight,
            offer: args.rate.map(|ops_per_sec| OfferedLoad {
                ops_per_sec,
                arrivals: args.arrivals,
                linger: args.linger,
            }),
            connections: args.connections,
            threads,
            measured_secs: args.secs,
            operations: operations(args)?,
            warmup_secs: args.warmup_secs,
            load: !args.no_load && !args.cache,
            cache: args.cache,
            verify: !args.no_verify,
            audit: args.audit,
            dedup_answers: args.dedup_answers,
            server_time: args.server_time,
            shares_machine: args.shares_machine,
            levels: levels(args)?,
            position: args.client,
            barrier,
            output: args.output.clone(),
            metrics_listen: metrics_listen(args)?,
            access: AccessControl::default(),
            watch_list,
        })
    }

    /// The credentials for connections of the client library; those to a target end in this process.
    pub(crate) fn credentials(&self) -> Credentials {
        if self.has_targets() {
            Credentials::default()
        } else {
            credentials()
        }
    }

    /// Whether the run measures another store.
    pub(crate) fn has_targets(&self) -> bool {
        !self.targets.is_empty()
    }

    /// Whether the only target is a bridge to the store.
    pub(crate) fn has_bridge(&self) -> bool {
        self.bridged_servers.is_some()
    }

    /// Whether the client chooses among the members of another store.
    pub(crate) fn chooses_member(&self) -> bool {
        self.targets.iter().any(Target::chooses_member)
    }

    /// The run's settings for the result files, by the names of the flags.
    pub(crate) fn flags(&self) -> Vec<(&'static str, String)> {
        let connections = match self.connections {
            None => "as many as the server has threads".into(),
            Some(total) => total.to_string(),
        };
        let mut flags = vec![
            ("hosts", self.hosts.join(",")),
            ("tasks", self.tasks.to_string()),
            ("batch-size", self.batch_size.to_string()),
            ("window", self.window.to_string()),
            ("connections", connections),
            ("threads", self.threads.to_string()),
            ("secs", self.measured_secs.to_string()),
            ("warmup-secs", self.warmup_secs.to_string()),
            ("load", self.load.to_string()),
            ("verify", self.verify.to_string()),
            ("audit", self.audit.to_string()),
            ("dedup-answers", self.dedup_answers.to_string()),
            ("check-linearizability", self.watched_share()),
            ("seed", self.seed.to_string()),
            ("client", self.position.to_string()),
        ];
        if let Some(operations) = self.operations {
            flags.push(("operations", operations.to_string()));
        }
        if let Some(operations) = self.in_flight {
            flags.push(("in-flight", operations.to_string()));
        }
        if let Some(offer) = &self.offer {
            flags.push(("rate", offer.ops_per_sec.to_string()));
            flags.push(("arrivals", offer.arrivals.to_string()));
            let linger_millis = offer.linger.map(|linger| linger.as_secs_f64() * 1e3);
            flags.extend(linger_millis.map(|millis| ("linger", millis.to_string())));
        }
        if self.levels != ConsistencyLevels::default() {
            flags.push(("ack", self.levels.ack_name().into()));
            flags.push(("reads", self.levels.reads_name().into()));
        }
        flags.extend(self.target_flags.iter().cloned());
        if self.load_origin == LoadOrigin::Default {
            flags.push(("default-load", "true".into()));
        }
        flags.extend(self.reduction.map(|it| ("reduced-load", it.cause().into())));
        if self.load_origin == LoadOrigin::Rate {
            flags.push(("rate-load", "true".into()));
        }
        if self.has_cluster_load {
            flags.push(("cluster-load", "true".into()));
        }
        if self.cache {
            flags.push(("cache", "true".into()));
        }
        if self.server_time {
            flags.push(("server-time", "true".into()));
        }
        if self.shares_machine {
            flags.push(("shares-machine", "true".into()));
        }
        flags
    }

    /// The settings for a cluster, if they differ from these.
    pub(crate) fn for_cluster(&self) -> Option<Self> {
        let load = self.cluster_load?;
        let own = (self.tasks, self.window, self.partial_window);
        if (load.tasks, load.window, load.partial_window) == own {
            return None;
        }
        Some(Self {
            tasks: load.tasks,
            threads: self.threads.min(load.tasks as usize),
            window: load.window,
            partial_window: load.partial_window,
            has_waves: load.has_waves,
            cluster_load: None,
            has_cluster_load: true,
            ..self.clone()
        })
    }

    /// The size of this client's load, for the terminal.
    pub(crate) fn load_text(&self) -> String {
        let name = match self.load_origin {
            LoadOrigin::Default => "default load",
            LoadOrigin::Course => "the course's load",
            LoadOrigin::Rate | LoadOrigin::Flags => "load",
        };
        let tasks = counted(self.tasks as usize, "task");
        let batch_size = grouped(self.batch_size as u64);
        let text = format!("{name}: {tasks} with batches of {batch_size}");
        let Some(bound) = self.in_flight else {
            return self.reduction.map_or(text.clone(), |it| {
                format!("{text}, reduced for {}", it.cause())
            });
        };
        let bound = grouped(bound as u64);
        let waves = if self.has_waves { ", in waves" } else { "" };
        format!("{text}, at most {bound} in flight for each client{waves}")
    }

    /// The most operations of the workload that this client's tasks can have in flight.
    pub(crate) fn in_flight_max(&self) -> u64 {
        let requests = self.tasks as usize * self.window * self.hosts.len();
        let in_flight = requests.saturating_mul(self.batch_size);
        in_flight.min(self.in_flight.unwrap_or(usize::MAX)) as u64
    }

    /// The pacing of operations, as text.
    pub(crate) fn pacing(&self) -> String {
        let (window, tasks, batch_size) = (self.window, self.tasks, self.batch_size);
        let tasks = counted(tasks as usize, "task");
        let bound =
            |operations| format!(", at most {} in flight", counted(operations, "operation"));
        let bound = self.in_flight.map(bound).unwrap_or_default();
        let secs = self.measured_secs;
        let total = |operations| {
            format!(
                ", for {} or at most {secs} s",
                counted(operations as usize, "operation")
            )
        };
        let total = self.operations.map(total).unwrap_or_default();
        let sizes = format!(
            "window {window} (unanswered batches of a task at a server), {tasks}, batch size {batch_size}{bound}{total}"
        );
        let Some(offer) = &self.offer else {
            return format!("closed loop, {sizes}");
        };
        let departure = match offer.linger {
            Some(linger) => format!("when full or after {} ms", linger.as_secs_f64() * 1e3),
            None => "without a linger".to_owned(),
        };
        format!(
            "open loop, {} arrivals at {} ops/s a client, batches sent {departure}, {sizes}",
            offer.arrivals, offer.ops_per_sec,
        )
    }

    /// Whether the run may write histories or an audit beside its usual files.
    pub(crate) fn records_histories(&self) -> bool {
        self.watch_list.is_some() || self.audit || !self.member_records.is_empty()
    }

    fn watched_share(&self) -> String {
        let list = self.watch_list.as_ref();
        list.map_or("off".into(), |list| format!("{:.6}", list.share()))
    }

    /// The position of worker `worker` among all workers of the run.
    pub(crate) fn share(&self, worker: usize) -> WorkerPosition {
        let ClientPosition { client, clients } = self.position;
        let share = WorkerPosition::new(client, clients, worker as u32, self.threads as u32);
        share.expect("checked for worker 0, and the others have the same client and counts")
    }

    /// The share of `--operations` that task number `task` of this client has. The shares of all clients' tasks add up to it.
    pub(crate) fn operations_of(&self, task: u32) -> u64 {
        let share = |all: u64, index: u32, parts: u32| {
            all / u64::from(parts) + u64::from(u64::from(index) < all % u64::from(parts))
        };
        let ClientPosition { client, clients } = self.position;
        share(
            share(self.operations.unwrap_or(0), client, clients),
            task,
            self.tasks,
        )
    }

    /// With the seed of an earlier run, a cache would hold the very keys that this run asks for. So the seed is the run's id, which
    /// all clients share.
    pub(crate) fn draw_seed(&mut self, run: u64) {
        if self.draws_seed {
            self.seed = u64::from(run as u32);
        }
    }

    /// Samples again the records whose histories are checked, by the seed and the run's id.
    pub(crate) fn draw_watch_list(&mut self, run: u64) {
        let Some(list) = &self.watch_list else { return };
        let seed = self.seed ^ run;
        let drawn = WatchList::new(&self.spec, list.asked_share(), CLOSING_RECORDS, seed);
        if !drawn.is_empty() {
            self.watch_list = Some(Arc::new(drawn));
        }
    }

    /// The settings that all clients of a run must share, as text that can be compared.
    pub(crate) fn agreement(&self) -> String {
        let mut own = vec!["connections", "threads", "client", "shares-machine"];
        // These follow from the threads.
        match self.load_origin {
            LoadOrigin::Default => own.push("tasks"),
            LoadOrigin::Rate => own.extend(["tasks", "window"]),
            LoadOrigin::Course | LoadOrigin::Flags => {}
        }
        let flags = self.flags();
        let shared = flags.iter().filter(|(name, _)| !own.contains(name));
        shared
            .chain(&self.spec.description())
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

fn hosts(args: &RunArgs, targets: &[Target]) -> Vec<String> {
    if targets.is_empty() {
        return args.servers.hosts.0.clone();
    }
    if !args.bridged_servers.is_empty() {
        return vec![format!("{BRIDGE_SCHEME}{}", args.bridged_servers.join(","))];
    }
    targets.iter().map(Target::to_string).collect()
}

/// The hottest records, in a run with events or histories whose values name their writes.
fn member_records(args: &RunArgs, spec: &Spec) -> Vec<u64> {
    let is_wanted = args.fault_secs.is_some() || args.check_linearizability.is_some();
    if !is_wanted || args.no_verify || args.cache || spec.has_short_values() {
        return Vec::new();
    }
    let alone = WorkerPosition::new(0, 1, 0, 1).expect("worker 0 of client 0 of 1");
    hottest(spec, &Inserts::new(spec.records(), alone), MEMBER_RECORDS)
}

/// Nothing is known of the promises of a store that runs already.
fn allows_stale_members(args: &RunArgs) -> Result<bool, ConfigError> {
    let runs_already = args.servers.target.is_some() && args.store_name.is_none();
    Ok(args.stale_members || runs_already || !levels(args)?.is_linearizable())
}

fn overwrite(args: &RunArgs) -> Overwrite {
    if args.overwrite {
        Overwrite::Always
    } else {
        Overwrite::Ask
    }
}

fn check_cache(args: &RunArgs, spec: &Spec) -> Result<(), ConfigError> {
    let has = |kind| spec.mix().share(kind) > 0.0;
    let unfit = [
        Kind::ReadModifyWrite,
        Kind::Scan,
        Kind::Increment,
        Kind::CompareAndSet,
    ];
    let reason = if !args.cache {
        return Ok(());
    } else if args.load {
        "a cache is filled by its misses; leave out --load"
    } else if args.audit || args.check_linearizability.is_some() {
        "a lost write looks like an eviction; leave out --audit and --check-linearizability"
    } else if !has(Kind::Read) || unfit.into_iter().any(has) {
        "allowed are the workloads A to D, or a --mix of read with update, insert or delete"
    } else {
        return Ok(());
    };
    Err(wrong("cache", true, reason))
}

fn spec(args: &RunArgs) -> Result<Spec, ConfigError> {
    let options = Options {
        workload: args.workload,
        mix: args.mix,
        chooser: args.chooser,
        theta: args.theta,
        records: args.records,
        key_style: args.keys,
        scatter: args.scatter,
        value_sizes: args.value_bytes.clone(),
        key_prefix: args.key_prefix.clone(),
        ttl: args.ttl,
        value_format: targets::value_format(&args.servers)?,
    };
    Spec::new(options).map_err(|error| match error {
        SpecError::Scatter(ref chooser) => wrong("chooser", chooser, &error),
        _ => wrong("theta", args.theta, error),
    })
}

fn levels(args: &RunArgs) -> Result<ConsistencyLevels, ConfigError> {
    let levels = ConsistencyLevels {
        ack: args.ack,
        reads: args.reads,
    };
    match args.check_linearizability {
        Some(share) if !levels.is_linearizable() => {
            let reason =
                "--ack leader and --reads any do not promise that; leave out this flag, or those";
            Err(wrong("check-linearizability", share, reason))
        }
        _ => Ok(levels),
    }
}

fn metrics_listen(args: &RunArgs) -> Result<Option<SocketAddr>, ConfigError> {
    let Some(typed) = &args.metrics_listen else {
        return Ok(None);
    };
    let address = address(typed, args.allow_public).map(Some);
    address.map_err(|reason| wrong("metrics-listen", typed, reason))
}

fn watch_list(args: &RunArgs, spec: &Spec) -> Result<Option<WatchList>, ConfigError> {
    let Some(share) = args.check_linearizability else {
        return Ok(None);
    };
    // The run's id is not known yet. Whether the sample has records hardly depends on it.
    let list = WatchList::new(spec, share, CLOSING_RECORDS, 0);
    let reason = if args.no_verify {
        "values that are not checked cannot be compared; leave out --no-verify"
    } else if spec.has_short_values() {
        let bytes = spec.value_format().stamped_bytes_min();
        &format!(
            "values below {bytes} bytes do not identify their write; allowed with longer values"
        )
    } else if list.is_empty() {
        "each sampled record gets a larger share; allowed are larger shares, or more --records"
    } else {
        return Ok(Some(list));
    };
    Err(wrong("check-linearizability", share, reason))
}

fn check_batch_size(batch_size: usize, spec: &Spec) -> Result<(), ConfigError> {
    if batch_size >= batch_size_min(spec) {
        return Ok(());
    }
    let allowed =
        "allowed are 2 and more, because a read-modify-write takes two operations of a batch";
    Err(wrong("batch-size", batch_size, allowed))
}

fn barrier(args: &RunArgs) -> Result<Option<String>, ConfigError> {
    let has_others = args.client.clients > 1;
    if has_others && args.barrier.is_none() {
        let reason = "several clients need --barrier HOST:PORT, where client 0 listens";
        return Err(wrong("client", args.client, reason));
    }
    Ok(args.barrier.clone().filter(|_| has_others))
}

fn operations(args: &RunArgs) -> Result<Option<u64>, ConfigError> {
    let clients = args.client.clients;
    match args.operations {
        Some(operations) if operations < clients.into() => {
            let reason = format!(
                "each of the {clients} clients needs an operation; allowed are {clients} and more"
            );
            Err(wrong("operations", operations, reason))
        }
        operations => Ok(operations),
    }
}

/// The number of workers, if each gets a task.
fn threads_max(args: &RunArgs) -> usize {
    let connections = args.connections.unwrap_or(usize::MAX);
    let cores = thread::available_parallelism().map_or(1, usize::from);
    args.threads.unwrap_or(cores.min(connections))
}

fn check_connections(args: &RunArgs, threads: usize) -> Result<(), ConfigError> {
    let connections = args.connections.unwrap_or(usize::MAX);
    if connections < threads {
        let reason = format!(
            "each of the {threads} workers needs a connection; allowed are {threads} and more"
        );
        return Err(wrong("connections", connections, reason));
    }
    Ok(())
}

fn check_workers(place: ClientPosition, threads: usize) -> Result<(), ConfigError> {
    let share = WorkerPosition::new(place.client, place.clients, 0, threads as u32);
    share
        .map(drop)
        .map_err(|error| wrong("client", place, error))
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
