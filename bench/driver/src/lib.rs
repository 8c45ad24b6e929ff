//! `batchkv-client`, the load driver: it reads the command line, does a measured run and writes the results.
//!
//! ```text
//! run/                the stages of a run, on the main thread; gives its counts to `batchkv_report`, which makes results of them
//!  |  client_barrier/  synchronises the clients of a run
//!  |  observation/     servers' clocks and threads, samples of this machine, Prometheus metrics, readers of members
//!  |  load/            worker threads: connections, tasks, requests, pacing, counts
//!  '> history/         what workers record for the check of linearizability and the audit
//! command/            command line, YCSB's properties and configuration; commands for single keys; verify-workload
//! placement/          --deal: an assignment of partitions that evens the load
//! store_runner/       runs another store's server for the launcher
//! clock, terminal     this process's clock; terminal output
//! ```
//!
//! No two files use each other. Inside `load/` the order is
//!
//! ```text
//! control (a worker's life cycle) -> task_set -> task (fills its buffers) -> connections -> request (one in flight)
//!     -> source (generates operations) -> buffer -> worker (state that these share) -> cluster_stats, worker_stats
//!     -> report (messages to the main thread), memory, server_registry, step
//! ```
//!
//! This crate is internal to batchkv, and its interface may change in any version.

mod client_barrier;
mod clock;
mod command;
mod history;
mod load;
mod observation;
mod placement;
mod run;
mod store_runner;
mod terminal;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use batchkv_cli::credentials::CredentialArgs;
use batchkv_cli::{failure, parse_with_config};
use batchkv_report::analysis::merge;
use batchkv_report::formats::directory::{has_results, prepare};
use batchkv_report::formats::results::Results;
use batchkv_report::terminal::report;
use batchkv_report::verdict::{self, Finding, Verdict};
use command::args::{Args, Command, GateArgs, KeyCommand, RunArgs};
use command::config::{Config, Overwrite};
use command::config_error::ConfigError;
use command::lookup::look_up;
use command::{verify, ycsb};
use run::Measured;
use run::contract::{ContractBreach, Unsupported};
use run::overwrite_guard::OverwriteRefused;
use terminal::{complain, say, show};
use tokio::runtime;

/// The run was INVALID, or it failed.
const FAILED: u8 = 1;
/// The command line is not valid.
const WRONG_USAGE: u8 = 2;
/// The run was QUALIFIED, and `--strict` or `--fail-on-doubt` rejects it.
const NOT_VALID: u8 = 3;
/// A user ended the run early, and its figures are correct. Shells give this code for SIGINT.
const INTERRUPTED: u8 = 130;

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let (args, notice) = match read_command_line() {
        Ok(read) => read,
        Err(code) => return code,
    };
    let loaded = if args.run.check || args.run.print_settings || args.run.deal.is_some() {
        args.credentials.check()
    } else {
        args.credentials.load()
    };
    if let Err(reason) = loaded {
        return refuse(reason);
    }
    let done = match args.command {
        None => measure(&args.run, &args.credentials, notice),
        Some(Command::Merge { dir, gate, details }) => merge_files(&dir, gate, details),
        Some(Command::RunStore(args)) => {
            runtime().map(|runtime| runtime.block_on(store_runner::run_store(&args)))
        }
        Some(Command::Rules) => {
            show(verdict::markdown().trim_end().as_bytes());
            Ok(ExitCode::SUCCESS)
        }
        Some(Command::VerifyWorkload { run, servers }) => verify_workload(&run, servers),
        Some(Command::Key(command)) => one(&command),
    };
    done.unwrap_or_else(|error| fail(&error))
}

fn fail(error: &anyhow::Error) -> ExitCode {
    let message = format!("{error:#}");
    if error.is::<ConfigError>() {
        return refuse(message);
    }
    complain(&message);
    let Some(refused) = error.downcast_ref::<OverwriteRefused>() else {
        let kind = if error.is::<ContractBreach>() {
            "contract"
        } else if error.is::<Unsupported>() {
            "unsupported"
        } else {
            "failed"
        };
        failure::report(kind, &message, &[]);
        return ExitCode::from(FAILED);
    };
    refused.report();
    if has_no_arguments() {
        show_short_help();
    }
    ExitCode::from(WRONG_USAGE)
}

fn refuse(reason: String) -> ExitCode {
    failure::report_usage(&reason);
    complain(reason);
    ExitCode::from(WRONG_USAGE)
}

/// A user who types only the program's name may just want to see its usage.
fn has_no_arguments() -> bool {
    std::env::args_os().len() <= 1
}

fn show_short_help() {
    if let Err(help) = parse_with_config::<Args>(["batchkv-client", "-h"]) {
        say(format_args!("\n{}", help.to_string().trim_end()));
    }
}

