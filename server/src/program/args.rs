//! The command line, as it was typed. `settings` validates it.

use batchkv_store::EvictionPolicy;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::access_args::AccessArgs;
use crate::cluster_args::ClusterArgs;
use crate::gateway_args::GatewayArgs;
use crate::logging::LogArgs;
use crate::redis_args::RedisArgs;
use crate::{features, help};
use batchkv_cli::listen_address::address_unless_public;
use batchkv_cli::value_parsers;
use batchkv_protocol::limits::{PARTITIONS_MAX, SERVERS_MAX};
use batchkv_server::executor::durable::SyncPolicy;
use clap::{Parser, ValueEnum};

/// A key-value store that is driven by batches.
#[derive(Debug, Parser)]
#[command(name = "batchkv-server", version = features::VERSION.as_str(), after_help = help::SUMMARY, after_long_help = help::EXAMPLES)]
pub(crate) struct Args {
    /// Address and port to listen on; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8080", help_heading = help::LISTENERS)]
    pub(crate) listen: String,
    /// Changes only the port of --listen
    #[arg(long, help_heading = help::LISTENERS)]
    pub(crate) port: Option<u16>,
    #[command(flatten)]
    pub(crate) redis: RedisArgs,
    #[command(flatten)]
    pub(crate) gateway: GatewayArgs,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
    /// Allow listening on public addresses without TLS or users
    #[arg(long, help_heading = help::LISTENERS)]
    pub(crate) allow_public: bool,
    /// Serve metrics for Prometheus on this address, at /metrics; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT", help_heading = help::LISTENERS)]
    pub(crate) metrics_listen: Option<String>,
    /// This server's number among --servers, from 0
    #[arg(long, value_name = "I", default_value_t = 0, value_parser = value_parsers::count(0, SERVERS_MAX - 1), help_heading = help::SHARDING)]
    pub(crate) server_index: u32,
    /// Number of servers that share the keys
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parsers::count(1, SERVERS_MAX), help_heading = help::SHARDING)]
    pub(crate) servers: u32,
    /// Number of partitions, a power of two; the same on every server. In a cluster, or with --engine lsm, it can
    /// never be changed [default: as few as spread the keys evenly over --servers, so 1 on a single one; 16 in a
    /// cluster]
    #[arg(long, value_name = "P", value_parser = value_parsers::count(1, PARTITIONS_MAX), help_heading = help::SHARDING)]
    pub(crate) partitions: Option<u32>,
    /// The owner of each partition among --servers, for example 0,1,1,0; the same on every server. `batchkv-client --deal`
    /// prints one that evens a workload's load [default: that of --data-dir; otherwise server p mod N owns partition p]
    #[arg(long, value_name = "OWNER,...", allow_hyphen_values = true, help_heading = help::SHARDING)]
    pub(crate) assignment: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// The storage engine
    #[arg(long, value_enum, default_value_t = EngineName::Partitioned, help_heading = help::STORAGE)]
    pub(crate) engine: EngineName,
    /// Memory for --engine lsm: cached records and blocks of its files, and unflushed writes; at least 64MiB [default: a quarter
    /// of the machine's memory, or of the container's]
    #[arg(long, value_name = "BYTES", allow_negative_numbers = true, value_parser = value_parsers::bytes(CACHE_BYTES_MIN, u64::MAX), help_heading = help::STORAGE)]
    pub(crate) cache_bytes: Option<u64>,
    /// Keep the records on disk in this directory, and start with the records that it contains
    #[arg(long, value_name = "DIR", help_heading = help::STORAGE)]
    pub(crate) data_dir: Option<PathBuf>,
    /// When a write is acknowledged. `always`: once it is synced to disk, so that a power loss loses no acknowledged
    /// write. `interval:TIME`: once the operating system has it; it is synced at most TIME later, so a power loss can
    /// lose the writes acknowledged in that time. `none`: once the operating system has it; a power loss can lose any
    /// of them. If only the process ends, no policy loses anything [default: always]
    #[arg(long, value_name = "WHEN", value_parser = sync_policy, help_heading = help::STORAGE)]
    pub(crate) sync: Option<SyncPolicy>,
    /// Threads that serve connections [default: one per core; in a container at most one per 32 MiB of its memory]
    #[arg(long, value_name = "T", value_parser = value_parsers::count(1_usize, 1024), help_heading = help::CONNECTIONS)]
    pub(crate) threads: Option<usize>,
    /// Maximum bytes of slabs and tables; puts that need more are refused [default: in a container with a memory limit, the
    /// part that the program itself does not need; otherwise the engine's maximum: 64 GiB with partitioned, no limit with
    /// dashmap]
    #[arg(long, value_name = "BYTES", allow_negative_numbers = true, value_parser = value_parsers::bytes(MEMORY_BYTES_MIN, u64::MAX), help_heading = help::STORAGE)]
    pub(crate) max_memory: Option<u64>,
    /// What the server does with a put when --max-memory is used up
    #[arg(long, value_enum, value_name = "ACTION", default_value = "refuse", help_heading = help::STORAGE)]
    pub(crate) when_full: WhenFull,
    /// Maximum number of open connections; lower if the limit of open files requires it (ulimit -n)
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parsers::count(1_u64, 1_000_000), help_heading = help::CONNECTIONS)]
    pub(crate) max_connections: u64,
    /// Time limit for a hello to arrive, for an unfinished frame to end and for a peer to read some of its answers; a
    /// quiet client that has sent its hello is never closed
    #[arg(long, value_name = "SECS", allow_negative_numbers = true, default_value = "30", value_parser = value_parsers::seconds(IDLE_TIME_MIN, IDLE_TIME_MAX), help_heading = help::CONNECTIONS)]
    pub(crate) idle_timeout: Duration,
    /// Write one CSV row of counters per second to this file
    #[arg(long, value_name = "FILE", help_heading = help::DIAGNOSTICS)]
    pub(crate) stats_file: Option<PathBuf>,
    /// Write one CSV row per second to this file with the resources that the machine and the program use
    #[arg(long, value_name = "FILE", help_heading = help::DIAGNOSTICS)]
    pub(crate) resources_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) log: LogArgs,
    /// Check the flags, read certificates and users, and start nothing; exits 2 for a wrong flag, 1 for an unusable file
    #[arg(long, help_heading = help::DIAGNOSTICS)]
    pub(crate) check: bool,
}

