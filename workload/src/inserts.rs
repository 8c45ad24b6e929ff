//! The records that one worker inserts, and which of them are acknowledged.
//!
//! Insert j of worker w of W in client i of N is the record `records + i + N * (w + W * j)`. So no two workers insert the same
//! record, without any coordination.

use std::collections::VecDeque;

use crate::worker_position::WorkerPosition;

/// One worker's inserts; all streams of the worker share them.
///
/// Invariants:
/// 1. Inserts `0..acknowledged` are all acknowledged; insert `acknowledged` is not.
/// 2. `early[k]` tells whether insert `acknowledged + k` is acknowledged; later inserts are not.
#[derive(Clone, Debug)]
pub struct Inserts {
    records: u64,
    first: u64,
    stride: u64,
    sent: u64,
    acknowledged: u64,
    early: VecDeque<bool>,
    /// No record from here on is inserted.
    limit: u64,
    has_reached_limit: bool,
}

impl Inserts {
    /// A worker without inserts, after a load of `records` records.
    pub fn new(records: u64, share: WorkerPosition) -> Self {
        let clients = u64::from(share.clients);
        Self {
            records,
            first: records + u64::from(share.client) + clients * u64::from(share.worker),
            stride: clients * u64::from(share.workers),
            sent: 0,
            acknowledged: 0,
            early: VecDeque::new(),
            limit: u64::MAX,
            has_reached_limit: false,
        }
    }

    /// Keeps all inserts below the record `limit`, which must lie beyond the worker's first insert.
    pub fn limit(&mut self, limit: u64) {
        self.limit = limit;
    }

    /// Whether an insert has met the [limit](Self::limit). The run then no longer has its workload.
    pub fn has_reached_limit(&self) -> bool {
        self.has_reached_limit
    }

    /// The next record to insert. At the limit it is the worker's first insert again.
    #[inline]
    pub fn next_record(&mut self) -> u64 {
        let record = self.record(self.sent);
        if record >= self.limit {
            self.has_reached_limit = true;
            return self.first;
        }
        self.sent += 1;
        record
    }

    /// Registers that the insert of `record` was acknowledged, in any order. Records of other workers are ignored. If an insert
    /// is never acknowledged, `latest` does not go beyond it, and each later insert costs a byte.
    pub fn acknowledged(&mut self, record: u64) {
        let Some(distance) = record.checked_sub(self.first) else {
            return;
        };
        let number = distance / self.stride;
        if distance % self.stride != 0 || number >= self.sent || number < self.acknowledged {
            return;
        }
        let place = (number - self.acknowledged) as usize;
        if self.early.len() <= place {
            self.early.resize(place + 1, false);
        }
        self.early[place] = true;
        while self.early.front() == Some(&true) {
            self.early.pop_front();
            self.acknowledged += 1;
        }
    }

    /// The record that is older than `distance` others. It counts the load (the last record is the newest) and this worker's
    /// acknowledged inserts up to the first gap. `distance` is below the load's record count.
    #[inline]
    pub fn newest(&self, distance: u64) -> u64 {
        if distance < self.acknowledged {
            self.record(self.acknowledged - 1 - distance)
        } else {
            self.records - 1 - (distance - self.acknowledged)
        }
    }

    #[inline]
    fn record(&self, number: u64) -> u64 {
        self.first + self.stride * number
    }
}
