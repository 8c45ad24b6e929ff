//! The resources that a container allows a program: the limits of its control groups (cgroups), version 1 or 2.
//!
//! ```text
//! /proc/self/cgroup            version 2: 0::/pod/app      version 1: 4:memory:/pod/app, 5:cpu,cpuacct:/pod/app
//! /sys/fs/cgroup/pod/app       memory.max, memory.high, memory.current, memory.stat; cpu.max, cpu.stat
//! /sys/fs/cgroup/memory/pod/app                      memory.limit_in_bytes, memory.usage_in_bytes, memory.stat
//! /sys/fs/cgroup/cpu/pod/app                                cpu.cfs_quota_us, cpu.cfs_period_us, cpuacct.usage
//! ```
//! The groups above a group limit it as well, and the smallest limit applies. Inside a container the path is often the host's,
//! while the mounted directory is the container's own group. In that case the program reads the mounted directory.

use std::fs;
use std::path::{Path, PathBuf};

/// In version 1, values from here on mean that there is no limit.
const MEMORY_BYTES_UNLIMITED: u64 = 1 << 60;

/// The groups that this program belongs to, from its own to the highest one that it can see.
#[derive(Debug, Clone, Default)]
pub struct Container {
    memory: Groups,
    cpu: Groups,
}

/// The groups of one controller.
#[derive(Debug, Clone, Default)]
struct Groups {
    is_version_1: bool,
    dirs: Vec<PathBuf>,
}

impl Container {
    /// The container of this program; without limits if the program runs in none.
    #[must_use]
    pub fn here() -> Self {
        Self::under(Path::new("/"))
    }

    /// As above, for a system whose `/proc` and `/sys` are below `root`.
    #[must_use]
    pub fn under(root: &Path) -> Self {
        let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
        let mounts = root.join("sys/fs/cgroup");
        Self {
            memory: Groups::find(&groups, &mounts, "memory"),
            cpu: Groups::find(&groups, &mounts, "cpu"),
        }
    }

    /// The most memory that the program may use, in bytes, if there is a limit.
    /// The system kills or throttles the program if it uses more.
    #[must_use]
    pub fn memory_limit_bytes(&self) -> Option<u64> {
        self.memory_limit().map(|(bytes, _)| bytes)
    }

    /// The memory in use within that limit, in bytes, without file pages that the kernel can drop.
    #[must_use]
    pub fn memory_used_bytes(&self) -> Option<u64> {
        let (_, dir) = self.memory_limit()?;
        let (used, droppable) = match self.memory.is_version_1 {
            true => ("memory.usage_in_bytes", "total_inactive_file"),
            false => ("memory.current", "inactive_file"),
        };
        let droppable = field(&dir.join("memory.stat"), droppable).unwrap_or(0);
        Some(number(&dir.join(used))?.saturating_sub(droppable))
    }

    /// The limit, and the group that sets it.
    fn memory_limit(&self) -> Option<(u64, &PathBuf)> {
        // These are the files of both cgroup versions. Those that a group lacks are skipped.
        let files = ["memory.limit_in_bytes", "memory.max", "memory.high"];
        let limits = self.memory.dirs.iter().filter_map(|dir| {
            let bytes = files.iter().filter_map(|it| number(&dir.join(it))).min()?;
            (bytes < MEMORY_BYTES_UNLIMITED).then_some((bytes, dir))
        });
        limits.min_by_key(|(bytes, _)| *bytes)
    }

    /// The cores that the program may use on average, if there is a limit.
    #[must_use]
    pub fn cores(&self) -> Option<f64> {
        self.cpu_limit().map(|(cores, _)| cores)
    }

    /// The CPU seconds used within that limit so far.
    #[must_use]
    pub fn cpu_secs(&self) -> Option<f64> {
        let (_, dir) = self.cpu_limit()?;
        match self.cpu.is_version_1 {
            true => Some(number(&dir.join("cpuacct.usage"))? as f64 / 1e9),
            false => Some(field(&dir.join("cpu.stat"), "usage_usec")? as f64 / 1e6),
        }
    }

    fn cpu_limit(&self) -> Option<(f64, &PathBuf)> {
        let cores = |dir: &PathBuf| {
            let (quota, period) = match self.cpu.is_version_1 {
                true => (
                    number(&dir.join("cpu.cfs_quota_us"))?,
                    number(&dir.join("cpu.cfs_period_us"))?,
                ),
                false => {
                    let text = fs::read_to_string(dir.join("cpu.max")).ok()?;
                    let (quota, period) = text.trim().split_once(' ')?;
                    (quota.parse().ok()?, period.parse().ok()?)
                }
            };
            (quota > 0 && period > 0).then(|| quota as f64 / period as f64)
        };
        let limits = { self.cpu.dirs.iter() }.filter_map(|dir| Some((cores(dir)?, dir)));
        limits.min_by(|one, other| one.0.total_cmp(&other.0))
    }
}

