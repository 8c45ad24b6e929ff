//! Decides whether a member begins to receive a snapshot. It remembers the snapshots that did not fit, and does not repeat them.
//!
//! 1. A snapshot that clearly fits begins at once. Its size is the leader's estimate.
//! 2. A snapshot that may not fit on the disk waits for a checkpoint, which frees the log. Then it is tried, whatever the estimate says.
//! 3. After a snapshot has run out of a resource, snapshots wait until their estimate fits into that resource.
//! 4. After two failures a snapshot waits for twice its estimate. Other load may have taken its resources, so it gets a few later tries.
//! 5. No snapshot is tried whose estimate exceeds the container, because the kernel would kill the server.

use std::collections::BTreeMap;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// An estimate may be wrong by one part in this many.
const ERROR_PART: u64 = 8;
/// After this many failures, each one doubles a snapshot's estimate.
const IDLE_FAILURES_MAX: u32 = 2;
/// The same if the member has had writes, or [`RETRY_TIME`] has passed since the last failure.
const BUSY_FAILURES_MAX: u32 = 4;
/// A snapshot that has failed during writes is always tried again after this time, because it may fit without them.
const RETRY_TIME: Duration = Duration::from_secs(300);

/// The things that a snapshot can run out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Disk,
    Container,
    /// `--max-memory`. It bounds only a partition's first copy, because a full replica that lags must be able to learn of deletes.
    RecordLimit,
}

/// One resource at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    /// The figure that an operator sees and can raise: the disk's free bytes, or the memory limit.
    pub(crate) size_bytes: u64,
    /// The part of it that snapshots cannot use. It may exceed the size.
    pub(crate) taken_bytes: u64,
}

impl Capacity {
    pub(crate) const UNLIMITED: Self = Self {
        size_bytes: u64::MAX,
        taken_bytes: 0,
    };

    pub(crate) fn free_bytes(self) -> u64 {
        self.size_bytes.saturating_sub(self.taken_bytes)
    }
}

/// All resources at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacities {
    pub(crate) disk: Capacity,
    pub(crate) container: Capacity,
    pub(crate) record_limit: Capacity,
}

/// A partition as the event loop has last seen it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PartitionFacts {
    /// The size of its records at the leader and here.
    pub(crate) leader_bytes: u64,
    pub(crate) own_bytes: u64,
    /// A counter that changes with each write to this partition, and with each write or snapshot that a local replica applies.
    pub(crate) entries: u64,
    /// The time of these facts.
    pub(crate) at: Duration,
    /// Whether the disk is full, and the snapshot would free space on it.
    pub(crate) frees_disk_space: bool,
}

/// A snapshot that has run out of a resource.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FailedSnapshot {
    pub(crate) resource: Resource,
    /// The facts when it began, but with the time of its failure.
    pub(crate) facts: PartitionFacts,
}

/// The snapshots of one partition since its replica fell behind.
#[derive(Debug, Clone, Copy)]
struct FailureHistory {
    failures: u32,
    /// The multiplier of the estimate with which the last snapshot was admitted.
    factor: u64,
}

/// The result of [`SnapshotAdmission::decide`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotDecision {
    Begin,
    Wait,
    /// Request a checkpoint, and wait.
    Checkpoint,
}

/// The work that is about to change the free space of a member's disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DiskActivity {
    pub(crate) awaits_checkpoint: bool,
    pub(crate) running_snapshots: u64,
}

#[derive(Debug, Default)]
pub(crate) struct SnapshotAdmission {
    /// The partitions that have a known leader.
    partitions: BTreeMap<u32, PartitionFacts>,
    /// The sizes of replicas that are behind, from samples of their records. They are more exact than those in `partitions`.
    sampled_bytes: BTreeMap<u32, u64>,
    failures: BTreeMap<u32, FailedSnapshot>,
    histories: BTreeMap<u32, FailureHistory>,
    /// Whether a checkpoint was requested after the last snapshot's bytes.
    has_requested_checkpoint: bool,
}

impl Capacities {
    pub(crate) fn of(&self, resource: Resource) -> Capacity {
        match resource {
            Resource::Disk => self.disk,
            Resource::Container => self.container,
            Resource::RecordLimit => self.record_limit,
        }
    }
}

