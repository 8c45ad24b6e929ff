//! The command line of `batchkv-admin`.

use std::path::PathBuf;

use batchkv_cli::credentials::CredentialArgs;
use batchkv_cli::value_parsers;
use batchkv_protocol::limits::{PARTITIONS_MAX, REPLICAS_MAX};
use batchkv_security::Rights;
use clap::{Parser, Subcommand};

use crate::autoscale::Autoscale;

const SUMMARY: &str = "\
Commands:
  Health      status, verify
  Servers     drain, undrain, remove, autoscale
  Partitions  transfer, rebalance, set, pause-moves, resume-moves
  Repair      reset-partition, recover-directory
  Data        backup, restore, check-data
  Security    certificates, user
  Shell       completions, man

Main options:
  --hosts HOST:PORT,...  Servers of the cluster [default: 127.0.0.1:8080]

--help has all options and examples. COMMAND --help explains a command.";

const EXAMPLES: &str = "\
Examples:
  batchkv-admin --hosts kv1:8080 status --wait 60
  batchkv-admin --hosts kv1:8080 drain kv3:8080
  batchkv-admin --hosts kv1:8080 backup backups/monday
  batchkv-admin user add alice read,write --file users";

const AUTOSCALE_SUMMARY: &str = "\
Main options:
  --hosts HOST:PORT,...  Servers of the cluster [default: 127.0.0.1:8080]
  --min, --max SERVERS   Bounds on the number of servers
  --ops-per-server N     Operations per second that one server should handle
  --executor WHERE       local, ssh:FILE or kubernetes:NAME
  --dry-run              Prints each decision, but changes nothing

--help has all options and examples.";

const AUTOSCALE_EXAMPLES: &str = "\
Examples:
  batchkv-admin autoscale --min 3 --max 10 --ops-per-server 2M --executor ssh:hosts --dry-run";

