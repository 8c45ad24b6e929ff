//! Compares groups that are executed through their write sets with groups that are executed directly, on each engine.

use batchkv_cluster::ReplicaReader;
use batchkv_cluster::group_answers::{AppliedWrites, answer_group, answer_writes};
use batchkv_cluster::{Proposal, ProposalAnswer as Applied, Replica, WriteOutcome, WriteSet};
use batchkv_protocol::{
    Answer, AnswerBuffer, AnswerBufferCursor, AnswerSink, Counters, Operation, Position, Refusal,
};
use batchkv_store::KeyLister;
use batchkv_store::{ChunkOperation, Dashmap, Engine, Exportable, Partitioned};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, proptest};
use std::sync::Arc;
use std::sync::LazyLock;

/// An answer that owns its value.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Owned {
    Value(Vec<u8>),
    Other(Answer<'static>),
}

/// Collects answers in order.
#[derive(Default)]
struct Kept(Vec<(Position, Owned)>);

impl AnswerSink for Kept {
    type Mark = usize;

    fn mark(&self) -> usize {
        self.0.len()
    }
    fn rewind(&mut self, mark: usize) {
        self.0.truncate(mark);
    }
    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        let owned = match answer {
            Answer::Value(value) => Owned::Value(value.to_vec()),
            Answer::Missing => Owned::Other(Answer::Missing),
            Answer::Stored => Owned::Other(Answer::Stored),
            Answer::Deleted { existed } => Owned::Other(Answer::Deleted { existed }),
            Answer::Refused(reason) => Owned::Other(Answer::Refused(reason)),
            Answer::WrongOwner(known) => Owned::Other(Answer::WrongOwner(known)),
            Answer::Opened { session } => Owned::Other(Answer::Opened { session }),
            Answer::StoredAs { version } => Owned::Other(Answer::StoredAs { version }),
            Answer::Records(records) => Owned::Value(records.as_bytes().to_vec()),
            _ => unreachable!("only plain operations are sent"),
        };
        self.0.push((position, owned));
        true
    }
    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        self.answer(position, Answer::Value(&vec![0; value_bytes]));
        match self.0.last_mut() {
            Some((_, Owned::Value(value))) => Some(value),
            _ => None,
        }
    }
    fn refer(&mut self, _: u64) {}
}

const GROUP: u32 = 3;
const SLOT: u32 = 2;

fn refused(_: &WriteOutcome) -> Answer<'static> {
    Answer::Refused(Refusal::UnknownFlag)
}

fn place<'o>((operation, one): (u32, &Operation<'o>)) -> ChunkOperation<'o> {
    ChunkOperation {
        position: Position {
            group: GROUP,
            operation,
        },
        partition: SLOT,
        operation: *one,
    }
}

/// Executes the group directly, on an engine without versions.
fn directly(engine: &impl Engine, operations: &[Operation<'_>]) -> (Kept, Counters) {
    let (mut kept, mut counters) = (Kept::default(), Counters::default());
    let placed: Vec<ChunkOperation<'_>> = (0..).zip(operations).map(place).collect();
    for chunk in placed.chunks(64) {
        engine.apply(chunk, &mut kept, &mut counters);
    }
    (kept, counters)
}

fn replicated<E: Exportable>(
    engine: &Arc<E>,
    replica: &mut Replica<E>,
    operations: &[Operation<'_>],
    conditional: bool,
) -> (Kept, Counters) {
    let set = WriteSet::of(operations, conditional);
    let mut outcomes = None;
    if !set.writes.is_empty() {
        let writes = set.writes;
        let proposal = Proposal::Writes {
            sequence: None,
            writes,
        };
        let bytes = proposal.encode().unwrap();
        let index = replica.applied() + 1;
        let applied = replica.apply(index, 0, [&bytes[..]], |answer, _| outcomes = Some(answer));
        applied.unwrap();
    }
    let outcomes = match &outcomes {
        Some(Applied::Applied(outcomes)) => &outcomes[..],
        None => &[],
        Some(other) => panic!("{other:?}"),
    };
    let written = AppliedWrites {
        positions: &set.positions,
        answered_gets: &set.answered_gets,
        outcomes,
        versions: false,
        limits: batchkv_cluster::ReturnLimits::NONE,
    };
    if set.positions.len() == operations.len() {
        return handed_on(answer_writes(GROUP, written, refused));
    }
    let placed: Vec<ChunkOperation<'_>> = (0..).zip(operations).map(place).collect();
    handed_on(answer_group(
        placed.into_iter(),
        written,
        reader(&**engine),
        refused,
    ))
}

fn handed_on((answers, counters): (AnswerBuffer, Counters)) -> (Kept, Counters) {
    let mut kept = Kept::default();
    assert!(answers.hand_on(&mut AnswerBufferCursor::default(), &mut kept));
    (kept, counters)
}

/// Kind, key, length of the value.
type Drawn = (u8, u8, u8);

fn check<E: Exportable>(make: fn() -> E, groups: &[Vec<Drawn>], conditional: bool) {
    let plain = make();
    let engine = Arc::new(make());
    let mut replica = Replica::new(Arc::clone(&engine), SLOT);
    let value = [9; 256];
    for group in groups {
        let keys: Vec<[u8; 2]> = group.iter().map(|one| [one.1 % 9, 1]).collect();
        let operations: Vec<Operation<'_>> = group
            .iter()
            .zip(&keys)
            .map(|(drawn, key)| {
                let key = key.into();
                match drawn.0 % 8 {
                    0 => Operation::Put {
                        key,
                        value: &value[..usize::from(drawn.2)],
                    },
                    1 => Operation::Delete { key },
                    _ => Operation::Get { key },
                }
            })
            .collect();
        let (expected, expected_counters) = directly(&plain, &operations);
        let (found, counters) = replicated(&engine, &mut replica, &operations, conditional);
        assert_eq!((found.0, counters), (expected.0, expected_counters));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn answers_equal_those_of_direct_execution(
        groups in vec(vec(any::<Drawn>(), 1..150), 1..6), conditional: bool
    ) {
        check(|| Dashmap::new(4, None), &groups, conditional);
        check(|| Partitioned::new(4, None), &groups, conditional);
    }
}

#[test]
fn operations_without_an_answer_are_refused() {
    let operations = [Operation::Get { key: b"a".into() }; 3];
    let written = AppliedWrites {
        positions: &[0, 1],
        answered_gets: &[(2, 0)],
        outcomes: &[WriteOutcome::Forgotten, WriteOutcome::Mismatch { found: 4 }],
        versions: false,
        limits: batchkv_cluster::ReturnLimits::NONE,
    };
    let placed: Vec<ChunkOperation<'_>> = (0..).zip(&operations).map(place).collect();
    let engine = Dashmap::new(4, None);
    let (kept, counters) = handed_on(answer_group(
        placed.into_iter(),
        written,
        reader(&engine),
        refused,
    ));
    let refused = Owned::Other(Answer::Refused(Refusal::UnknownFlag));
    let answers: Vec<&Owned> = kept.0.iter().map(|(_, answer)| answer).collect();
    assert_eq!(answers, [&refused; 3]);
    assert_eq!(counters.refused, 3);
}

fn reader<E>(engine: &E) -> ReplicaReader<'_, E> {
    static LISTER: LazyLock<KeyLister> = LazyLock::new(|| KeyLister::new(None));
    ReplicaReader {
        engine,
        lister: &LISTER,
        partition: 0,
        time: 0,
    }
}
