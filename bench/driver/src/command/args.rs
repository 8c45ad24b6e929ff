//! The command line as typed: each flag, its default, and the values that it accepts. `config` checks whether the flags fit
//! each other.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use batchkv_cli::credentials::CredentialArgs;
use batchkv_cli::value_parsers::{bytes, count, millis, number, whole_seconds};
use batchkv_client::Reads;
use batchkv_protocol::Ack;
use batchkv_protocol::limits::{OPERATIONS_PER_REQUEST_MAX, REQUESTS_UNANSWERED_MAX, SERVERS_MAX};
use batchkv_targets::{FaultPlan, StoreAddress};
use batchkv_workload::sizes::VALUE_BYTES_MAX;
use batchkv_workload::spec::RECORDS_MAX;
use batchkv_workload::{ChooserName, KeyStyle, Mix, Options, SpecError, ValueSizes, Workload};
use clap::builder::ArgPredicate::IsPresent;
use clap::{Parser, Subcommand};

use crate::command::address::{ClientPosition, Hosts, address, hosts, place};
use crate::command::consistency_levels;
use crate::command::help;
use crate::command::key_args;
use crate::command::offered_load::Arrivals;
use crate::placement::{DealRequest, deal_request};

pub(super) const DEFAULT_HOST: &str = "127.0.0.1:8080";
pub(super) const TASKS_MAX: u32 = 1 << 16;
const IN_FLIGHT_MAX: usize = 1 << 30;
const THREADS_MAX: usize = 1024;
pub(super) const CONNECTIONS_MAX: usize = 1 << 16;
pub(super) const MEASURED_SECS_MAX: u64 = 86_400;
pub(super) const OPERATIONS_MAX: u64 = 1 << 50;
pub(super) const WARMUP_SECS_MAX: u64 = 3_600;
/// Operations a second. Only a client with 1,000 cores could do more.
pub(super) const RATE_MAX: f64 = 1e10;
const RATE_MIN: f64 = 0.01;
/// memcached reads a longer time as a date.
pub(super) const RUN_TTL_MAX: Duration = Duration::from_secs(30 * 86_400);
const LINGER_MAX: Duration = Duration::from_secs(60);

/// Loads a batchkv cluster, runs a YCSB workload on it and measures.
#[derive(Debug, Parser)]
#[command(name = "batchkv-client", version = batchkv_version::WITH_COMMIT, after_help = help::SUMMARY, after_long_help = help::EXAMPLES)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) run: RunArgs,
    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,
}

/// All commands except a measured run.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Key(Box<KeyCommand>),
    /// Merges the files of a run's nodes into DIR's summary.json, throughput.csv, latency.csv, latency.hlog and nodes.csv.
    Merge {
        /// The run's directory, which holds client-*/, server-*.csv and resources-*.csv
        dir: PathBuf,
        #[command(flatten)]
        gate: GateArgs,
        /// Prints the whole summary: the parts of the latency, servers, nodes and every check
        #[arg(long)]
        details: bool,
    },
    /// Runs another store's server for the launcher.
    #[command(hide = true)]
    RunStore(RunStoreArgs),
    /// Prints the table of the verdict's rules: the name and the condition of each.
    Rules,
    /// Generates the workload that the flags describe, without servers, and tests it.
    #[command(after_help = help::VERIFY_SUMMARY, after_long_help = help::VERIFY_EXAMPLES)]
    VerifyWorkload {
        #[command(flatten)]
        run: Box<RunArgs>,
        /// Number of servers that share the keys; the output has the share of each
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = count(1, SERVERS_MAX))]
        servers: u32,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct RunStoreArgs {
    /// The address at which the store must answer
    #[arg(long, value_name = "URL")]
    pub(crate) target: StoreAddress,
    /// The time limit for its first answer
    #[arg(long, value_name = "SECONDS")]
    pub(crate) ready_secs: u32,
    /// Gets the resources of the machine and of the store's processes, each second. If its name has `resources-`, the same
    /// name with `threads-` gets the CPU time of the store's threads
    #[arg(long, value_name = "FILE")]
    pub(crate) resources_file: PathBuf,
    /// Removed at the input's end, because the launcher may be gone then
    #[arg(long, value_name = "DIR")]
    pub(crate) scratch: PathBuf,
    /// The server is ready once it listens. A member may need the others to answer, and a server behind a bridge has its own protocol
    #[arg(long)]
    pub(crate) only_listens: bool,
    /// The program may listen on an address that strangers can reach
    #[arg(long)]
    pub(crate) allow_public: bool,
    /// The program is a bridge to the store
    #[arg(long)]
    pub(crate) bridge: bool,
    /// The runner reads and writes some keys through the bridge, and then ends. Its exit code is 3 if a read fails, and 4 if a write does
    #[arg(long, requires = "bridge")]
    pub(crate) recheck_store: bool,
    /// The store's program and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

impl RunStoreArgs {
    /// The program's name in messages.
    pub(crate) fn noun(&self) -> &'static str {
        if self.bridge { "bridge" } else { "store" }
    }
}

