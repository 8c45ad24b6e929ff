//! Tests of the disk plan, most of them on a model of a server.

use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::durability::{CHECKPOINT_AFTER_BYTES, SEGMENT_BYTES, SyncPolicy};

const MIB: u64 = 1 << 20;

/// A server whose writes and checkpoints advance a MiB at a time.
struct Model {
    plan: DiskPlan,
    disk_bytes: u64,
    record_bytes: u64,
    written_bytes: u64,
    /// The log's length at the borders of its segments.
    borders: Vec<u64>,
    refusals: u64,
    peak_bytes: u64,
}

impl Model {
    fn new(disk_bytes: u64) -> Self {
        let durability = Durability {
            directory: "unused".into(),
            sync: SyncPolicy::Always,
            segment_bytes: SEGMENT_BYTES,
            checkpoint_after_bytes: CHECKPOINT_AFTER_BYTES,
            notice: Arc::new(drop),
        };
        Self {
            plan: DiskPlan::new(&durability, RecoveryReport::default()),
            disk_bytes,
            record_bytes: 0,
            written_bytes: 0,
            borders: vec![0, next_segment_bytes(SEGMENT_BYTES, disk_bytes)],
            refusals: 0,
            peak_bytes: 0,
        }
    }

    fn used_bytes(&self) -> u64 {
        let copied_bytes = self.plan.running.map_or(0, |running| running.bytes);
        self.plan.checkpoint_bytes + copied_bytes + self.borders.last().unwrap() - self.borders[0]
    }

    fn free_bytes(&self) -> u64 {
        self.disk_bytes
            .checked_sub(self.used_bytes())
            .expect("the disk has space")
    }

    fn measure(&mut self) {
        let [start, end] = *self.borders.last_chunk().unwrap();
        self.plan.reserved_bytes = start.midpoint(end).saturating_sub(self.written_bytes);
        self.plan
            .measure(self.written_bytes, self.free_bytes(), self.record_bytes);
    }

    /// Adds a record, or overwrites one if there are `record_bytes_max`.
    fn put(&mut self, record_bytes_max: u64) {
        self.measure();
        self.peak_bytes = self.peak_bytes.max(self.used_bytes());
        self.refusals += u64::from(self.plan.is_exhausted());
        if self.written_bytes >= self.plan.log_end() {
            return;
        }
        self.record_bytes = record_bytes_max.min(self.record_bytes + MIB);
        self.append();
    }

    /// Receives the snapshot of one partition in 16, unless it must wait.
    fn import(&mut self) {
        if self.plan.is_overdue() {
            return;
        }
        for _ in 0..self.record_bytes / MIB / 16 {
            self.append();
            self.plan.exempt(MIB);
            self.measure();
        }
    }

    fn append(&mut self) {
        self.written_bytes += MIB;
        let [start, end] = *self.borders.last_chunk().unwrap();
        if self.written_bytes > start.midpoint(end) {
            self.borders
                .push(end + self.plan.next_segment_bytes(self.free_bytes()));
        }
    }

    fn copy(&mut self) {
        self.measure();
        match self.plan.running {
            None if self.plan.is_due() => self.plan.begin(self.written_bytes),
            None => {}
            Some(running) if running.bytes < self.record_bytes => self.plan.copied(MIB),
            Some(running) => {
                self.plan.finishing();
                (0..100).for_each(|_| self.put(self.record_bytes));
                self.plan.saved(running.bytes);
                while self.borders[1] <= running.began_at {
                    self.borders.remove(0);
                }
                self.plan.end(true);
            }
        }
    }

