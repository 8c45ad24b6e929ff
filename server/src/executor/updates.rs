//! Updates, listings and expiry on a server outside a cluster: [`decide`] runs under the key's lock, by this server's clock.
//!
//! An expired record is removed before any answer shows it as missing. So it never returns, whatever the clock does later.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use batchkv_protocol::record::{
    Effect, Meta, Update, UpdateAnswer, UpdateStatus, decide, unused_versions,
};
use batchkv_protocol::{Answer, AnswerSink, Counters, Key, Operation, Refusal, key_placement};
use batchkv_store::{
    Delegate, Engine, Exportable, KeyLister, WindowOperation, answer_refused, read_versions,
};

use crate::executor::clock::{self, now_millis};

/// So many version counters that two threads seldom need the same.
const COUNTERS: usize = 64;

thread_local! {
    /// The old value, a computed value, and an answer.
    static BUFFERS: RefCell<[Vec<u8>; 3]> = const { RefCell::new([Vec::new(), Vec::new(), Vec::new()]) };
}

/// Assigns versions. A key always uses the same counter, so its versions rise.
#[derive(Debug)]
pub(crate) struct Versions(Box<[VersionCounter; COUNTERS]>);

#[derive(Debug)]
#[repr(align(64))]
struct VersionCounter(AtomicU64);

impl Versions {
    /// Continues after a start. `known` is the last version in the data directory.
    pub(crate) fn after(known: u64) -> Self {
        let last = unused_versions(known, clock::now().as_nanos() as u64);
        Self(Box::new(std::array::from_fn(|_| {
            VersionCounter(last.into())
        })))
    }

    #[inline]
    fn counter(&self, key: Key<'_>) -> &AtomicU64 {
        // The low bits choose the partition, and so the server.
        &self.0[(key_placement(key) >> 32) as usize % COUNTERS].0
    }

    /// The version of a write. The caller has locked the key.
    #[inline]
    fn next(&self, key: Key<'_>) -> u64 {
        let counter = self.counter(key);
        loop {
            let version = counter.fetch_add(1, Relaxed) + 1;
            if !read_versions::is_marked(version) {
                return version;
            }
        }
    }

    /// The first version of a plain record that is read. The caller has locked the key.
    fn next_of_read(&self, key: Key<'_>) -> u64 {
        let version = read_versions::after(self.next(key));
        self.counter(key).fetch_max(version, Relaxed);
        version
    }

    /// The highest version so far.
    pub(crate) fn last(&self) -> u64 {
        self.0
            .iter()
            .fold(0, |last, counter| counter.0.load(Relaxed).max(last))
    }
}

