//! The memory of the container in which a member runs, for the snapshots that it receives.

use batchkv_cluster::state_machines::ContainerMemory;
use batchkv_telemetry::Container;
use batchkv_telemetry::kernel_counters::process_memory_bytes;

/// A snapshot leaves this much memory to connections, logs and the kernel.
const MARGIN_BYTES: u64 = 16 << 20;

#[derive(Debug)]
pub(super) struct OwnContainer(pub(super) Container);

impl ContainerMemory for OwnContainer {
    fn limit_bytes(&self) -> Option<u64> {
        self.0.memory_limit_bytes()
    }

    /// The resident size plus a margin. The control group's figure would include file pages, which the kernel can free.
    fn used_bytes(&self) -> u64 {
        let resident_bytes = process_memory_bytes().unwrap_or_else(|error| {
            tracing::warn!("snapshots may exceed the container's memory: {error}");
            0
        });
        resident_bytes + MARGIN_BYTES
    }
}
