//! The server's output: the ready line, rates, CSV rows per second (counters and resources), and totals at the end.
//!
//! The output has a thread of its own, so that a blocked terminal or pipe never blocks the service. If an output
//! fails, the server reports it once and stops writing there. The program's exit code shows the failure at the end.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use batchkv_protocol::Refusal;
use batchkv_server::Observer;
use batchkv_server::stats::{CloseReason, Snapshot};
use batchkv_telemetry::steady_clock::unix_time;
use batchkv_telemetry::{ProgramUse, Sampler, Series, csv_table};

const PERIOD: Duration = Duration::from_secs(1);
/// Warnings on connections have changing figures, so the log does not omit their repeats.
const CONNECTIONS_PERIOD: Duration = Duration::from_secs(10);
/// They name this many of the addresses with the most connections.
const ADDRESSES_NAMED: usize = 3;
/// Time limit for writing the totals after the server has stopped.
const TOTALS_TIME: Duration = Duration::from_secs(5);

const CSV_COLUMNS: [&str; 16] = [
    "unix_time",
    "uptime_secs",
    "gets",
    "hits",
    "puts",
    "deletes",
    "refused",
    "wrong_owner",
    "frames",
    "connections",
    "bytes_received",
    "bytes_sent",
    "records",
    "memory_bytes",
    "service_nanos",
    // Its id begins with that of the run, by which a program that merges a run's files knows its own.
    "newest_client",
];

/// The seconds for which rates are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rates {
    /// Every second: a run is being recorded.
    Always,
    /// The seconds in which operations were executed.
    WhileServing,
    /// No second: the log is only for events.
    Never,
}

impl Rates {
    fn are_due(self, executed: u64) -> bool {
        match self {
            Self::Always => true,
            Self::WhileServing => executed > 0,
            Self::Never => false,
        }
    }
}

/// An output that is written until a write fails.
struct OptionalOutput<T> {
    name: &'static str,
    /// `None` if the output is not wanted, or has failed.
    target: Option<T>,
    failed: bool,
}

impl<T> OptionalOutput<T> {
    fn new(name: &'static str, target: Option<T>) -> Self {
        Self {
            name,
            target,
            failed: false,
        }
    }

    fn write(&mut self, write: impl FnOnce(&mut T) -> anyhow::Result<()>) {
        let Some(target) = &mut self.target else {
            return;
        };
        if let Err(error) = write(target) {
            let name = self.name;
            tracing::warn!(
                "{name}: {error:#}; nothing more is written there, and the server keeps running"
            );
            self.target = None;
            self.failed = true;
        }
    }
}

/// The server's outputs, and the state from which they are written.
pub(crate) struct Report {
    terminal: OptionalOutput<Terminal>,
    csv: OptionalOutput<File>,
    resources: OptionalOutput<Resources>,
    rates: Rates,
    started: Instant,
    last: Snapshot,
    last_time: Instant,
    /// Whether the refusal of puts was reported.
    is_memory_short: bool,
    /// The counts of closed connections at the last warning, by reason.
    reported_closed: Vec<u64>,
    /// The time of that warning.
    connections_reported: Option<Instant>,
}

/// The thread that writes a [`Report`].
pub(crate) struct ReportThread {
    totals: Sender<Snapshot>,
    written: Receiver<bool>,
}

impl ReportThread {
    /// Waits until the totals are written. Returns whether all output since the start was written.
    pub(crate) fn finish(self, totals: &Snapshot) -> bool {
        // If the thread has ended, `recv_timeout` below reports it.
        let _ = self.totals.send(totals.clone());
        let written = self.written.recv_timeout(TOTALS_TIME);
        if written == Err(RecvTimeoutError::Timeout) {
            tracing::error!("the totals are not written: the output is blocked");
        }
        written.unwrap_or(false)
    }
}

impl Report {
    /// Creates the requested CSV files with their headers.
    pub(crate) fn new(
        stats_file: Option<&Path>,
        resources_file: Option<&Path>,
        listen: SocketAddr,
        rates: Rates,
    ) -> anyhow::Result<Self> {
        let stats = |path| create_csv("--stats-file", path, &CSV_COLUMNS);
        let csv = stats_file.map(stats).transpose()?;
        let resources = resources_file
            .map(|path| Resources::create(path, listen))
            .transpose()?;
        let now = Instant::now();
        Ok(Self {
            terminal: OptionalOutput::new("standard output", Some(Terminal)),
            csv: OptionalOutput::new("--stats-file", csv),
            resources: OptionalOutput::new("--resources-file", resources),
            rates,
            started: now,
            last: Snapshot::default(),
            last_time: now,
            is_memory_short: false,
            reported_closed: Snapshot::default().closed.to_vec(),
            connections_reported: None,
        })
    }