impl PartitionFacts {
    /// The bytes of a resource that the partition's snapshot takes.
    fn needed_bytes(&self, resource: Resource) -> u64 {
        // An estimate of 0 would always fit, however often it is doubled.
        let bytes = self.leader_bytes.max(1);
        let growth_bytes = bytes.saturating_sub(self.own_bytes);
        match resource {
            Resource::Disk if self.frees_disk_space => 0,
            // New records need space in the log and in two checkpoints.
            Resource::Disk => bytes + 2 * growth_bytes,
            Resource::RecordLimit if self.own_bytes > 0 => 0,
            Resource::Container | Resource::RecordLimit => bytes,
        }
    }
}

impl FailedSnapshot {
    fn has_shrunk(&self, facts: PartitionFacts) -> bool {
        let earlier_bytes = self.facts.leader_bytes;
        facts.leader_bytes < earlier_bytes - earlier_bytes / ERROR_PART
    }
}

impl SnapshotAdmission {
    /// Replaces the facts. `is_behind` tells whether a partition's replica may still need a snapshot.
    pub(crate) fn update(
        &mut self,
        partitions: BTreeMap<u32, PartitionFacts>,
        is_behind: impl Fn(u32) -> bool,
    ) {
        self.partitions = partitions;
        self.failures.retain(|partition, _| is_behind(*partition));
        self.histories.retain(|partition, _| is_behind(*partition));
        self.sampled_bytes
            .retain(|partition, _| is_behind(*partition));
    }

    pub(crate) fn set_sampled_bytes(&mut self, partition: u32, bytes: u64) {
        self.sampled_bytes.insert(partition, bytes);
    }

