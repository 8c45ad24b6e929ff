//! Runs scripts, transactions and rare commands atomically, each on one key.
//!
//! ```text
//!  jobs of all threads -> the key's queue -> one read -> the jobs, on a buffered record -> one write, if the version is the same
//!                                                          ^-------------- another writer came first ---------------'
//! ```
//!
//! 1. A key has a queue exactly while one runner owns it.
//! 2. A runner takes jobs before it reads, so jobs that write nothing are linearizable, too.
//! 3. Only a write whose condition has failed is repeated, never one with an unknown outcome.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use batchkv_client::Batch;
use batchkv_protocol::record::{Update, UpdateStatus};
use batchkv_protocol::{Answer, Refusal};
use batchkv_security::Rights;
use tokio::sync::oneshot;

use super::answers::Failure;
use super::buffered_record::BufferedRecord;
use super::commands::{Command, Job};
use super::database::Database;
use super::lua::{self, Invocation};
use super::replies::{Error, Replies};
use super::task::{self, TimeSlice};
use crate::dispatch::Store;

/// Keys that share a read and a write. Each may have a value of the greatest length.
pub(super) const ROUND_KEYS: usize = 64;
/// Most bytes of long replies to jobs that are submitted together.
const REPLY_BYTES_MAX: usize = 64 << 20;
const SHORT_REPLY_BYTES: usize = 64;
/// How long jobs are repeated while other writers come first.
const CONFLICT_TIME_MAX: Duration = Duration::from_secs(10);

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

/// The common part of jobs that are submitted together.
struct Caller {
    rights: Rights,
    is_resp3: bool,
    reply_bytes: AtomicUsize,
}

struct QueuedJob {
    job: KeyJob,
    caller: Arc<Caller>,
    /// The replies of the last attempt, and their share of the caller's bytes.
    replies: Option<Vec<Vec<u8>>>,
    reply_bytes: usize,
    outcome: oneshot::Sender<Outcome>,
}

type Queues = HashMap<Vec<u8>, Vec<QueuedJob>, ahash::RandomState>;

/// The queues of one server.
#[derive(Default)]
pub(super) struct KeyQueues {
    queues: Mutex<Queues>,
    /// Runners that have met a conflict.
    contended: AtomicUsize,
}

impl KeyQueues {
    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether other updates of the key should join its queue, so that they do not starve its jobs.
    #[inline]
    pub(super) fn is_contended(&self, database: &Database, key: &[u8]) -> bool {
        self.contended.load(Relaxed) > 0 && self.lock().contains_key(&database.stored(key))
    }

    /// The outcome of each job. Jobs of one key run in their order.
    pub(super) async fn run(
        self: Arc<Self>,
        store: Arc<dyn Store>,
        jobs: Vec<KeyJob>,
        rights: Rights,
        is_resp3: bool,
    ) -> Vec<Outcome> {
        let caller = Arc::new(Caller {
            rights,
            is_resp3,
            reply_bytes: AtomicUsize::new(0),
        });
        let mut runner = Runner {
            queues: Arc::clone(&self),
            store,
            keys: VecDeque::new(),
            is_contended: false,
        };
        let (mut receivers, mut slice) = (Vec::with_capacity(jobs.len()), TimeSlice::new());
        for mut job in jobs {
            let (key, (outcome, receiver)) = (std::mem::take(&mut job.key), oneshot::channel());
            let mut job = QueuedJob {
                job,
                caller: Arc::clone(&caller),
                replies: None,
                reply_bytes: 0,
                outcome,
            };
            receivers.push(receiver);
            if let Err(failure) = Database::default().check_key(key.len()) {
                let mut record = BufferedRecord::default();
                job.run(&mut record, &mut slice).await;
                finish([job], record.write().map_or(Ok(()), |_| Err(failure)));
                continue;
            }
            let own = |key: &Vec<u8>| {
                runner.keys.push_back(key.clone());
                Vec::new()
            };
            self.lock().entry(key).or_insert_with_key(own).push(job);
        }
        task::start(runner.run());
        let mut outcomes = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            outcomes.push(receiver.await.unwrap_or(Err(Refusal::Unsettled.into())));
        }
        outcomes
    }
}

/// Owns keys until their queues are empty.
struct Runner {
    queues: Arc<KeyQueues>,
    store: Arc<dyn Store>,
    keys: VecDeque<Vec<u8>>,
    is_contended: bool,
}

