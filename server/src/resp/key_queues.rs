//! Runs scripts, transactions and rare commands atomically, each on one key.
//!
//! ```text
//!  jobs of all threads -> the key's queue -> one read -> the jobs, on a buffered record -> one write, if the version is the same
//!                                                          ^-------------- another writer came first ---------------'
//! ```
//!
//! 1. A key has a queue exactly while one runner owns it.
//! 2. A runner takes jobs before it reads, so jobs that write nothing are linearizable, too.
//! 3. Only a write that has certainly not taken effect is repeated.
//! 4. No job is refused for another one. If the store refuses the content of a shared write, each of its jobs runs again alone.
//! 5. A job with a long value is postponed until its connection has the memory. Meanwhile other connections' jobs on that key go on.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use batchkv_client::{Answers, Batch};
use batchkv_protocol::record::{Update, UpdateStatus};
use batchkv_protocol::{Answer, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::answer_mutant::{self, AnswerMutant};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::answers::Failure;
use super::buffered_record::{BufferedRecord, RecordClock};
use super::database::Database;
use super::key_job::{Caller, JobEnd, KeyJob, Outcome, QueuedJob};
use super::task::{self, TaskHandle, TimeSlice};
use crate::dispatch::Store;

/// Keys that share a read and a write. Each may have a value of the greatest length.
pub(super) const ROUND_KEYS: usize = 64;
/// How long jobs are repeated while other writers come first.
const CONFLICT_TIME_MAX: Duration = Duration::from_secs(10);

type Jobs = VecDeque<QueuedJob>;
type Queues = HashMap<Vec<u8>, Jobs, ahash::RandomState>;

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
        caller: Arc<Caller>,
        task: TaskHandle,
    ) -> Vec<Outcome> {
        let mut outcomes = vec![Ok(None); jobs.len()];
        let mut open: Vec<(usize, KeyJob)> = jobs.into_iter().enumerate().collect();
        // The largest allowance suffices for any single job, so the passes end.
        loop {
            let (indexes, jobs): (Vec<_>, Vec<_>) = open.drain(..).unzip();
            let ends = self.run_once(&store, jobs, &caller).await;
            let mut value_bytes = 0;
            for (index, end) in indexes.into_iter().zip(ends) {
                match end {
                    JobEnd::Finished(outcome) => outcomes[index] = outcome,
                    JobEnd::Postponed { job, bytes } => {
                        open.push((index, job));
                        value_bytes += bytes;
                    }
                }
            }
            if open.is_empty() {
                return outcomes;
            }
            caller.allow_more(value_bytes, &task).await;
        }
    }

    async fn run_once(
        self: &Arc<Self>,
        store: &Arc<dyn Store>,
        jobs: Vec<KeyJob>,
        caller: &Arc<Caller>,
    ) -> Vec<JobEnd> {
        let mut slice = TimeSlice::new();
        let mut receivers = Vec::with_capacity(jobs.len());
        let mut keyed_jobs = Vec::with_capacity(jobs.len());
        for job in jobs {
            let key = job.key.clone();
            let (sender, receiver) = oneshot::channel();
            let job = QueuedJob::new(job, caller, sender);
            receivers.push(receiver);
            match Database::default().check_key(key.len()) {
                Ok(()) => keyed_jobs.push((key, job)),
                Err(failure) => run_without_key(store, job, failure, &mut slice).await,
            }
        }
        self.enqueue(store, keyed_jobs);
        let mut ends = Vec::with_capacity(receivers.len());
        let aborted = |_| {
            let failure = Failure::Unknown("the server has aborted the command".into());
            JobEnd::Finished(Err(failure))
        };
        for receiver in receivers {
            ends.push(receiver.await.unwrap_or_else(aborted));
        }
        ends
    }

    /// Queues the jobs, and starts runners for the keys without one.
    /// A member may abort the caller at any await. So this function has none, because other connections' jobs need these runners, too.
    fn enqueue(self: &Arc<Self>, store: &Arc<dyn Store>, jobs: Vec<(Vec<u8>, QueuedJob)>) {
        // Each partition has its own runner, so that an unavailable one delays no job of another.
        let mut runners = BTreeMap::new();
        for (key, job) in jobs {
            let own = |key: &Vec<u8>| {
                let runner = runners.entry(store.partitioning().of(key));
                let runner = runner.or_insert_with(|| Runner::new(self, store));
                runner.keys.push_back(key.clone());
                Jobs::new()
            };
            self.lock()
                .entry(key)
                .or_insert_with_key(own)
                .push_back(job);
        }
        task::start(async move {
            let mut slice = TimeSlice::new();
            for runner in runners.into_values() {
                task::start(runner.run());
                slice.check().await;
            }
        });
    }

    /// The next jobs of an owned key that may share a write.
    fn take(&self, key: &[u8]) -> Jobs {
        let mut queues = self.lock();
        let queue = queues.get_mut(key).expect("an owned key has a queue");
        if queue.front().is_some_and(|job| job.runs_alone) {
            return queue.drain(..1).collect();
        }
        std::mem::take(queue)
    }

    /// Ends jobs whose read or write has failed. If others may be the cause, it queues them again before all later jobs.
    fn fail(
        &self,
        key: &[u8],
        mut jobs: Jobs,
        failure: Failure,
        puts_in_batch: usize,
        store: &dyn Store,
    ) {
        let may_succeed_alone = match failure {
            // A leader admits the puts of a group together.
            Failure::OutOfMemory => jobs.len() > 1 || puts_in_batch > 1,
            Failure::Disk(_)
            | Failure::Refused(
                Refusal::KeyTooLong | Refusal::NoUpdates | Refusal::InvalidTime { .. },
            ) => jobs.len() > 1,
            _ => false,
        };
        #[cfg(feature = "simulation")]
        let may_succeed_alone =
            may_succeed_alone && !answer_mutant::is(AnswerMutant::SharedRefusal);
        if !may_succeed_alone {
            let failure = failure.with_figures(|refusal| store.shortage(refusal));
            return jobs
                .into_iter()
                .for_each(|job| job.finish(Err(failure.clone())));
        }
        jobs.iter_mut().for_each(|job| job.runs_alone = true);
        self.put_back(key, jobs);
    }

    /// Queues jobs again before all later ones of their key.
    fn put_back(&self, key: &[u8], jobs: Jobs) {
        let mut queues = self.lock();
        let queue = queues.get_mut(key).expect("an owned key has a queue");
        jobs.into_iter().rev().for_each(|job| queue.push_front(job));
    }
}