/// Commands for single keys.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Prints the value of KEY. A file or a pipe receives exactly the value's bytes.
    Get(WithHosts<key_args::GetArgs>),
    /// Stores VALUE under KEY. By default this removes the expiry time.
    #[command(after_help = help::WRITE_SUMMARY, after_long_help = help::WRITE_EXAMPLES)]
    Put(WithHosts<key_args::PutArgs>),
    /// Removes KEY.
    #[command(after_help = help::DELETE_SUMMARY, after_long_help = help::WRITE_EXAMPLES)]
    Delete(WithHosts<key_args::WriteArgs>),
    /// Adds AMOUNT to the decimal number under KEY, or to 0, and prints the sum.
    #[command(after_help = help::WRITE_SUMMARY, after_long_help = help::WRITE_EXAMPLES)]
    Incr(WithHosts<key_args::IncrArgs>),
    /// Appends VALUE to the value of KEY. An absent record counts as empty.
    #[command(after_help = help::WRITE_SUMMARY, after_long_help = help::WRITE_EXAMPLES)]
    Append(WithHosts<key_args::PutArgs>),
    /// Sets or removes the expiry time of KEY.
    #[command(after_help = help::WRITE_SUMMARY, after_long_help = help::WRITE_EXAMPLES)]
    Expire(WithHosts<key_args::ExpireArgs>),
    /// Prints keys in no particular order, one per line, escaped like those of scan.
    Keys(WithHosts<key_args::KeysArgs>),
    /// Prints records in the byte order of their keys, from START on. Each line has a key, a tab and a value. Control
    /// characters, backslashes and bytes that are not text are escaped in the form that printf %b reads. Needs a single
    /// server with --engine lsm.
    Scan(WithHosts<key_args::ScanArgs>),
}

#[derive(Debug, clap::Args)]
pub(crate) struct WithHosts<T: clap::Args> {
    #[command(flatten)]
    pub(super) args: T,
    #[command(flatten)]
    pub(super) hosts: HostsArgs,
}

fn value_sizes(text: &str) -> Result<ValueSizes, SpecError> {
    let length = bytes(1, VALUE_BYTES_MAX.into());
    ValueSizes::read(text, |text| length(text).ok()?.try_into().ok())
}

fn property(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text
        .split_once('=')
        .ok_or("allowed is KEY=VALUE; -P takes a file")?;
    Ok((key.trim().into(), value.into()))
}

