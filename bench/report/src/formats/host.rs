//! The machine that a client runs on.

use std::fs;
use std::thread;

use batchkv_telemetry::{Container, memory_bytes};
use serde::{Deserialize, Serialize};

/// The properties of the machine that figures depend on; `unknown` where the machine does not report one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Host {
    pub(crate) cpu_model: String,
    /// The hardware threads that the process may use.
    pub(crate) cores: usize,
    pub(crate) kernel: String,
    /// The bytes of memory that the process may use: the machine's, or fewer in a container; 0 when the size is unknown.
    #[serde(default)]
    memory_bytes: u64,
    /// CPU time that a container allows, in cores, if it is limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    container_cores: Option<f64>,
}

impl Host {
    /// This machine.
    pub fn here() -> Self {
        let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease");
        let container = Container::here();
        let limit_bytes = container.memory_limit_bytes().unwrap_or(u64::MAX);
        Self {
            cpu_model: cpu_model(&cpus).unwrap_or_else(|| "unknown".into()),
            cores: thread::available_parallelism().map_or(1, usize::from),
            kernel: kernel.map_or_else(|_| "unknown".into(), |text| text.trim().into()),
            memory_bytes: memory_bytes().min(limit_bytes),
            container_cores: container.cores(),
        }
    }
}

fn cpu_model(cpus: &str) -> Option<String> {
    let field = |name| {
        let line = cpus.lines().find(|line| line.starts_with(name))?;
        line.split_once(':').map(|(_, value)| value.trim())
    };
    if let Some(model) = field("model name") {
        return Some(model.into());
    }
    // On aarch64 the kernel has only the codes of the maker and the core.
    let implementer = field("CPU implementer")?;
    let part = field("CPU part")?;
    Some(format!("ARM (implementer {implementer}, part {part})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_model_is_read_from_cpuinfo() {
        let cpus = "processor\t: 0\nmodel name\t: Xeon D-1548\nflags\t: x\n";
        assert_eq!(cpu_model(cpus).unwrap(), "Xeon D-1548");
        let arm =
            "processor\t: 0\nCPU implementer\t: 0x41\nCPU variant\t: 0x3\nCPU part\t: 0xd0c\n";
        assert_eq!(
            cpu_model(arm).unwrap(),
            "ARM (implementer 0x41, part 0xd0c)"
        );
        assert_eq!(cpu_model("processor : 0\n"), None);
    }
}