/// Shows and controls a batchkv cluster, and checks a server's data on disk.
#[derive(Debug, Parser)]
#[command(name = "batchkv-admin", version = batchkv_version::WITH_COMMIT, after_help = SUMMARY, after_long_help = EXAMPLES)]
pub(crate) struct Args {
    /// Servers of the cluster; the program asks the first that answers
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:8080"
    )]
    pub(crate) hosts: Vec<String>,
    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Shows servers, partitions and the cluster's health. Exits with 1 if no server of --hosts serves clients.
    Status {
        /// Waits until the next server may be stopped: every server has sent heartbeats lately, and each partition has a leader
        /// and all its replicas, which have caught up. Exits with 1 if that is not so after SECS
        #[arg(long, value_name = "SECS", value_parser = value_parsers::count(1_u64, 86_400))]
        wait: Option<u64>,
        /// Prints the status as JSON, for programs
        #[arg(long)]
        json: bool,
    },
    /// Transfers the leadership of PARTITION to SERVER.
    Transfer {
        /// The partition's number.
        #[arg(value_parser = value_parsers::count(0, PARTITIONS_MAX - 1))]
        partition: u32,
        /// The server, by its id or its address as `status` shows them.
        server: String,
    },
    /// Moves all partitions of SERVER to other servers without interrupting clients, then SERVER exits. Shows the progress.
    Drain {
        /// The server, by its id or its address as `status` shows them.
        server: String,
    },
    /// Cancels the drain of SERVER: it stays in the cluster.
    Undrain {
        /// The server, by its id or its address as `status` shows them.
        server: String,
    },
    /// Removes a dead SERVER, so that its partitions are copied to other servers. The cluster does this automatically if
    /// enough other servers are up.
    Remove {
        /// The server, by its id or its address as `status` shows them.
        server: String,
        /// Removes the server even if no other server holds some of its partitions.
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Restores service of partitions that have permanently lost their majority: each restarts from the copy of one server.
    ResetPartition {
        /// The partitions' numbers.
        #[arg(required = true, value_name = "PARTITION", value_parser = value_parsers::count(0, PARTITIONS_MAX - 1))]
        partitions: Vec<u32>,
        /// The server with the remaining copy, by its id or its address as `status` shows them; any server if no copy is left.
        #[arg(long, value_name = "SERVER")]
        from: String,
        /// Accepts that data which only other servers had is lost, even if they come back.
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Restores the cluster's directory after it has permanently lost its majority, from the state of the remaining
    /// servers. Until then no server can join, and no partition can be reset.
    RecoverDirectory {
        /// Accepts that information which only other servers had is lost, even if they come back.
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Changes a setting of the cluster.
    #[command(subcommand)]
    Set(Setting),
    /// Stops all moves of partitions between servers until `resume-moves`: also to new servers, and from servers that drain or
    /// are dead. Copies that have begun are completed.
    PauseMoves,
    /// Resumes moves of partitions between servers.
    ResumeMoves,
    /// Balances leaderships again, including those that `transfer` has moved: these stay in place until then.
    Rebalance,
    /// Starts and drains servers as the load changes, until this program is stopped.
    #[command(after_help = AUTOSCALE_SUMMARY, after_long_help = AUTOSCALE_EXAMPLES)]
    Autoscale(Autoscale),
    /// Compares all replicas of each partition at one entry of its log, record by record, while clients continue. Writes to a
    /// partition wait during its comparison, a fraction of a second for a million records.
    Verify {
        /// How long to wait for replicas that are being copied
        #[arg(long, value_name = "SECS", default_value_t = 30, value_parser = value_parsers::count(1_u64, 86_400))]
        patience_secs: u64,
    },
    /// Writes a certificate authority into DIR, and a certificate for each of --hosts. If DIR has an authority already, it signs
    /// the new certificates, so the same command renews them. It replaces only certificates of that authority.
    Certificates {
        /// The directory; it is created if it does not exist.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// How long the certificates are valid
        #[arg(long, value_name = "N", default_value_t = 365, value_parser = value_parsers::count(1_u32, 3650))]
        days: u32,
    },
    /// Shows or changes the file of users that servers read with --auth-file.
    #[command(subcommand)]
    User(UserCommand),
    /// Reads a stopped server's data in DIR, or a backup there, and checks every checksum. Changes nothing.
    CheckData {
        /// The server's --data-dir, or a backup.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Copies the cluster of --hosts to TO while clients write, and checks the copy; `restore` puts it into a new cluster. The
    /// copy shows each partition at one moment, with everything that was acknowledged before the copy began. With DIR, copies the
    /// data directory of a server outside a cluster, running or stopped: a server can be started with the copy as --data-dir.
    #[command(allow_missing_positional = true)]
    Backup {
        /// The server's --data-dir.
        #[arg(value_name = "DIR")]
        directory: Option<PathBuf>,
        /// An empty directory, or one that does not exist yet.
        #[arg(value_name = "TO")]
        to: PathBuf,
    },
    /// Puts the records of a backup, a cluster's or a single server's, into the new cluster of --hosts, which may have other
    /// numbers of servers and partitions. A cluster's records keep their versions.
    Restore {
        /// The backup.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        #[command(flatten)]
        flags: RestoreFlags,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreFlags {
    /// Continues an interrupted restore: it adds the keys that the cluster lacks, and changes no record. Without this flag, a
    /// cluster that already has records is refused.
    #[arg(long)]
    pub(crate) resume: bool,
    /// Lets a cluster whose --when-full evicts delete records for the restore. Without this flag, the restore stops before that.
    #[arg(long)]
    pub(crate) accept_data_loss: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Adds a user and prints its token, which cannot be shown again.
    Add {
        /// The user's name.
        #[arg(value_parser = batchkv_security::users::name)]
        name: String,
        /// The user's roles: read, write, admin and metrics, separated by commas.
        roles: Rights,
        /// The file of users; it is created if it does not exist.
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
    },
    /// Removes a user. Servers refuse its token once they have read the file again, and close its connections.
    Remove {
        /// The user's name.
        name: String,
        /// The file of users.
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
    },
    /// Prints each user's name and roles.
    List {
        /// The file of users.
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Setting {
    /// The number of servers that hold each partition. Copies are added or removed while clients continue.
    Replicas {
        /// The number of replicas.
        #[arg(value_parser = value_parsers::count(1_u32, REPLICAS_MAX))]
        replicas: u32,
    },
}
