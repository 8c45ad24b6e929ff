//! A job: the steps of one client that take effect together on one key.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use batchkv_security::Rights;
use tokio::sync::oneshot;

use super::answers::Failure;
use super::buffered_record::BufferedRecord;
use super::client_counters::{ClientCounters, Lookups};
use super::commands::{Command, Job};
use super::lua::{self, Invocation};
use super::replies::{Error, Replies};
use super::task::{TaskHandle, TimeSlice};
use crate::budget::Budget;

/// Most bytes of long replies to jobs that are submitted together, on a server with enough memory.
const REPLY_BYTES_MAX: usize = 64 << 20;
const SHORT_REPLY_BYTES: usize = 64;
/// The copies of a value that a job keeps: one from the read, and one in the reply or in the write.
const VALUE_COPIES: usize = 2;

/// A part of a job, which has one reply.
pub(super) enum Step {
    /// With the arguments after the key.
    Command(&'static Command, Vec<Vec<u8>>),
    Script(Invocation),
    Refused(Error),
}

/// Steps that take effect together.
#[derive(Default)]
pub(super) struct KeyJob {
    /// The store's key. An impossible one has no record, and cannot be written.
    pub(super) key: Vec<u8>,
    pub(super) steps: Vec<Step>,
    /// The version that the record must still have.
    pub(super) watched: Option<u64>,
}

/// The replies to a job's steps; `None` if its watched record has changed.
pub(super) type Outcome = Result<Option<Vec<Vec<u8>>>, Failure>;

/// How a job leaves its key's queue.
pub(super) enum JobEnd {
    Finished(Outcome),
    /// The job has had no effect, because its connection lacks the memory for about `bytes` of values.
    Postponed {
        job: KeyJob,
        bytes: usize,
    },
}

/// The common part of jobs that are submitted together.
pub(super) struct Caller {
    rights: Rights,
    is_resp3: bool,
    reply_bytes: AtomicUsize,
    /// Beyond this many bytes of replies, a long reply is replaced by an error.
    reply_bytes_max: usize,
    /// The bytes that the jobs of the present pass write.
    written_bytes: AtomicUsize,
    /// The bound on the values of one read, on the replies together, and on `written_bytes`.
    bytes_max: AtomicUsize,
    /// The most that `bytes_max` rises to because of an estimate alone.
    estimate_bytes_max: usize,
    /// The keys of postponed jobs. The caller's remaining jobs on these keys follow them, to keep their order.
    postponed_keys: Mutex<BTreeSet<Vec<u8>>>,
    counters: Arc<ClientCounters>,
}

impl Caller {
    pub(super) fn new(
        rights: Rights,
        is_resp3: bool,
        budget: &Budget,
        counters: &Arc<ClientCounters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            rights,
            is_resp3,
            reply_bytes: AtomicUsize::new(0),
            reply_bytes_max: REPLY_BYTES_MAX.min(budget.transaction_bytes_max()),
            written_bytes: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(0),
            estimate_bytes_max: budget.answer_share_bytes(),
            postponed_keys: Mutex::default(),
            counters: Arc::clone(counters),
        })
    }

    /// Call it before jobs are submitted, while none of this caller is queued.
    pub(super) fn allow_bytes(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Relaxed);
        self.written_bytes.store(0, Relaxed);
        self.postponed_keys().clear();
    }

    fn postponed_keys(&self) -> MutexGuard<'_, BTreeSet<Vec<u8>>> {
        self.postponed_keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the connection has the memory for postponed jobs that need about `value_bytes`. The allowance at least doubles,
    /// so the jobs need few passes.
    pub(super) async fn allow_more(&self, value_bytes: usize, task: &TaskHandle) {
        let estimate = (self.reply_bytes.load(Relaxed) + value_bytes).min(self.estimate_bytes_max);
        let bytes_max = estimate
            .max(2 * self.bytes_max.load(Relaxed))
            .min(self.reply_bytes_max);
        task.wait_for_memory(VALUE_COPIES * bytes_max).await;
        self.allow_bytes(bytes_max);
    }
}

/// A job that waits for its outcome.
pub(super) struct QueuedJob {
    job: KeyJob,
    caller: Arc<Caller>,
    /// Whether the job must share its read and its write with no other.
    pub(super) runs_alone: bool,
    /// The replies of the last attempt, and their share of the caller's bytes.
    replies: Option<Vec<Vec<u8>>>,
    reply_bytes: usize,
    written_bytes: usize,
    /// Those of the last attempt.
    lookups: Lookups,
    end: oneshot::Sender<JobEnd>,
}

impl QueuedJob {
    pub(super) fn new(job: KeyJob, caller: &Arc<Caller>, end: oneshot::Sender<JobEnd>) -> Self {
        Self {
            job,
            caller: Arc::clone(caller),
            runs_alone: false,
            replies: None,
            reply_bytes: 0,
            written_bytes: 0,
            lookups: Lookups::default(),
            end,
        }
    }

