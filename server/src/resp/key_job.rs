//! A job: the steps of one client that take effect together on one key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use batchkv_security::Rights;
use tokio::sync::oneshot;

use super::answers::Failure;
use super::buffered_record::BufferedRecord;
use super::client_counters::{ClientCounters, Lookups};
use super::commands::{Command, Job};
use super::lua::{self, Invocation};
use super::replies::{Error, Replies};
use super::task::TimeSlice;

/// Most bytes of long replies to jobs that are submitted together.
const REPLY_BYTES_MAX: usize = 64 << 20;
const SHORT_REPLY_BYTES: usize = 64;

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
    /// The bound on the values of one read, on the replies together, and on each written value.
    bytes_max: AtomicUsize,
    /// Set once a job is postponed. The caller's remaining jobs follow it, to keep their order.
    has_postponed_job: AtomicBool,
    counters: Arc<ClientCounters>,
}

impl Caller {
    pub(super) fn new(rights: Rights, is_resp3: bool, counters: &Arc<ClientCounters>) -> Arc<Self> {
        Arc::new(Self {
            rights,
            is_resp3,
            reply_bytes: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(0),
            has_postponed_job: AtomicBool::new(false),
            counters: Arc::clone(counters),
        })
    }

    /// Call it before jobs are submitted, while none of this caller is queued.
    pub(super) fn allow_bytes(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Relaxed);
        self.has_postponed_job.store(false, Relaxed);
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

    /// See [`Caller::bytes_max`].
    pub(super) fn bytes_max(&self) -> usize {
        self.caller.bytes_max.load(Relaxed)
    }

    /// Gives the job back to its caller, with the expected length of a value. Each step may copy that value.
    pub(super) fn postpone(self, value_bytes: usize) {
        let bytes = value_bytes * self.job.steps.len();
        self.caller.has_postponed_job.store(true, Relaxed);
        self.caller.reply_bytes.fetch_sub(self.reply_bytes, Relaxed);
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
        if self.run(record, slice).await {
            return Some(self);
        }
        let bytes = self.reply_bytes.max(record.written_bytes());
        *record = before;
        self.postpone(bytes);
        slice.check().await;
        None
    }

    fn fits(&self, record: &BufferedRecord) -> bool {
        let reply_bytes = self.caller.reply_bytes.load(Relaxed);
        let is_within_limit = reply_bytes.max(record.written_bytes()) <= self.bytes_max();
        is_within_limit && !self.caller.has_postponed_job.load(Relaxed)
    }

    /// Returns `false` if it has stopped at a step whose results do not fit.
    async fn run(&mut self, record: &mut BufferedRecord, slice: &mut TimeSlice) -> bool {
        let Caller {
            rights,
            is_resp3,
            reply_bytes,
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
                if reply_bytes.fetch_add(reply.len(), Relaxed) > REPLY_BYTES_MAX {
                    reply = format!("-ERR executed, but the replies exceed {REPLY_BYTES_MAX} bytes: read less at once\r\n").into();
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
