//! Reads the few files of `/proc` that the counters are in: pure functions of a file's text.
//!
//! procfs-core parses the files of processes, cores, mounts and sockets. The others are parsed here: the library refuses a
//! `meminfo` or an `snmp` that lacks any of its many rows, needs a space after an interface's name, and does not know `netstat`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;

use nix::unistd::{SysconfVar, sysconf};
use procfs_core::net::{TcpNetEntries, TcpState};
use procfs_core::process::{MountInfo, Stat};
use procfs_core::{ExplicitSystemInfo, FromBufReadSI, FromRead, KernelStats};

/// The traffic of a network interface since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) received_bytes: u64,
    pub(crate) received_packets: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) sent_packets: u64,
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

fn system() -> ExplicitSystemInfo {
    let setting = |name, usual| {
        sysconf(name)
            .ok()
            .flatten()
            .map_or(usual, i64::unsigned_abs)
    };
    ExplicitSystemInfo {
        // Only the start times of processes need it, and nothing here reads them.
        boot_time_secs: 0,
        // Linux tells every program 100, whatever the kernel's own ticks are.
        ticks_per_second: setting(SysconfVar::CLK_TCK, 100),
        page_size: setting(SysconfVar::PAGE_SIZE, 4096),
        is_little_endian: cfg!(target_endian = "little"),
    }
}

/// Converts the kernel's ticks of CPU time.
pub(crate) fn secs(ticks: u64) -> f64 {
    ticks as f64 / system().ticks_per_second as f64
}

pub(crate) fn resident_bytes(process: &Stat) -> u64 {
    process.rss * system().page_size
}

/// Parses `/proc/stat`.
pub(crate) fn kernel_stat(text: &str) -> Option<KernelStats> {
    KernelStats::from_buf_read(text.as_bytes(), &system()).ok()
}

/// Parses `/proc/PID/stat`, of a process or a thread. The name in it need not be UTF-8.
pub(crate) fn process_stat(bytes: &[u8]) -> Option<Stat> {
    Stat::from_read(bytes).ok()
}

/// The address and the inode of each listening socket in `/proc/net/tcp` or `/proc/net/tcp6`.
pub(crate) fn listeners(text: &str) -> Vec<(SocketAddr, u64)> {
    let sockets = TcpNetEntries::from_buf_read(text.as_bytes(), &system());
    let sockets = sockets.into_iter().flat_map(|table| table.0);
    let listening = sockets.filter(|socket| socket.state == TcpState::Listen);
    listening
        .map(|socket| (socket.local_address, socket.inode))
        .collect()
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
pub(crate) fn file_system(mounts: &str, path: &Path) -> Option<String> {
    let mounts = mounts
        .lines()
        .filter_map(|line| MountInfo::from_line(line).ok());
    let above = mounts.filter(|mount| path.starts_with(&mount.mount_point));
    let deepest = above.max_by_key(|mount| mount.mount_point.components().count());
    deepest.map(|mount| mount.fs_type)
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
        assert_eq!(kind("/data/kv").unwrap(), "xfs");
        assert_eq!(kind("/database").unwrap(), "ext4");
        assert_eq!(kind("here"), None);
    }

    #[test]
    fn cores_and_context_switches() {
        let text =
            "cpu  11 2 33 4 5 6 7 8 0 0\ncpu0 1 2 3 4\nintr 9 9\nctxt 77\nbtime 1\nprocesses 5\n";
        let stat = kernel_stat(text).unwrap();
        assert_eq!(
            (stat.total.user, stat.total.steal, stat.ctxt),
            (11, Some(8), 77)
        );
        assert_eq!((stat.cpu_time[0].system, stat.cpu_time[0].steal), (3, None));
        assert!(kernel_stat("ctxt 77\n").is_none());
    }

    #[test]
    fn a_process_whose_name_looks_like_columns() {
        let text = "42 (a) R (b 7) S 1 42 42 0 -1 4194304 99 0 0 0 20 30 0 0 20 0 1 0 1408266 3133440 384 18446744073709551615 \
                    0 0 0 0 0 0 0 0 0 0 0 0";
        let stat = process_stat(text.as_bytes()).unwrap();
        assert_eq!(
            (stat.comm.as_str(), stat.state, stat.ppid),
            ("a) R (b 7", 'S', 1)
        );
        assert_eq!((stat.utime, stat.stime, stat.rss), (20, 30, 384));
        assert!(process_stat(b"42 (a) S 1").is_none());
        assert!(process_stat(b"").is_none());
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