impl Groups {
    /// Finds the groups of `controller` in the text of `/proc/self/cgroup`.
    fn find(groups: &str, mounts: &Path, controller: &str) -> Self {
        let mut lines = { groups.lines() }.filter_map(|line| {
            let (_, rest) = line.split_once(':')?;
            rest.split_once(':')
        });
        let of_controller = |controllers: &str| controllers.split(',').any(|it| it == controller);
        let version_1 = { lines.clone() }.find(|(controllers, _)| of_controller(controllers));
        let version_1 = version_1.filter(|_| mounts.join(controller).is_dir());
        let (mount, path) = match version_1 {
            Some((_, path)) => (mounts.join(controller), path),
            None => match lines.find(|(controllers, _)| controllers.is_empty()) {
                Some((_, path)) => (mounts.to_owned(), path),
                None => return Self::default(),
            },
        };
        let own = mount.join(path.trim_start_matches('/'));
        let above = own.ancestors().take_while(|dir| dir.starts_with(&mount));
        Self {
            is_version_1: version_1.is_some(),
            dirs: above
                .filter(|dir| dir.is_dir())
                .map(Path::to_owned)
                .collect(),
        }
    }
}

/// The number in a file; `None` for `max` and `-1`.
fn number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The number after a name, in a file with one name per line.
fn field(path: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let mut fields = text.lines().filter_map(|line| line.split_once(' '));
    fields.find(|field| field.0 == name)?.1.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A system with these files, removed when dropped.
    struct System(PathBuf);

    impl System {
        fn new(test: &str, files: &[(&str, &str)]) -> Self {
            let name = format!("batchkv-container-{test}-{}", std::process::id());
            let root = std::env::temp_dir().join(name);
            for (path, text) in files {
                let path = root.join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            Self(root)
        }
    }

    impl Drop for System {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn the_smallest_limit_of_nested_groups_holds() {
        let system = System::new(
            "nested",
            &[
                ("proc/self/cgroup", "0::/pod/app\n"),
                ("sys/fs/cgroup/pod/memory.max", "1000000\n"),
                ("sys/fs/cgroup/pod/memory.current", "700000\n"),
                (
                    "sys/fs/cgroup/pod/memory.stat",
                    "anon 5\ninactive_file 200000\n",
                ),
                ("sys/fs/cgroup/pod/cpu.max", "max 100000\n"),
                ("sys/fs/cgroup/pod/app/memory.max", "max\n"),
                ("sys/fs/cgroup/pod/app/cpu.max", "150000 100000\n"),
                (
                    "sys/fs/cgroup/pod/app/cpu.stat",
                    "usage_usec 2500000\nuser_usec 1\n",
                ),
            ],
        );
        let container = Container::under(&system.0);
        assert_eq!(container.memory_limit_bytes(), Some(1_000_000));
        assert_eq!(container.memory_used_bytes(), Some(500_000));
        assert_eq!(
            (container.cores(), container.cpu_secs()),
            (Some(1.5), Some(2.5))
        );
    }

    #[test]
    fn a_limit_that_throttles_counts_too() {
        let system = System::new(
            "high",
            &[
                ("proc/self/cgroup", "0::/app\n"),
                ("sys/fs/cgroup/app/memory.max", "1000000\n"),
                ("sys/fs/cgroup/app/memory.high", "800000\n"),
            ],
        );
        let container = Container::under(&system.0);
        assert_eq!(container.memory_limit_bytes(), Some(800_000));
    }

    #[test]
    fn version_1_is_found_where_the_path_is_the_hosts() {
        let memory = "sys/fs/cgroup/memory";
        let system = System::new(
            "version-1",
            &[
                (
                    "proc/self/cgroup",
                    "5:cpu,cpuacct:/docker/7f\n4:memory:/docker/7f\n0::/system.slice\n",
                ),
                (&format!("{memory}/memory.limit_in_bytes"), "268435456\n"),
                (&format!("{memory}/memory.usage_in_bytes"), "1048576\n"),
                (
                    &format!("{memory}/memory.stat"),
                    "cache 1\ntotal_inactive_file 48576\n",
                ),
                ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "50000\n"),
                ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n"),
                ("sys/fs/cgroup/cpu/cpuacct.usage", "3000000000\n"),
            ],
        );
        let container = Container::under(&system.0);
        assert_eq!(container.memory_limit_bytes(), Some(256 << 20));
        assert_eq!(container.memory_used_bytes(), Some(1_000_000));
        assert_eq!(
            (container.cores(), container.cpu_secs()),
            (Some(0.5), Some(3.0))
        );
    }

    #[test]
    fn without_a_limit_there_is_none() {
        let unlimited = [
            ("proc/self/cgroup", "4:memory:/\n1:cpu:/\n"),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n"),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n"),
        ];
        for (test, files) in [("unlimited", &unlimited[..]), ("absent", &[])] {
            let system = System::new(test, files);
            let container = Container::under(&system.0);
            assert_eq!(container.memory_limit_bytes(), None, "{test}");
            assert_eq!(container.memory_used_bytes(), None, "{test}");
            assert_eq!(
                (container.cores(), container.cpu_secs()),
                (None, None),
                "{test}"
            );
        }
    }
}
