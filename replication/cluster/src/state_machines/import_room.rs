//! The memory and the disk that a server has for the snapshots that it receives.
//!
//! [`SnapshotAdmission`] decides when a snapshot begins. This module measures the resources for it, and ends a snapshot that runs out.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use batchkv_consensus::{CommittedEntry, DiskState};
#[cfg(feature = "simulation")]
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_store::Exportable;

use super::import_memory::ImportMemory;
use super::snapshot_admission::{
    Capacities, Capacity, DiskActivity, FailedSnapshot, PartitionFacts, Resource,
    SnapshotAdmission, SnapshotDecision,
};
use crate::mutex::Mutex;

/// A record takes at most this many times its length in an entry or a chunk. The shortest records come near that.
const MEMORY_PER_BYTE_MAX: u64 = 16;

/// The memory of a server's container. A limit may change while the server runs.
pub trait ContainerMemory: std::fmt::Debug + Send + Sync {
    /// The most memory that the server may use, if there is a limit.
    fn limit_bytes(&self) -> Option<u64>;

    /// The memory that the server uses, plus a margin for its other work.
    fn used_bytes(&self) -> u64;
}

/// Shared by all replicas of a server.
#[derive(Debug)]
pub(crate) struct ImportRoom {
    pub(crate) memory: Arc<ImportMemory>,
    pub(crate) container: OnceLock<Box<dyn ContainerMemory>>,
    /// `None` without a data directory.
    disk: Option<Arc<DiskState>>,
    admission: Mutex<SnapshotAdmission>,
    /// The bytes of all chunks, and of the entries that were applied during a catch-up.
    incoming_bytes: AtomicU64,
    /// The partition of each snapshot that has begun.
    #[cfg(feature = "simulation")]
    pub(crate) snapshot_partitions: Mutex<Vec<u32>>,
}

/// One snapshot's use of the room.
#[derive(Debug, Clone, Copy)]
pub(super) struct ImportProgress {
    partition: u32,
    facts: PartitionFacts,
    live_bytes_before: u64,
    incoming_bytes_before: u64,
    chunk_bytes: u64,
}

impl ImportRoom {
    pub(crate) fn new(memory: Arc<ImportMemory>, disk: Option<Arc<DiskState>>) -> Self {
        Self {
            memory,
            container: OnceLock::new(),
            disk,
            admission: Mutex::default(),
            incoming_bytes: AtomicU64::new(0),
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

    /// See [`SnapshotAdmission::shortage`]. `None` also while a checkpoint may still make room.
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

    pub(super) fn begin(&self, partition: u32, engine: &impl Exportable) -> ImportProgress {
        #[cfg(feature = "simulation")]
        self.snapshot_partitions.lock().push(partition);
        ImportProgress {
            partition,
            facts: self.admission.lock().facts(partition),
            live_bytes_before: engine.live_bytes(),
            incoming_bytes_before: self.incoming_bytes.load(Relaxed),
            chunk_bytes: 0,
        }
    }

    /// Counts an entry of any partition, so that its records do not count as part of a running snapshot.
    pub(super) fn count_entry<P>(&self, entry: &CommittedEntry<P>) {
        if self.memory.is_catching_up() {
            let bytes: usize = entry.proposals.iter().map(|it| it.bytes.len()).sum();
            self.incoming_bytes.fetch_add(bytes as u64, Relaxed);
        }
    }

    /// Counts a chunk of `bytes`. Fails the snapshot if the disk or the container cannot hold it.
    pub(super) fn check_chunk(
        &self,
        progress: &mut ImportProgress,
        bytes: u64,
        engine: &impl Exportable,
    ) -> Result<(), String> {
        progress.chunk_bytes += bytes;
        self.incoming_bytes.fetch_add(bytes, Relaxed);
        if let Some(disk) = &self.disk {
            disk.expect_checkpoint(self.memory.record_bytes(engine));
        }
        let capacities = self.capacities(engine);
        let makes_room = self.admission.lock().facts(progress.partition).makes_room;
        if capacities.disk.free_bytes() < bytes && !makes_room {
            self.fail(*progress, Resource::Disk, engine);
            return Err("the disk has no room for it beside the next checkpoint".to_owned());
        }
        if capacities.container.free_bytes() < bytes {
            self.fail(*progress, Resource::Container, engine);
            return Err("the container has no memory left for it".to_owned());
        }
        Ok(())
    }

    /// Records that a snapshot has run out of a resource.
    pub(super) fn fail(
        &self,
        progress: ImportProgress,
        resource: Resource,
        engine: &impl Exportable,
    ) {
        let failure = FailedSnapshot {
            resource,
            facts: progress.facts,
            received_bytes: self.received_bytes(progress, engine),
        };
        // A restart would otherwise read the chunks into memory again.
        self.request_checkpoint();
        #[cfg(feature = "simulation")]
        if budget_mutant::is(BudgetMutant::SnapshotRepeats) {
            return;
        }
        self.admission.lock().fail(progress.partition, failure);
    }

    /// A lower bound on the memory of a snapshot's records so far. A figure that is too high would make the snapshot wait for ever.
    fn received_bytes(&self, progress: ImportProgress, engine: &impl Exportable) -> u64 {
        let growth_bytes = engine
            .live_bytes()
            .saturating_sub(progress.live_bytes_before);
        let incoming_bytes = self.incoming_bytes.load(Relaxed) - progress.incoming_bytes_before;
        // The engine counts the memory of all partitions together.
        let others_bytes_max = MEMORY_PER_BYTE_MAX * (incoming_bytes - progress.chunk_bytes);
        let own_bytes = growth_bytes.saturating_sub(others_bytes_max);
        own_bytes.max(progress.chunk_bytes)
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
            // A quota may stop the log although the file system has room.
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
        let container = self.container.get().and_then(|container| {
            Some(Capacity {
                size_bytes: container.limit_bytes()?,
                taken_bytes: container.used_bytes(),
            })
        });
        let record_limit = self.memory.max_bytes().map(|size_bytes| Capacity {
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

#[cfg(test)]
mod tests {
    use batchkv_consensus::Proposal;
    use batchkv_store::{Dashmap, Engine as _};

    use super::*;

    const RECORDS: u32 = 1000;
    const KEY_BYTES: usize = size_of::<u32>();

    fn import_records(engine: &Dashmap, slot: u32) {
        for key in 0..RECORDS {
            let key = (slot * RECORDS + key).to_le_bytes();
            engine.import(slot, &key, &[7; KEY_BYTES]).unwrap();
        }
    }

    #[test]
    fn records_from_the_log_of_another_partition_do_not_count_as_part_of_a_snapshot() {
        let engine = Dashmap::new(2, None);
        let room = ImportRoom::new(Arc::default(), None);
        let _running = room.memory.begin(0, 0);
        let mut progress = room.begin(0, &engine);
        let bytes = RECORDS as usize * 2 * KEY_BYTES;
        room.check_chunk(&mut progress, bytes as u64, &engine)
            .unwrap();
        import_records(&engine, 0);
        let own_bytes = engine.live_bytes();
        assert_eq!(room.received_bytes(progress, &engine), own_bytes);

        let proposal = Proposal::<()> {
            bytes: vec![0; bytes].into(),
            context: None,
        };
        room.count_entry(&CommittedEntry {
            index: 1,
            term: 1,
            time_millis: 0,
            proposals: vec![proposal],
        });
        import_records(&engine, 1);
        let received_bytes = room.received_bytes(progress, &engine);
        assert!(
            (bytes as u64..=own_bytes).contains(&received_bytes),
            "{received_bytes} of {own_bytes}"
        );
    }
}
