//! `batchkv-client run-store`: runs another store's server or bridge for the launcher, and gives it what batchkv-server has built in.
//!
//! - Each line of the input names a signal for all of the store's processes. At its end they are stopped, and their files removed.
//!   The line [`CHECK`] is no signal: this process then fails if the store no longer answers.
//! - The output is the store's own, and lines that end with [`READY`] or [`SUSPENDED`], or begin with [`NOTICE`].
//! - The exit code is 0 if the store ran until it was stopped, [`KILLED`] after a `KILL`, and else 1. The store's own code is
//!   in the output: the launcher gives some codes a meaning. `--recheck-store` also has [`READS_FAIL`] and [`WRITES_FAIL`].

mod processes;
mod readiness;
mod resource_files;
mod store_recheck;

use std::cell::RefCell;
use std::fs;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::processes::StoreProcesses;
use self::resource_files::ResourceFiles;
use self::store_recheck::Step;
use crate::command::args::RunStoreArgs;
use crate::run::end_signals::EndSignals;
use crate::terminal::say;

// bench/launcher/machines/scripts.py has the same marks.
const READY: &str = "batchkv-answer ready";
const SUSPENDED: &str = "batchkv-answer suspended";
const NOTICE: &str = "batchkv notice: ";
const CHECK: &str = "CHECK";
const DISK_FULL: &str = "the disk is full";
/// The names of the launcher's directories begin with this prefix and a random hexadecimal token.
const SCRATCH_PREFIX: &str = "batchkv-store-";
const TOKEN_DIGITS: usize = 16;
/// As a shell reports SIGKILL.
const KILLED: u8 = 137;
/// The bridge runs, but the store does not serve it. bench/launcher/other_stores/bridge_recheck.py has the same codes.
const READS_FAIL: u8 = 3;
const WRITES_FAIL: u8 = 4;
/// With fewer free bytes, a write of the store may have failed.
const FREE_BYTES_MIN: u128 = 1 << 20;

/// Leaves none of the store's processes running.
pub(crate) async fn run_store(args: &RunStoreArgs) -> ExitCode {
    run(args).await.unwrap_or_else(|error| {
        say(format_args!("batchkv: {error:#}"));
        ExitCode::FAILURE
    })
}

async fn run(args: &RunStoreArgs) -> anyhow::Result<ExitCode> {
    ensure!(
        is_launchers_directory(&args.scratch),
        "--scratch is {}; allowed is /DIRECTORY/{SCRATCH_PREFIX}TOKEN, with {TOKEN_DIGITS} hexadecimal digits",
        args.scratch.display()
    );
    let mut signals = EndSignals::new().context("cannot wait for signals")?;
    let mut resources = ResourceFiles::create(&args.resources_file, &args.target)?;
    let mut input = input_lines()?;
    // The store inherits the limit.
    batchkv_cli::open_file_limit::raise_limit();
    let mut store = StoreProcesses::start(&args.command, args.noun())?;
    let watched = watch(args, &mut store, &mut resources, &mut signals, &mut input).await;
    // A full disk may explain the store's failures. Its free space is read first, because the stop may free some.
    if is_disk_full(&args.scratch) {
        notify(&format!(
            "{DISK_FULL} under {}: free some space there, or set BATCHKV_TMPDIR",
            args.scratch.display()
        ));
    }
    store.stop().await?;
    if input.is_closed()
        && let Err(error) = fs::remove_dir_all(&args.scratch)
    {
        notify(&format!(
            "cannot remove {}: {error}",
            args.scratch.display()
        ));
    }
    watched
}

/// A file system without a size, such as ramfs, reports no free blocks and is never full.
fn is_disk_full(directory: &Path) -> bool {
    statvfs(directory).is_ok_and(|disk| {
        let free_bytes = u128::from(disk.blocks_available()) * u128::from(disk.fragment_size());
        disk.blocks() > 0 && free_bytes < FREE_BYTES_MIN
    })
}

/// Whether the directory's name shows that the launcher made it. This process removes no other directory.
fn is_launchers_directory(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let Some(token) = name.strip_prefix(SCRATCH_PREFIX) else {
        return false;
    };
    token.bytes().take_while(u8::is_ascii_hexdigit).count() == TOKEN_DIGITS
}

/// Returns when the store is to be stopped, or has failed.
async fn watch(
    args: &RunStoreArgs,
    store: &mut StoreProcesses,
    resources: &mut ResourceFiles,
    signals: &mut EndSignals,
    input: &mut UnboundedReceiver<String>,
) -> anyhow::Result<ExitCode> {
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let last_breach = RefCell::default();
    let readiness = readiness::wait(args, &last_breach, notify);
    let recheck = recheck_store(args);
    tokio::pin!(readiness, recheck);
    let mut is_ready = false;
    loop {
        let signal = tokio::select! {
            // A store that has failed must not pass for one that was stopped.
            biased;
            failure = store.failure() => {
                if is_ready {
                    return Err(failure);
                }
                // The probe only fills `last_breach`. Its own result says less than the store's failure.
                let _ = timeout(readiness::LAST_PROBE_TIME, readiness).await;
                return Err(match last_breach.take().text {
                    Some(breach) => anyhow::anyhow!("{failure:#} after a first probe.\n{breach}"),
                    None => failure,
                });
            }
            ready = &mut readiness, if !is_ready => {
                ready?;
                is_ready = true;
                say(READY);
                continue;
            }
            code = &mut recheck, if is_ready && args.recheck_store => return code,
            _ = ticks.tick() => {
                resources.sample()?;
                continue;
            }
            () = signals.next() => Signal::SIGTERM,
            name = input.recv() => match name {
                Some(name) if name == CHECK => {
                    readiness::check_again(&args.target).await?;
                    continue;
                }
                Some(name) => format!("SIG{name}").parse().with_context(|| format!("{name:?} is no signal"))?,
                None => Signal::SIGTERM,
            },
        };
        resources.sample()?;
        match signal {
            Signal::SIGTERM => return Ok(ExitCode::SUCCESS),
            Signal::SIGKILL => return store.kill().await.map(|()| KILLED.into()),
            Signal::SIGSTOP => {
                if store.suspend().await? {
                    say(SUSPENDED);
                }
            }
            _ => store.signal(signal)?,
        }
    }
}

/// The exit code after `--recheck-store`.
async fn recheck_store(args: &RunStoreArgs) -> anyhow::Result<ExitCode> {
    let target = readiness::target(&args.target)?;
    let Some((step, fault)) = store_recheck::first_fault(&target).await? else {
        return Ok(ExitCode::SUCCESS);
    };
    notify(&fault);
    Ok(match step {
        Step::Read => READS_FAIL.into(),
        Step::Write => WRITES_FAIL.into(),
    })
}

fn notify(text: &str) {
    for line in text.lines() {
        say(format_args!("{NOTICE}{line}"));
    }
}

fn input_lines() -> io::Result<UnboundedReceiver<String>> {
    let (sender, lines) = unbounded_channel();
    // An error of the input counts as its end.
    let read = move || {
        io::stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    };
    thread::Builder::new().spawn(read)?;
    Ok(lines)
}
