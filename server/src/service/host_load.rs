//! The load of the member's machine, or of its container if that has limits of its own. In that case the load of other
//! processes on the machine is no reason to add servers.

use std::time::Instant;

use batchkv_protocol::operator::MachineUse;
use batchkv_telemetry::{Container, ProgramUse, Sampler, Series, memory_bytes};

/// Measures the use of resources between two readings.
#[derive(Debug)]
pub(super) struct HostLoad {
    sampler: Sampler,
    container: Container,
    before: Option<Reading>,
}

#[derive(Debug, Clone)]
struct Reading {
    at: Instant,
    /// The machine's counters.
    row: Vec<f64>,
    /// CPU seconds of the container, if its CPU time is limited.
    container_cpu_secs: Option<f64>,
}

impl HostLoad {
    pub(super) fn of(container: Container) -> Self {
        Self {
            sampler: Sampler::default(),
            container,
            before: None,
        }
    }

    /// The use since the last reading. Zero at the first reading, or if the kernel's counters cannot be read.
    pub(super) fn read(&mut self) -> MachineUse {
        self.try_read().unwrap_or_default()
    }

    fn try_read(&mut self) -> Option<MachineUse> {
        let now = Reading {
            at: Instant::now(),
            row: self.sampler.sample(ProgramUse::own().ok()?).ok()?,
            container_cpu_secs: self.container.cpu_secs(),
        };
        let before = self.before.replace(now.clone())?;
        let container_cpu = self.container_cpu(&before, &now);
        let (from, to) = (*before.row.first()?, *now.row.first()?);
        let mut series = Series::new(Sampler::columns().ok()?);
        series.push(before.row);
        series.push(now.row);
        let usage = series.usage(from, to)?;
        let cpu = container_cpu.unwrap_or(usage.busy_cores() / usage.cores.max(1) as f64);
        let memory = self.container_memory();
        let memory = memory.unwrap_or(usage.memory_used_bytes / memory_bytes() as f64);
        Some(MachineUse {
            cpu_percent: percent(cpu),
            memory_percent: percent(memory),
            link_percent: percent(usage.link_use),
        })
    }

    /// The share of its CPU limit that the container used, if it has a limit.
    fn container_cpu(&self, before: &Reading, now: &Reading) -> Option<f64> {
        let used_secs = now.container_cpu_secs? - before.container_cpu_secs?;
        let secs = (now.at - before.at).as_secs_f64();
        Some(used_secs / secs / self.container.cores()?)
    }

    fn container_memory(&self) -> Option<f64> {
        let limit_bytes = self.container.memory_limit_bytes()?;
        Some(self.container.memory_used_bytes()? as f64 / limit_bytes as f64)
    }
}

fn percent(share: f64) -> u8 {
    (share * 100.0).clamp(0.0, 100.0).round() as u8
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::time::Duration;

    #[test]
    fn the_second_reading_tells_of_the_machine() {
        let mut host_load = HostLoad::of(Container::default());
        assert_eq!(host_load.read(), MachineUse::default());
        // At least as long as one step of the kernel's clock for CPU time.
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(100) {
            std::hint::spin_loop();
        }
        let MachineUse {
            cpu_percent,
            memory_percent,
            ..
        } = host_load.read();
        assert!(cpu_percent > 0 && memory_percent > 0);
    }

    #[test]
    fn a_container_is_as_busy_as_it_is_itself() {
        let root = std::env::temp_dir().join(format!("batchkv-meter-{}", std::process::id()));
        let group = root.join("sys/fs/cgroup");
        fs::create_dir_all(&group).unwrap();
        fs::create_dir_all(root.join("proc/self")).unwrap();
        let write = |name: &str, text: &str| fs::write(group.join(name), text).unwrap();
        fs::write(root.join("proc/self/cgroup"), "0::/\n").unwrap();
        write("memory.max", "1000\n");
        write("memory.current", "250\n");
        write("cpu.max", "200000 100000\n");
        write("cpu.stat", "usage_usec 5000000\n");
        let mut host_load = HostLoad::of(Container::under(&root));
        assert_eq!(host_load.read(), MachineUse::default());
        // The assertion must hold however busy the machine is meanwhile.
        let idle = host_load.read();
        assert_eq!((idle.cpu_percent, idle.memory_percent), (0, 25));
        write("cpu.stat", "usage_usec 9000000000\n");
        assert_eq!(host_load.read().cpu_percent, 100);
        fs::remove_dir_all(&root).unwrap();
    }
}
