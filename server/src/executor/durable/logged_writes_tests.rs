//! The log has the writes that were acknowledged, whatever ends a chunk early.

use std::collections::BTreeMap;
use std::sync::Arc;

use batchkv_journal::{Disk, Replay, open};
use batchkv_protocol::{
    Answer, AnswerSink, Counters, Key, Operation, PartitionMap, Position, Refusal,
};
use batchkv_store::{ChunkOperation, Dashmap, Engine as _};
use proptest::collection::vec;
use proptest::prelude::*;

use super::tests::{OPTIONS, start_on};
use super::{DurableExecutor, SyncPolicy, log_record};
use crate::executor::Executor as _;
use crate::executor::shared_map::SharedMap;

/// Keys, each with the value of a put.
#[derive(Debug, Default, PartialEq)]
struct Writes(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Replay for Writes {
    fn block(&mut self, _body: &[u8]) -> Result<(), String> {
        Err("no checkpoint was written".to_owned())
    }

    fn record(&mut self, _sequence: u64, mut body: &[u8]) -> Result<(), String> {
        while let Some(row) = log_record::next(&mut body) {
            self.0.push((row.key.into(), row.value.map(Vec::from)));
        }
        Ok(())
    }
}

/// Takes answers until it has `count_max`. A value stands for itself, and any other answer is text.
#[derive(Default)]
struct SlowReader {
    answers: Vec<Vec<u8>>,
    count_max: usize,
    /// An engine, and its number of records at the last answer.
    watched: Option<(Arc<Dashmap>, u64)>,
}

fn shown(answer: Answer<'_>) -> Vec<u8> {
    match answer {
        Answer::Value(value) => value.into(),
        other => format!("{other:?}").into(),
    }
}

impl AnswerSink for SlowReader {
    type Mark = usize;

    fn mark(&self) -> usize {
        self.answers.len()
    }

    fn rewind(&mut self, mark: usize) {
        self.answers.truncate(mark);
    }

    fn answer(&mut self, _position: Position, answer: Answer<'_>) -> bool {
        if let Some((engine, records)) = &mut self.watched {
            *records = engine.usage().records;
        }
        let fits = self.answers.len() < self.count_max;
        self.answers.extend(fits.then(|| shown(answer)));
        fits
    }

    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        let fits = self.answer(position, Answer::Value(&vec![0; value_bytes]));
        fits.then(|| &mut self.answers.last_mut().unwrap()[..])
    }

    fn refer(&mut self, _record: u64) {}
}

fn chunk_of<'a>(operations: &[Operation<'a>]) -> Vec<ChunkOperation<'a>> {
    let place = |(number, operation): (u32, &_)| ChunkOperation {
        position: Position {
            group: 0,
            operation: number,
        },
        partition: 0,
        operation: *operation,
    };
    (0..).zip(operations).map(place).collect()
}

/// The answers and the log of a chunk whose client takes `step` answers at a time.
fn execute(engine: Dashmap, operations: &[Operation<'_>], step: usize) -> (Vec<Vec<u8>>, Writes) {
    let path = tempfile::tempdir().unwrap();
    let disk = Arc::new(Disk::take(path.path()).unwrap());
    let shared = start_on(Arc::clone(&disk), SyncPolicy::None, engine);
    let chunk = chunk_of(operations);
    let mut reader = SlowReader::default();
    let mut counters = Counters::default();
    let mut done = 0;
    while done < chunk.len() {
        reader.count_max += step;
        done += shared.apply(&chunk[done..], &mut reader, &mut counters);
    }
    assert_eq!(counters.executed() + counters.refused, chunk.len() as u64);
    shared.log.make_durable().unwrap();
    drop(shared);
    let mut logged = Writes::default();
    open(disk, OPTIONS, &mut logged).unwrap();
    (reader.answers, logged)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_write_is_logged_once_and_the_answers_are_those_of_a_map(
        drawn in vec((0..3, "[a-c]", "[0-9]{0,3}"), 1..32),
        step in 1..20_usize,
        has_gets: bool,
    ) {
        let mut map = BTreeMap::new();
        let (mut operations, mut answers, mut writes) = (Vec::new(), Vec::new(), Writes::default());
        for (kind, name, value) in &drawn {
            let (key, value) = (Key::from(name.as_str()), value.as_bytes());
            let (operation, answer) = match kind {
                0 if has_gets => (Operation::Get { key }, map.get(name).copied().map_or(Answer::Missing, Answer::Value)),
                1 => (Operation::Delete { key }, Answer::Deleted { existed: map.remove(name).is_some() }),
                _ => {
                    map.insert(name, value);
                    (Operation::Put { key, value }, Answer::Stored)
                }
            };
            if operation.is_write() {
                writes.0.push((key.bytes().into(), map.get(name).map(|it| it.to_vec())));
            }
            operations.push(operation);
            answers.push(shown(answer));
        }
        prop_assert_eq!(execute(Dashmap::new(1, None), &operations, step), (answers, writes));
    }
}

#[test]
fn a_logged_put_that_the_engine_refuses_is_undone_in_the_log() {
    let key = Key::from("key");
    let puts = [&b"old"[..], &[0; 2000]].map(|value| Operation::Put { key, value });
    let (answers, logged) = execute(Dashmap::new(1, Some(1000)), &puts, 2);
    assert_eq!(
        answers,
        [Answer::Stored, Answer::Refused(Refusal::OutOfMemory)].map(shown)
    );
    assert_eq!(logged.0.last().unwrap().1, Some(b"old".into()));
}

#[test]
fn no_get_shows_a_put_that_the_engine_refuses() {
    let key = Key::from("key");
    let value = &[0; 2000];
    let operations = [
        Operation::Put { key, value },
        Operation::Get { key },
        Operation::Delete { key },
    ];
    let (answers, _) = execute(Dashmap::new(1, Some(1000)), &operations, 3);
    let refused = Answer::Refused(Refusal::OutOfMemory);
    assert_eq!(
        answers,
        [refused, refused, Answer::Deleted { existed: false }].map(shown)
    );
}

#[test]
fn a_get_of_a_pipeline_follows_the_put_of_another_key() {
    let path = tempfile::tempdir().unwrap();
    let disk = Arc::new(Disk::take(path.path()).unwrap());
    let shared = start_on(disk, SyncPolicy::None, Dashmap::new(1, None));
    let chunk = chunk_of(&[
        Operation::Put {
            key: "a".into(),
            value: b"1",
        },
        Operation::Get { key: "b".into() },
    ]);
    let mut reader = SlowReader {
        answers: Vec::new(),
        count_max: 2,
        watched: Some((Arc::clone(&shared.engine), 0)),
    };
    let executor = DurableExecutor {
        shared: Arc::new(shared),
        map: Arc::new(SharedMap::new(
            &PartitionMap::fixed(1, 1).unwrap(),
            Vec::new(),
        )),
        server_index: 0,
    };
    assert_eq!(
        executor.apply_ungrouped(&chunk, &mut reader, &mut Counters::default()),
        2
    );
    assert_eq!(reader.watched.unwrap().1, 1);
}
