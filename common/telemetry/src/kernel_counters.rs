//! Reads the kernel's counters as one row of numbers.

use std::path::Path;
use std::time::Instant;
use std::{fs, io};

use procfs_core::{CpuTime, KernelStats};

use crate::link_counters::LinkCounters;
use crate::proc_files::{self, resident_bytes, secs};
use crate::resource_series::{COLUMNS, LINK_COLUMNS, PROCESS_SYSTEM_COLUMN, core_columns};
use crate::shaping::shaped_rates;
use crate::steady_clock::unix_time;
use crate::thread_times::ThreadTimes;

/// The reason that the counters cannot be read.
pub type SampleError = io::Error;

/// The resources that a program has used since its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProgramUse {
    /// The memory that it has now.
    pub resident_bytes: u64,
    /// Its CPU time.
    pub cpu_secs: f64,
    /// The part of `cpu_secs` in the kernel.
    pub system_secs: f64,
}

impl ProgramUse {
    /// The resources of this process.
    ///
    /// # Errors
    /// When the kernel's counters cannot be read.
    pub fn own() -> Result<Self, SampleError> {
        read("/proc/self/stat", |text| {
            let process = proc_files::process_stat(text.as_bytes())?;
            Some(Self {
                resident_bytes: resident_bytes(&process),
                cpu_secs: secs(process.utime + process.stime),
                system_secs: secs(process.stime),
            })
        })
    }
}

/// Samples the counters of this machine and of one program.
#[derive(Debug, Default)]
pub struct Sampler {
    links: LinkCounters,
    /// TCP segments that the kernel has retransmitted so far.
    retransmissions: u64,
}

/// The memory that this process uses, in bytes.
///
/// # Errors
/// When the kernel's counters cannot be read.
pub fn process_memory_bytes() -> Result<u64, SampleError> {
    Ok(ProgramUse::own()?.resident_bytes)
}

impl Sampler {
    /// A sampler that measures the use of a link against the rate to which a qdisc limits it now. It runs `tc` to learn that.
    #[must_use]
    pub fn with_shaped_links() -> Self {
        let mut sampler = Self::default();
        sampler.links.shaped_rates = shaped_rates();
        sampler
    }

    /// For a program whose peers are all on loopback: the use of other links does not count.
    pub fn restrict_to_loopback(&mut self) {
        self.links.is_loopback_only = true;
    }

    /// The names of a row's columns.
    ///
    /// # Errors
    /// When the kernel's counters cannot be read.
    pub fn columns() -> Result<Vec<String>, SampleError> {
        let cores = kernel_stat()?.cpu_time.len();
        let fixed = COLUMNS.iter().map(|column| (*column).to_owned());
        let last = LINK_COLUMNS.into_iter().chain([PROCESS_SYSTEM_COLUMN]);
        let last = last.map(str::to_owned);
        Ok(fixed.chain(core_columns(cores)).chain(last).collect())
    }

    /// A row, in the order of [`columns`](Self::columns). Counters run since the machine's or the
    /// program's start. A counter that this kernel does not have stays 0.
    ///
    /// # Errors
    /// When the kernel's counters cannot be read.
    pub fn sample(&mut self, program: ProgramUse) -> Result<Vec<f64>, SampleError> {
        let kernel = kernel_stat()?;
        let memory_used = read("/proc/meminfo", |text| {
            let available = proc_files::memory(text, "MemAvailable").unwrap_or(0);
            Some(proc_files::memory(text, "MemTotal")?.saturating_sub(available))
        })?;
        let interfaces = read("/proc/net/dev", |text| Some(proc_files::interfaces(text)))?;
        let tcp = fs::read_to_string("/proc/net/snmp").unwrap_or_default();
        let tcp = |name| proc_files::protocol_counter(&tcp, "Tcp", name).unwrap_or(0);
        let more = fs::read_to_string("/proc/net/netstat").unwrap_or_default();
        let needless = proc_files::protocol_counter(&more, "TcpExt", "TCPDSACKRecv").unwrap_or(0);
        // The receiver's report of a needless retransmission arrives after the retransmission itself.
        let needed = tcp("RetransSegs").saturating_sub(needless);
        self.retransmissions = self.retransmissions.max(needed);
        self.links.add(interfaces, Instant::now());
        let mut row = vec![unix_time().as_secs_f64()];
        row.extend(core_secs(&kernel.total));
        row.extend([
            memory_used as f64,
            program.resident_bytes as f64,
            program.cpu_secs,
            self.links.all.received_bytes as f64,
            self.links.all.sent_bytes as f64,
            self.links.all.received_packets as f64,
            self.links.all.sent_packets as f64,
            tcp("OutSegs") as f64,
            self.retransmissions as f64,
            kernel.ctxt as f64,
            self.links.busy_secs,
        ]);
        row.extend(kernel.cpu_time.iter().flat_map(core_secs));
        row.push(self.links.without_loopback.received_bytes as f64);
        row.push(self.links.without_loopback.sent_bytes as f64);
        row.push(program.system_secs);
        Ok(row)
    }
}

