//! Executes writes on the engine, in engine chunks, so that their cache misses overlap.

use super::snapshot::SnapshotCursors;
use super::{ReplicaFault, ReplicaState};
use crate::limits::VERSION_BYTES;
use crate::outcome::{WriteOutcome, WriteOutcomes};
use crate::proposal::Write;
use crate::return_limits::ReturnLimits;
use crate::versioned_values::{record_of, split, stored_as};
use ahash::HashSet;
use batchkv_protocol::record::{Effect, Record, UpdateAnswer, UpdateStatus, decide};
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation, Position, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation, Engine, PlainOnly};

/// Most bytes of values that the updates of a proposal without limits return. Stored logs depend on this number.
const RETURNED_BYTES_MAX: usize = 64 << 20;

/// The execution of one group's writes.
pub(super) struct Execution<'e, E> {
    engine: &'e E,
    partition: u32,
    state: &'e mut ReplicaState,
    snapshots: &'e mut SnapshotCursors,
    value_bytes_max: &'e mut usize,
    /// The values of a chunk's puts as they are stored, each with its version.
    values: Vec<u8>,
    /// The old and the computed value of an update.
    buffers: [Vec<u8>; 2],
    /// The length of the values in the answers to updates so far.
    returned_bytes: usize,
    limits: Option<ReturnLimits>,
    /// The keys of the writes that the limits have refused.
    refused_keys: HashSet<Box<[u8]>>,
    outcomes: Vec<WriteOutcome>,
}