/// Receives each effect before the engine applies it.
pub(crate) trait EffectLog {
    /// Keeps other writers of the key waiting, so that the log has their order.
    fn lock(&self, key: Key<'_>) -> impl Sized;

    /// Unless `is_write`, the effect is an expiry or a first version. After an error it must not be applied.
    fn append(&self, key: Key<'_>, effect: Effect<'_>, is_write: bool) -> Result<(), Refusal>;

    /// Logs the key's present record, because the engine has refused an appended effect. The caller has locked the key.
    fn correct(&self, partition: u32, key: Key<'_>);
}

/// The log of a server in memory.
pub(crate) struct NoLog;

impl EffectLog for NoLog {
    fn lock(&self, _: Key<'_>) -> impl Sized {}

    #[inline]
    fn append(&self, _: Key<'_>, _: Effect<'_>, _: bool) -> Result<(), Refusal> {
        Ok(())
    }

    fn correct(&self, _: u32, _: Key<'_>) {}
}

#[inline]
fn is_change(decided: &UpdateAnswer<'_>) -> bool {
    matches!(decided.status, UpdateStatus::Stored | UpdateStatus::Deleted)
}

/// Executes the operations of one window that the engine delegates.
pub(crate) struct Updater<'a, E, L> {
    pub(crate) engine: &'a E,
    /// The engine again, if it can list its keys.
    pub(crate) records: Option<&'a dyn Exportable>,
    pub(crate) lister: &'a KeyLister,
    pub(crate) versions: &'a Versions,
    pub(crate) log: &'a L,
    /// `None` until the window needs the clock.
    pub(crate) now: Option<u64>,
    /// Whether a client sees the versions of the present operation.
    pub(crate) shows_versions: bool,
}

impl<E: Engine, L: EffectLog> Updater<'_, E, L> {
    #[inline]
    fn now(&mut self) -> u64 {
        *self.now.get_or_insert_with(now_millis)
    }

    /// Whether a record that a listing or a scan has found is alive. An expired one is removed.
    pub(crate) fn is_alive(
        &mut self,
        partition: u32,
        key: &[u8],
        meta: Meta,
    ) -> Result<bool, Refusal> {
        let mut is_alive = !meta.is_expired(self.now());
        if !is_alive {
            self.update(partition, key.into(), Update::get(), |found, _| {
                is_alive = found.existed;
                true
            })?;
        }
        Ok(is_alive)
    }

    /// Executes an update if `answer` has room for its answer, and returns whether it had. `answer` also gets a buffer.
    #[inline]
    pub(crate) fn update(
        &mut self,
        partition: u32,
        key: Key<'_>,
        update: Update<'_>,
        answer: impl FnOnce(&UpdateAnswer<'_>, &mut Vec<u8>) -> bool,
    ) -> Result<bool, Refusal> {
        let now = self.now();
        let _locked = self.log.lock(key);
        let mut outcome = Ok(false);
        let modified = BUFFERS.with_borrow_mut(|[old, new, encoded]| {
            self.engine.modify(partition, key, old, |stored| {
                let decided = decide(update, stored, now, self.versions.next(key), new);
                match decided.map(|(effect, decided)| self.with_first_version(key, effect, decided))
                {
                    Ok((effect, decided)) if answer(&decided, encoded) => {
                        outcome = self
                            .log
                            .append(key, effect, is_change(&decided))
                            .map(|()| true);
                        return outcome.map_or(Effect::Keep, |_| effect);
                    }
                    Ok(_) => {}
                    Err(reason) => outcome = Err(reason),
                }
                Effect::Keep
            })
        });
        if modified.is_err() && outcome == Ok(true) {
            self.log.correct(partition, key);
        }
        modified.and(outcome)
    }

    /// A decision that only gives a plain record its first version gets one of [`read_versions`], or none if nobody sees it.
    #[inline]
    fn with_first_version<'r>(
        &self,
        key: Key<'_>,
        effect: Effect<'r>,
        mut decided: UpdateAnswer<'r>,
    ) -> (Effect<'r>, UpdateAnswer<'r>) {
        match effect {
            Effect::Write(mut record) if !is_change(&decided) => {
                if !self.shows_versions {
                    return (Effect::Keep, decided);
                }
                record.meta.version = self.versions.next_of_read(key);
                decided.meta = record.meta;
                (Effect::Write(record), decided)
            }
            _ => (effect, decided),
        }
    }

    #[cold]
    fn list(&mut self, partition: u32, listing: &[u8]) -> Result<Vec<u8>, Refusal> {
        let (records, lister) = (self.records.ok_or(Refusal::NoUpdates)?, self.lister);
        lister.page(records, (partition, partition), listing, |key, meta| {
            self.is_alive(partition, key, meta)
        })
    }
}

impl<E: Engine, L: EffectLog, A: AnswerSink> Delegate<A> for Updater<'_, E, L> {
    fn now(&mut self) -> u64 {
        self.now()
    }

    fn execute(
        &mut self,
        placed: &WindowOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        let WindowOperation {
            position,
            partition,
            operation,
        } = *placed;
        self.shows_versions =
            matches!(operation, Operation::Update { .. }) && answers.shows_versions();
        let update = match operation {
            Operation::List { listing, .. } => {
                return KeyLister::answer(
                    self.list(partition, listing),
                    position,
                    answers,
                    counters,
                );
            }
            Operation::Update { update, .. } => {
                Update::decode(update).expect("its frame is validated")
            }
            _ => Update::get(),
        };
        let (mark, counted) = (answers.mark(), *counters);
        let outcome = self.update(partition, operation.key(), update, |decided, encoded| {
            counters.count_update(decided);
            let answer = match operation {
                Operation::Get { .. } => decided.value.map_or(Answer::Missing, Answer::Value),
                _ => decided.to_answer(encoded),
            };
            answers.answer(position, answer)
        });
        if !matches!(outcome, Ok(true)) {
            answers.rewind(mark);
            *counters = counted;
        }
        outcome.unwrap_or_else(|reason| answer_refused(position, reason, answers, counters))
    }
}