impl Runner {
    async fn run(mut self) {
        let mut slice = TimeSlice::new();
        while !self.keys.is_empty() {
            let count = self.keys.len().min(ROUND_KEYS);
            self.round(count, &mut slice).await;
            let mut queues = self.queues.lock();
            for _ in 0..count {
                let key = self.keys.pop_front().expect("the keys were counted");
                match queues[&key].is_empty() {
                    true => drop(queues.remove(&key)),
                    false => self.keys.push_back(key),
                }
            }
        }
    }

    /// Runs the queued jobs of the first `count` keys.
    async fn round(&mut self, count: usize, slice: &mut TimeSlice) {
        let (mut batch, mut open) = (Batch::new(), Vec::with_capacity(count));
        for key in self.keys.iter().take(count) {
            open.push((
                key,
                self.queues
                    .lock()
                    .get_mut(key)
                    .map(std::mem::take)
                    .unwrap_or_default(),
            ));
            batch
                .update(key, Update::get())
                .expect("the key was checked");
        }
        let mut read_at: Option<Instant> = None;
        while !open.is_empty() {
            let answers = Arc::clone(&self.store)
                .execute(std::mem::take(&mut batch))
                .await;
            for (at, (key, mut jobs)) in std::mem::take(&mut open).into_iter().enumerate() {
                let result = match (answers.update(at), read_at) {
                    (None, None)
                        if answers.to_answer(at) == Answer::Refused(Refusal::NoUpdates) =>
                    {
                        read_ranges(Arc::clone(&self.store), key, jobs, slice).await;
                        continue;
                    }
                    (None, _) => Err(Failure::at(&answers, at)),
                    (Some(written), Some(_)) if written.status != UpdateStatus::Unmet => Ok(()),
                    (_, Some(time)) if time.elapsed() > CONFLICT_TIME_MAX => {
                        Err(Failure::Conflicts(CONFLICT_TIME_MAX.as_secs()))
                    }
                    (Some(found), _) => {
                        if read_at.is_some() && !std::mem::replace(&mut self.is_contended, true) {
                            self.queues.contended.fetch_add(1, Relaxed);
                        }
                        let mut record = BufferedRecord::found(&found);
                        for job in &mut jobs {
                            job.run(&mut record, slice).await;
                        }
                        if let Some(write) = record.write() {
                            batch.update(key, write).expect("the value was checked");
                            open.push((key, jobs));
                            continue;
                        }
                        Ok(())
                    }
                };
                finish(jobs, result);
            }
            read_at.get_or_insert_with(Instant::now);
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        if self.is_contended {
            self.queues.contended.fetch_sub(1, Relaxed);
        }
        // Keys are left only after a panic or at the server's end.
        for key in &self.keys {
            self.queues.lock().remove(key);
        }
    }
}

/// A cluster with members of b2cc451 has no updates. `GETRANGE` is the one job that this release had, and a plain get serves it.
async fn read_ranges(
    store: Arc<dyn Store>,
    key: &[u8],
    jobs: Vec<QueuedJob>,
    slice: &mut TimeSlice,
) {
    let mut batch = Batch::new();
    batch.get(key).expect("the key was checked");
    let answers = store.execute(batch).await;
    let mut record = match answers.to_answer(0) {
        Answer::Value(value) => BufferedRecord::with_value(value),
        Answer::Missing => BufferedRecord::default(),
        _ => return finish(jobs, Err(Failure::at(&answers, 0))),
    };
    for mut queued in jobs {
        if matches!(queued.job.steps[..], [Step::Command(command, _)] if command.job == Job::GetRange)
        {
            queued.run(&mut record, slice).await;
            finish([queued], Ok(()));
        } else {
            finish([queued], Err(Refusal::NoUpdates.into()));
        }
    }
}

fn finish(jobs: impl IntoIterator<Item = QueuedJob>, result: Result<(), Failure>) {
    for job in jobs {
        let _stopped = job.outcome.send(result.map(|()| job.replies));
    }
}

impl QueuedJob {
    async fn run(&mut self, record: &mut BufferedRecord, slice: &mut TimeSlice) {
        let Caller {
            rights,
            is_resp3,
            reply_bytes,
        } = &*self.caller;
        reply_bytes.fetch_sub(std::mem::take(&mut self.reply_bytes), Relaxed);
        self.replies = self
            .job
            .watched
            .is_none_or(|version| record.is_unchanged_since(version))
            .then(Vec::new);
        let Some(replies) = &mut self.replies else {
            return;
        };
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
            replies.push(reply);
            slice.check().await;
        }
    }
}
