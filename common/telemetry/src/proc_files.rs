//! Reads the few files of `/proc` that the counters are in: pure functions of a file's text.

use std::collections::HashMap;
use std::path::Path;

/// CPU time in ticks, of one core or of all, as `/proc/stat` adds it up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CpuTicks {
    /// Programs, those with a lowered priority too.
    pub user: u64,
    /// The kernel, with interrupts.
    pub system: u64,
    pub softirq: u64,
    /// Taken by other virtual machines of the host.
    pub steal: u64,
}

/// What `/proc/stat` counts since the machine's start.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KernelStat {
    pub all_cores: CpuTicks,
    pub cores: Vec<CpuTicks>,
    pub context_switches: u64,
}

/// A process or a thread, by `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ProcessStat<'a> {
    pub name: &'a str,
    pub state: &'a str,
    pub parent: i32,
    pub threads: u64,
    pub cpu_ticks: u64,
    /// The CPU time of the children whose end it has waited for.
    pub reaped_ticks: u64,
    /// The part of `cpu_ticks` in the kernel.
    pub system_ticks: u64,
    /// The part of `reaped_ticks` in the kernel.
    pub reaped_system_ticks: u64,
    pub resident_pages: u64,
}

/// The traffic of a network interface since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub received_bytes: u64,
    pub received_packets: u64,
    pub sent_bytes: u64,
    pub sent_packets: u64,
}

impl Traffic {
    /// A new interface of the same name starts again at 0, which counts as no traffic.
    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            received_bytes: self.received_bytes.saturating_sub(before.received_bytes),
            received_packets: self
                .received_packets
                .saturating_sub(before.received_packets),
            sent_bytes: self.sent_bytes.saturating_sub(before.sent_bytes),
            sent_packets: self.sent_packets.saturating_sub(before.sent_packets),
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.received_bytes += other.received_bytes;
        self.received_packets += other.received_packets;
        self.sent_bytes += other.sent_bytes;
        self.sent_packets += other.sent_packets;
    }
}

/// `None` if the text has no line for all cores.
pub(crate) fn kernel_stat(text: &str) -> Option<KernelStat> {
    let mut stat = KernelStat::default();
    let mut total = None;
    for line in text.lines() {
        let Some((name, rest)) = line.split_once(' ') else {
            continue;
        };
        match name {
            "cpu" => total = Some(cpu_ticks(rest)),
            "ctxt" => stat.context_switches = rest.trim().parse().ok()?,
            _ if name.starts_with("cpu") => stat.cores.push(cpu_ticks(rest)),
            _ => {}
        }
    }
    stat.all_cores = total?;
    Some(stat)
}

/// Columns that an old kernel does not have are 0.
fn cpu_ticks(columns: &str) -> CpuTicks {
    let mut columns = columns.split_whitespace().map_while(|n| n.parse().ok());
    let [user, nice, system, _idle, _iowait, irq, softirq, steal] =
        std::array::from_fn(|_| columns.next().unwrap_or(0));
    CpuTicks {
        user: user + nice,
        system: system + irq,
        softirq,
        steal,
    }
}

/// The name is in parentheses and may have spaces and parentheses itself.
pub(crate) fn process_stat(text: &str) -> Option<ProcessStat<'_>> {
    const USER_TICKS: usize = 11; // counted from the column behind the name
    const THREADS: usize = 17;
    const RESIDENT_PAGES: usize = 21;
    let (name, columns) = text.split_once('(')?.1.rsplit_once(')')?;
    let columns: Vec<&str> = columns.split_whitespace().collect();
    let column = |index: usize| columns.get(index)?.parse::<u64>().ok();
    Some(ProcessStat {
        name,
        cpu_ticks: column(USER_TICKS)? + column(USER_TICKS + 1)?,
        state: columns.first()?,
        parent: column(1)? as i32,
        threads: column(THREADS)?,
        reaped_ticks: column(USER_TICKS + 2)? + column(USER_TICKS + 3)?,
        system_ticks: column(USER_TICKS + 1)?,
        reaped_system_ticks: column(USER_TICKS + 3)?,
        resident_pages: column(RESIDENT_PAGES)?,
    })
}

/// A row of `/proc/meminfo`, in bytes.
pub(crate) fn memory(text: &str, name: &str) -> Option<u64> {
    let value = |line: &str| {
        line.strip_prefix(name)?
            .strip_prefix(':')?
            .trim()
            .strip_suffix(" kB")?
            .parse()
            .ok()
    };
    text.lines()
        .find_map(value)
        .map(|kibibytes: u64| kibibytes << 10)
}

/// The interfaces of `/proc/net/dev` by their names.
pub(crate) fn interfaces(text: &str) -> HashMap<String, Traffic> {
    let interface = |line: &str| {
        let (name, columns) = line.split_once(':')?;
        let columns: Vec<u64> = columns
            .split_whitespace()
            .map_while(|n| n.parse().ok())
            .collect();
        let traffic = Traffic {
            received_bytes: *columns.first()?,
            received_packets: *columns.get(1)?,
            sent_bytes: *columns.get(8)?,
            sent_packets: *columns.get(9)?,
        };
        Some((name.trim().to_owned(), traffic))
    };
    text.lines().filter_map(interface).collect()
}