/// The arguments, with the flags that YCSB's properties stand for, and the notice about these.
fn read_command_line() -> Result<(Args, Option<String>), ExitCode> {
    let parse = |words: &[OsString]| {
        parse_with_config::<Args>(words).map_err(|said| batchkv_cli::terminal::end(&said))
    };
    let mut words = ycsb::command_line::rewrite(batchkv_cli::command_line()).map_err(refuse)?;
    let args = parse(&words)?;
    let run = match &args.command {
        Some(Command::VerifyWorkload { run, .. }) => run,
        _ => &args.run,
    };
    let has_store = args.command.is_none() && run.deal.is_none();
    let translation = ycsb::translate(run, &words, has_store).map_err(refuse)?;
    // A file may be a pipe, which can be read only once.
    if translation.flags.is_empty() {
        return Ok((args, translation.notice));
    }
    words.extend(translation.flags.into_iter().map(OsString::from));
    Ok((parse(&words)?, translation.notice))
}

fn measure(
    typed: &RunArgs,
    credentials: &CredentialArgs,
    notice: Option<String>,
) -> anyhow::Result<ExitCode> {
    let mut config = Config::new(typed)?;
    if typed.print_settings {
        say(format_args!("{:#}", run::build_results::settings(&config)?));
        return Ok(ExitCode::SUCCESS);
    }
    if typed.check {
        // These errors exit with 1: the launcher checks flags whose files are on other machines.
        credentials.load().map_err(anyhow::Error::msg)?;
        credentials.access().map_err(anyhow::Error::msg)?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(request) = typed.deal {
        let dedup_batch_size = config.dedup_answers.then_some(config.batch_size);
        say(placement::deal(&config.spec, dedup_batch_size, request).assignment());
        return Ok(ExitCode::SUCCESS);
    }
    config.access = credentials.access().map_err(anyhow::Error::msg)?;
    if has_no_arguments() {
        config.overwrite = Overwrite::Never;
    }
    let mut output = config.output.clone();
    let alone = config.position.clients == 1;
    if let Some(dir) = &output {
        prepare(dir, config.records_histories())
            .map_err(|error| ConfigError::output(dir, &error))?;
    }
    // If the limit is still too low, the operation that fails names it.
    batchkv_cli::open_file_limit::raise_limit();
    say(format_args!("workload {}", config.spec));
    if let Some(notice) = notice {
        say(notice);
    }
    let Measured {
        results,
        interrupted,
    } = runtime()?.block_on(run::run(config))?;
    let has_figures = results.summary.ops_per_sec > 0.0;
    if let Some(dir) = output.take_if(|dir| !has_figures && has_results(dir)) {
        say(format_args!(
            "this run has measured nothing, so {} keeps the earlier results",
            dir.display()
        ));
    }
    // The measurements are written before the rules run: a rule that panics must not lose them, nor a full disk.
    let measured = output.as_ref().map_or(Ok(()), |dir| results.write(dir));
    let results = merge::judge_client(alone, results);
    say(report::report(&results.summary, typed.details));
    if let Some(dir) = &output {
        let judged = results.write_summary(dir);
        measured.and(judged)?;
    }
    let code = exit_code(&results, typed.gate);
    Ok(match interrupted && code == 0 {
        true => ExitCode::from(INTERRUPTED),
        false => ExitCode::from(code),
    })
}

fn verify_workload(typed: &RunArgs, servers: u32) -> anyhow::Result<ExitCode> {
    let proof = verify::verify(&Config::new(typed)?, servers)?;
    say(&proof.text);
    Ok(ExitCode::from(if proof.passed { 0 } else { FAILED }))
}

fn merge_files(dir: &Path, gate: GateArgs, details: bool) -> anyhow::Result<ExitCode> {
    let results = merge::merge(dir)?;
    let written = results.write(dir);
    say(report::report(&results.summary, details));
    written?;
    Ok(ExitCode::from(exit_code(&results, gate)))
}

fn one(command: &KeyCommand) -> anyhow::Result<ExitCode> {
    runtime()?.block_on(look_up(command))
}

fn exit_code(results: &Results, gate: GateArgs) -> u8 {
    let has_doubt = results.summary.findings.iter().any(Finding::is_doubt);
    match results.summary.verdict {
        Verdict::Qualified if gate.strict || (gate.fail_on_doubt && has_doubt) => NOT_VALID,
        Verdict::Valid | Verdict::Qualified => 0,
        Verdict::Invalid => FAILED,
    }
}

fn runtime() -> anyhow::Result<runtime::Runtime> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("the runtime cannot be started")
}
