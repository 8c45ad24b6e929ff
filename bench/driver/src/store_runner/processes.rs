//! A store's processes. This process adopts their orphans, so they all stay its descendants, even those of a daemon.

use std::env;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use batchkv_telemetry::Descendants;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;

/// The time limit for the effect of a signal. Two of them and a last check end before the launcher stops waiting.
const SIGNAL_TIME: Duration = Duration::from_secs(7);
const POLL_PAUSE: Duration = Duration::from_millis(5);
/// A shell's exit codes for a program that it may not execute, and for one that it does not find.
const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;
const NOEXEC_CURE: &str = "the store's files are in a directory that is mounted with `noexec`: \
    name another one in the environment variable BATCHKV_TMPDIR";

pub(super) struct StoreProcesses {
    first: Pid,
    noun: &'static str,
    child_ends: unix::Signal,
}

/// What the user can do about a program that did not start.
fn start_cure(cause: io::ErrorKind) -> String {
    match cause {
        io::ErrorKind::NotFound => format!(
            "install the program and its interpreter on this node, give its whole path, or copy it by writing ./NAME. \
             The PATH here is {}",
            env::var_os("PATH").unwrap_or_default().display()
        ),
        io::ErrorKind::PermissionDenied if is_noexec() => NOEXEC_CURE.into(),
        io::ErrorKind::PermissionDenied => "make the program executable with chmod +x".into(),
        _ => "build it for this node's system".into(),
    }
}

/// The exit code, with a cure if a start script could not run the server.
fn exit_text(code: i32) -> String {
    let cause = match code {
        NOT_EXECUTABLE => io::ErrorKind::PermissionDenied,
        NOT_FOUND => io::ErrorKind::NotFound,
        _ => return format!("with exit code {code}"),
    };
    format!(
        "with exit code {code}, which usually means that a script could not start a program; {}",
        start_cure(cause)
    )
}

/// Whether the working directory, which has the copy of the store's files, forbids programs.
fn is_noexec() -> bool {
    statvfs(".").is_ok_and(|mount| mount.flags().contains(FsFlags::ST_NOEXEC))
}

impl StoreProcesses {
    /// `command` is not empty. `noun` names the program in the message about its end.
    pub(super) fn start(command: &[OsString], noun: &'static str) -> anyhow::Result<Self> {
        nix::sys::prctl::set_child_subreaper(true).context("cannot adopt the store's processes")?;
        let child_ends = unix::signal(SignalKind::child())?;
        let program = &command[0];
        // In a group of its own, a script's `kill 0` spares this process.
        let started = Command::new(program)
            .args(&command[1..])
            .stdin(Stdio::null())
            .process_group(0)
            .spawn();
        let child = started.map_err(|error| {
            let cure = start_cure(error.kind());
            anyhow!("{} cannot be started: {error}; {cure}", program.display())
        })?;
        Ok(Self {
            first: Pid::from_raw(child.id() as i32),
            noun,
            child_ends,
        })
    }

    /// Completes when the first process has failed, or no process is left. Cancelling this wait loses nothing.
    pub(super) async fn failure(&mut self) -> anyhow::Error {
        let mut last_end = String::new();
        loop {
            let status = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(status) => status,
                Err(Errno::ECHILD) => break,
                Err(error) => return anyhow!("cannot wait for the store: {error}"),
            };
            match status {
                WaitStatus::Exited(_, code) => last_end = exit_text(code),
                WaitStatus::Signaled(_, signal, _) => last_end = format!("by {signal}"),
                _ => {
                    self.child_ends.recv().await;
                }
            }
            if status.pid() == Some(self.first) && status != WaitStatus::Exited(self.first, 0) {
                break;
            }
        }
        anyhow!("the {} ended {last_end}", self.noun)
    }

    pub(super) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        for id in Descendants::now()?.ids {
            match kill(Pid::from_raw(id), signal) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => {
                    outcome = Err(anyhow!(
                        "cannot send {signal} to the store's process {id}: {error}; stop it yourself"
                    ))
                }
            }
        }
        outcome
    }

    /// Returns whether all processes were seen in the stopped state.
    pub(super) async fn suspend(&self) -> anyhow::Result<bool> {
        self.repeat_until(Signal::SIGSTOP, |store| store.running == 0)
            .await
    }

    pub(super) async fn kill(&self) -> anyhow::Result<()> {
        let have_ended = self
            .repeat_until(Signal::SIGKILL, |store| store.ids.is_empty())
            .await?;
        ensure!(
            have_ended,
            "the store's processes did not end within {SIGNAL_TIME:?} after SIGKILL"
        );
        Ok(())
    }

    /// Sends SIGTERM, and SIGKILL to the processes that outlast it.
    pub(super) async fn stop(&self) -> anyhow::Result<()> {
        // `kill` reports a process that takes no signals.
        if self.signal(Signal::SIGTERM).is_ok() {
            self.repeat_until(Signal::SIGCONT, |store| store.ids.is_empty())
                .await?;
        }
        self.kill().await
    }

    /// A process may fork while the signal is on its way. Returns `false` at the time limit.
    async fn repeat_until(
        &self,
        signal: Signal,
        is_done: fn(&Descendants) -> bool,
    ) -> anyhow::Result<bool> {
        let began = Instant::now();
        while !is_done(&Descendants::now()?) {
            if began.elapsed() > SIGNAL_TIME {
                return Ok(false);
            }
            self.signal(signal)?;
            sleep(POLL_PAUSE).await;
        }
        Ok(true)
    }
}