const CACHE_BYTES_MIN: u64 = 64 << 20;
const SYNC_TIME_MIN: Duration = Duration::from_millis(1);
const SYNC_TIME_MAX: Duration = Duration::from_secs(3600);
const IDLE_TIME_MIN: Duration = Duration::from_millis(10);
const IDLE_TIME_MAX: Duration = Duration::from_secs(86_400);
/// Memory for the tables of an empty store, and for a few records.
const MEMORY_BYTES_MIN: u64 = 128 << 10;
/// The same for each partition, if there are many.
pub(crate) const MEMORY_BYTES_PER_PARTITION_MIN: u64 = 8 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum EngineName {
    /// batchkv's own tables
    Partitioned,
    /// DashMap with ahash, as a baseline
    Dashmap,
    /// Files in --data-dir, for more records than fit into memory
    Lsm,
}

/// Parses `always`, `none` or `interval:TIME`.
fn sync_policy(text: &str) -> Result<SyncPolicy, String> {
    match text.split_once(':') {
        None if text == "always" => Ok(SyncPolicy::Always),
        None if text == "none" => Ok(SyncPolicy::None),
        Some(("interval", time)) => {
            let seconds = value_parsers::seconds(SYNC_TIME_MIN, SYNC_TIME_MAX);
            let time = seconds(time).map_err(|error| format!("interval: {error}"))?;
            Ok(SyncPolicy::Interval(time))
        }
        _ => Err("allowed are always, none, and interval:TIME as in interval:100ms".to_owned()),
    }
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum WhenFull {
    /// Refuse the put
    Refuse,
    /// Evict little-used records that have an expiry time; refuse the put if there are none
    EvictExpiring,
    /// Evict little-used records of any kind
    Evict,
}

impl WhenFull {
    pub(crate) fn eviction(self, max_bytes: Option<u64>) -> Result<Option<EvictionPolicy>, String> {
        let policy = match self {
            Self::Refuse => return Ok(None),
            Self::EvictExpiring => EvictionPolicy::Expiring,
            Self::Evict => EvictionPolicy::Any,
        };
        let no_limit =
            "--when-full: only an engine in memory with a limit evicts: add --max-memory";
        max_bytes.ok_or(no_limit)?;
        Ok(Some(policy))
    }
}

impl Args {
    /// The address of a flag. Strangers may reach it only if the server has TLS and users, or if that is asked for.
    pub(crate) fn address(&self, flag: &str, text: &str) -> Result<SocketAddr, String> {
        let missing = self.access.missing_for_strangers();
        let cure = missing.filter(|_| !self.allow_public).map(|missing| {
            format!(
                "add {missing}, or name a loopback or private address; --allow-public permits access without authentication"
            )
        });
        let address = address_unless_public(text, cure.as_deref());
        address.map_err(|reason| format!("{flag} {text}: {reason}"))
    }
}
