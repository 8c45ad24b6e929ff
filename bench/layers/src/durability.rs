//! Measures the time to put, get and delete a number of records on a server that keeps them on disk.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use batchkv_cli::terminal::say;
use batchkv_client::{Batch, Client, Options, Outcome};

use crate::in_process;
use crate::programs::{Programs, Server};

/// Each engine, with its guarantee for an acknowledged write.
const STORES: [(&str, &str); 4] = [
    ("partitioned", "always"),
    ("partitioned", "none"),
    ("lsm", "always"),
    ("lsm", "none"),
];
const BATCH_SIZES: [usize; 4] = [1, 100, 1000, 10_000];
const RECORDS: [usize; 5] = [100, 1000, 10_000, 100_000, 1_000_000];
/// The most small batches in a run: more would take hours and show nothing new.
const BATCHES_MAX: usize = 10_000;
const VALUE_BYTES: usize = 128;
/// Another store as a reference: a million records in a Go service on an LSM tree, one operation at a time within its process;
/// seconds of puts, gets, deletes.
const GO_SERVICE_SECS: [f64; 3] = [26.6, 0.9, 26.5];
/// The number of syncs that measure the disk itself.
const SYNCS: usize = 100;

/// The settings of the measurement.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Up to 10,000 records in batches of 100 and 1,000, once: under a minute
    #[arg(long)]
    quick: bool,
    /// Repetitions of each row; the median counts [default: 3, with --quick 1]
    #[arg(long, value_parser = batchkv_cli::value_parsers::count(1_usize, 100))]
    rounds: Option<usize>,
    /// A directory on the disk to measure; the program removes its files at the end
    #[arg(long, value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// Also writes the rows to this file, as CSV
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> io::Result<()> {
    let programs = Programs::find()?;
    fs::create_dir_all(&args.directory)?;
    let scratch = tempfile::TempDir::with_prefix_in("batchkv-durability-", &args.directory)?;
    let mut output = args.output.as_ref().map(File::create).transpose()?;
    if let Some(output) = &mut output {
        writeln!(
            output,
            "engine,sync,batch_size,records,put_secs,get_secs,delete_secs"
        )?;
    }
    say(format_args!(
        "a sync of 4 KiB takes this disk {:.2} ms",
        sync_time(scratch.path())?.as_secs_f64() * 1e3
    ));
    say(format_args!(
        "engine       sync    batch size     records      put s      get s   delete s"
    ));
    for (engine, sync) in STORES {
        for (batch_size, records) in grid(args.quick) {
            let rounds = args.rounds.unwrap_or(if args.quick { 1 } else { 3 });
            let secs = median(rounds, || {
                measure(
                    &programs,
                    scratch.path(),
                    (engine, sync),
                    batch_size,
                    records,
                )
            })?;
            let [put, get, delete] = secs;
            say(format_args!(
                "{engine:<12} {sync:<7} {batch_size:>10} {records:>11} {put:>10.3} {get:>10.3} {delete:>10.3}"
            ));
            if let Some(output) = &mut output {
                writeln!(
                    output,
                    "{engine},{sync},{batch_size},{records},{put},{get},{delete}"
                )?;
            }
        }
    }
    let records = if args.quick { 10_000 } else { 1_000_000 };
    let directory = tempfile::TempDir::new_in(&scratch)?;
    let [put, get, delete] = in_process::measure(directory.path(), records, &[b'v'; VALUE_BYTES])?;
    say(format_args!(
        "lsm in process, one at a time {records:>22} {put:>10.3} {get:>10.3} {delete:>10.3}"
    ));
    let [put, get, delete] = GO_SERVICE_SECS;
    say(format_args!(
        "a Go service on an LSM tree, in process       1000000 {put:>10.3} {get:>10.3} {delete:>10.3}"
    ));
    Ok(())
}

/// The batch sizes and numbers of records.
fn grid(quick: bool) -> impl Iterator<Item = (usize, usize)> {
    let pairs = BATCH_SIZES
        .into_iter()
        .flat_map(|batch_size| RECORDS.map(|records| (batch_size, records)));
    pairs.filter(move |&(batch_size, records)| {
        let is_sensible = batch_size <= records && records / batch_size <= BATCHES_MAX;
        let is_quick = records <= 10_000 && (100..=1000).contains(&batch_size);
        is_sensible && (is_quick || !quick)
    })
}

/// The seconds of puts, gets and deletes, each the median over this many rounds.
fn median(rounds: usize, measure: impl Fn() -> io::Result<[f64; 3]>) -> io::Result<[f64; 3]> {
    let all: Vec<_> = (0..rounds).map(|_| measure()).collect::<Result<_, _>>()?;
    Ok(std::array::from_fn(|kind| {
        let mut secs: Vec<f64> = all.iter().map(|secs| secs[kind]).collect();
        secs.sort_by(f64::total_cmp);
        secs[secs.len() / 2]
    }))
}

/// Executes one batch after the other on a new server.
fn measure(
    programs: &Programs,
    scratch: &Path,
    (engine, sync): (&str, &str),
    batch_size: usize,
    records: usize,
) -> io::Result<[f64; 3]> {
    let directory = tempfile::TempDir::new_in(scratch)?;
    let mut command = Command::new(programs.server());
    command.args(["--engine", engine, "--sync", sync, "--data-dir"]);
    let server = Server::start({
        command.arg(directory.path());
        command
    })?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let secs = runtime.block_on(async {
        let hosts = [&server.address];
        let client = Client::connect(&hosts, Options::default()).await;
        let client = client.map_err(io::Error::other)?;
        let mut secs = [0.0; 3];
        for (kind, secs) in secs.iter_mut().enumerate() {
            let began = Instant::now();
            for first in (0..records).step_by(batch_size) {
                let keys = first..(first + batch_size).min(records);
                execute(&client, kind, keys).await?;
            }
            *secs = began.elapsed().as_secs_f64();
        }
        client.close().await.map_err(io::Error::other)?;
        io::Result::Ok(secs)
    });
    drop(server);
    secs
}

/// Puts (0), gets (1) or deletes (2) the records with these numbers.
async fn execute(client: &Client, kind: usize, keys: std::ops::Range<usize>) -> io::Result<()> {
    let (mut batch, value) = (Batch::new(), [b'v'; VALUE_BYTES]);
    for key in keys {
        let key = key.to_string();
        let added = match kind {
            0 => batch.put(key.as_bytes(), &value),
            1 => batch.get(key.as_bytes()),
            _ => batch.delete(key.as_bytes()),
        };
        added.map_err(io::Error::other)?;
    }
    let answers = client.execute(batch).await;
    let is_right = |outcome: Outcome<'_>| match kind {
        0 => outcome == Outcome::Stored,
        1 => outcome == Outcome::Value(&value),
        _ => matches!(outcome, Outcome::Deleted { existed: true, .. }),
    };
    match answers.iter().find(|&outcome| !is_right(outcome)) {
        Some(outcome) => Err(io::Error::other(format!("an operation gave {outcome:?}"))),
        None => Ok(()),
    }
}

/// The median time of a sync after a page was appended.
fn sync_time(directory: &Path) -> io::Result<Duration> {
    let mut file = File::create(directory.join("syncs"))?;
    let mut times = Vec::new();
    for _ in 0..SYNCS {
        file.write_all(&[1; 4096])?;
        let began = Instant::now();
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[SYNCS / 2])
}
