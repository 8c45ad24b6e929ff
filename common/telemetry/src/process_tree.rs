//! The processes that descend from this one, and the resources that they use.

use std::{fs, io};

use procfs_core::process::Stat;

use crate::proc_files::{process_stat, resident_bytes, secs};

/// The descendants of this process at one moment.
#[derive(Debug, Default)]
pub struct Descendants {
    /// Those that have not ended, each after its parent.
    pub ids: Vec<i32>,
    /// Those of `ids` that no signal has stopped.
    pub running: usize,
    /// Includes the descendants that have ended.
    pub cpu_secs: f64,
    /// The part of `cpu_secs` in the kernel.
    pub system_secs: f64,
    /// A page counts once for each process that maps it.
    pub resident_bytes: u64,
}

impl Descendants {
    /// # Errors
    /// When `/proc` cannot be listed.
    pub fn now() -> io::Result<Self> {
        let mut stats = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let entry = entry?;
            // Other entries are no processes, and a process may end at any time.
            if entry.file_name().to_string_lossy().parse::<i32>().is_ok()
                && let Ok(stat) = fs::read(entry.path().join("stat"))
            {
                stats.extend(process_stat(&stat));
            }
        }
        Ok(Self::of(std::process::id() as i32, stats))
    }

    fn of(root: i32, mut others: Vec<Stat>) -> Self {
        // A process inherits the times of each child whose end it has waited for.
        let reaped = |stat: &Stat| [stat.cutime, stat.cstime].map(i64::unsigned_abs);
        let own = others.iter().find(|stat| stat.pid == root);
        let [mut user_ticks, mut system_ticks] = own.map(reaped).unwrap_or_default();
        let mut found = Self::default();
        let mut parents = vec![root];
        while let Some(parent) = parents.pop() {
            for stat in others.extract_if(.., |stat| stat.ppid == parent) {
                parents.push(stat.pid);
                let [reaped_user_ticks, reaped_system_ticks] = reaped(&stat);
                user_ticks += stat.utime + reaped_user_ticks;
                system_ticks += stat.stime + reaped_system_ticks;
                found.resident_bytes += resident_bytes(&stat);
                found.running += usize::from(!matches!(stat.state, 'T' | 't' | 'Z'));
                // A process whose first thread has ended looks like a zombie.
                if stat.state != 'Z' || stat.num_threads > 1 {
                    found.ids.push(stat.pid);
                }
            }
        }
        found.cpu_secs = secs(user_ticks + system_ticks);
        found.system_secs = secs(system_ticks);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grandchildren_and_ended_children_count_but_neither_the_root_nor_strangers() {
        let stat = |(id, state, parent, ticks, reaped): (i32, &str, i32, u64, u64)| {
            let text = format!(
                "{id} (a) {state} {parent} 0 0 0 0 0 0 0 0 0 {ticks} {ticks} {reaped} {reaped} 0 0 1 0 0 0 1{}",
                " 0".repeat(13)
            );
            process_stat(text.as_bytes()).unwrap()
        };
        let stats = [
            (4, "T", 6, 1, 0),
            (5, "R", 1, 900, 2),
            (6, "S", 5, 4, 8),
            (7, "Z", 6, 16, 0),
            (8, "R", 1, 900, 900),
        ];
        let found = Descendants::of(5, stats.map(stat).into());
        assert_eq!(found.ids, [6, 4]);
        assert_eq!(found.running, 1);
        assert_eq!((found.cpu_secs, found.system_secs), (secs(62), secs(31)));
    }
}
