//! Executes writes on the engine, in windows of operations, so that their cache misses overlap.

use super::ReplicaFault;
use super::snapshot::SnapshotCursors;
use crate::limits::VERSION_BYTES;
use crate::outcome::{WriteOutcome, WriteOutcomes};
use crate::proposal::Write;
use crate::versioned_values::split;
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation, Position};
use batchkv_store::{Engine, WINDOW_OPERATIONS, WindowOperation};

/// The execution of one group's writes.
pub(super) struct Execution<'e, E> {
    engine: &'e E,
    partition: u32,
    version: &'e mut u64,
    snapshots: &'e mut SnapshotCursors,
    /// The values of a window's puts as they are stored, each with its version.
    values: Vec<u8>,
    outcomes: Vec<WriteOutcome>,
}

impl<'e, E: Engine> Execution<'e, E> {
    pub(super) fn new(
        engine: &'e E,
        partition: u32,
        version: &'e mut u64,
        snapshots: &'e mut SnapshotCursors,
    ) -> Self {
        Self {
            engine,
            partition,
            version,
            snapshots,
            values: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Executes the writes in order, and returns their outcomes.
    pub(super) fn run(mut self, writes: &[Write<'_>]) -> Result<WriteOutcomes, ReplicaFault> {
        self.outcomes.reserve(writes.len());
        // A condition depends on all earlier writes, so it begins a new window.
        let is_conditional =
            |write: &Write<'_>| matches!(write, Write::PutIf { .. } | Write::Restore { .. });
        for mut writes in writes.chunk_by(|_, next| !is_conditional(next)) {
            if let Some(found) = self.mismatch(&writes[0])? {
                self.outcomes.push(WriteOutcome::Mismatch { found });
                writes = &writes[1..];
            }
            for window in writes.chunks(WINDOW_OPERATIONS) {
                self.execute(window)?;
            }
        }
        Ok(self.outcomes.into())
    }

    /// The key's version, if the write has a condition that it does not meet.
    fn mismatch(&self, write: &Write<'_>) -> Result<Option<u64>, ReplicaFault> {
        Ok(match *write {
            Write::PutIf { key, version, .. } => {
                Some(self.version_of(key)?).filter(|found| *found != version)
            }
            // A version that is still to be assigned would be assigned twice.
            Write::Restore { key, version, .. } => Some(self.version_of(key)?)
                .filter(|found| *found >= version || version > *self.version),
            Write::Put { .. } | Write::Delete { .. } | Write::Get { .. } => None,
        })
    }

    /// The key's version; 0 if the key is absent.
    fn version_of(&self, key: &[u8]) -> Result<u64, ReplicaFault> {
        let get = placed(self.partition, [Operation::Get { key: key.into() }]);
        let mut found = Vec::new();
        run(self.engine, &get, &mut found)?;
        match found.pop() {
            Some(WriteOutcome::Value { value, .. }) => Ok(version_in(&value)?.1),
            _ => Ok(0),
        }
    }

    /// Executes a window of writes whose conditions are met, then adds them to the snapshots.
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
        let (window, first) = (placed(self.partition, operations), self.outcomes.len());
        run(self.engine, &window, &mut self.outcomes)?;
        for (placed, outcome) in window.iter().zip(&mut self.outcomes[first..]) {
            match (&placed.operation, outcome) {
                (Operation::Put { key, value }, WriteOutcome::Stored { version }) => {
                    *version = version_in(value)?.1;
                    self.snapshots.stored(key, value);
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

    /// Assigns the versions of a window, and fills `values`.
    fn add_versions(&mut self, writes: &[Write<'_>]) {
        let values = writes.iter().filter_map(Write::value);
        self.values.clear();
        self.values
            .reserve(values.map(|value| value.len() + VERSION_BYTES).sum());
        for write in writes {
            let version = match write {
                Write::Get { .. } => continue,
                Write::Restore { version, .. } => *version,
                Write::Put { .. } | Write::PutIf { .. } | Write::Delete { .. } => {
                    *self.version += 1;
                    *self.version
                }
            };
            if let Some(value) = write.value() {
                self.values.extend_from_slice(value);
                self.values.extend_from_slice(&version.to_le_bytes());
            }
        }
    }
}

fn version_in(stored: &[u8]) -> Result<(&[u8], u64), ReplicaFault> {
    split(stored).ok_or(ReplicaFault::NoVersion)
}

/// A window of operations on `partition`.
pub(super) fn placed<'o>(
    partition: u32,
    operations: impl IntoIterator<Item = Operation<'o>>,
) -> Vec<WindowOperation<'o>> {
    let place = |(number, operation)| WindowOperation {
        position: Position {
            group: 0,
            operation: number as u32,
        },
        partition,
        operation,
    };
    operations.into_iter().enumerate().map(place).collect()
}

/// Executes a window, and appends an outcome for each operation. The engine knows no versions: they are 0 here, and values are
/// as they are stored.
///
/// # Errors
/// When the engine has refused a put.
pub(super) fn run<E: Engine>(
    engine: &E,
    window: &[WindowOperation<'_>],
    outcomes: &mut Vec<WriteOutcome>,
) -> Result<(), ReplicaFault> {
    let mut answers = EngineAnswers {
        outcomes,
        is_refused: false,
    };
    let applied = engine.apply(window, &mut answers, &mut Counters::default());
    debug_assert_eq!(applied, window.len(), "there is always room");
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