    pub(crate) fn facts(&self, partition: u32) -> PartitionFacts {
        let facts = self.partitions.get(&partition).copied().unwrap_or_default();
        let sampled_bytes = self.sampled_bytes.get(&partition).copied();
        PartitionFacts {
            own_bytes: sampled_bytes.unwrap_or(facts.own_bytes),
            ..facts
        }
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Records a failure. The caller requests a checkpoint, which removes the received chunks from the log.
    pub(crate) fn fail(&mut self, partition: u32, mut failure: FailedSnapshot) {
        failure.facts.at = failure.facts.at.max(self.facts(partition).at);
        self.failures.insert(partition, failure);
        let first = FailureHistory {
            failures: 0,
            factor: 1,
        };
        self.histories.entry(partition).or_insert(first).failures += 1;
        self.has_requested_checkpoint = true;
    }

    pub(crate) fn decide(
        &mut self,
        partition: u32,
        capacities: &Capacities,
        disk: DiskActivity,
    ) -> SnapshotDecision {
        let facts = self.facts(partition);
        let fits = |resource, snapshots| {
            snapshots * facts.needed_bytes(resource) <= capacities.of(resource).free_bytes()
        };
        let has_run_out = |resource| self.failures.values().any(|it| it.resource == resource);
        let lacking = [Resource::Container, Resource::RecordLimit, Resource::Disk]
            .into_iter()
            .find(|it| (*it == Resource::Container || has_run_out(*it)) && !fits(*it, 1));
        if let Some(resource) = lacking {
            self.failures
                .entry(partition)
                .or_insert(FailedSnapshot { resource, facts });
        }
        let lacks_resource = self.lack(partition, capacities).is_some();
        let clearly_fits = fits(Resource::Disk, 1 + disk.running_snapshots);
        if !clearly_fits && !std::mem::replace(&mut self.has_requested_checkpoint, true) {
            return SnapshotDecision::Checkpoint;
        }
        let may_gain_space = disk.awaits_checkpoint || disk.running_snapshots > 0;
        if lacks_resource || !clearly_fits && may_gain_space {
            return SnapshotDecision::Wait;
        }
        let factor = self.factor(partition);
        self.histories
            .entry(partition)
            .and_modify(|it| it.factor = factor);
        self.failures.remove(&partition);
        self.has_requested_checkpoint = false;
        SnapshotDecision::Begin
    }

    /// The multiplier for the estimate of a partition's next snapshot. It applies to the resource that ran out.
    fn factor(&self, partition: u32) -> u64 {
        let (Some(failure), Some(history)) = (
            self.failures.get(&partition),
            self.histories.get(&partition),
        ) else {
            return 1;
        };
        let facts = self.facts(partition);
        let has_writes = facts.entries != failure.facts.entries;
        let is_late = facts.at >= failure.facts.at + RETRY_TIME;
        let is_retry_due = has_writes && is_late;
        let failures_max = if has_writes || is_late {
            BUSY_FAILURES_MAX
        } else {
            IDLE_FAILURES_MAX
        };
        if history.failures < failures_max || is_retry_due || failure.has_shrunk(facts) {
            return 1;
        }
        history.factor.saturating_mul(2)
    }

    /// The resource for which a partition waits, and the bytes of it that its snapshot needs.
    fn lack(&self, partition: u32, capacities: &Capacities) -> Option<(Resource, u64)> {
        let failure = self.failures.get(&partition)?;
        let facts = self.facts(partition);
        let lack_of = |resource, bytes| {
            (bytes > capacities.of(resource).free_bytes()).then_some((resource, bytes))
        };
        let needed_bytes = facts
            .needed_bytes(failure.resource)
            .saturating_mul(self.factor(partition));
        let earlier_lack =
            lack_of(failure.resource, needed_bytes).filter(|_| !failure.has_shrunk(facts));
        earlier_lack.or(lack_of(
            Resource::Container,
            facts.needed_bytes(Resource::Container),
        ))
    }

    /// Describes the waiting snapshot that needs the most: the resource, what is free, what is needed, and the cure.
    pub(crate) fn shortage(&self, capacities: &Capacities) -> Option<String> {
        let lacks = self.failures.keys();
        let lacks = lacks.filter_map(|it| Some((*it, self.lack(*it, capacities)?)));
        let (partition, (resource, needed_bytes)) = lacks.max_by_key(|(_, (_, bytes))| *bytes)?;
        let capacity = capacities.of(resource);
        let size_mib = capacity.size_bytes / MIB;
        let free_mib = capacity.free_bytes() / MIB;
        let needed_mib = needed_bytes.div_ceil(MIB);
        let wanted_bytes = capacity.taken_bytes + needed_bytes + needed_bytes / (ERROR_PART - 1);
        let wanted_mib = wanted_bytes.div_ceil(MIB);
        let lack = match resource {
            Resource::Disk => format!(
                "the disk has {size_mib} MiB free, and needs {wanted_mib} MiB for it and the next checkpoint: enlarge the disk, or \
                 delete records"
            ),
            Resource::Container => {
                let has_old_copy = self.facts(partition).own_bytes > 0;
                let other_cure = if has_old_copy {
                    "restart this server with an empty data directory"
                } else {
                    "delete records"
                };
                format!(
                    "it needs {needed_mib} MiB of memory, and the container has {free_mib} of {size_mib} MiB free: raise the \
                     container's memory limit to {wanted_mib} MiB, or {other_cure}"
                )
            }
            Resource::RecordLimit => format!(
                "it needs {needed_mib} MiB of memory, and --max-memory leaves {free_mib} of {size_mib} MiB free: raise --max-memory \
                 to {wanted_mib} MiB, add servers, or delete records"
            ),
        };
        Some(format!(
            "partition {partition} waits for capacity for its snapshot; {lack}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::SnapshotDecision::{Begin, Checkpoint, Wait};
    use super::*;

    fn partition(leader_mib: u64, entries: u64) -> PartitionFacts {
        PartitionFacts {
            leader_bytes: leader_mib * MIB,
            own_bytes: 100 * MIB,
            entries,
            at: Duration::ZERO,
            frees_disk_space: false,
        }
    }

    fn member_with(facts: PartitionFacts) -> SnapshotAdmission {
        let mut admission = SnapshotAdmission::default();
        admission.update([(0, facts), (1, facts)].into(), |_| true);
        admission
    }

    fn free(disk_mib: u64, container_mib: u64) -> Capacities {
        let capacity = |mib: u64| Capacity {
            size_bytes: (mib + 200) * MIB,
            taken_bytes: 200 * MIB,
        };
        Capacities {
            disk: capacity(disk_mib),
            container: capacity(container_mib),
            record_limit: Capacity::UNLIMITED,
        }
    }

    fn decide(
        admission: &mut SnapshotAdmission,
        partition: u32,
        disk_mib: u64,
    ) -> SnapshotDecision {
        admission.decide(partition, &free(disk_mib, 1000), DiskActivity::default())
    }

    fn fail(admission: &mut SnapshotAdmission) {
        let failure = FailedSnapshot {
            resource: Resource::Disk,
            facts: admission.facts(0),
        };
        admission.fail(0, failure);
    }

    #[test]
    fn a_snapshot_that_may_not_fit_is_tried_after_a_checkpoint() {
        let admission = &mut member_with(partition(100, 7));
        assert_eq!(decide(admission, 0, 100), Begin);
        assert_eq!(decide(admission, 1, 99), Checkpoint);
        let checkpointing = DiskActivity {
            awaits_checkpoint: true,
            running_snapshots: 0,
        };
        assert_eq!(admission.decide(1, &free(99, 1000), checkpointing), Wait);
        assert_eq!(admission.shortage(&free(99, 1000)), None);
        assert_eq!(decide(admission, 1, 99), Begin);
    }

    #[test]
    fn after_a_failure_all_snapshots_wait_until_the_disk_has_space() {
        let admission = &mut member_with(partition(100, 7));
        fail(admission);
        assert_eq!([0, 1].map(|it| decide(admission, it, 60)), [Wait; 2]);
        let shortage = admission.shortage(&free(60, 1000)).unwrap();
        assert!(
            shortage.contains("the disk has 260 MiB free, and needs 315 MiB"),
            "{shortage}"
        );
        assert_eq!(decide(admission, 0, 115), Begin);
    }

    /// Fails snapshots of partition 0 until one must wait, and returns their number. Each adds `entries` log entries.
    fn fail_until_wait(admission: &mut SnapshotAdmission, disk_mib: u64, entries: u64) -> usize {
        let mut snapshots = 0;
        while snapshots < 100 && decide(admission, 0, disk_mib) == Begin {
            snapshots += 1;
            fail(admission);
            let mut facts = admission.facts(0);
            facts.entries += entries;
            admission.update([(0, facts)].into(), |_| true);
        }
        snapshots
    }

    fn pass_retry_time(admission: &mut SnapshotAdmission) {
        let mut facts = admission.facts(0);
        facts.at += RETRY_TIME;
        admission.update([(0, facts)].into(), |_| true);
    }

    #[test]
    fn an_idle_member_stops_after_two_failures_and_asks_for_double_the_size() {
        let admission = &mut member_with(partition(100, 7));
        assert_eq!(fail_until_wait(admission, 120, 0), 2);
        let shortage = admission.shortage(&free(120, 1000)).unwrap();
        assert!(shortage.contains("needs 429 MiB"), "{shortage}");
        assert_eq!(fail_until_wait(admission, 229, 0), 1);
        assert_eq!(fail_until_wait(admission, 399, 0), 0);
        assert_eq!(decide(admission, 0, 400), Begin);
    }

    #[test]
    fn during_writes_a_snapshot_is_tried_four_times_and_then_every_five_minutes() {
        let admission = &mut member_with(partition(100, 7));
        assert_eq!(fail_until_wait(admission, 120, 1), 4);
        for (entries, expected) in [(1, 1), (0, 1), (0, 0)] {
            pass_retry_time(admission);
            assert_eq!(fail_until_wait(admission, 120, entries), expected);
        }
    }

    #[test]
    fn an_idle_member_makes_two_late_tries_because_reads_may_have_taken_the_resources() {
        let admission = &mut member_with(partition(100, 7));
        for expected in [2, 1, 1, 0] {
            assert_eq!(fail_until_wait(admission, 120, 0), expected);
            pass_retry_time(admission);
        }
    }

    #[test]
    fn the_snapshot_of_an_empty_partition_is_not_repeated_on_a_full_disk() {
        let admission = &mut member_with(partition(0, 7));
        fail(admission);
        assert_eq!(decide(admission, 0, 0), Wait);
        assert_eq!(decide(admission, 0, 1), Begin);
    }

    #[test]
    fn a_partition_that_has_shrunk_is_tried_again() {
        let admission = &mut member_with(partition(100, 7));
        fail(admission);
        admission.update([(0, partition(80, 8))].into(), |_| true);
        assert_eq!(decide(admission, 0, 60), Begin);
    }

    #[test]
    fn a_second_copy_that_exceeds_the_container_is_never_tried() {
        let admission = &mut member_with(partition(100, 7));
        let idle = DiskActivity::default();
        assert_eq!(admission.decide(0, &free(1000, 99), idle), Wait);
        let shortage = admission.shortage(&free(1000, 99)).unwrap();
        assert!(shortage.contains("memory limit to 315 MiB"), "{shortage}");
        admission.update([(0, partition(80, 8))].into(), |_| true);
        assert_eq!(admission.decide(0, &free(1000, 79), idle), Wait);
        assert_eq!(admission.decide(0, &free(1000, 80), idle), Begin);
    }
}