impl<'e, E: Engine> Execution<'e, E> {
    pub(super) fn new(
        engine: &'e E,
        partition: u32,
        state: &'e mut ReplicaState,
        snapshots: &'e mut SnapshotCursors,
        value_bytes_max: &'e mut usize,
        limits: Option<ReturnLimits>,
    ) -> Self {
        Self {
            engine,
            partition,
            state,
            snapshots,
            value_bytes_max,
            buffers: Default::default(),
            returned_bytes: 0,
            limits,
            refused_keys: HashSet::default(),
            values: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Executes the writes in order, and returns their outcomes.
    pub(super) fn run(mut self, writes: &[Write<'_>]) -> Result<WriteOutcomes, ReplicaFault> {
        self.outcomes.reserve(writes.len());
        let runs = writes.chunk_by(|one, next| one.is_plain() == next.is_plain());
        for chunk in runs.flat_map(|run| run.chunks(CHUNK_OPERATIONS)) {
            if chunk[0].is_plain() && !self.may_refuse(chunk) {
                self.execute(chunk)?;
                continue;
            }
            let gets = chunk.iter().map(|write| Operation::Get {
                key: write.key().into(),
            });
            self.engine.prefetch(&placed(self.partition, gets));
            if chunk[0].is_plain() {
                // A refused get must stop the later writes of its key, so the engine gets no write after a get.
                chunk
                    .split_inclusive(is_get)
                    .try_for_each(|run| self.execute_limited(run))?;
            } else {
                chunk.iter().try_for_each(|write| self.update(*write))?;
            }
        }
        Ok(self.outcomes.into())
    }

    /// Whether the limits may refuse one of these plain writes.
    fn may_refuse(&self, writes: &[Write<'_>]) -> bool {
        self.limits.is_some() && (!self.refused_keys.is_empty() || writes.iter().any(is_get))
    }

    /// Executes plain writes within the limits. Only the last one may be a get.
    fn execute_limited(&mut self, writes: &[Write<'_>]) -> Result<(), ReplicaFault> {
        let run_length = if self.refused_keys.is_empty() {
            writes.len()
        } else {
            1
        };
        for run in writes.chunks(run_length) {
            let key = run[run.len() - 1].key();
            if self.refused_keys.contains(key) {
                self.outcomes
                    .push(WriteOutcome::refused(Refusal::TooMuchReturned));
                continue;
            }
            self.execute(run)?;
            if let (Some(limits), Some(outcome)) = (&mut self.limits, self.outcomes.last_mut())
                && !limits.take(outcome.value_bytes())
            {
                *outcome = WriteOutcome::refused(Refusal::TooMuchReturned);
                self.refused_keys.insert(key.into());
            }
        }
        Ok(())
    }

    /// Executes a write that depends on its record, and adds its effect to the snapshots.
    fn update(&mut self, write: Write<'_>) -> Result<(), ReplicaFault> {
        let (key, update) = (write.key(), write.to_update()?);
        #[cfg(feature = "simulation")]
        if budget_mutant::is(BudgetMutant::RefusalOvertaken) {
            self.refused_keys.clear();
        }
        if self.refused_keys.contains(key) {
            self.outcomes
                .push(WriteOutcome::refused(Refusal::TooMuchReturned));
            return Ok(());
        }
        let ([old, new], values) = (&mut self.buffers, &mut self.values);
        let applied = self
            .engine
            .modify(self.partition, key.into(), old, |stored| {
                let (now, next_version) = (self.state.time, self.state.version + 1);
                #[cfg(feature = "simulation")]
                let next_version = next_version
                    - u64::from(stored.is_none() && mutant::is(Mutant::VersionUsedAgain));
                let decided = decide(update, stored.map(record_of), now, next_version, new)
                    .and_then(|(effect, answer)| {
                        let Some(value) = answer.value else {
                            return Ok((effect, answer));
                        };
                        self.returned_bytes += value.len();
                        let fits = match &mut self.limits {
                            Some(limits) => limits.take(value.len()),
                            None => self.returned_bytes <= RETURNED_BYTES_MAX,
                        };
                        if fits {
                            return Ok((effect, answer));
                        }
                        if self.limits.is_some() {
                            self.refused_keys.insert(key.into());
                        }
                        Err(Refusal::TooMuchReturned)
                    });
                self.outcomes
                    .push(outcome(write, decided.map(|(_, answer)| answer), values));
                let effect = decided.map_or(Effect::Keep, |(effect, _)| effect);
                if stored.is_some_and(|it| it.meta.is_expired(now))
                    && effect != Effect::Keep
                    && let Some(counter) = self.engine.keyspace_counter()
                {
                    counter.count_expired(self.partition);
                }
                match effect {
                    Effect::Keep => Effect::Keep,
                    Effect::Remove => {
                        self.snapshots.removed(key);
                        Effect::Remove
                    }
                    Effect::Write(record) => {
                        self.state.version = self.state.version.max(record.meta.version);
                        *self.value_bytes_max = record.value.len().max(*self.value_bytes_max);
                        let stored = stored_as(record, values);
                        self.snapshots.stored(key, stored);
                        Effect::Write(stored)
                    }
                }
            });
        applied.map_err(|_| ReplicaFault::OutOfMemory)
    }

    /// Executes a chunk of plain writes, then adds them to the snapshots.
    fn execute(&mut self, writes: &[Write<'_>]) -> Result<(), ReplicaFault> {
        self.add_versions(writes);
        let mut values = &self.values[..];
        let operations = writes.iter().map(|write| {
            let key = write.key().into();
            match (write, write.value()) {
                (_, Some(value)) => {
                    let stored;
                    (stored, values) = values.split_at(value.len() + VERSION_BYTES);
                    Operation::Put { key, value: stored }
                }
                (Write::Delete { .. }, _) => Operation::Delete { key },
                _ => Operation::Get { key },
            }
        });
        let (chunk, first) = (placed(self.partition, operations), self.outcomes.len());
        run(self.engine, &chunk, self.state.time, &mut self.outcomes)?;
        for (placed, outcome) in chunk.iter().zip(&mut self.outcomes[first..]) {
            match (&placed.operation, outcome) {
                (Operation::Put { key, value }, WriteOutcome::Stored { version }) => {
                    *version = version_in(value)?.1;
                    self.snapshots.stored(key, Record::plain(value));
                }
                (Operation::Delete { key }, _) => self.snapshots.removed(key),
                (_, WriteOutcome::Value { version, value }) => {
                    *version = version_in(value)?.1;
                    let mut stored = std::mem::take(value).into_vec();
                    stored.truncate(stored.len() - VERSION_BYTES);
                    *value = stored.into();
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Assigns the versions of a chunk, and fills `values`.
    fn add_versions(&mut self, writes: &[Write<'_>]) {
        let values = writes.iter().filter_map(Write::value);
        self.values.clear();
        self.values
            .reserve(values.map(|value| value.len() + VERSION_BYTES).sum());
        for write in writes {
            self.state.version += u64::from(!matches!(write, Write::Get { .. }));
            if let Some(value) = write.value() {
                *self.value_bytes_max = value.len().max(*self.value_bytes_max);
                self.values.extend_from_slice(value);
                self.values
                    .extend_from_slice(&self.state.version.to_le_bytes());
            }
        }
    }
}

/// The outcome of an update, or of a conditional put.
fn outcome(
    write: Write<'_>,
    answer: Result<UpdateAnswer<'_>, Refusal>,
    buffer: &mut Vec<u8>,
) -> WriteOutcome {
    match (answer, write) {
        (Err(reason), _) => WriteOutcome::refused(reason),
        (Ok(answer), Write::Update { .. }) => {
            buffer.clear();
            answer.encode(buffer);
            WriteOutcome::Updated(buffer[..].into())
        }
        (Ok(UpdateAnswer { status, meta, .. }), _) => match status {
            UpdateStatus::Stored => WriteOutcome::Stored {
                version: meta.version,
            },
            _ => WriteOutcome::Mismatch {
                found: meta.version,
            },
        },
    }
}

fn is_get(write: &Write<'_>) -> bool {
    matches!(write, Write::Get { .. })
}

fn version_in(stored: &[u8]) -> Result<(&[u8], u64), ReplicaFault> {
    split(stored).ok_or(ReplicaFault::NoVersion)
}

/// A chunk of operations on `partition`.
pub(super) fn placed<'o>(
    partition: u32,
    operations: impl IntoIterator<Item = Operation<'o>>,
) -> Vec<ChunkOperation<'o>> {
    let place = |(number, operation)| ChunkOperation::ungrouped(number, partition, operation);
    operations.into_iter().enumerate().map(place).collect()
}

/// Executes a chunk, and appends an outcome for each operation. The engine knows no versions: they are 0 here, and values are
/// as they are stored.
///
/// # Errors
/// When the engine has refused a put.
pub(super) fn run<E: Engine>(
    engine: &E,
    chunk: &[ChunkOperation<'_>],
    now: u64,
    outcomes: &mut Vec<WriteOutcome>,
) -> Result<(), ReplicaFault> {
    let mut answers = EngineAnswers {
        outcomes,
        is_refused: false,
    };
    let applied = engine.apply_with(
        chunk,
        &mut answers,
        &mut Counters::default(),
        &mut PlainOnly { now },
    );
    debug_assert_eq!(applied, chunk.len(), "every answer fits");
    match answers.is_refused {
        true => Err(ReplicaFault::OutOfMemory),
        false => Ok(()),
    }
}

/// Collects the engine's answers as outcomes.
struct EngineAnswers<'a> {
    outcomes: &'a mut Vec<WriteOutcome>,
    is_refused: bool,
}

impl AnswerSink for EngineAnswers<'_> {
    type Mark = (usize, bool);

    #[inline]
    fn mark(&self) -> (usize, bool) {
        (self.outcomes.len(), self.is_refused)
    }

    #[inline]
    fn rewind(&mut self, (outcomes, is_refused): (usize, bool)) {
        self.outcomes.truncate(outcomes);
        self.is_refused = is_refused;
    }

    #[inline]
    fn answer(&mut self, _: Position, answer: Answer<'_>) -> bool {
        self.outcomes.push(match answer {
            Answer::Stored => WriteOutcome::Stored { version: 0 },
            Answer::Deleted { existed } => WriteOutcome::Deleted { existed },
            Answer::Missing => WriteOutcome::Missing,
            Answer::Value(stored) => WriteOutcome::Value {
                version: 0,
                value: stored.into(),
            },
            _ => {
                self.is_refused = true;
                return true;
            }
        });
        true
    }

    fn value(&mut self, _: Position, stored_bytes: usize) -> Option<&mut [u8]> {
        self.outcomes.push(WriteOutcome::Value {
            version: 0,
            value: vec![0; stored_bytes].into(),
        });
        match self.outcomes.last_mut() {
            Some(WriteOutcome::Value { value, .. }) => Some(value),
            _ => None,
        }
    }

    fn refer(&mut self, _: u64) {}
}
