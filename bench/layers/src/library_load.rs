//! Measures one load of gets and puts through the client library, on running servers.

use std::io;
use std::time::Duration;

use batchkv_cli::terminal::say;
use batchkv_cli::value_parsers::count;
use batchkv_client::{Client, Options};
use batchkv_workload::{Spec, Workload};

use crate::library_tasks::{Call, load, runtime, sample};

const RECORDS: u64 = 100_000;
/// Connections and sessions are opened in this time.
const WARM_UP_TIME: Duration = Duration::from_millis(300);

/// The settings of the measurement.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A running server, such as a member of a cluster; 100,000 records are overwritten
    #[arg(long, value_name = "HOST:PORT")]
    host: String,
    /// Tasks that share one client; each has one call at a time
    #[arg(long, default_value_t = 32, value_parser = count(1_usize, 1 << 16))]
    tasks: usize,
    /// Operations of a call; 1 calls get and put, and more call execute
    #[arg(long, default_value_t = 512, value_parser = count(1_usize, 1 << 16))]
    batch_size: usize,
    /// The mix of YCSB: half puts, 5 % puts, or only gets
    #[arg(long, default_value = "B", value_parser = ["A", "B", "C"])]
    workload: String,
    /// Measured seconds
    #[arg(long, default_value_t = 2, value_parser = count(1_u64, 3600))]
    secs: u64,
}

pub(crate) fn run(args: &Args) -> io::Result<()> {
    let workload: Workload = args.workload.parse().map_err(io::Error::other)?;
    let options = batchkv_workload::Options {
        workload,
        records: RECORDS,
        ..Default::default()
    };
    let spec = Spec::new(options).map_err(io::Error::other)?;
    let call = match args.batch_size {
        1 => Call::Operation,
        size => Call::Batch(size),
    };
    let measured = runtime()?.block_on(async {
        let connected = Client::connect(&[&args.host], Options::default()).await;
        let client = connected.map_err(io::Error::other)?;
        load(&client, &spec).await?;
        sample(&client, &spec, args.tasks, call, WARM_UP_TIME).await?;
        sample(
            &client,
            &spec,
            args.tasks,
            call,
            Duration::from_secs(args.secs),
        )
        .await
    })?;
    say(format_args!(
        "{:.0} ops/s, {:.0} ns of the client's CPU per operation",
        measured.ops_per_sec(),
        measured.cpu_ns()
    ));
    Ok(())
}
