//! Behind the window, when nobody writes any more, a worker reads back what it wrote. What it finds is compared with its
//! own writes at once, and with those of the others once all workers have ended.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Instant;

use batchkv_workload::watchlist::hottest;

use crate::clock;
use crate::history::recorder::Recorder;
use crate::history::write_log::{self, WriteLog};
use crate::load::worker::Worker;

/// The loaded records that a client reads back to see whether they have expired.
const EXPIRED_RECORDS: u64 = 256;

impl Worker {
    /// Lets tasks read back what was written, and gives the records: of an audit all that it covers, else about so many,
    /// with the hottest.
    pub(super) fn begin_reading_back(&self, most: usize) -> Vec<u64> {
        self.send_again(true);
        self.mark_over(clock::now(), true);
        let mut records = match self.audited() {
            Some(audited) => {
                let mut records = self.witness.borrow().sample(usize::MAX, &[]);
                records.retain(|record| *record >= write_log::RECORDS_MAX);
                records.extend(audited);
                records
            }
            None => {
                let hottest = hottest(&self.spec, &self.inserts.borrow(), most / 2);
                let records = self.witness.borrow().sample(most, &hottest);
                self.keep(self.known_of(&records));
                records
            }
        };
        records.extend(self.loaded_with_deadlines());
        if let Some(recorder) = self.recorder() {
            recorder.borrow_mut().pause();
        }
        records
    }

    /// Loaded records that must have expired by now, unless they were written again. Most choosers seldom write the last ones.
    fn loaded_with_deadlines(&self) -> Range<u64> {
        let lifetime = self.updates.lifetime.as_ref();
        let is_over = lifetime.is_some_and(|it| {
            it.loaded_by
                .get()
                .is_some_and(|by| by.elapsed() > it.longest)
        });
        let records = self.spec.records();
        if !is_over || self.index() > 0 {
            return 0..0;
        }
        records.saturating_sub(EXPIRED_RECORDS)..records
    }

    /// The records of an audit.
    fn audited(&self) -> Option<Vec<u64>> {
        let recorder = self.recorder()?.borrow();
        recorder.ledger.as_ref().map(WriteLog::records)
    }

    /// What is known of the writes to these records where no audit notes each: less, and at no cost in the window.
    fn known_of(&self, records: &[u64]) -> WriteLog {
        let (witness, ends) = (self.witness.borrow(), self.ends.borrow());
        let mut floors = Vec::with_capacity(records.len());
        witness.reads_sent(records.iter().copied(), &mut floors);
        let mut ledger = WriteLog::new(self.writer_number, ends.zero());
        for (record, floor) in records.iter().zip(floors) {
            ledger.acknowledged(*record, ends.sent_behind(floor.sequence()));
        }
        // Deletes have no time here, so that whoever finds nothing may be right.
        let deleted = records.iter().copied().filter(|_| self.deletes);
        let doubtful = witness.given_up().unwrap_or(u64::MAX);
        ledger.unknown(doubtful..u64::MAX, deleted);
        ledger
    }

    fn keep(&self, ledger: WriteLog) {
        match self.recorder() {
            Some(recorder) => recorder.borrow_mut().ledger = Some(ledger),
            None => {
                let recorder = Recorder::new(self.index(), None, &[], 0, Some(ledger));
                self.recorder.get_or_init(|| RefCell::new(recorder));
            }
        }
    }

    /// Notes which writes are over by `now`.
    #[inline]
    pub(super) fn mark_over(&self, now: Instant, is_last: bool) {
        let next = self.writer.borrow().next_sequence();
        let below = self.witness.borrow().over_below(next);
        self.ends.borrow_mut().mark(now, below, is_last);
    }

    /// Hands the sample to the recorder, and tells its ledger when the worker's writes were over.
    pub(super) fn settle_ledger(&self) {
        self.mark_over(clock::now(), true);
        let Some(recorder) = self.recorder() else {
            return;
        };
        recorder.borrow_mut().sampled = std::mem::take(&mut self.sample.borrow_mut().operations);
        if let Some(ledger) = &mut recorder.borrow_mut().ledger {
            ledger.settle(self.ends.borrow().clone());
        }
    }
}