    /// Prints a line for each other address, then the ready line; then reports every second.
    ///
    /// # Errors
    /// If the system cannot start a thread.
    pub(crate) fn start(
        mut self,
        observer: Observer,
        bound: SocketAddr,
        others: Vec<String>,
    ) -> io::Result<ReportThread> {
        let (totals, stop) = mpsc::channel();
        let (done, written) = mpsc::channel();
        let report = move || {
            for other in others {
                self.print(format_args!("{other}\n"));
            }
            self.print(format_args!("ready {bound}\n"));
            self.every_second(&observer, &stop);
            let failed = [self.terminal.failed, self.csv.failed, self.resources.failed];
            // The receiver is gone if the wait for the totals has timed out.
            let _ = done.send(!failed.contains(&true));
        };
        let thread = thread::Builder::new().name("report".to_owned());
        thread.spawn(report)?;
        Ok(ReportThread { totals, written })
    }

    /// Reports every second until the totals arrive, and writes them.
    fn every_second(&mut self, observer: &Observer, stop: &Receiver<Snapshot>) {
        let mut next = Instant::now() + PERIOD;
        loop {
            match stop.recv_timeout(next.saturating_duration_since(Instant::now())) {
                Ok(totals) => return self.totals(&totals),
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {}
            }
            let now = observer.snapshot();
            self.report_memory(observer, &now);
            self.report_connections(observer, &now);
            self.second(&now);
            // Periods that were missed are skipped; the next report keeps to the original schedule.
            while next <= Instant::now() {
                next += PERIOD;
            }
        }
    }

    fn second(&mut self, now: &Snapshot) {
        let seconds = self.last_time.elapsed().as_secs_f64();
        let done = now.counters - self.last.counters;
        let rate = |operations: u64| operations as f64 / seconds;
        if self.rates.are_due(done.executed()) {
            self.print(format_args!(
                "get/s {:.2}\nput/s {:.2}\nops/s {:.2}\n\n",
                rate(done.gets),
                rate(done.puts),
                rate(done.executed())
            ));
        }
        self.last = now.clone();
        self.last_time = Instant::now();
        self.row(now);
    }

    /// Reports the connections that were closed or refused since the last report, at most once in [`CONNECTIONS_PERIOD`].
    fn report_connections(&mut self, observer: &Observer, now: &Snapshot) {
        if self
            .connections_reported
            .is_some_and(|at| at.elapsed() < CONNECTIONS_PERIOD)
        {
            return;
        }
        let new = |reason: CloseReason| {
            now.closed[reason as usize] - self.reported_closed[reason as usize]
        };
        let reasons = [
            CloseReason::Exhausted,
            CloseReason::Crowded,
            CloseReason::NoDescriptor,
        ];
        let [exhausted, crowded, no_descriptor] = reasons.map(new);
        if exhausted + crowded + no_descriptor == 0 {
            return;
        }
        self.reported_closed = now.closed.to_vec();
        self.connections_reported = Some(Instant::now());
        let addresses = observer.busiest_addresses(ADDRESSES_NAMED).into_iter();
        let addresses: Vec<_> = addresses
            .map(|(address, count)| format!("{address} has {count}"))
            .collect();
        let owners = format!("of the open connections, {}", addresses.join(", "));
        if exhausted > 0 {
            tracing::warn!(
                "connections closed for lack of buffers: {exhausted}; all connections share {} MiB, and clients have stalled in long \
                 values or need more: use fewer connections, or give the container more memory; {owners}",
                observer.buffer_bytes_max() >> 20
            );
        }
        if crowded > 0 {
            tracing::warn!(
                "new clients are refused, because too many connections are open: close some, or raise --max-connections; {owners}"
            );
        }
        if no_descriptor > 0 {
            tracing::warn!(
                "new connections are refused, because the process may open no more files: raise that limit (ulimit -n); {owners}"
            );
        }
    }

    /// Reports when the store becomes full, and when it takes puts again.
    fn report_memory(&mut self, observer: &Observer, now: &Snapshot) {
        let full_servers = now.full_servers.as_deref().unwrap_or_default();
        let has_refused = now.out_of_memory() > self.last.out_of_memory();
        let is_full = has_refused || now.is_memory_full || !full_servers.is_empty();
        match (
            std::mem::replace(&mut self.is_memory_short, is_full),
            is_full,
        ) {
            (false, true) => {
                let which = match full_servers {
                    [] => format!("the store is full with {} bytes", now.usage.memory_bytes),
                    ids => format!("the memory of the servers {ids:?} is full"),
                };
                let shortage = observer.shortage(Refusal::OutOfMemory);
                let shortage = shortage.unwrap_or("delete records, or add memory".to_owned());
                tracing::warn!("{which}: puts are refused, reads and deletes continue; {shortage}");
            }
            (true, false) => tracing::info!("the store has free memory for puts again"),
            _ => {}
        }
    }

