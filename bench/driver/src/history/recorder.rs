//! Records the operations on the sampled records, as one worker observed them.
//!
//! An operation's two instants are those at which its batch was queued and its frame was read. So an operation costs only one
//! entry. Memory is bounded: later operations are counted and left out. The recorder stores when that began, because a write
//! that is missing in a history must not look like a violation.
//!
//! | record | recorded before the closing part |
//! |---|---|
//! | on the watch list | all operations |
//! | of the closing part | its first delete and its writes of unknown outcome, because these may take effect in that part |
//! | of the members' readers | one acknowledged write in each [`MEMBER_WRITE_GAP`] |

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use batchkv_report::history::history_row::{HistoryRow, RowOperation, Section, Status};
use batchkv_report::history::value::ValueId;
use batchkv_workload::{Floor, WatchList};

use crate::clock::unix_nanos;
use crate::history::read_sample::SampledOperation;
use crate::history::write_log::WriteLog;

/// The number of operations that the workers of a client record together.
pub(crate) const EVENTS_MAX: usize = 1 << 20;
/// Of a record that only the members' readers need, a worker keeps writes that are at least this far apart.
const MEMBER_WRITE_GAP: Duration = Duration::from_millis(5);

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
    /// The records of the members' readers, each with the earliest sending of its next kept write.
    member_records: Vec<(u64, Option<Instant>)>,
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
    /// The writes without an end. They have no bound, because a missing one could look like a violation.
    unanswered: Vec<HistoryRow>,
    deleted: BTreeSet<u64>,
    left_out: u64,
    cut_nanos: Option<u64>,
}

/// The records of one worker, by this client's clock.
#[derive(Debug, Default)]
pub(crate) struct WorkerRecording {
    /// The rows for the check of linearizability.
    pub(crate) events: Vec<HistoryRow>,
    /// Writes and deletes of the records that the members' readers ask for.
    pub(crate) member_writes: Vec<HistoryRow>,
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
        member_records: &[u64],
        events_max: usize,
        ledger: Option<WriteLog>,
    ) -> Self {
        Self {
            worker,
            list,
            member_records: member_records.iter().map(|it| (*it, None)).collect(),
            ledger,
            sampled: Vec::new(),
            part: Section::Window,
            paused: false,
            events_max,
            events: Vec::new(),
            open: 0,
            unanswered: Vec::new(),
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

    /// Whether a write of this record may be recorded at present.
    #[inline]
    pub(crate) fn is_recorded(&self, record: u64) -> bool {
        let is_of_closing = || {
            self.list
                .as_ref()
                .is_some_and(|it| it.hottest().contains(&record))
        };
        !self.paused
            && (self.is_listed(self.part, record) || is_of_closing() || self.is_of_members(record))
    }

    /// Whether all operations on this record are recorded in this part.
    #[inline]
    fn is_listed(&self, part: Section, record: u64) -> bool {
        // The closing part has no other operations.
        let contains = |list: &Arc<WatchList>| part == Section::Closing || list.contains(record);
        self.list.as_ref().is_some_and(contains)
    }

    #[inline]
    fn is_of_members(&self, record: u64) -> bool {
        self.member_records.iter().any(|(it, _)| *it == record)
    }

    /// Records an answered operation. The end of its frame gives the time.
    pub(crate) fn answered(&mut self, recorded: HistoryOperation, sending: SentBatch) {
        let HistoryOperation(record, kind, value, _) = recorded;
        let is_read_back = self.paused && self.part == Section::Window && kind == RowOperation::Get;
        if let Some(ledger) = self.ledger.as_mut().filter(|_| is_read_back) {
            ledger.read_back(record, value);
        }
        if self.paused && !is_read_back {
            return;
        }
        // The closing part has few batches, so it needs no limit.
        let is_full = self.part == Section::Window && self.events.len() >= self.events_max;
        if self.is_listed(self.part, record) {
            if is_full {
                return self.leave_out(sending);
            }
        } else if is_full || kind == RowOperation::Get || !self.takes_member_write(record, sending)
        {
            return;
        }
        self.events.push(self.row(recorded, sending, None));
    }

    fn leave_out(&mut self, sending: SentBatch) {
        self.left_out += 1;
        let cut_nanos = self.cut_nanos.unwrap_or(u64::MAX);
        self.cut_nanos = Some(cut_nanos.min(unix_nanos(sending.queued)));
    }

    fn takes_member_write(&mut self, record: u64, sending: SentBatch) -> bool {
        let is_due = |(it, next): &&mut (u64, Option<Instant>)| {
            *it == record && *next <= Some(sending.queued)
        };
        let Some((_, next)) = self.member_records.iter_mut().find(is_due) else {
            return false;
        };
        *next = Some(sending.queued + MEMBER_WRITE_GAP);
        true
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

    /// Records a write of unknown outcome, which was sent to `member`.
    pub(crate) fn unknown(
        &mut self,
        recorded: HistoryOperation,
        sending: SentBatch,
        member: Option<u16>,
    ) {
        if self.is_recorded(recorded.0) {
            self.unanswered.push(self.row(recorded, sending, member));
        }
    }

    fn row(
        &self,
        recorded: HistoryOperation,
        sending: SentBatch,
        member: Option<u16>,
    ) -> HistoryRow {
        let HistoryOperation(record, kind, value, position) = recorded;
        HistoryRow {
            part: self.part,
            record,
            kind,
            status: Status::Unknown,
            writer: value.map(ValueId::writer),
            sequence: value.map(ValueId::sequence),
            worker: self.worker,
            batch: sending.batch,
            position: position as u32,
            queued_nanos: unix_nanos(sending.queued),
            answered_nanos: None,
            member,
        }
    }

    /// Sets the time of the operations in a frame, which had been read at `now` from `member`.
    pub(crate) fn frame(&mut self, now: Instant, member: Option<u16>) {
        for event in &mut self.events[self.open..] {
            event.answer(unix_nanos(now));
            event.member = member;
        }
        self.open = self.events.len();
    }

    /// Registers a delete before it is sent with this sequence. From now on a get of its record may find nothing.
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
            self.unknown(recorded, sending, None);
        }
    }

    pub(crate) fn finish(&mut self) -> WorkerRecording {
        let mut events = mem::take(&mut self.events);
        events.append(&mut self.unanswered);
        let is_member_write = |row: &&HistoryRow| {
            row.part == Section::Window
                && row.kind != RowOperation::Get
                && self.is_of_members(row.record)
        };
        let member_writes = events.iter().filter(is_member_write).cloned().collect();
        events.retain(|it| it.status == Status::Unknown || self.is_listed(it.part, it.record));
        WorkerRecording {
            events,
            member_writes,
            left_out: self.left_out,
            cut_nanos: self.cut_nanos,
            ledger: self.ledger.take(),
            sampled: mem::take(&mut self.sampled),
        }
    }
}
