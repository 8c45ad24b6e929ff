//! Records the operations on the sampled records, as one worker observed them.
//!
//! An operation's two instants are those at which its batch was queued and its frame was read. So an operation costs only one
//! entry. Memory is bounded: later operations are counted and left out. The recorder stores when that began, because a write
//! that is missing in a history must not look like a violation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use batchkv_report::history::history_row::{HistoryRow, RowOperation, Section, Status};
use batchkv_report::history::value::ValueId;
use batchkv_workload::{Floor, WatchList};

use crate::clock::unix_nanos;
use crate::history::read_sample::SampledOperation;
use crate::history::write_log::WriteLog;

/// The number of operations that the workers of a client record together.
pub(crate) const EVENTS_MAX: usize = 1 << 20;

/// The batch that the records of its operations refer to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SentBatch {
    /// The number of the batch at its worker.
    pub(crate) batch: u32,
    pub(crate) queued: Instant,
}

/// An operation: its record, what it did, the value that it read or wrote, and its index in the batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HistoryOperation(
    pub(crate) u64,
    pub(crate) RowOperation,
    pub(crate) Option<ValueId>,
    pub(crate) usize,
);

/// The recorder of one worker.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// The worker's index in the client.
    worker: usize,
    /// The records whose histories are recorded.
    list: Option<Arc<WatchList>>,
    /// Present in an audit, and once written records are read back.
    pub(crate) ledger: Option<WriteLog>,
    /// The sample for the check of stale reads, once the worker has ended.
    pub(crate) sampled: Vec<SampledOperation>,
    part: Section,
    /// Whether recording is paused, as between the parts.
    paused: bool,
    events_max: usize,
    /// The operations from `open` on wait for the end of their frame. Times are those of this client's clock.
    events: Vec<HistoryRow>,
    open: usize,
    deleted: BTreeSet<u64>,
    left_out: u64,
    cut_nanos: Option<u64>,
}

/// The records of one worker, by this client's clock.
#[derive(Debug, Default)]
pub(crate) struct WorkerRecording {
    pub(crate) events: Vec<HistoryRow>,
    /// The number of operations on sampled records that did not fit into memory.
    pub(crate) left_out: u64,
    /// When the first of them was queued.
    pub(crate) cut_nanos: Option<u64>,
    /// Present in an audit, and when written records were read back.
    pub(crate) ledger: Option<WriteLog>,
    /// The sample for the check of stale reads, once the worker has ended.
    pub(crate) sampled: Vec<SampledOperation>,
}

impl Recorder {
    /// Records the operations of `worker` on the records of `list`. Audits writes if there is a `ledger`.
    pub(crate) fn new(
        worker: usize,
        list: Option<Arc<WatchList>>,
        events_max: usize,
        ledger: Option<WriteLog>,
    ) -> Self {
        Self {
            worker,
            list,
            ledger,
            sampled: Vec::new(),
            part: Section::Window,
            paused: false,
            events_max,
            events: Vec::new(),
            open: 0,
            deleted: BTreeSet::new(),
            left_out: 0,
            cut_nanos: None,
        }
    }

    /// The records of the closing part; `None` if no histories are recorded.
    pub(crate) fn hottest(&self) -> Option<Vec<u64>> {
        Some(self.list.as_ref()?.hottest().to_vec())
    }

    /// Begins the closing part.
    pub(crate) fn begin_closing(&mut self) {
        self.part = Section::Closing;
        self.paused = self.list.is_none();
    }

    /// Pauses recording: the window has ended, and the closing part has not begun, or only for other clients.
    pub(crate) fn pause(&mut self) {
        self.paused = true;
    }

    /// Whether an operation on this record is recorded at present.
    #[inline]
    pub(crate) fn is_recorded(&self, record: u64) -> bool {
        if self.paused {
            return false;
        }
        // The closing part has no other operations.
        let contains = |list: &Arc<WatchList>| list.contains(record);
        self.part == Section::Closing || self.list.as_ref().is_some_and(contains)
    }

    /// Records an answered operation. The end of its frame gives the time.
    pub(crate) fn answered(&mut self, recorded: HistoryOperation, sending: SentBatch) {
        let HistoryOperation(record, kind, value, _) = recorded;
        let is_read_back = self.paused && self.part == Section::Window && kind == RowOperation::Get;
        if let Some(ledger) = self.ledger.as_mut().filter(|_| is_read_back) {
            ledger.read_back(record, value);
        }
        self.push(recorded, sending);
    }

    /// Registers acknowledged writes and deletes of a batch that was queued at `queued`.
    pub(crate) fn acknowledged(&mut self, writes: &[(u64, Floor)], queued: Instant) {
        // The writes of the closing part happen after the reading back.
        let is_over = self.paused || self.part == Section::Closing;
        if let Some(ledger) = self.ledger.as_mut().filter(|_| !is_over) {
            for (record, _) in writes {
                ledger.acknowledged(*record, queued);
            }
        }
    }

    /// Records a write of unknown outcome. Its frame never ends.
    pub(crate) fn unknown(&mut self, recorded: HistoryOperation, sending: SentBatch) {
        self.push(recorded, sending);
        self.open = self.events.len();
    }

    fn push(&mut self, recorded: HistoryOperation, sending: SentBatch) {
        let HistoryOperation(record, kind, value, position) = recorded;
        if !self.is_recorded(record) {
            return;
        }
        let queued_nanos = unix_nanos(sending.queued);
        // The closing part has few batches, so it needs no limit.
        if self.part == Section::Window && self.events.len() >= self.events_max {
            self.left_out += 1;
            let cut_nanos = self.cut_nanos.unwrap_or(u64::MAX);
            self.cut_nanos = Some(cut_nanos.min(queued_nanos));
            return;
        }
        self.events.push(HistoryRow {
            part: self.part,
            record,
            kind,
            status: Status::Unknown,
            writer: value.map(ValueId::writer),
            sequence: value.map(ValueId::sequence),
            worker: self.worker,
            batch: sending.batch,
            position: position as u32,
            queued_nanos,
            answered_nanos: None,
        });
    }

    /// Sets the time of the operations in a frame, which had been read at `now`.
    pub(crate) fn frame(&mut self, now: Instant) {
        for event in &mut self.events[self.open..] {
            event.answer(unix_nanos(now));
        }
        self.open = self.events.len();
    }

    /// Registers a delete before it is sent with this sequence. The history of its record cannot be judged.
    pub(crate) fn deleted(
        &mut self,
        recorded: HistoryOperation,
        sending: SentBatch,
        sequence: u64,
    ) {
        if let Some(ledger) = &mut self.ledger {
            ledger.delete_sent(recorded.0, sequence);
        }
        if self.is_recorded(recorded.0) && self.deleted.insert(recorded.0) {
            self.unknown(recorded, sending);
        }
    }

    pub(crate) fn finish(&mut self) -> WorkerRecording {
        WorkerRecording {
            events: std::mem::take(&mut self.events),
            left_out: self.left_out,
            cut_nanos: self.cut_nanos,
            ledger: self.ledger.take(),
            sampled: std::mem::take(&mut self.sampled),
        }
    }
}
