//! What a request remembers from its sending to its answers.

use std::ops::Range;
use std::time::Instant;

use batchkv_report::history::value::ValueId;
use batchkv_workload::{Certainty, Floor, Ticket};

use crate::load::start_times::StartTimes;
use crate::load::step::{Step, StepKind};

/// A write of a listed record, whose history is recorded.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordedWrite {
    pub(super) index: u32,
    pub(super) sequence: u64,
}

/// The version that a step has read; 0 for a miss.
#[derive(Debug, Clone, Copy)]
pub(super) struct VersionRead {
    pub(super) index: usize,
    pub(super) version: u64,
}

/// A frame that was written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frame {
    /// Steps up to its end.
    pub(super) end: usize,
    pub(super) written: Instant,
    /// What is kept of its writes until they are acknowledged.
    pub(super) write_floor: Floor,
}

/// The memory of a request, used again and again: an ended one leaves it to the next.
///
/// A written operation takes 16 bytes, its step and its key's hash, unless a check needs more.
#[derive(Debug, Default)]
pub(super) struct RequestMemory {
    /// In send order: those of one partition stand together, in the order in which they were asked.
    pub(super) steps: Vec<Step>,
    /// The hash of each written step's key, which the checksum of its value covers. Later entries mean nothing.
    pub(super) key_hashes: Vec<u64>,
    /// Where the request's gets are watched, of each step that was sent what a get of its record may not return.
    pub(super) floors: Vec<Floor>,
    /// Records whose writes were acknowledged since the last frame's end, and their floors.
    pub(super) acknowledged: Vec<(u64, Floor)>,
    /// Where records are deleted, of each step that was sent whether its record is there.
    pub(super) certainties: Vec<Certainty>,
    /// The steps that are sampled for the check of stale reads, in order.
    pub(super) sampled: Vec<usize>,
    /// Those that were answered since the last frame's end, each with the value that it read.
    pub(super) sampled_answers: Vec<(usize, Option<ValueId>)>,
    /// Ordered by index.
    pub(super) notes: Vec<RecordedWrite>,
    pub(super) frames: Vec<Frame>,
    /// The last result of [`frame_of`](Self::frame_of). Most answers belong to the same frame as the one before.
    found_frame: usize,
    /// The steps of `found_frame`.
    found_steps: Range<usize>,
    /// The versions that were read; in a request of conditional puts, one for each step.
    pub(super) versions: Vec<VersionRead>,
    /// A closed loop's: when the steps' operations began.
    pub(super) starts: StartTimes,
    /// An open loop's: when each step was to arrive, in nanoseconds since the schedule's zero, or [`TAKEN`].
    pub(super) intended: Vec<u64>,
    /// An open loop's: steps whose answers came since the last frame's end.
    pub(super) fresh: Vec<u32>,
    /// With `--in-flight`: the number of operations, where a read-modify-write is one.
    pub(super) charged: usize,
    /// Present once a write was sent, until the request is answered or a write is refused.
    pub(super) ticket: Option<Ticket>,
}

/// In the place of a step's time once its latency was noted.
pub(super) const TAKEN: u64 = u64::MAX;

impl RequestMemory {
    /// Whether the request loads records.
    pub(super) fn loads(&self) -> bool {
        self.steps[0].kind() == StepKind::Load
    }

    /// What the get at `index` may not return.
    #[inline]
    pub(super) fn floor(&self, index: usize) -> Floor {
        self.floors.get(index).copied().unwrap_or_default()
    }

    /// What was known when a step was sent whether its record is there.
    pub(super) fn certainty(&self, index: usize) -> Certainty {
        let certainty = self.certainties.get(index);
        certainty.copied().unwrap_or_default()
    }

    /// The sequence of a write that is recorded.
    pub(super) fn noted(&self, index: usize) -> Option<u64> {
        let notes = &self.notes;
        let found = notes.binary_search_by_key(&(index as u32), |noted| noted.index);
        found.ok().map(|at| notes[at].sequence)
    }

    /// The first sampled step from `index` on, or the number of steps.
    #[inline(always)]
    pub(super) fn next_sampled(&self, index: usize) -> usize {
        let sampled = &self.sampled;
        let next = sampled.get(sampled.partition_point(|it| *it < index));
        next.copied().unwrap_or(self.steps.len())
    }

    /// Notes the answer to a step if it is sampled: the value of a read, or `None` for a write.
    #[inline]
    pub(super) fn sample_answer(&mut self, index: usize, read: Option<ValueId>) {
        if self.sampled.binary_search(&index).is_ok() {
            self.sampled_answers.push((index, read));
        }
    }

    /// The frame in which a written step was sent.
    #[inline(always)]
    pub(super) fn frame_of(&mut self, index: usize) -> Frame {
        if !self.found_steps.contains(&index) {
            self.found_frame = self.frames.partition_point(|frame| frame.end <= index);
            let before = self.frames[..self.found_frame].last();
            self.found_steps =
                before.map_or(0, |frame| frame.end)..self.frames[self.found_frame].end;
        }
        self.frames[self.found_frame]
    }

    /// Empties it, and keeps its capacity.
    pub(super) fn clear(&mut self) {
        self.steps.clear();
        self.versions.clear();
        self.starts.clear();
        self.intended.clear();
        self.charged = 0;
        self.clear_progress();
    }

    /// Replaces the steps by a put of this kind for each version that they have read.
    pub(super) fn keep_puts(&mut self, kind: StepKind) {
        self.versions.sort_unstable_by_key(|read| read.index);
        for (place, read) in self.versions.iter().enumerate() {
            self.steps[place] = self.steps[read.index].with_kind(kind);
            if let Some(&intended) = self.intended.get(read.index) {
                self.intended[place] = intended;
            }
        }
        self.steps.truncate(self.versions.len());
        self.intended.truncate(self.versions.len());
        self.clear_progress();
    }

    fn clear_progress(&mut self) {
        self.floors.clear();
        self.acknowledged.clear();
        self.certainties.clear();
        self.sampled.clear();
        self.sampled_answers.clear();
        self.notes.clear();
        self.frames.clear();
        self.found_steps = 0..0;
        self.fresh.clear();
        self.ticket = None;
    }
}