/// A counter of `/proc/net/snmp` or `/proc/net/netstat`, where each protocol has a line of names followed by one of numbers.
pub(crate) fn protocol_counter(text: &str, protocol: &str, name: &str) -> Option<u64> {
    let columns = |line| str::strip_prefix(line, protocol)?.strip_prefix(':');
    let mut lines = text.lines().filter_map(columns);
    let (names, numbers) = (lines.next()?, lines.next()?);
    let mut pairs = names.split_whitespace().zip(numbers.split_whitespace());
    pairs.find(|pair| pair.0 == name)?.1.parse().ok()
}

/// The kind of the file system that holds `path`, by the text of `/proc/self/mountinfo`: the last of the deepest mounts above it.
pub(crate) fn file_system<'a>(mounts: &'a str, path: &Path) -> Option<&'a str> {
    let mount = |line: &'a str| {
        let (mount, source) = line.split_once(" - ")?;
        let point = Path::new(mount.split(' ').nth(4)?);
        let depth = path
            .starts_with(point)
            .then(|| point.components().count())?;
        Some((depth, source.split(' ').next()?))
    };
    let above = mounts.lines().filter_map(mount);
    above.max_by_key(|(depth, _)| *depth).map(|(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deepest_mount_above_a_path_tells_its_file_system() {
        let mounts = "21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n\
                      30 21 0:25 / /data rw - tmpfs tmpfs rw\n\
                      31 21 0:26 / /data rw - xfs /dev/sdb rw\n";
        let kind = |path| file_system(mounts, Path::new(path));
        assert_eq!(kind("/data/kv"), Some("xfs"));
        assert_eq!((kind("/database"), kind("here")), (Some("ext4"), None));
    }

    #[test]
    fn cores_and_context_switches() {
        let text = "cpu  11 2 33 4 5 6 7 8 0 0\ncpu0 1 2 3 4\nintr 9 9\nctxt 77\nbtime 1\n";
        let ticks = |user, system, softirq, steal| CpuTicks {
            user,
            system,
            softirq,
            steal,
        };
        let expected = KernelStat {
            all_cores: ticks(13, 39, 7, 8),
            cores: vec![ticks(3, 3, 0, 0)],
            context_switches: 77,
        };
        assert_eq!(kernel_stat(text), Some(expected));
        assert_eq!(kernel_stat("ctxt 77\n"), None);
    }

    #[test]
    fn a_process_whose_name_looks_like_columns() {
        let text = "42 (a) R (b 7) S 1 42 42 0 -1 4194304 99 0 0 0 20 30 0 0 20 0 1 0 1408266 3133440 384 18446744073709551615";
        let expected = ProcessStat {
            name: "a) R (b 7",
            state: "S",
            parent: 1,
            threads: 1,
            cpu_ticks: 50,
            reaped_ticks: 0,
            system_ticks: 30,
            reaped_system_ticks: 0,
            resident_pages: 384,
        };
        assert_eq!(process_stat(text), Some(expected));
        assert_eq!(process_stat("42 (a) S 1"), None);
    }

    #[test]
    fn memory_is_in_bytes() {
        let text = "MemTotal:       16 kB\nMemAvailable:    4 kB\n";
        assert_eq!(memory(text, "MemTotal"), Some(16 << 10));
        assert_eq!(memory(text, "Mem"), None);
    }

    #[test]
    fn interfaces_also_where_no_space_follows_the_name() {
        let text = "Inter-|   Receive  |  Transmit\n face |bytes    packets errs\n  eth0:1 2 0 0 0 0 0 0 3 4 0 0 0 0 0 0\n";
        let traffic = Traffic {
            received_bytes: 1,
            received_packets: 2,
            sent_bytes: 3,
            sent_packets: 4,
        };
        assert_eq!(
            interfaces(text),
            HashMap::from([("eth0".to_owned(), traffic)])
        );
    }

    #[test]
    fn a_protocols_counter_is_found_by_its_name() {
        let text = "TcpExt: A TCPDSACKRecv B\nTcpExt: 1 23 4\nIpExt: TCPDSACKRecv\nIpExt: 9\nTcp: A MaxConn\nTcp: 1 -1\n";
        assert_eq!(protocol_counter(text, "TcpExt", "TCPDSACKRecv"), Some(23));
        assert_eq!(protocol_counter(text, "TcpExt", "B"), Some(4));
        assert_eq!(protocol_counter(text, "TcpExt", "C"), None);
        assert_eq!(protocol_counter(text, "Tcp", "A"), Some(1));
        assert_eq!(protocol_counter(text, "Tcp", "MaxConn"), None);
        assert_eq!(protocol_counter("TcpExt: A\n", "TcpExt", "A"), None);
    }
}
