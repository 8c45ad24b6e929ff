//! Two metrics that the load of other programs does not affect, for each layer of the standard job: instructions per operation,
//! and cache lines that miss a simulated second-level cache of a given size.
//!
//! Each figure is the difference between a longer and a shorter run under callgrind, divided by the number of operations between
//! them. So start-up, tables and the initial load cancel out. Callgrind sees only user code: the kernel's work for a socket is
//! part of the ceilings' CPU time, not of these figures.
//!
//! The programs are also counted in the *spread* job: the standard job on eight servers with 128 partitions and repeated values.

use std::collections::BTreeSet;
use std::io;
use std::ops::Sub;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use batchkv_bench::session_harness::{SessionHarness, requests};
use batchkv_bench::standard_job::{OPERATIONS, Source, map, spec, store};
use batchkv_cli::terminal::{complain, say};
use clap::ValueEnum;
use serde::Serialize;

use crate::programs::{Programs, Ran, Server};
use crate::request_encoding::{Encoder, generate};

/// The sizes of the simulated second-level cache, in KiB. It has 8 ways and lines of 64 bytes, as most have.
const LEVEL_2_KIB: [u32; 4] = [256, 512, 1024, 2048];
/// After a run, the client generates its operations once more to prove their skew. That work does not belong to the load.
const PROOF: &str = "SkewSample::draw";
/// The number of requests in the shorter and in the longer run of a layer without sockets.
const REQUESTS: [usize; 2] = [32, 160];
/// The measured seconds of the shorter and of the longer run of a program.
const SECS: [&str; 2] = ["2", "8"];

/// The arrangement in which the programs are counted.
#[derive(Debug, Clone, Copy)]
struct Job {
    /// The rows of client and servers.
    names: [&'static str; 2],
    servers: usize,
    partitions: usize,
    client_flags: &'static [&'static str],
}

const JOBS: [Job; 2] = [
    Job {
        names: ["client", "server"],
        servers: 1,
        partitions: 1,
        client_flags: &["--tasks", "128", "--batch-size", "8192"],
    },
    Job {
        names: ["client, spread", "servers, spread"],
        servers: 8,
        partitions: 128,
        // With more tasks the client would spend a whole run under callgrind on filling their buffers.
        client_flags: &["--dedup-answers", "--tasks", "2"],
    },
];

/// A layer that can run alone in this process.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Layer {
    /// Generates operations, with their keys and partitions
    Generator,
    /// Generates operations and writes the frames of their requests
    Encoder,
    /// Answers requests from a loaded store
    Serving,
}

impl Layer {
    fn name(self) -> &'static str {
        match self {
            Self::Generator => "generator",
            Self::Encoder => "encoder",
            Self::Serving => "serving",
        }
    }
}

/// The counts of callgrind over a run, and its number of operations.
#[derive(Debug, Clone, Copy)]
struct Counted {
    operations: u64,
    instructions: u64,
    /// Data and instruction lines that the second-level cache did not contain.
    misses: u64,
}

#[derive(Debug, Serialize)]
struct Row {
    layer: &'static str,
    instructions_per_op: f64,
    /// The misses for each size in [`LEVEL_2_KIB`]; empty if no cache was simulated.
    misses_per_op: Vec<f64>,
}

/// Counts every layer and prints the table. `with_misses`: whether caches are simulated, which takes ten times as long.
pub(crate) fn run(with_misses: bool) -> io::Result<()> {
    let programs = Programs::find()?;
    let out = programs.scratch("callgrind");
    let sizes = match with_misses {
        true => LEVEL_2_KIB.map(Some).to_vec(),
        false => vec![None],
    };
    let valgrind = |&level_2_kib| Valgrind {
        out: out.clone(),
        level_2_kib,
    };
    let valgrinds: Vec<Valgrind> = sizes.iter().map(valgrind).collect();
    let (mut rows, mut commit) = (Vec::new(), String::new());
    for layer in Layer::value_variants() {
        rows.push(row(layer.name(), &valgrinds, |it| count_layer(it, *layer))?);
    }
    for job in JOBS {
        let servers = job.start(&programs, |_| Command::new(programs.server()))?;
        commit = job
            .run(
                &programs,
                Command::new(programs.client()),
                &servers,
                &["--secs", "1"],
            )?
            .commit;
        let count = |it: &Valgrind| count_client(it, &programs, job, &servers);
        rows.push(row(job.names[0], &valgrinds, count)?);
        drop(servers);
        let count = |it: &Valgrind| count_servers(it, &programs, job);
        rows.push(row(job.names[1], &valgrinds, count)?);
    }
    print(&rows, &commit);
    Ok(())
}

impl Job {
    /// Starts the servers, each by the `command` for its index.
    fn start(
        self,
        programs: &Programs,
        command: impl Fn(usize) -> Command,
    ) -> io::Result<Vec<Server>> {
        let mut deal = Command::new(programs.client());
        let request = format!("{}:{}", self.servers, self.partitions);
        let dealt = deal
            .args(self.client_flags)
            .args(["--deal", &request])
            .output()?;
        let assignment = String::from_utf8_lossy(&dealt.stdout);
        let start = |index: usize| {
            let mut command = command(index);
            command.args([
                "--server-index",
                &index.to_string(),
                "--assignment",
                assignment.trim(),
            ]);
            command.args(["--servers", &self.servers.to_string()]);
            Server::start(command)
        };
        (0..self.servers).map(start).collect()
    }