    /// Prints the totals and writes the last row.
    fn totals(&mut self, totals: &Snapshot) {
        self.row(totals);
        let Snapshot {
            counters, usage, ..
        } = totals;
        self.print(format_args!(
            "total: {} gets ({} hits), {} puts, {} deletes, {} refused, {} for another owner; {} records in {} bytes\n\
             dropped: {} connections with answers unsent or a frame unfinished\n",
            counters.gets,
            counters.hits,
            counters.puts,
            counters.deletes,
            counters.refused,
            counters.wrong_owner,
            usage.records,
            usage.memory_bytes,
            totals.dropped,
        ));
        if let (Some(half), Some(most)) =
            (totals.service.reached(0.5), totals.service.reached(0.99))
        {
            self.print(format_args!(
                "service: half of the frames were answered within {half:?} after they were read, 99 % within {most:?}\n"
            ));
        }
    }

    fn print(&mut self, text: std::fmt::Arguments<'_>) {
        self.terminal.write(|terminal| terminal.print(text));
    }

    fn row(&mut self, now: &Snapshot) {
        self.resources.write(Resources::row);
        let times = [unix_time(), self.started.elapsed()];
        let times = times.map(|time| format!("{:.3}", time.as_secs_f64()));
        let counters = now.counters;
        let counts = [
            counters.gets,
            counters.hits,
            counters.puts,
            counters.deletes,
            counters.refused,
            counters.wrong_owner,
            now.frames,
            now.connections,
            now.bytes_received,
            now.bytes_sent,
            now.usage.records,
            now.usage.memory_bytes,
            now.service.nanos,
        ];
        let newest_client = format!("{:032x}", u128::from_le_bytes(now.newest_client));
        let row = times
            .into_iter()
            .chain(counts.map(|count| count.to_string()))
            .chain([newest_client]);
        let line = csv_table::line(row);
        self.csv.write(|csv| Ok(csv.write_all(line.as_bytes())?));
    }
}

struct Terminal;

impl Terminal {
    /// Prints and flushes the text. A reader that has closed the pipe is no failure of the server.
    fn print(&mut self, text: std::fmt::Arguments<'_>) -> anyhow::Result<()> {
        let mut stdout = io::stdout().lock();
        match stdout.write_fmt(text).and_then(|()| stdout.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => Ok(result?),
        }
    }
}

/// CSV rows of the resources that the machine and the program use.
struct Resources {
    csv: File,
    sampler: Sampler,
}

impl Resources {
    fn create(path: &Path, listen: SocketAddr) -> anyhow::Result<Self> {
        let columns = Sampler::columns().context("the kernel's counters cannot be read")?;
        let mut resources = Self {
            csv: create_csv("--resources-file", path, &columns)?,
            sampler: Sampler::with_shaped_links(),
        };
        if listen.ip().is_loopback() {
            resources.sampler.restrict_to_loopback();
        }
        resources.row()?;
        Ok(resources)
    }

    fn row(&mut self) -> anyhow::Result<()> {
        let row = ProgramUse::own().and_then(|own| self.sampler.sample(own));
        let row = row.context("the kernel's counters cannot be read")?;
        Ok(self.csv.write_all(Series::line(&row).as_bytes())?)
    }
}

/// Checks that `path` is absent or empty, or that a server wrote a table with this `header` there.
fn check_own_table(path: &Path, header: &[u8]) -> io::Result<()> {
    /// Other versions and machines differ only in later columns.
    const COMPARED_BYTES: usize = 40;
    if !path.is_file() {
        return Ok(());
    }
    let mut head = Vec::new();
    File::open(path)?
        .take(COMPARED_BYTES as u64)
        .read_to_end(&mut head)?;
    if head.is_empty() || head == header[..COMPARED_BYTES] {
        return Ok(());
    }
    let reason = "no server wrote the file that is there; move it away, or name another";
    Err(io::Error::new(io::ErrorKind::AlreadyExists, reason))
}

fn create_csv<C: std::fmt::Display>(
    flag: &str,
    path: &Path,
    columns: &[C],
) -> anyhow::Result<File> {
    let create = || {
        let header = csv_table::line(columns);
        check_own_table(path, header.as_bytes())?;
        let mut csv = File::create(path)?;
        csv.write_all(header.as_bytes())?;
        io::Result::Ok(csv)
    };
    create().with_context(|| format!("cannot write {flag} {}", path.display()))
}