/// The servers to connect to.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct HostsArgs {
    /// Addresses of the servers, in the order of their indices; for a cluster any of its members, in any order
    #[arg(long, value_name = "HOST:PORT,...", default_value = DEFAULT_HOST, value_parser = hosts, help_heading = help::SERVERS)]
    pub(super) hosts: Hosts,
    /// Uses another store instead of batchkv: redis://HOST:PORT, memcached://HOST:PORT or etcd://HOST:PORT; rediss:// and
    /// so on with TLS and --tls-ca. Of several HOST:PORT,... the client uses the first that answers, for example a sentinel
    #[arg(long, value_name = "URL", conflicts_with = "hosts", hide_short_help = true, help_heading = help::SERVERS)]
    pub(super) target: Option<StoreAddress>,
    /// Options of the store at --target: serial for one command at a time on each connection, text for printable values, minimal
    /// for no optional command, multi for redis and memcached, mget and wait=REPLICAS for redis, txn-ops=COUNT for etcd,
    /// tls-name=NAME for a certificate with another name than the host's, or only a common name
    #[arg(
        long,
        value_name = "OPTION,...",
        value_delimiter = ',',
        requires = "target",
        hide_short_help = true,
        help_heading = help::SERVERS
    )]
    pub(super) target_options: Vec<String>,
}