    fn run(
        self,
        programs: &Programs,
        client: Command,
        servers: &[Server],
        flags: &[&str],
    ) -> io::Result<Ran> {
        let hosts: Vec<&str> = servers.iter().map(|it| it.address.as_str()).collect();
        let flags = [self.client_flags, &["--warmup-secs", "0"], flags].concat();
        programs.run_slowly(client, &hosts.join(","), &flags)
    }
}

/// Runs one layer for `requests` requests: this is the process that callgrind observes.
pub(crate) fn run_layer(layer: Layer, requests_count: usize) {
    let (spec, map) = (spec("zipf"), map());
    match layer {
        Layer::Generator => {
            let mut source = Source::new(&spec);
            (0..requests_count).for_each(|_| generate(&mut source, &map));
        }
        Layer::Encoder => {
            let (mut source, mut encoder) = (Source::new(&spec), Encoder::default());
            (0..requests_count).for_each(|_| encoder.request(&mut source, &map));
        }
        Layer::Serving => {
            let mut served = SessionHarness::loaded(store(), &spec);
            for request in requests(&spec).iter().cycle().take(requests_count) {
                served.feed(request);
            }
        }
    }
}

/// A layer's figures: the difference between the two runs that `count` makes, for each cache size.
fn row(
    layer: &'static str,
    valgrinds: &[Valgrind],
    count: impl Fn(&Valgrind) -> io::Result<[Counted; 2]>,
) -> io::Result<Row> {
    let mut row = Row {
        layer,
        instructions_per_op: 0.0,
        misses_per_op: Vec::new(),
    };
    for valgrind in valgrinds {
        let [shorter, longer] = count(valgrind)?;
        if longer.operations <= shorter.operations {
            let text = "the longer run did no more than the shorter: something else keeps the machine busy";
            return Err(io::Error::other(text));
        }
        let more = longer - shorter;
        row.instructions_per_op = more.instructions as f64 / more.operations as f64;
        let misses = more.misses as f64 / more.operations as f64;
        row.misses_per_op
            .extend(valgrind.level_2_kib.map(|_| misses));
        complain("batchkv-bench", format_args!("{layer}: {more:?}"));
    }
    Ok(row)
}

fn count_layer(valgrind: &Valgrind, layer: Layer) -> io::Result<[Counted; 2]> {
    let own = std::env::current_exe()?;
    let count = |requests: usize| {
        let arguments = ["counts-layer", layer.name(), &requests.to_string()];
        let status = valgrind.command(&own, 0).args(arguments).status()?;
        if !status.success() {
            return Err(io::Error::other(format!("valgrind ended with {status}")));
        }
        valgrind.read(1, (requests * OPERATIONS) as u64)
    };
    Ok([count(REQUESTS[0])?, count(REQUESTS[1])?])
}

/// Counts the client. Its servers run without callgrind and hold the records.
fn count_client(
    valgrind: &Valgrind,
    programs: &Programs,
    job: Job,
    servers: &[Server],
) -> io::Result<[Counted; 2]> {
    let count = |secs: &str| {
        let client = valgrind.command(&programs.client(), 0);
        let ran = job.run(programs, client, servers, &["--no-load", "--secs", secs])?;
        valgrind.read(1, ran.operations)
    };
    Ok([count(SECS[0])?, count(SECS[1])?])
}

/// Counts the servers together. Their client runs without callgrind.
fn count_servers(valgrind: &Valgrind, programs: &Programs, job: Job) -> io::Result<[Counted; 2]> {
    let count = |secs: &str| {
        let mut servers = job.start(programs, |index| {
            valgrind.command(&programs.server(), index)
        })?;
        let ran = job.run(
            programs,
            Command::new(programs.client()),
            &servers,
            &["--secs", secs],
        )?;
        servers.iter_mut().try_for_each(Server::stop)?;
        valgrind.read(job.servers, ran.operations)
    };
    Ok([count(SECS[0])?, count(SECS[1])?])
}

/// Starts programs under callgrind.
struct Valgrind {
    /// Each process writes to this path, with its number as the extension.
    out: PathBuf,
    level_2_kib: Option<u32>,
}

impl Valgrind {
    fn command(&self, program: &Path, process: usize) -> Command {
        let mut command = Command::new("valgrind");
        command.args(["--quiet", "--tool=callgrind"]);
        if let Some(kib) = self.level_2_kib {
            command.args(["--cache-sim=yes", &format!("--LL={},8,64", kib << 10)]);
        }
        command
            .arg(format!(
                "--callgrind-out-file={}",
                self.file(process).display()
            ))
            .arg(program)
            .stdout(Stdio::null());
        command
    }

    fn file(&self, process: usize) -> PathBuf {
        self.out.with_extension(process.to_string())
    }

