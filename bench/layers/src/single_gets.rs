//! Measures gets that many tasks ask for one by one, beside batches that the program builds itself. The load driver runs the same
//! workload with as many tasks, threads and connections.

use std::io;
use std::num::NonZeroUsize;
use std::process::Command;
use std::time::Duration;

use batchkv_bench::standard_job;
use batchkv_cli::terminal::say;
use batchkv_client::{Client, Options};
use batchkv_workload::{Spec, Workload};

use crate::library_tasks::{Call, WORKERS, load, runtime, sample};
use crate::programs::{Programs, Server};
use crate::sample::{Sample, children_cpu};

/// The size of the batches that the program builds itself.
const BATCH: usize = 8192;

/// The settings of the measurement.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Runs of each row, interleaved; the median counts
    #[arg(long, default_value_t = 5, value_parser = batchkv_cli::value_parsers::count(1_usize, 100))]
    rounds: usize,
    /// Seconds of each run
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    secs: u64,
    /// Uses a running server, such as a member of a cluster, instead of starting one; its records may be overwritten
    #[arg(long, value_name = "HOST:PORT")]
    host: Option<String>,
    /// Connections to the server
    #[arg(long, default_value = "2", value_name = "N")]
    connections: NonZeroUsize,
    /// Batches of YCSB-B on 1,000,000 records with theta 0.99, instead of uniform gets of 100,000 records
    #[arg(long)]
    standard_job: bool,
}

impl Args {
    /// The workload, and the driver's flags for it.
    fn workload(&self) -> (Spec, &'static str) {
        if self.standard_job {
            return (standard_job::spec("zipf"), "");
        }
        let options = batchkv_workload::Options {
            workload: Workload::C,
            chooser: Some("uniform".parse().expect("a chooser's name")),
            records: 100_000,
            ..Default::default()
        };
        let flags = "--workload C --chooser uniform --records 100000";
        (Spec::new(options).expect("a workload"), flags)
    }
}

/// How the gets are asked for.
#[derive(Debug, Clone, Copy)]
enum Row {
    /// This many tasks, each with one get at a time.
    Singles(usize),
    /// This many tasks, each with one batch of this size at a time.
    Batches(usize, usize),
    /// As `Batches`, but by the load driver.
    Driver(usize, usize),
}

const ROWS: [Row; 10] = [
    Row::Singles(1000),
    Row::Batches(2, BATCH),
    Row::Driver(2, BATCH),
    Row::Batches(16, BATCH),
    Row::Driver(16, BATCH),
    Row::Batches(128, BATCH),
    Row::Driver(128, BATCH),
    Row::Batches(1000, 1),
    Row::Singles(1),
    Row::Batches(1, 1),
];

pub(crate) fn run(args: &Args) -> io::Result<()> {
    let runtime = runtime()?;
    let programs = Programs::find()?;
    let samples = match &args.host {
        Some(host) => runtime.block_on(measure(host, args, &programs))?,
        None => {
            let server = Server::start(Command::new(programs.server()))?;
            runtime.block_on(measure(&server.address, args, &programs))?
        }
    };
    say(format_args!(
        "{:<40} {:>10} {:>25} {:>15}   {WORKERS} threads, connections to a server: {}",
        "", "ops/s", "from, to", "client CPU, ns", args.connections
    ));
    for (at, row) in ROWS.iter().enumerate() {
        let [low, rate, high] = spread(samples[at].iter().map(Sample::ops_per_sec));
        let [_, cpu, _] = spread(samples[at].iter().map(Sample::cpu_ns));
        let (name, remark) = match row {
            Row::Singles(tasks) => (format!("{tasks} tasks, get"), String::new()),
            Row::Batches(tasks, size) => {
                let name = format!("{tasks} tasks, execute, batches of {size}");
                (name, String::new())
            }
            Row::Driver(tasks, size) => {
                // The two runs of a round follow each other, so a machine whose speed drifts changes both.
                let pairs = samples[at - 1].iter().zip(&samples[at]);
                let ratios = pairs.map(|(ours, its)| ours.ops_per_sec() / its.ops_per_sec());
                let [low, ratio, high] = spread(ratios);
                (
                    format!("{tasks} tasks, driver, batches of {size}"),
                    format!("   execute reaches {ratio:.2} of it ({low:.2} to {high:.2})"),
                )
            }
        };
        say(format_args!(
            "{name:<40} {rate:>10.0} {low:>12.0} {high:>12.0} {cpu:>15.0}{remark}"
        ));
    }
    Ok(())
}

/// The smallest figure, the median and the largest.
fn spread(figures: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    [0, figures.len() / 2, figures.len() - 1].map(|at| figures[at])
}

/// The runs of each row.
async fn measure(
    address: &str,
    args: &Args,
    programs: &Programs,
) -> io::Result<[Vec<Sample>; ROWS.len()]> {
    let options = Options {
        connections_per_server: args.connections,
        ..Options::default()
    };
    let connected = Client::connect(&[address], options).await;
    let client = connected.map_err(io::Error::other)?;
    let (spec, _) = args.workload();
    load(&client, &spec).await?;
    let time = Duration::from_secs(args.secs);
    let mut samples = [const { Vec::new() }; ROWS.len()];
    for _ in 0..args.rounds {
        for (row, samples) in ROWS.into_iter().zip(&mut samples) {
            samples.push(match row {
                Row::Driver(tasks, size) => driver(programs, address, args, tasks, size)?,
                Row::Singles(tasks) => sample(&client, &spec, tasks, Call::Get, time).await?,
                Row::Batches(tasks, size) => {
                    sample(&client, &spec, tasks, Call::Batch(size), time).await?
                }
            });
        }
    }
    Ok(samples)
}

/// Runs the load driver. Its own records have other keys than those of this program.
fn driver(
    programs: &Programs,
    address: &str,
    args: &Args,
    tasks: usize,
    size: usize,
) -> io::Result<Sample> {
    let flags = format!(
        "{} --tasks {tasks} --batch-size {size} --threads {WORKERS} --connections {} --secs {} --warmup-secs 0",
        args.workload().1,
        // Each of its workers needs one.
        args.connections.get().max(WORKERS),
        args.secs
    );
    let (cpu, flags) = (children_cpu(), flags.split_whitespace());
    let command = Command::new(programs.client());
    let ran = programs.run(command, address, &flags.collect::<Vec<_>>())?;
    Ok(Sample {
        operations: ran.operations,
        wall: Duration::from_secs_f64(ran.operations as f64 / ran.ops_per_sec),
        cpu: children_cpu() - cpu,
    })
}
