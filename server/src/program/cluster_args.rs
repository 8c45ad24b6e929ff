//! The flags of a cluster's member.

use std::time::Duration;

use batchkv_cli::value_parsers;
use batchkv_protocol::limits::REPLICAS_MAX;
use clap::ValueEnum;

/// The least time that a server must be silent before it is considered dead: elections take a second.
const DEAD_TIME_MIN: Duration = Duration::from_secs(2);
const DEAD_TIME_MAX: Duration = Duration::from_secs(86_400);
const DRAIN_TIME_MIN: Duration = Duration::from_secs(1);
const DRAIN_TIME_MAX: Duration = Duration::from_secs(86_400);
const MOVE_BYTES_MIN: u64 = 64 << 10;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "As a member of a cluster")]
pub(crate) struct ClusterArgs {
    /// Be a member of a replicated cluster: a majority of its partition's replicas holds every acknowledged write, in
    /// memory or, with --data-dir, on disk. A former member that still has its --data-dir returns as the same member,
    /// at any address
    #[arg(long)]
    pub(crate) cluster: bool,
    /// The servers of the cluster; this one waits for those that do not answer or are not in DNS yet. The server joins the
    /// cluster that any of them knows. If none of them knows one, and its own --advertise address is in the list, one of
    /// them founds it. Every server can therefore be started with the same command line, each time
    #[arg(long, value_name = "HOST:PORT[,..]", value_delimiter = ',')]
    pub(crate) join: Vec<String>,
    /// Address at which clients and other servers reach this one; a host name is passed on as a name. Required if
    /// --listen is 0.0.0.0 [default: --listen]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) advertise: Option<String>,
    /// Found a new cluster, as its first server; together with --join only if every server named there, at least one
    /// other, has answered that it knows no cluster
    #[arg(long)]
    pub(crate) bootstrap: bool,
    /// Replicas of each partition, from 1 to 7, when the cluster is founded; as many servers are needed [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parsers::count(1, REPLICAS_MAX))]
    pub(crate) replicas: Option<u32>,
    /// How a partition's leader confirms before a read that it still leads [default: confirm]
    #[arg(long, value_enum)]
    pub(crate) reads: Option<Reads>,
    /// How long a server must be silent before its replicas are placed on other servers [default: 5]
    #[arg(long, value_name = "SECS", allow_negative_numbers = true, value_parser = value_parsers::seconds(DEAD_TIME_MIN, DEAD_TIME_MAX))]
    pub(crate) dead_secs: Option<Duration>,
    /// On SIGTERM or SIGINT, move all replicas to other servers before the server exits; without this flag it only
    /// transfers its leaderships, and the cluster has one replica less of each of its partitions
    #[arg(long)]
    pub(crate) drain_on_exit: bool,
    /// Time limit for --drain-on-exit, after which the server exits in any case [default: 60]
    #[arg(long, value_name = "SECS", allow_negative_numbers = true, value_parser = value_parsers::seconds(DRAIN_TIME_MIN, DRAIN_TIME_MAX), requires = "drain_on_exit")]
    pub(crate) drain_secs: Option<Duration>,
    /// Maximum total bytes per second with which this server copies partitions to others (64KiB, 100MiB); exceeded only if
    /// clients write faster than that [default: it pauses after each chunk for as long as the chunk took, so copies take
    /// half of the free capacity]
    #[arg(long, value_name = "BYTES", allow_negative_numbers = true, value_parser = value_parsers::bytes(MOVE_BYTES_MIN, u64::MAX))]
    pub(crate) move_bytes_per_sec: Option<u64>,
    /// Address on which this server listens for other servers of the cluster [default: the host of --listen, and its
    /// port + 10000; a free port if that one is taken]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer_listen: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Reads {
    /// A majority confirms it after the read has arrived; relies on no clock
    Confirm,
    /// A majority has confirmed it so recently that no other server can lead; relies on the clocks of all servers to
    /// run equally fast
    Lease,
}

impl ClusterArgs {
    /// Checks that no flag of a member is given without --cluster.
    pub(crate) fn nothing_without_cluster(&self) -> Result<(), String> {
        let flags = [
            ("--bootstrap", self.bootstrap),
            ("--join", !self.join.is_empty()),
            ("--advertise", self.advertise.is_some()),
            ("--replicas", self.replicas.is_some()),
            ("--reads", self.reads.is_some()),
            ("--dead-secs", self.dead_secs.is_some()),
            ("--drain-on-exit", self.drain_on_exit),
            ("--move-bytes-per-sec", self.move_bytes_per_sec.is_some()),
            ("--peer-listen", self.peer_listen.is_some()),
        ];
        match flags.iter().find(|(_, is_given)| *is_given) {
            Some((flag, _)) => Err(format!("{flag} is for members of a cluster: add --cluster")),
            None => Ok(()),
        }
    }
}
