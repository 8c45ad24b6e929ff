//! Starts and ends the server and the client for a measurement.

use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

/// The client's exit code when its verdict is INVALID, or when it failed; in the latter case there is no summary.
const INVALID: i32 = 1;

/// The programs that `cargo build --release --workspace` has built, and a directory for their results.
pub(crate) struct Programs {
    directory: PathBuf,
    output: tempfile::TempDir,
}

/// The client's figures for a run.
pub(crate) struct Ran {
    /// The operations that were answered during the whole run: load, warm-up and measured window.
    pub(crate) operations: u64,
    /// The throughput in the measured window.
    pub(crate) ops_per_sec: f64,
    /// The commit that the program was built from.
    pub(crate) commit: String,
}

impl Programs {
    pub(crate) fn find() -> io::Result<Self> {
        let own = std::env::current_exe()?;
        let directory = own.parent().unwrap_or(Path::new(".")).to_owned();
        for name in ["batchkv-server", "batchkv-client"] {
            if !directory.join(name).is_file() {
                let text =
                    format!("{name} is not built; run cargo build --release --workspace first");
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
        }
        let output = tempfile::TempDir::with_prefix("batchkv-bench-")?;
        Ok(Self { directory, output })
    }

    pub(crate) fn server(&self) -> PathBuf {
        self.directory.join("batchkv-server")
    }

    pub(crate) fn client(&self) -> PathBuf {
        self.directory.join("batchkv-client")
    }

    /// The path for a file that is removed when the measurement ends.
    pub(crate) fn scratch(&self, name: &str) -> PathBuf {
        self.output.path().join(name)
    }

    /// Runs `command`, which is the client or starts it, against the server at `address`.
    pub(crate) fn run(&self, command: Command, address: &str, flags: &[&str]) -> io::Result<Ran> {
        self.run_to_end(command, address, flags, |code| code == 0)
    }

    /// As [`run`](Self::run), for a client that may be too slow to answer anything in a second. Its verdict is then INVALID, but
    /// its count of operations is still correct.
    pub(crate) fn run_slowly(
        &self,
        command: Command,
        address: &str,
        flags: &[&str],
    ) -> io::Result<Ran> {
        self.run_to_end(command, address, flags, |code| code <= INVALID)
    }

    fn run_to_end(
        &self,
        mut command: Command,
        address: &str,
        flags: &[&str],
        is_fine: impl FnOnce(i32) -> bool,
    ) -> io::Result<Ran> {
        let status = command
            .args(["--hosts", address, "--output"])
            .arg(self.output.path())
            .args(flags)
            .stdout(Stdio::null())
            .status()?;
        if !status.code().is_some_and(is_fine) {
            return Err(io::Error::other(format!("batchkv-client failed: {status}")));
        }
        let summary: Value = serde_json::from_slice(&std::fs::read(self.scratch("summary.json"))?)?;
        let servers = summary["per_server"].as_array().into_iter().flatten();
        let kinds = |server: &Value| {
            ["gets", "puts", "deletes"].map(|kind| server["answered"][kind].as_u64())
        };
        Ok(Ran {
            operations: servers.flat_map(kinds).flatten().sum(),
            ops_per_sec: summary["ops_per_sec"].as_f64().unwrap_or(0.0),
            commit: summary["commit"].as_str().unwrap_or("unknown").to_owned(),
        })
    }
}

/// A server program; ended when dropped.
pub(crate) struct Server {
    child: Child,
    pub(crate) address: String,
}

impl Server {
    /// Starts `command`, which is the server or starts it, and waits until it is ready.
    pub(crate) fn start(mut command: Command) -> io::Result<Self> {
        let mut child = command
            .args(["--listen", "127.0.0.1:0"])
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().expect("it was piped"));
        let mut line = String::new();
        lines.read_line(&mut line)?;
        // The rest of the output is read and discarded; otherwise the server would block on a full pipe.
        std::thread::spawn(move || io::copy(&mut lines, &mut io::sink()));
        let address = line.trim().trim_start_matches("ready ").to_owned();
        Ok(Self { child, address })
    }

    /// Asks the server to stop, and waits until it has ended.
    pub(crate) fn stop(&mut self) -> io::Result<()> {
        if self.child.try_wait()?.is_none() {
            kill(Pid::from_raw(self.child.id() as i32), Signal::SIGTERM)?;
        }
        self.child.wait().map(drop)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The server has already ended, unless the measurement failed.
        let _ = self.stop();
    }
}
