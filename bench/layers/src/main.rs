//! Measurements that batchkv's design decisions rest on.
//!
//! - `cargo run -r -p batchkv-bench -- ceilings`: every layer of the standard job, compared with only moving its bytes.
//!   Needs `cargo build --release --workspace` first.
//! - `... -- counts`: instructions and simulated cache misses of every layer, by valgrind. Needs that build too.
//! - `... -- durability`: seconds for up to a million puts, gets and deletes on disk, by engine, sync and batch size;
//!   `./run-study.sh durability` keeps its rows. Needs that build too.
//! - `... -- library-load --host ADDRESS`: the rate of tasks that share one client of the library.
//! - `... -- locks`: acquisitions of shared locks per operation, with 16 threads.
//! - `... -- mover serve ADDRESS` and `... -- mover ask ADDRESS`: the ceilings' mover over any link.
//! - `... -- rounds`: the cost of a consensus round, with 1, 16 and 32 groups of three members.
//! - `... -- single-gets`: gets that many tasks ask for one by one, beside batches of library and driver. Needs that build too.
//! - `... -- serving`: session and engine without sockets, both engines.
//! - `cargo bench -p batchkv-bench`: codec, store and sampler, function by function.
//! - `./run-study.sh stores`: the whole system compared with other stores.

mod ceilings;
mod consensus_rounds;
mod counts;
mod durability;
mod in_process;
mod library_load;
mod library_tasks;
mod mover;
mod null_engine;
mod programs;
mod request_encoding;
mod sample;
mod session_cost;
mod shared_locks;
mod single_gets;
mod timing;

use std::io;
use std::process::ExitCode;

use batchkv_cli::terminal;
use batchkv_cli::value_parsers::count;
use clap::Parser;

use crate::counts::Layer;
use crate::mover::Side;

const SUMMARY: &str = "\
Commands:
  All layers  ceilings, counts
  One layer   serving, locks, rounds, durability, single-gets, library-load,
              mover
  Shell       completions, man

--help explains them and has examples. COMMAND --help has a command's options.";

const EXAMPLES: &str = "\
Examples:
  batchkv-bench ceilings --rounds 6
  batchkv-bench counts --no-misses";

/// Measures the layers of batchkv one by one.
#[derive(Debug, Parser)]
#[command(name = "batchkv-bench", version = batchkv_version::WITH_COMMIT, after_help = SUMMARY, after_long_help = EXAMPLES)]
enum Command {
    /// Every layer of the standard job, compared with only moving its bytes
    Ceilings {
        /// Runs of each layer; the first does not count
        #[arg(long, default_value_t = 11, value_parser = count(6_u16, 1000))]
        rounds: u16,
    },
    /// Instructions and simulated cache misses of every layer; needs valgrind
    Counts {
        /// Count instructions alone, which takes two minutes
        #[arg(long)]
        no_misses: bool,
    },
    /// Seconds for 100 to 1,000,000 puts, gets and deletes on disk, by engine, sync and batch size
    Durability(durability::Args),
    /// The process that `counts` starts under valgrind
    #[command(hide = true)]
    CountsLayer { layer: Layer, requests: usize },
    /// Gets and puts of tasks that share one client of the library, on running servers
    LibraryLoad(library_load::Args),
    /// Acquisitions of locks that all threads share, per operation of a server in memory
    Locks {
        /// Threads that execute operations; they need no core each
        #[arg(long, default_value_t = 16, value_parser = count(1_u16, 256))]
        threads: u16,
    },
    /// Moves the bytes of the standard job between two processes, and does nothing else
    #[command(subcommand)]
    Mover(Side),
    /// Consensus rounds: three members over loopback in one process, with 1, 16 and 32 groups
    Rounds {
        /// Seconds for each row
        #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
    },
    /// Session and engine without sockets, both engines
    Serving,
    /// Single gets of many tasks, compared with explicit batches
    SingleGets(single_gets::Args),
}

fn main() -> ExitCode {
    let done = match batchkv_cli::parse(std::env::args_os()) {
        Ok(command) => run(command),
        Err(said) => return terminal::end(&said),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            terminal::complain("batchkv-bench", error);
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> io::Result<()> {
    match command {
        Command::Ceilings { rounds } => ceilings::run(rounds.into()),
        Command::Counts { no_misses } => counts::run(!no_misses),
        Command::Durability(args) => durability::run(&args),
        Command::CountsLayer { layer, requests } => {
            counts::run_layer(layer, requests);
            Ok(())
        }
        Command::LibraryLoad(args) => library_load::run(&args),
        Command::Locks { threads } => {
            shared_locks::run(threads.into());
            Ok(())
        }
        Command::Mover(side) => side.run(session_cost::standard_weights()),
        Command::Rounds { seconds } => consensus_rounds::run(seconds),
        Command::Serving => {
            session_cost::run();
            Ok(())
        }
        Command::SingleGets(args) => single_gets::run(&args),
    }
}
