//! Random histories with copies during writes, and mutants that these histories detect.

use super::copied_replica::{CopiedReplica, Mutant};
use super::model::{Owned, encoded};
use batchkv_cluster::limits::SESSION_BYTES_MAX;
use batchkv_cluster::{Proposal, ProposalAnswer, Sequence};
use batchkv_store::{Dashmap, Exportable, Partitioned};
use proptest::collection::vec;
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_oneof, proptest};
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};

/// Longest value, exclusive.
const VALUE_BYTES_MAX: usize = 70_000;
/// The session's client acknowledges its answers when more gets than this are unacknowledged. Otherwise their values
/// could fill the session, which would then refuse new groups.
const GETS_MAX: usize = 2;
const _: () = assert!(GETS_MAX * VALUE_BYTES_MAX < SESSION_BYTES_MAX / 3 * 2);

/// Kind, number of the key, bytes of the value.
type Drawn = (u8, u8, usize);

#[derive(Debug, Clone)]
enum Step {
    /// The groups of one entry; the flag tells whether a group belongs to the session.
    Entry(Vec<(bool, Vec<Drawn>)>),
    /// A resent group of the session, counted from the last one.
    Again(usize),
    BeginTransfer,
    Fetch(usize),
}

fn write() -> impl Strategy<Value = Drawn> {
    let value_bytes =
        prop_oneof![6 => 0..40usize, 3 => 5_000..9_000usize, 1 => 60_000..VALUE_BYTES_MAX];
    (any::<u8>(), 0..30u8, value_bytes)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => vec((any::<bool>(), vec(write(), 1..8)), 1..4).prop_map(Step::Entry),
        2 => (0..6usize).prop_map(Step::Again),
        2 => Just(Step::BeginTransfer),
        4 => (1..4usize).prop_map(Step::Fetch),
    ]
}

/// One history: the cluster, and the groups of its only session.
struct History<E> {
    world: CopiedReplica<E>,
    session: u64,
    sent: Vec<(Sequence, Vec<Owned>)>,
    /// The lowest number whose answer the client has not acknowledged.
    floor: u64,
    /// Number of gets from the floor on.
    gets: usize,
}

impl<E: Exportable> History<E> {
    fn begin(make: fn() -> E, mutant: Mutant) -> Result<Self, String> {
        let mut world = CopiedReplica::new(make, mutant);
        let answers = world.apply(vec![Proposal::OpenSession.encode().unwrap()])?;
        let [ProposalAnswer::Opened { session }] = answers[..] else {
            return Err(format!("{answers:?}"));
        };
        Ok(Self {
            world,
            session,
            sent: Vec::new(),
            floor: 0,
            gets: 0,
        })
    }

    fn step(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Entry(groups) => {
                let groups = groups.iter().map(|(is_numbered, drawn)| {
                    let writes: Vec<Owned> = drawn.iter().map(|one| self.write(*one)).collect();
                    (*is_numbered, writes)
                });
                let groups: Vec<_> = groups.collect();
                let groups = groups
                    .into_iter()
                    .map(|(is_numbered, writes)| {
                        (is_numbered.then(|| self.number(&writes)), writes)
                    })
                    .collect();
                self.apply(groups)
            }
            Step::Again(before) => match self.sent.iter().rev().nth(*before).cloned() {
                Some((sequence, writes)) => self.apply(vec![(Some(sequence), writes)]),
                None => Ok(()),
            },
            Step::BeginTransfer => {
                self.world.begin_transfer();
                Ok(())
            }
            Step::Fetch(chunks) => self.world.fetch(*chunks),
        }
    }

    fn write(&self, (kind, number, value_bytes): Drawn) -> Owned {
        let key = vec![number; usize::from(number % 12) + 1];
        let value = vec![kind; value_bytes];
        let version = self.world.model.version_of(&key);
        match kind % 8 {
            0..=2 => Owned::Put(key, value),
            3 => Owned::Delete(key),
            4 => Owned::PutIf(key, value, version),
            5 => Owned::PutIf(key, value, 0),
            6 => Owned::PutIf(key, value, version + 1),
            _ => Owned::Get(key),
        }
    }

    fn number(&mut self, writes: &[Owned]) -> Sequence {
        let number = self.sent.len() as u64;
        if self.gets > GETS_MAX {
            (self.floor, self.gets) = (number, 0);
        }
        let is_get = |write: &&Owned| matches!(write, Owned::Get(_));
        self.gets += writes.iter().filter(is_get).count();
        let sequence = Sequence {
            session: self.session,
            number,
            floor: self.floor,
        };
        self.sent.push((sequence, writes.to_vec()));
        sequence
    }

    fn apply(&mut self, groups: Vec<(Option<Sequence>, Vec<Owned>)>) -> Result<(), String> {
        let proposals = groups
            .iter()
            .map(|(sequence, writes)| encoded(*sequence, writes))
            .collect();
        let answers = self.world.apply(proposals)?;
        let model = &mut self.world.model;
        for ((sequence, writes), answer) in groups.iter().zip(answers) {
            let expected = model.apply(*sequence, writes);
            if answer != expected {
                return Err(format!("{writes:?}: {answer:?}, not {expected:?}"));
            }
        }
        Ok(())
    }
}

fn check<E: Exportable>(make: fn() -> E, mutant: Mutant, steps: &[Step]) -> Result<(), String> {
    let mut history = History::begin(make, mutant)?;
    for step in steps {
        history.step(step)?;
    }
    history.world.finish()
}

fn dashmap() -> Dashmap {
    Dashmap::new(1, None)
}

fn partitioned() -> Partitioned {
    Partitioned::new(4, None)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn replicas_and_their_copies_agree_with_a_model(steps in vec(step(), 1..40)) {
        check(dashmap, Mutant::Nothing, &steps).map_err(TestCaseError::fail)?;
        check(partitioned, Mutant::Nothing, &steps).map_err(TestCaseError::fail)?;
    }
}

fn is_caught(mutant: Mutant) -> bool {
    let config = Config {
        max_shrink_iters: 0,
        ..Config::with_cases(100)
    };
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut runner = TestRunner::new_with_rng(config, rng);
    let result = runner.run(&vec(step(), 1..40), |steps| {
        check(dashmap, mutant, &steps).map_err(TestCaseError::fail)
    });
    result.is_err()
}

#[test]
fn mutants_are_caught() {
    assert!(!is_caught(Mutant::Nothing));
    assert!(is_caught(Mutant::WritesMeanwhileLost));
    assert!(is_caught(Mutant::TableOfTheBeginning));
    assert!(is_caught(Mutant::NothingSkipped));
}