/// What `parse` finds in a file of the kernel; the error names the file.
fn read<T>(path: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, SampleError> {
    let text = fs::read_to_string(path)
        .map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))?;
    parse(&text).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{path}: counters are missing"),
        )
    })
}

fn kernel_stat() -> Result<KernelStats, SampleError> {
    read("/proc/stat", proc_files::kernel_stat)
}

/// CPU seconds of each thread of this process whose name begins with `prefix`, since its start.
#[must_use]
pub fn threads_cpu(prefix: &str) -> Vec<f64> {
    ThreadTimes::with_kernel_names().cpu_secs(prefix)
}

/// A number that all processes on the same kernel share, and hardly any others: it shows whether two programs run on one machine.
/// 0 if the kernel does not provide it.
#[must_use]
pub fn machine() -> u64 {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let digits: String = boot
        .chars()
        .filter(char::is_ascii_hexdigit)
        .take(16)
        .collect();
    u64::from_str_radix(&digits, 16).unwrap_or(0)
}

/// The total memory of this machine; 0 if the kernel does not provide it.
#[must_use]
pub fn memory_bytes() -> u64 {
    read("/proc/meminfo", |text| proc_files::memory(text, "MemTotal")).unwrap_or(0)
}

/// The kind of the file system that holds a path, or will hold it, like `ext4`; `None` if the kernel does not tell.
#[must_use]
pub fn file_system(path: &Path) -> Option<String> {
    let path = std::path::absolute(path).ok()?;
    let existing = { path.ancestors() }.find_map(|path| path.canonicalize().ok())?;
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    proc_files::file_system(&mounts, &existing)
}

/// User, system, softirq and steal time of one core, or of all.
/// The system time includes interrupts. Columns that an old kernel does not have are 0.
fn core_secs(ticks: &CpuTime) -> [f64; 4] {
    let [irq, softirq, steal] =
        [ticks.irq, ticks.softirq, ticks.steal].map(Option::unwrap_or_default);
    [ticks.user + ticks.nice, ticks.system + irq, softirq, steal].map(secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_its_columns_and_counters_grow() {
        let columns = Sampler::columns().unwrap();
        let mut sampler = Sampler::default();
        let [first, second] = [(); 2].map(|()| sampler.sample(ProgramUse::own().unwrap()).unwrap());
        assert_eq!((columns.len(), columns.len()), (first.len(), second.len()));
        for (name, (before, after)) in columns.iter().zip(first.iter().zip(&second)) {
            let gauge = name.contains("memory");
            // On some kernels, times may go back by one tick; no other counter does.
            assert!(gauge || *after >= before - 0.02, "{name}: {before} {after}");
        }
    }

    #[test]
    fn times_are_grouped_and_missing_columns_are_zero() {
        let text = "cpu  11 2 33 4 5 6 7 8 0 0\ncpu0 1 2 3 4\nctxt 77\nbtime 1\nprocesses 5\n";
        let stat = proc_files::kernel_stat(text).unwrap();
        assert_eq!(core_secs(&stat.total), [13, 39, 7, 8].map(secs));
        assert_eq!(core_secs(&stat.cpu_time[0]), [3, 3, 0, 0].map(secs));
    }

    #[test]
    fn threads_are_found_by_name() {
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let (started, ready) = std::sync::mpsc::channel();
        let thread = std::thread::Builder::new()
            .name("busy-7".into())
            .spawn(move || {
                started.send(()).unwrap();
                let _ = stopped.recv();
            });
        ready.recv().unwrap();
        assert_eq!(threads_cpu("busy-").len(), 1);
        assert_eq!(threads_cpu("lazy-").len(), 0);
        drop(stop);
        thread.unwrap().join().unwrap();
    }

    #[test]
    fn all_processes_of_a_machine_agree_on_it() {
        assert_eq!(machine(), machine());
        assert_ne!(machine(), 0);
        assert!(memory_bytes() > 1 << 20);
    }
}