/// Runs a job whose key is missing or impossible. `failure` is its outcome if it writes.
async fn run_without_key(
    store: &Arc<dyn Store>,
    job: QueuedJob,
    failure: Failure,
    slice: &mut TimeSlice,
) {
    let mut record = BufferedRecord::without_deadline(None, RecordClock::new(store, None));
    if let Some(job) = job.attempt(&mut record, slice).await {
        job.finish(record.write().map_or(Ok(()), |_| Err(failure)));
    }
}

/// A key whose jobs wait for the answer to one operation of a batch.
struct OpenKey {
    /// The key's position in [`Runner::keys`].
    index: usize,
    jobs: Jobs,
    is_write: bool,
}

/// The next step of a key's jobs, after their read or their write.
enum NextStep {
    Run(BufferedRecord),
    /// The write has met a conflict, and its answer lacks the value.
    ReadAgain,
    Finish,
}

/// Owns keys of one partition until their queues are empty.
struct Runner {
    queues: Arc<KeyQueues>,
    store: Arc<dyn Store>,
    keys: VecDeque<Vec<u8>>,
    is_contended: bool,
    slice: TimeSlice,
}

impl Runner {
    fn new(queues: &Arc<KeyQueues>, store: &Arc<dyn Store>) -> Self {
        Self {
            queues: Arc::clone(queues),
            store: Arc::clone(store),
            keys: VecDeque::new(),
            is_contended: false,
            slice: TimeSlice::new(),
        }
    }

