//! The memory and the disk that a server has for the snapshots that it receives.
//!
//! [`SnapshotAdmission`] decides when a snapshot begins. This module measures the resources for it, and ends a snapshot that runs out.

use std::collections::BTreeMap;
use std::sync::Arc;

use batchkv_consensus::DiskState;
#[cfg(feature = "simulation")]
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_store::Exportable;

use super::import_memory::ImportMemory;
use super::snapshot_admission::{
    Capacities, Capacity, DiskActivity, FailedSnapshot, PartitionFacts, Resource,
    SnapshotAdmission, SnapshotDecision,
};
use crate::mutex::Mutex;

/// Ends the message of a failed snapshot. The size that it needs is known only after a checkpoint has removed its chunks.
const NEXT_STEP: &str =
    "the server will try again if enough capacity becomes free, or else log the size that it needs";

/// The memory of a server's container. A limit may change while the server runs.
pub trait ContainerMemory: std::fmt::Debug + Send + Sync {
    /// The most memory that the server may use, if there is a limit.
    fn limit_bytes(&self) -> Option<u64>;

    /// The memory that the server uses, plus a margin for its other work.
    fn used_bytes(&self) -> u64;
}

/// Shared by all replicas of a server.
#[derive(Debug)]
pub(crate) struct ImportResources {
    pub(crate) memory: Arc<ImportMemory>,
    container: Option<Box<dyn ContainerMemory>>,
    /// `None` without a data directory.
    disk: Option<Arc<DiskState>>,
    admission: Mutex<SnapshotAdmission>,
    /// The partition of each snapshot that has begun.
    #[cfg(feature = "simulation")]
    pub(crate) snapshot_partitions: Mutex<Vec<u32>>,
}

/// A snapshot that is being received.
#[derive(Debug, Clone, Copy)]
pub(super) struct ImportAttempt {
    partition: u32,
    /// The facts when it began.
    facts: PartitionFacts,
}

impl ImportResources {
    pub(crate) fn new(
        memory: Arc<ImportMemory>,
        container: Option<Box<dyn ContainerMemory>>,
        disk: Option<Arc<DiskState>>,
    ) -> Self {
        Self {
            memory,
            container,
            disk,
            admission: Mutex::default(),
            #[cfg(feature = "simulation")]
            snapshot_partitions: Mutex::default(),
        }
    }

    /// See [`SnapshotAdmission::update`].
    pub(crate) fn update(
        &self,
        partitions: BTreeMap<u32, PartitionFacts>,
        is_behind: impl Fn(u32) -> bool,
    ) {
        self.admission.lock().update(partitions, is_behind);
    }

    /// See [`SnapshotAdmission::shortage`]. `None` also while a checkpoint may still free disk space.
    pub(crate) fn shortage(&self, engine: &impl Exportable) -> Option<String> {
        let admission = self.admission.lock();
        if !admission.has_failures() || self.awaits_checkpoint() {
            return None;
        }
        admission.shortage(&self.capacities(engine))
    }

    /// Whether a partition's snapshot may begin now. It would replace `own_bytes` of records.
    pub(super) fn admits(&self, partition: u32, own_bytes: u64, engine: &impl Exportable) -> bool {
        self.admission
            .lock()
            .set_sampled_bytes(partition, own_bytes);
        let activity = DiskActivity {
            awaits_checkpoint: self.awaits_checkpoint(),
            running_snapshots: self.memory.running() as u64,
        };
        let capacities = self.capacities(engine);
        let decision = self
            .admission
            .lock()
            .decide(partition, &capacities, activity);
        if decision == SnapshotDecision::Checkpoint {
            self.request_checkpoint();
        }
        decision == SnapshotDecision::Begin
    }

    pub(super) fn begin(&self, partition: u32) -> ImportAttempt {
        #[cfg(feature = "simulation")]
        self.snapshot_partitions.lock().push(partition);
        ImportAttempt {
            partition,
            facts: self.admission.lock().facts(partition),
        }
    }

    /// Fails the snapshot if the disk or the container cannot hold a chunk of `bytes`.
    pub(super) fn check_chunk(
        &self,
        attempt: ImportAttempt,
        bytes: u64,
        engine: &impl Exportable,
    ) -> Result<(), String> {
        if let Some(disk) = &self.disk {
            disk.expect_checkpoint(self.memory.record_bytes(engine));
        }
        let capacities = self.capacities(engine);
        let frees_disk_space = self
            .admission
            .lock()
            .facts(attempt.partition)
            .frees_disk_space;
        if capacities.disk.free_bytes() < bytes && !frees_disk_space {
            self.fail(attempt, Resource::Disk);
            return Err(format!(
                "the disk has no space for it beside the next checkpoint; {NEXT_STEP}"
            ));
        }
        if capacities.container.free_bytes() < bytes {
            self.fail(attempt, Resource::Container);
            return Err(format!(
                "the container has no memory left for it; {NEXT_STEP}"
            ));
        }
        Ok(())
    }

    /// Records that a snapshot has run out of a resource.
    pub(super) fn fail(&self, attempt: ImportAttempt, resource: Resource) {
        // A restart would otherwise read the chunks into memory again.
        self.request_checkpoint();
        #[cfg(feature = "simulation")]
        if budget_mutant::is(BudgetMutant::SnapshotRepeats) {
            return;
        }
        let failure = FailedSnapshot {
            resource,
            facts: attempt.facts,
        };
        self.admission.lock().fail(attempt.partition, failure);
    }

    fn request_checkpoint(&self) {
        if let Some(disk) = &self.disk {
            disk.request_checkpoint();
        }
    }

    fn awaits_checkpoint(&self) -> bool {
        self.disk.as_ref().is_some_and(|it| it.awaits_checkpoint())
    }

    fn capacities(&self, engine: &impl Exportable) -> Capacities {
        let disk = self.disk.as_ref().map(|disk| {
            let space = disk.space();
            // A quota may stop the log although the file system has free space.
            let unusable_bytes = if disk.is_log_full() {
                space.free_bytes
            } else {
                0
            };
            Capacity {
                size_bytes: space.free_bytes,
                taken_bytes: space.snapshots_leave_bytes.max(unusable_bytes),
            }
        });
        let container = self.container.as_ref().and_then(|container| {
            Some(Capacity {
                size_bytes: container.limit_bytes()?,
                taken_bytes: container.used_bytes(),
            })
        });
        let record_limit = self.memory.max_bytes.map(|size_bytes| Capacity {
            size_bytes,
            taken_bytes: self.memory.record_bytes(engine),
        });
        Capacities {
            disk: disk.unwrap_or(Capacity::UNLIMITED),
            container: container.unwrap_or(Capacity::UNLIMITED),
            record_limit: record_limit.unwrap_or(Capacity::UNLIMITED),
        }
    }
}