    /// Whether a plain get serves the job. That assigns no version, and works in a cluster that has no updates yet.
    pub(super) fn only_reads_the_value(&self) -> bool {
        let reads_value = |step: &Step| match step {
            Step::Command(command, _) => matches!(
                command.job,
                Job::GetRange | Job::Get(_) | Job::MultiGet | Job::Exists
            ),
            Step::Script(_) | Step::Refused(_) => false,
        };
        self.job.watched.is_none() && self.job.steps.iter().all(reads_value)
    }

    /// Gives the client the replies of the last attempt, or the failure.
    pub(super) fn finish(self, result: Result<(), Failure>) {
        self.caller.counters.add(0, self.lookups);
        let outcome = result.map(|()| self.replies);
        let _stopped = self.end.send(JobEnd::Finished(outcome));
    }

    /// The sum of the [allowances](Caller::bytes_max) of the jobs' callers.
    pub(super) fn bytes_max_of<'a>(jobs: impl Iterator<Item = &'a Self>) -> usize {
        let mut callers = Vec::from_iter(jobs.map(|job| &job.caller));
        callers.sort_unstable_by_key(|caller| Arc::as_ptr(caller));
        callers.dedup_by_key(|caller| Arc::as_ptr(caller));
        callers
            .iter()
            .map(|caller| caller.bytes_max.load(Relaxed))
            .sum()
    }

    fn bytes_max(&self) -> usize {
        self.caller.bytes_max.load(Relaxed)
    }

    /// Gives the job back to its caller, with the expected length of a value. Each step may copy that value.
    pub(super) fn postpone(self, value_bytes: usize) {
        let bytes = (value_bytes + SHORT_REPLY_BYTES) * self.job.steps.len();
        self.caller.postponed_keys().insert(self.job.key.clone());
        self.caller.reply_bytes.fetch_sub(self.reply_bytes, Relaxed);
        self.caller
            .written_bytes
            .fetch_sub(self.written_bytes, Relaxed);
        let _stopped = self.end.send(JobEnd::Postponed {
            job: self.job,
            bytes,
        });
    }

    /// Makes one attempt. If its results exceed the caller's limit, it restores `record`, postpones the job, and returns `None`.
    pub(super) async fn attempt(
        mut self,
        record: &mut BufferedRecord,
        slice: &mut TimeSlice,
    ) -> Option<Self> {
        // A member has aborted the job's task, because its client has departed.
        if self.end.is_closed() {
            return None;
        }
        let before = record.clone();
        self.caller
            .written_bytes
            .fetch_sub(std::mem::take(&mut self.written_bytes), Relaxed);
        if self.run(record, slice).await {
            // The jobs of a key share one write.
            self.written_bytes = record
                .written_bytes()
                .saturating_sub(before.written_bytes());
            let all_bytes = self
                .caller
                .written_bytes
                .fetch_add(self.written_bytes, Relaxed)
                + self.written_bytes;
            if all_bytes <= self.bytes_max() {
                return Some(self);
            }
        }
        let bytes = self.reply_bytes.max(record.written_bytes());
        *record = before;
        self.postpone(bytes);
        slice.check().await;
        None
    }

    fn fits(&self, record: &BufferedRecord) -> bool {
        let reply_bytes = self
            .caller
            .reply_bytes
            .load(Relaxed)
            .min(self.caller.reply_bytes_max);
        let is_within_limit = reply_bytes.max(record.written_bytes()) <= self.bytes_max();
        is_within_limit && !self.caller.postponed_keys().contains(&self.job.key)
    }

    /// Returns `false` if it has stopped at a step whose results do not fit.
    async fn run(&mut self, record: &mut BufferedRecord, slice: &mut TimeSlice) -> bool {
        let Caller {
            rights,
            is_resp3,
            reply_bytes,
            reply_bytes_max,
            ..
        } = &*self.caller;
        self.lookups = Lookups::default();
        reply_bytes.fetch_sub(std::mem::take(&mut self.reply_bytes), Relaxed);
        self.replies = self
            .job
            .watched
            .is_none_or(|version| record.is_unchanged_since(version))
            .then(Vec::new);
        if self.replies.is_none() {
            return self.fits(record);
        }
        for step in &self.job.steps {
            let mut reply = Replies::collect(*is_resp3, |replies| match step {
                Step::Command(command, arguments) => {
                    record.execute(command, arguments, *rights, replies)
                }
                Step::Script(invocation) => lua::run(invocation, record, *rights, replies),
                Step::Refused(error) => Err(error.clone()),
            });
            if reply.len() > SHORT_REPLY_BYTES && reply[0] != b'-' {
                self.reply_bytes += reply.len();
                if reply_bytes.fetch_add(reply.len(), Relaxed) > *reply_bytes_max {
                    reply = format!("-ERR executed, but the replies exceed {reply_bytes_max} bytes: read less at once\r\n").into();
                }
            }
            self.replies.get_or_insert_default().push(reply);
            // Stop before yielding. Otherwise many connections would hold long replies at once.
            if !self.fits(record) {
                return false;
            }
            slice.check().await;
        }
        self.lookups = std::mem::take(&mut record.lookups);
        true
    }
}