    /// The sums of this many processes.
    fn read(&self, processes: usize, operations: u64) -> io::Result<Counted> {
        let mut sum = Counted {
            operations,
            instructions: 0,
            misses: 0,
        };
        for file in (0..processes).map(|process| self.file(process)) {
            let counted = parse(&std::fs::read_to_string(&file)?, operations).ok_or_else(|| {
                io::Error::other("callgrind's file has no events with their totals")
            })?;
            std::fs::remove_file(&file)?;
            sum.instructions += counted.instructions;
            sum.misses += counted.misses;
        }
        Ok(sum)
    }
}

/// The totals in a file of callgrind's format, without [`PROOF`]. A line `events:` contains the names, and a line `totals:` the
/// sums.
fn parse(text: &str, operations: u64) -> Option<Counted> {
    let words = |head: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(head))?;
        Some(line.split_whitespace())
    };
    let proof = function_costs(text, PROOF, words("events:")?.count());
    let sums: Vec<(&str, u64)> = words("events:")?
        .zip(words("totals:")?.zip(proof))
        .map(|(name, (sum, proof))| Some((name, sum.parse::<u64>().ok()? - proof)))
        .collect::<Option<_>>()?;
    let sum = |name: &str| Some(sums.iter().find(|(other, _)| *other == name)?.1);
    Some(Counted {
        operations,
        instructions: sum("Ir")?,
        misses: ["ILmr", "DLmr", "DLmw"].into_iter().filter_map(sum).sum(),
    })
}

/// The own cost of all functions with `name` in their names, by event. The cost lines of a function, `line cost ...`, follow
/// `fn=(number) name`, or from the second time on only its number. The line after `calls=` contains the cost of the called
/// function.
fn function_costs(text: &str, name: &str, events: usize) -> Vec<u64> {
    let (mut costs, mut numbers) = (vec![0; events], BTreeSet::new());
    let (mut is_inside, mut is_call) = (false, false);
    for line in text.lines() {
        if let Some((_, function)) = line.split_once("fn=") {
            let number = function.split(' ').next().unwrap_or_default();
            if function.contains(name) {
                numbers.insert(number);
            }
            // `cfn=` names the called function.
            if line.starts_with("fn=") {
                is_inside = numbers.contains(number);
            }
        } else if line.starts_with("calls=") {
            is_call = true;
        } else if line.starts_with(|first: char| "+-*0123456789".contains(first))
            && !std::mem::take(&mut is_call)
            && is_inside
        {
            let fields = line
                .split(' ')
                .skip(1)
                .map(|cost| cost.parse::<u64>().unwrap_or(0));
            costs
                .iter_mut()
                .zip(fields)
                .for_each(|(sum, cost)| *sum += cost);
        }
    }
    costs
}

impl Sub for Counted {
    type Output = Self;

    fn sub(self, shorter: Self) -> Self {
        Self {
            operations: self.operations - shorter.operations,
            instructions: self.instructions - shorter.instructions,
            // A layer that fits into the cache has about as many misses in both runs.
            misses: self.misses.saturating_sub(shorter.misses),
        }
    }
}

fn print(rows: &[Row], commit: &str) {
    say(format_args!("commit {commit}"));
    let sizes = LEVEL_2_KIB.map(|kib| format!("{:>9}", format!("{kib} KiB")));
    say(format_args!(
        "{:<24} {:>12} {}",
        "layer",
        "instructions",
        sizes[..rows[0].misses_per_op.len()].join(" ")
    ));
    for row in rows {
        let misses = row.misses_per_op.iter();
        let misses: Vec<_> = misses.map(|misses| format!("{misses:>9.3}")).collect();
        let instructions = row.instructions_per_op;
        say(format_args!(
            "{:<24} {instructions:>12.1} {}",
            row.layer,
            misses.join(" ")
        ));
    }
    let json = serde_json::to_string(rows).expect("rows are plain figures");
    say(format_args!("{json}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_read_by_their_names() {
        let text = "version: 1\nevents: Ir Dr Dw I1mr D1mr D1mw ILmr DLmr DLmw\n\
                    fn=(1) main\n16 5\n\ntotals: 100 30 20 9 8 7 1 2 3\n";
        let counted = parse(text, 10).expect("the file is whole");
        assert_eq!((counted.instructions, counted.misses), (100, 6));
        let proof = "fn=(2) SkewSample::draw\n1 5 4\ncfn=(1)\ncalls=1 2\n3 50 9\nfn=(1)\n+2 7\nfn=(2)\n+1 8\n\ntotals:";
        let counted = parse(&text.replace("totals:", proof), 10).expect("the file is whole");
        assert_eq!((counted.instructions, counted.misses), (87, 6));
        assert!(parse("events: Dr\ntotals: 5\n", 10).is_none());
        assert!(parse("", 10).is_none());
    }

    #[test]
    fn fewer_misses_in_the_longer_run_count_as_none() {
        let counted = |operations, misses| Counted {
            operations,
            instructions: 100 * operations,
            misses,
        };
        assert_eq!((counted(5, 10) - counted(1, 11)).misses, 0);
    }
}
