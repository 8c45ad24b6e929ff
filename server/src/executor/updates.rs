//! Updates, listings and expiry on a server outside a cluster: [`decide`] runs under the key's lock, by this server's clock.
//!
//! An expired record is removed before any answer shows it as missing. So it never returns, whatever the clock does later.

use std::cell::RefCell;

use batchkv_protocol::record::{Change, Effect, Meta, Update, UpdateAnswer, UpdateStatus, decide};
use batchkv_protocol::{Answer, AnswerSink, Counters, Key, Operation, Refusal};
use batchkv_store::{
    ChunkOperation, Delegate, Engine, Exportable, KeyLister, answer_refused, read_versions,
};

use crate::executor::clock::now_millis;
use crate::executor::versions::Versions;

thread_local! {
    /// The old value, a computed value, and an answer.
    static BUFFERS: RefCell<[Vec<u8>; 3]> = const { RefCell::new([Vec::new(), Vec::new(), Vec::new()]) };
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

/// Executes the operations of one chunk that the engine delegates.
pub(crate) struct Updater<'a, E, L> {
    pub(crate) engine: &'a E,
    /// The engine again, if it can list its keys.
    pub(crate) records: Option<&'a dyn Exportable>,
    pub(crate) lister: &'a KeyLister,
    pub(crate) versions: &'a Versions,
    pub(crate) log: &'a L,
    /// `None` until the chunk needs the clock.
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

    /// Executes an update if its answer fits into `answer`, and returns whether it did. `answer` also gets a buffer.
    #[inline]
    pub(crate) fn update(
        &mut self,
        partition: u32,
        key: Key<'_>,
        update: Update<'_>,
        answer: impl FnOnce(&UpdateAnswer<'_>, &mut Vec<u8>) -> bool,
    ) -> Result<bool, Refusal> {
        let now = self.now();
        let versions = self.versions.of(key);
        let _locked = self.log.lock(key);
        let mut outcome = Ok(false);
        let mut is_expired = false;
        let modified = BUFFERS.with_borrow_mut(|[old, new, encoded]| {
            self.engine.modify(partition, key, old, |stored| {
                if matches!(update.change, Change::Restore { .. }) {
                    versions.raise_floor();
                }
                is_expired = stored.is_some_and(|it| it.meta.is_expired(now));
                let version = versions.next(stored.map_or(0, |it| it.meta.version));
                let decided = decide(update, stored, now, version, new);
                match decided.map(|(effect, decided)| self.with_first_version(effect, decided)) {
                    Ok((effect, decided)) if answer(&decided, encoded) => {
                        if let Effect::Write(record) = effect {
                            versions.cover(record.meta.version);
                        }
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
        let outcome = modified.and(outcome);
        if is_expired
            && outcome == Ok(true)
            && let Some(counter) = self.engine.keyspace_counter()
        {
            counter.count_expired(partition);
        }
        outcome
    }

    /// A decision that only gives a plain record its first version gets one of [`read_versions`], or none if nobody sees it.
    #[inline]
    fn with_first_version<'r>(
        &self,
        effect: Effect<'r>,
        mut decided: UpdateAnswer<'r>,
    ) -> (Effect<'r>, UpdateAnswer<'r>) {
        match effect {
            Effect::Write(mut record) if !is_change(&decided) => {
                if !self.shows_versions {
                    return (Effect::Keep, decided);
                }
                record.meta.version = read_versions::after(record.meta.version);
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
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        let ChunkOperation {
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

#[cfg(test)]
mod tests {
    use batchkv_protocol::record::When;
    use batchkv_store::Partitioned;

    use super::*;

    /// The version in the answer to an update of one key.
    fn apply(engine: &Partitioned, versions: &Versions, update: Update<'_>) -> u64 {
        let mut updater = Updater {
            engine,
            records: None,
            lister: &KeyLister::new(None),
            versions,
            log: &NoLog,
            now: None,
            shows_versions: true,
        };
        let mut version = 0;
        let answered = updater.update(0, b"key".into(), update, |answer, _| {
            version = answer.meta.version;
            true
        });
        assert_eq!(answered, Ok(true));
        version
    }

    #[test]
    fn only_a_few_of_the_changes_of_a_record_write_its_stripe() {
        let engine = &Partitioned::new(1, None);
        let versions = &Versions::after(0);
        let writes_stripe = |update| {
            let before = versions.last();
            apply(engine, versions, update);
            versions.last() != before
        };
        let writes = (0..1600).filter(|_| writes_stripe(Update::increment(1)));
        assert!((1..=100).contains(&writes.count()));
        for update in [
            Update::get(),
            Update::put(b"1").when(When::Absent),
            Update::delete(),
            Update::get(),
        ] {
            assert!(!(0..100).any(|_| writes_stripe(update)), "{update:?}");
        }
    }

    /// Tries all sequences of five steps.
    #[test]
    fn versions_rise_across_deletes_plain_puts_restores_and_lost_writes() {
        let engine = &Partitioned::new(1, None);
        let mut versions = Versions::after(0);
        let mut seen = vec![apply(engine, &versions, Update::increment(1))];
        for step in
            (0..5_usize.pow(5)).flat_map(|steps| (0..5).map(move |at| steps / 5_usize.pow(at) % 5))
        {
            let version = seen[seen.len().saturating_sub(2)];
            if step > 0 {
                apply(engine, &versions, Update::delete());
            }
            if step == 2 {
                engine.import(0, b"key", b"1").unwrap();
                seen.push(apply(engine, &versions, Update::get()));
            }
            if step >= 3 {
                let restore = Update::new(Change::Restore {
                    value: b"1",
                    version,
                });
                assert_eq!(apply(engine, &versions, restore), version);
            }
            if step == 4 {
                versions = Versions::after(versions.last());
            }
            let written = apply(engine, &versions, Update::increment(1));
            assert!(!read_versions::is_marked(written) && written <= versions.last());
            seen.push(written);
        }
        assert!(seen.is_sorted_by(|before, after| before < after));
    }
}