    async fn run(mut self) {
        while !self.keys.is_empty() {
            let count = self.keys_of_next_round();
            self.round(count).await;
            let mut queues = self.queues.lock();
            for _ in 0..count {
                let key = self.keys.pop_front().expect("the keys were counted");
                if queues[&key].is_empty() {
                    queues.remove(&key);
                } else {
                    self.keys.push_back(key);
                }
            }
        }
    }

    /// The number of the first keys whose next jobs may share a batch.
    fn keys_of_next_round(&self) -> usize {
        let queues = self.queues.lock();
        let may_share = |key: &&Vec<u8>| queues[*key].front().is_none_or(|job| !job.runs_alone);
        self.keys
            .iter()
            .take(ROUND_KEYS)
            .take_while(may_share)
            .count()
            .max(1)
    }

    /// Runs the next jobs of the first `count` keys.
    async fn round(&mut self, count: usize) {
        let mut batch = Batch::new();
        let (mut open, mut answers) = self.read(count).await;
        let mut read_at = None;
        let mut puts = 0;
        loop {
            let sent_puts = std::mem::take(&mut puts);
            for (at, mut key) in std::mem::take(&mut open).into_iter().enumerate() {
                let index = key.index;
                match self.next_step(index, &answers, at, read_at.filter(|_| key.is_write)) {
                    Ok(NextStep::Finish) => key.jobs.into_iter().for_each(|job| job.finish(Ok(()))),
                    Ok(NextStep::ReadAgain) => {
                        let added = batch.update(&self.keys[index], Update::get());
                        added.expect("the key was checked");
                        key.is_write = false;
                        open.push(key);
                    }
                    Ok(NextStep::Run(mut record)) => {
                        self.attempt(&mut key.jobs, &mut record).await;
                        if let Some(write) = record.write() {
                            puts += usize::from(write.added_bytes().is_some());
                            let added = batch.update(&self.keys[index], write);
                            added.expect("the value was checked");
                            key.is_write = true;
                            open.push(key);
                        }
                    }
                    Err(failure) => {
                        let store = &*self.store;
                        self.queues
                            .fail(&self.keys[index], key.jobs, failure, sent_puts, store);
                    }
                }
            }
            if open.is_empty() {
                return;
            }
            // The values must not stay in memory throughout the write.
            drop(answers);
            read_at.get_or_insert_with(Instant::now);
            answers = Arc::clone(&self.store)
                .execute(std::mem::take(&mut batch))
                .await;
        }
    }

    /// Takes the next jobs of the first `count` keys, and reads their records. The jobs of the first key are postponed
    /// if its value needs more memory. Later keys whose values do not fit stay for the next round.
    async fn read(&self, count: usize) -> (Vec<OpenKey>, Answers) {
        let mut batch = Batch::new();
        let mut open = Vec::with_capacity(count);
        for (index, key) in self.keys.iter().enumerate().take(count) {
            let jobs = self.queues.take(key);
            let added = if jobs.iter().all(QueuedJob::only_reads_the_value) {
                batch.get(key)
            } else {
                batch.update(key, Update::get())
            };
            added.expect("the key was checked");
            open.push(OpenKey {
                index,
                jobs,
                is_write: false,
            });
        }
        let bytes_max = QueuedJob::bytes_max_of(open.iter().flat_map(|key| &key.jobs));
        let (answers, withheld_bytes) = Arc::clone(&self.store).read_within(batch, bytes_max).await;
        for key in open.drain(answers.len()..) {
            if key.index == 0 {
                key.jobs
                    .into_iter()
                    .for_each(|job| job.postpone(withheld_bytes));
            } else {
                // Its value may be short, so it must not wait for the memory of another key's value.
                self.queues.put_back(&self.keys[key.index], key.jobs);
            }
        }
        (open, answers)
    }