    /// Returns the most that the files have taken.
    fn run(&mut self, record_bytes: u64, puts_per_copy: u64) -> u64 {
        for _ in 0..10_000 {
            (0..puts_per_copy).for_each(|_| self.put(record_bytes));
            self.copy();
        }
        self.peak_bytes
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_formula_holds_at_any_rate(record_mib in 0..1500_u64, puts_per_copy in 1..20_u64) {
        let formula = (4 * record_mib + 512) * MIB;
        for disk_bytes in [formula, 100 * formula] {
            let mut model = Model::new(disk_bytes);
            prop_assert!(model.run(record_mib * MIB, puts_per_copy) <= formula);
            prop_assert_eq!(model.refusals, 0);
            prop_assert!(model.written_bytes > 4000 * MIB);
        }
    }

    #[test]
    fn a_members_formula_holds_through_any_number_of_snapshots(record_mib in 16..3000_u64, copies_per_import in 1..200_u64) {
        let mut model = Model::new(u64::MAX / 2);
        model.run(record_mib * MIB, 1);
        for step in 0..10_000 {
            if step % copies_per_import == 0 {
                model.import();
            }
            model.put(record_mib * MIB);
            model.copy();
        }
        prop_assert!(model.peak_bytes <= (5 * record_mib + 512) * MIB);
    }

    #[test]
    fn overwrites_on_a_small_disk_wait_for_less_than_half_a_checkpoint(record_mib in 300..1500_u64, tenths in 32..40_u64) {
        let mut model = Model::new(record_mib * tenths / 10 * MIB);
        model.run(record_mib * MIB, 5);
        for _ in 0..20 {
            let before = model.written_bytes;
            for _ in 0..record_mib / 2 {
                (0..5).for_each(|_| model.put(record_mib * MIB));
                model.copy();
            }
            prop_assert!(model.written_bytes > before);
        }
    }

    #[test]
    fn a_member_that_is_full_of_records_has_space_for_a_snapshot(disk_mib in 200..5000_u64, partitions in 1..20_u64) {
        let mut model = Model::new(disk_mib * MIB);
        for _ in 0..20_000 {
            model.plan.expected_snapshot_bytes = model.record_bytes / partitions;
            model.put(u64::MAX);
            model.copy();
        }
        prop_assert!(model.plan.is_exhausted());
        prop_assert!(model.plan.space.snapshot_space_bytes() >= model.record_bytes / partitions);
        prop_assert!(model.disk_bytes < 5 * model.record_bytes + 512 * MIB);
    }

    #[test]
    fn a_disk_that_is_full_of_records_has_space_for_their_checkpoint(disk_mib in 100..2000_u64, puts_per_copy in 1..20_u64) {
        let mut model = Model::new(disk_mib * MIB);
        model.run(u64::MAX, puts_per_copy);
        prop_assert!(model.plan.is_exhausted());
        prop_assert!((model.disk_bytes / 6..model.free_bytes()).contains(&model.record_bytes));
        model.record_bytes /= 2;
        model.refusals = 0;
        model.run(model.record_bytes, puts_per_copy);
        prop_assert_eq!(model.refusals, 0);
    }
}

#[test]
fn the_limit_of_a_cache_stays_while_a_checkpoint_replaces_its_files() {
    let mut plan = Model::new(0).plan;
    plan.measure(300 * MIB, 700 * MIB, 300 * MIB);
    let before = plan.space.cache_bytes_max.unwrap();
    assert_eq!(before / MIB, 366);
    plan.begin(300 * MIB);
    plan.saved(300 * MIB);
    plan.measure(300 * MIB, 400 * MIB, 300 * MIB);
    assert_eq!(plan.space.cache_bytes_max, Some(before));
}

#[test]
fn a_snapshot_keeps_its_space_while_a_checkpoint_removes_old_files() {
    let mut plan = Model::new(0).plan;
    plan.begin(0);
    plan.copied(300 * MIB);
    plan.measure(0, 200 * MIB, 300 * MIB);
    let space_bytes = plan.space.snapshot_space_bytes();
    assert!(space_bytes > 10 * MIB);
    plan.saved(300 * MIB);
    plan.measure(10 * MIB, 190 * MIB, 300 * MIB);
    assert_eq!(plan.space.snapshot_space_bytes(), space_bytes - 10 * MIB);
    plan.end(true);
    plan.measure(10 * MIB, 190 * MIB, 300 * MIB);
    assert_eq!(plan.space.snapshot_space_bytes(), 0);
}

#[test]
fn a_request_for_a_checkpoint_outlasts_a_full_disk_and_a_failure() {
    let mut plan = Model::new(0).plan;
    plan.request_checkpoint();
    for (free_mib, is_due) in [(100, false), (2000, true)] {
        plan.measure(0, free_mib * MIB, 300 * MIB);
        assert_eq!((plan.is_due(), plan.has_request()), (is_due, is_due));
    }
    for is_saved in [false, true] {
        plan.begin(0);
        plan.end(is_saved);
        assert_eq!(plan.is_due(), !is_saved);
    }
}

#[test]
fn records_that_grow_without_space_overdraw_the_plan() {
    let mut plan = Model::new(0).plan;
    for (free_mib, needed_mib, expected) in [
        (650, 400, (false, false)),
        (640, 410, (false, false)),
        (620, 430, (true, false)),
        (590, 460, (true, true)),
        (900, 460, (false, false)),
    ] {
        plan.measure(0, free_mib * MIB, needed_mib * MIB);
        assert_eq!(
            (plan.is_overdrawn(), plan.has_spent_margin()),
            expected,
            "{free_mib}"
        );
    }
}

#[test]
fn failures_count_until_space_returns_between_two_attempts() {
    let mut plan = Model::new(0).plan;
    for _ in 0..2 {
        plan.begin(0);
        plan.measure(0, 0, MIB);
        plan.end(false);
        plan.measure(0, 1 << 40, MIB);
    }
    plan.measure(0, 0, MIB);
    assert_eq!(plan.failures, 2);
    plan.measure(0, 1 << 40, MIB);
    assert!(!plan.keeps_failing());
}

#[test]
fn failing_checkpoints_end_the_growth_of_the_log_until_one_is_saved() {
    let mut model = Model::new(1 << 40);
    for _ in 0..1000 {
        model.put(MIB);
        model.plan.begin(model.written_bytes);
        model.plan.copied(2 * MIB);
        model.plan.end(false);
    }
    assert!(model.plan.is_exhausted());
    assert_eq!(model.written_bytes, 130 * MIB);
    model.run(MIB, 1);
    assert!(!model.plan.is_exhausted());
}
