//! Checks whether a scan's answer can be true.
//!
//! A record that a scan returns must stand in its place by its key, and have a value that was written under that. The one under
//! the scan's start was chosen as a get's is, and is judged as a get's. With a key prefix, a scan may run on into the store's
//! other keys, whose values are not checked.

use batchkv_protocol::Records;
use batchkv_workload::{keys, scans, values};

use super::Checker;
use crate::load::memory::RequestMemory;
use crate::load::step::Step;

impl Checker {
    /// Takes what a scan has found.
    #[cold]
    pub(super) fn take_records(
        &mut self,
        memory: &mut RequestMemory,
        index: usize,
        step: Step,
        records: Records<'_>,
    ) {
        self.gain.counts.scans += 1;
        self.gain.counts.scanned_records += records.len() as u64;
        let start = self.worker.spec.keys().key(step.record());
        let mut found = records.iter().peekable();
        let first = found.next_if(|(key, _)| *key == start.as_bytes());
        match first {
            Some((key, value)) => {
                self.worker.read(key.len());
                self.take_value(memory, index, step, value);
            }
            None if records.is_empty() => self.take_missing(memory, index, step),
            None => {
                self.gain.counts.hits += 1;
                self.check_missing(memory, index, step.record());
            }
        }
        if records.len() > scans::records(self.sending.batch, index as u32) as usize {
            self.scan_fault(step, "more records than were asked for");
        }
        let mut last = start.as_bytes();
        let mut foreign = 0;
        for (key, value) in found {
            self.worker.read(key.len() + value.len());
            if key <= last {
                self.scan_fault(step, "a key that is out of order");
            } else if self.worker.spec.keys().is_foreign(key) {
                foreign += 1;
            } else if self.worker.verify && values::check(keys::hash(key), value).is_err() {
                self.scan_fault(step, "a value that was not written under its key");
            }
            last = key;
        }
        if self.worker.verify {
            // One is counted as a get's.
            self.gain.checks.verified += (records.len() as u64 - foreign).saturating_sub(1);
        }
    }

    /// Takes note that a scan returned what it must not.
    fn scan_fault(&mut self, step: Step, what: &str) {
        self.gain.checks.damaged += 1;
        let record = step.record();
        let mut stats = self.worker.stats.borrow_mut();
        stats.example(|| format!("a scan from record {record} on returned {what}"));
    }
}