    /// Decides a key's next step from answer `at`. `read_at` is the time of the round's first read, and `Some` only after a write.
    fn next_step(
        &mut self,
        index: usize,
        answers: &Answers,
        at: usize,
        read_at: Option<Instant>,
    ) -> Result<NextStep, Failure> {
        let clock = || RecordClock::new(&self.store, Some(&self.keys[index]));
        let plain = |value| {
            Ok(NextStep::Run(BufferedRecord::without_deadline(
                value,
                clock(),
            )))
        };
        let found = match (answers.update(at), answers.to_answer(at)) {
            (Some(written), _) if read_at.is_some() && written.status != UpdateStatus::Unmet => {
                return Ok(NextStep::Finish);
            }
            (Some(found), _) => found,
            (None, Answer::Value(value)) => return plain(Some(value)),
            (None, Answer::Missing) => return plain(None),
            (None, _) => return Err(Failure::at(answers, at)),
        };
        if let Some(read_at) = read_at {
            if read_at.elapsed() > CONFLICT_TIME_MAX {
                return Err(Failure::Conflicts(CONFLICT_TIME_MAX.as_secs()));
            }
            if !std::mem::replace(&mut self.is_contended, true) {
                self.queues.contended.fetch_add(1, Relaxed);
            }
        }
        if found.existed && found.value.is_none() {
            return Ok(NextStep::ReadAgain);
        }
        BufferedRecord::new(found.value, found.meta, clock()).map(NextStep::Run)
    }

    /// Runs the jobs in order. Those before the first change end at once, and the others stay in `jobs`.
    async fn attempt(&mut self, jobs: &mut Jobs, record: &mut BufferedRecord) {
        for _ in 0..jobs.len() {
            let job = jobs.pop_front().expect("the jobs were counted");
            let Some(job) = job.attempt(record, &mut self.slice).await else {
                continue;
            };
            if record.write().is_none() {
                job.finish(Ok(()));
            } else {
                jobs.push_back(job);
            }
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

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::task::{Context, Waker};

    use batchkv_protocol::Partitioning;
    use batchkv_security::Rights;

    use super::*;
    use crate::budget::Budget;
    use crate::executor::SendFuture;
    use crate::resp::key_job::Step;

    struct SilentStore;

    impl Store for SilentStore {
        fn execute(self: Arc<Self>, _: Batch) -> SendFuture<'static, Answers> {
            // This exceeds the time slice, so the remaining runners start only after a yield.
            std::thread::sleep(Duration::from_millis(3));
            Box::pin(pending())
        }

        fn scan<'a>(&'a self, _: &'a [u8], _: u32) -> SendFuture<'a, Answers> {
            Box::pin(pending())
        }

        fn count_records(&self) -> SendFuture<'_, Result<u64, String>> {
            Box::pin(pending())
        }

        fn partitioning(&self) -> Partitioning {
            Partitioning::new(64).unwrap()
        }
    }

    #[tokio::test]
    async fn aborting_one_connection_does_not_fail_the_jobs_of_another() {
        let queues = Arc::new(KeyQueues::default());
        let store: Arc<dyn Store> = Arc::new(SilentStore);
        let caller = Caller::new(Rights::ALL, false, &Budget::new(1 << 30), &Arc::default());
        let jobs = || {
            let job = |key: u8| KeyJob {
                key: vec![key],
                steps: vec![Step::Refused(Vec::new())],
                watched: None,
            };
            Vec::from_iter((b'a'..=b'h').map(job))
        };
        let mut context = Context::from_waker(Waker::noop());
        let mut aborted = Box::pin(queues.run_once(&store, jobs(), &caller));
        let mut other = Box::pin(queues.run_once(&store, jobs(), &caller));
        assert!(aborted.as_mut().poll(&mut context).is_pending());
        assert!(other.as_mut().poll(&mut context).is_pending());
        drop(aborted);
        assert_eq!(queues.lock().len(), 8);
    }
}