/// The flags of a measured run.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(super) servers: HostsArgs,
    /// The addresses of --target are independent servers, which share the keys. PLACEMENT is load (balanced by the workload's
    /// load, the default), modulo, or the server of each partition, like 0,1,1,0
    #[arg(long, value_name = "PLACEMENT", num_args = 0..=1, default_missing_value = "load", requires = "target", help_heading = help::SERVERS)]
    pub(super) shards: Option<String>,
    /// From the launcher: the shards that it restarts. The client waits for them, and their unanswered operations are no fault
    #[arg(long, hide = true, value_delimiter = ',')]
    pub(super) restarted_shards: Vec<usize>,
    /// From the launcher: the addresses of a replicated store's members, in the order of their numbers
    #[arg(long, hide = true, value_delimiter = ',')]
    pub(super) store_members: Vec<String>,
    /// From the launcher: --target is this client's bridge to the servers with these addresses
    #[arg(
        long,
        hide = true,
        value_delimiter = ',',
        requires = "target",
        conflicts_with = "shards"
    )]
    pub(super) bridged_servers: Vec<String>,
    /// From the launcher: the members of --store-members may give their readers old values
    #[arg(long, hide = true)]
    pub(super) stale_members: bool,
    /// From the launcher: the seconds of the measured window in which it disturbs the servers
    #[arg(long, hide = true)]
    pub(super) fault_secs: Option<FaultPlan>,
    /// From the study check: ends at once if the store lacks a feature that the run needs, and limits the stages after the window
    #[arg(long, hide = true)]
    pub(super) for_check: bool,
    /// From the launcher: the name in the store's description
    #[arg(long, hide = true)]
    pub(super) store_name: Option<String>,
    /// From the launcher: the id of each shard's machine
    #[arg(long, hide = true, value_delimiter = ',')]
    pub(super) store_machines: Vec<u64>,
    /// From a study: the default load has batches of at most this size, which a slow store of the study needs
    #[arg(long, hide = true, value_parser = count(1, OPERATIONS_PER_REQUEST_MAX))]
    pub(super) default_batch_size: Option<usize>,
    /// From the launcher: the memory of each shard's machine
    #[arg(long, hide = true, value_delimiter = ',')]
    pub(super) store_memory_bytes: Vec<u64>,
    /// A property file of YCSB, which defines the workload with YCSB's defaults; later files win, and flags win over properties
    #[arg(short = 'P', long, value_name = "FILE", help_heading = help::WORKLOAD)]
    pub(super) properties: Vec<PathBuf>,
    /// A property of YCSB; wins over the files
    #[arg(short = 'p', long, value_name = "KEY=VALUE", value_parser = property, help_heading = help::WORKLOAD)]
    pub(super) property: Vec<(String, String)>,
    /// YCSB workload: A to F, or F-atomic with conditional writes; E scans, which needs a single server with --engine lsm
    #[arg(long, value_name = "NAME", default_value_t, help_heading = help::WORKLOAD)]
    pub(super) workload: Workload,
    /// Replaces the workload's mix of operations, for example read=0.9,update=0.1; other kinds are insert, rmw, delete, scan,
    /// incr (audited increments) and cas (read with version, then conditional write)
    #[arg(long, value_name = "KIND=SHARE,...", help_heading = help::WORKLOAD)]
    pub(super) mix: Option<Mix>,
    /// Gives every put this time to live, also those of the load, like 30s or 500ms
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = batchkv_cli::value_parsers::seconds(Duration::from_millis(1), RUN_TTL_MAX), help_heading = help::WORKLOAD)]
    pub(super) ttl: Option<Duration>,
    /// Replaces the workload's key chooser: zipf, ycsb, uniform, latest, hotspot[:RECORDS:OPERATIONS]
    #[arg(long, value_name = "NAME", help_heading = help::WORKLOAD)]
    pub(super) chooser: Option<ChooserName>,
    /// Skew of zipf, ycsb and latest; 0 is uniform
    #[arg(long, value_name = "NUMBER", default_value_t = Options::default().theta, allow_negative_numbers = true, value_parser = number(0.0, f64::MAX), help_heading = help::WORKLOAD)]
    pub(super) theta: f64,
    /// Number of records to load
    #[arg(long, value_name = "COUNT", default_value_t = Options::default().records, allow_negative_numbers = true, value_parser = count(1, RECORDS_MAX), help_heading = help::WORKLOAD)]
    pub(super) records: u64,
    /// Key style: decimal or user
    #[arg(long, value_name = "STYLE", default_value_t, help_heading = help::WORKLOAD)]
    pub(super) keys: KeyStyle,
    /// Begins every key with this text, like bench:, so that the run writes none of a store's other keys
    #[arg(long, value_name = "TEXT", help_heading = help::WORKLOAD)]
    pub(super) key_prefix: Option<batchkv_workload::KeyPrefix>,
    /// Lets the run replace values that no benchmark wrote, and make a cache evict them. Without it, such a run asks at a terminal,
    /// and else refuses to start
    #[arg(long, help_heading = help::WORKLOAD)]
    pub(super) overwrite: bool,
    /// Permutes the ranks, so that hot records are spread over all record numbers
    #[arg(long, help_heading = help::WORKLOAD)]
    pub(super) scatter: bool,
    /// Value lengths: 128, 100..1000 or 100:0.5,1000:0.5
    #[arg(long, value_name = "BYTES", default_value_t, allow_negative_numbers = true, value_parser = value_sizes, help_heading = help::WORKLOAD)]
    pub(super) value_bytes: ValueSizes,
    /// Number of concurrent tasks in this client; each has its own buffers and windows [default: as few as keep threads and
    /// servers busy; one per thread with --rate; 128 with --window or --linger, or if --batch-size or --in-flight names a closed
    /// loop. On a cluster without --window: one per thread with --rate, else one for each 16,384 of --in-flight, up to the cores]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, value_parser = count(1, TASKS_MAX), help_heading = help::LOAD)]
    pub(super) tasks: Option<u32>,
    /// Operations per request [default: 2048, and fewer for long values or a slow store; 8192 with --dedup-answers, or if
    /// --tasks, --window, --in-flight or --rate names a load]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, value_parser = count(1, OPERATIONS_PER_REQUEST_MAX), help_heading = help::LOAD)]
    pub(super) batch_size: Option<usize>,
    /// As --tasks, for the load of the course CS 6450: each task splits one batch over the servers, so at most N x B operations
    /// are in flight. --window, --in-flight and --rate replace that bound
    #[arg(long = "numClients", value_name = "N", overrides_with = "tasks", allow_negative_numbers = true, value_parser = count(1, TASKS_MAX), help_heading = help::LOAD)]
    pub(super) num_clients: Option<u32>,
    /// As --batch-size, for the same load
    #[arg(long = "batchSize", value_name = "B", overrides_with = "batch_size", allow_negative_numbers = true, value_parser = count(1, OPERATIONS_PER_REQUEST_MAX), help_heading = help::LOAD)]
    pub(super) course_batch_size: Option<usize>,
    /// Requests that a task may have in flight to each server, or in a cluster to each partition
    /// [default: 1; 48 or more for the default tasks of --rate without --linger.
    /// On a cluster: a closed loop with --in-flight has 1024 and sends in waves; with --rate, the tasks share 128]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, value_parser = count(1, REQUESTS_UNANSWERED_MAX), help_heading = help::LOAD)]
    pub(super) window: Option<usize>,
    /// Operations that this client may have generated and unanswered, for all tasks, servers and partitions together. Requests
    /// are sent before they are full to keep this bound [default: only --tasks, --batch-size and --window bound them]
    #[arg(long, value_name = "OPERATIONS", allow_negative_numbers = true, value_parser = count(1, IN_FLIGHT_MAX), help_heading = help::LOAD)]
    pub(super) in_flight: Option<usize>,
    /// Offers this many operations per second, over all tasks of this client, as an open loop [default: a closed loop]
    #[arg(long, value_name = "OPS_PER_SEC", allow_negative_numbers = true, value_parser = number(RATE_MIN, RATE_MAX), help_heading = help::LOAD)]
    pub(super) rate: Option<f64>,
    /// How the operations of --rate arrive: constant or poisson
    #[arg(long, value_name = "LAW", requires = "rate", default_value_t, help_heading = help::LOAD)]
    pub(super) arrivals: Arrivals,
    /// With --rate: milliseconds after which a batch is sent even if it is not full [default: at once if nothing is unanswered,
    /// else within a small part of a round trip]
    #[arg(long, value_name = "MILLIS", requires = "rate", allow_negative_numbers = true, value_parser = millis(Duration::ZERO, LINGER_MAX), help_heading = help::LOAD)]
    pub(super) linger: Option<Duration>,
    /// Connections to each server; to members of a cluster this many for reads and as many again for writes [default: one per
    /// thread of the server, and at least one per worker]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, value_parser = count(1, CONNECTIONS_MAX), help_heading = help::LOAD)]
    pub(super) connections: Option<usize>,
    /// Number of worker threads [default: one per core, but not more than tasks]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, value_parser = count(1, THREADS_MAX), help_heading = help::LOAD)]
    pub(super) threads: Option<usize>,
    /// Length of the measured window in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 30, default_value_if("operations", IsPresent, "86400"), allow_negative_numbers = true, value_parser = whole_seconds(1, MEASURED_SECS_MAX), help_heading = help::STAGES)]
    pub(super) secs: u64,
    /// Ends the measured window after this many operations of all clients together. --secs is then a limit, by default a day,
    /// and --warmup-secs is 0 by default
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, value_parser = count(1, OPERATIONS_MAX), help_heading = help::STAGES)]
    pub(super) operations: Option<u64>,
    /// Length of the warm-up before the measured window, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 5, default_value_if("operations", IsPresent, "0"), allow_negative_numbers = true, value_parser = whole_seconds(0, WARMUP_SECS_MAX), help_heading = help::STAGES)]
    pub(super) warmup_secs: u64,
    /// Loads the records first (the default)
    #[arg(long, overrides_with = "no_load", help_heading = help::STAGES)]
    pub(super) load: bool,
    /// Loads no records and uses those that the servers already have; qualifies the run
    #[arg(long, overrides_with = "load", help_heading = help::STAGES)]
    pub(super) no_load: bool,
    /// Uses the store as a cache and reports the hit rate: loads nothing, and puts each record that a get misses. Misses and
    /// evictions are no faults. Limit --in-flight, since a record is missed until its put arrives
    #[arg(long, help_heading = help::WORKLOAD)]
    pub(super) cache: bool,
    /// Seed of the random streams [default: 1; with --cache a new one in each run]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true, value_parser = count(0, u64::MAX), help_heading = help::WORKLOAD)]
    pub(super) seed: Option<u64>,
    /// This client's index, from 0, and the number of clients in the run
    #[arg(long, value_name = "I/N", default_value = "0/1", value_parser = place, help_heading = help::CLIENTS)]
    pub(super) client: ClientPosition,
    /// Address at which the run's clients synchronise; client 0 listens on it
    #[arg(long, value_name = "HOST:PORT", value_parser = address, help_heading = help::CLIENTS)]
    pub(super) barrier: Option<String>,
    /// Directory for summary.json, throughput.csv, latency.csv, latency.hlog, nodes.csv and resources.csv; created if it does not exist
    #[arg(long, value_name = "DIR", help_heading = help::OUTPUT)]
    pub(super) output: Option<PathBuf>,
    /// Does not check the values that are read; qualifies the run
    #[arg(long, help_heading = help::CHECKS)]
    pub(super) no_verify: bool,
    /// After the window, reads back all records that were written instead of a sample of 65,536; in the first 1,048,576 it
    /// looks for lost acknowledged writes of any client
    #[arg(long, help_heading = help::CHECKS)]
    pub(super) audit: bool,
    /// Lets servers answer a repeated get with a reference to the value, if the same frame already holds it; qualifies the run
    #[arg(long, help_heading = help::SERVERS)]
    pub(super) dedup_answers: bool,
    /// Serves Prometheus metrics on this address, at /metrics; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT", help_heading = help::OUTPUT)]
    pub(super) metrics_listen: Option<String>,
    /// Allows a public address for --metrics-listen, and for a store that run-cluster.sh starts
    #[arg(long, help_heading = help::OUTPUT)]
    pub(super) allow_public: bool,
    /// Samples records that get at most this share of all operations (1: every record, up to 1,024), records their history
    /// and checks that each history is linearizable. The run ends with small batches on the hottest sampled records
    #[arg(long, value_name = "SHARE", allow_negative_numbers = true, value_parser = number(0.0, 1.0), help_heading = help::CHECKS)]
    pub(super) check_linearizability: Option<f64>,
    /// Makes the servers report their processing time, so that the service time is split into server and network
    #[arg(long, help_heading = help::OUTPUT)]
    pub(super) server_time: bool,
    /// When a cluster's leader acknowledges writes: quorum, all, or leader (writes may be lost if the leader fails)
    #[arg(long, value_name = "LEVEL", default_value = "quorum", value_parser = consistency_levels::ack, help_heading = help::SERVERS)]
    pub(super) ack: Ack,
    /// How a cluster answers groups that have no writes: linearizable, or any (from any replica, which may return old data)
    #[arg(long, value_name = "LEVEL", default_value = "linearizable", value_parser = consistency_levels::reads, help_heading = help::SERVERS)]
    pub(super) reads: Reads,
    #[command(flatten)]
    pub(crate) gate: GateArgs,
    /// Prints the whole summary: the parts of the latency, servers, nodes and every check
    #[arg(long, help_heading = help::OUTPUT)]
    pub(crate) details: bool,
    /// Servers run on this client's machine on purpose, so that is no finding
    #[arg(long, help_heading = help::CHECKS)]
    pub(super) shares_machine: bool,
    /// Only prints a value for the servers' --assignment that evens this workload's load; with --dedup-answers it evens the
    /// bytes [default partitions: as few as needed]
    #[arg(long, value_name = "SERVERS[:PARTITIONS]", value_parser = deal_request, help_heading = help::NO_RUN)]
    pub(crate) deal: Option<DealRequest>,
    /// Only checks the other flags, and reads certificates and the token: exits 2 for a wrong flag, 1 for an unusable file
    #[arg(long, help_heading = help::NO_RUN)]
    pub(crate) check: bool,
    /// Only prints the settings of a run with the other flags, as JSON: the keys `flags` and `workload` of its summary
    #[arg(long, help_heading = help::NO_RUN)]
    pub(crate) print_settings: bool,
}

/// The QUALIFIED runs that count as failures.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct GateArgs {
    /// Exits 3 if the run is only QUALIFIED
    #[arg(long, help_heading = help::CHECKS)]
    pub(crate) strict: bool,
    /// Exits 3 if a figure is in doubt; a setting, such as a shared machine, passes
    #[arg(long, help_heading = help::CHECKS)]
    pub(crate) fail_on_doubt: bool,
}
