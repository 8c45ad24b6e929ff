//! Runs with scans: on a correct server, and on servers with wrong answers to scans.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Mutex;

use crate::harness::{SMALL, Scratch, Server, client};
use batchkv_protocol::{Answer, AnswerSink, Counters, Found, Operation, Refusal, group_options};
use batchkv_server::executor::pending::PendingGroup;
use batchkv_server::executor::{Executor, Group, GroupDecision};
use batchkv_store::{ChunkOperation, Usage};

/// The fault in the answer to a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lie {
    /// The first record is missing.
    SkipsTheFirst,
    /// The second record occurs twice.
    Repeats,
    /// There is one record more than requested.
    TooMany,
    /// Each record has the value of the previous one.
    MixesValues,
}

/// A sorted store whose scans have a fault.
struct Ordered {
    records: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    lie: Option<Lie>,
}

impl Ordered {
    fn serve(lie: Option<Lie>) -> Server {
        let executor = move |_| Self {
            records: Mutex::default(),
            lie,
        };
        Server::executing((0, 1), executor)
    }
}

impl Executor for Ordered {
    type Resumption = ();

    fn admit(&self, group: &Group<'_>, _: bool) -> GroupDecision {
        match group.header.flags {
            group_options::SCANS => GroupDecision::Scan,
            _ => GroupDecision::Execute,
        }
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let mut records = self.records.lock().unwrap();
        for (done, placed) in chunk.iter().enumerate() {
            let key = placed.operation.key().to_vec();
            let answer = match (placed.operation, records.get(&key)) {
                (Operation::Get { .. }, Some(value)) => Answer::Value(value),
                (Operation::Get { .. }, None) => Answer::Missing,
                _ => Answer::Stored,
            };
            if !answers.answer(placed.position, answer) {
                return done;
            }
            match placed.operation {
                Operation::Put { value, .. } => {
                    counters.puts += 1;
                    records.insert(key, value.to_vec());
                }
                _ => {
                    counters.gets += 1;
                    counters.hits += u64::from(records.contains_key(&key));
                }
            }
        }
        chunk.len()
    }

    fn scans(&self) -> bool {
        true
    }

    fn scan(&self, _: u32, start: &[u8], found: &mut Found) -> Result<(), Refusal> {
        let records = self.records.lock().unwrap();
        let mut before: Option<&Vec<u8>> = None;
        let range = records.range::<[u8], _>((Included(start), Unbounded));
        for (place, (key, value)) in range.enumerate() {
            let told = match self.lie {
                Some(Lie::SkipsTheFirst) if place == 0 => continue,
                Some(Lie::MixesValues) => before.unwrap_or(value),
                _ => value,
            };
            before = Some(value);
            let mut wants_more = found.push(key, told);
            if self.lie == Some(Lie::Repeats) && place == 1 && wants_more {
                wants_more = found.push(key, told);
            }
            if !wants_more {
                if self.lie == Some(Lie::TooMany) {
                    found.push(&[key, &b"/"[..]].concat(), value);
                }
                break;
            }
        }
        Ok(())
    }

    fn submit(&self, group: PendingGroup) {
        group.resume(());
    }

    fn resume(
        &self,
        (): &(),
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.apply(chunk, answers, counters)
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }
}

#[test]
#[ignore = "full tier"]
fn a_run_with_scans_is_true_and_tells_what_they_returned() {
    let server = Ordered::serve(None);
    let scratch = Scratch::new("scans");
    for words in [
        "--workload E",
        "--workload E --keys user --batch-size 1 --tasks 1 --check-linearizability 1",
        "--mix scan=0.3,read=0.3,update=0.4 --rate 5000",
    ] {
        let (output, hosts) = (scratch.path().display(), &server.address);
        let (code, text, complaints) = client(&format!(
            "--hosts {hosts} {SMALL} {words} --output {output}"
        ));
        assert_eq!(code, 0, "{words}: {text}{complaints}");
        let counts = &scratch.summary("")["counts"];
        let count = |name: &str| counts[name].as_f64().unwrap();
        // The mean is that of 1 to 100, less for scans that begin near the end. A slow machine completes few scans, whose mean
        // varies more.
        let each = count("scanned_records") / count("scans");
        let slack = 5.0 + 5.0 * 29.0 / count("scans").sqrt();
        assert!((each - 50.0).abs() < slack, "{words}: {counts}");
        assert!(text.contains(&format!("{each:.1} records each")), "{text}");
    }
}

#[test]
#[ignore = "full tier"]
fn answers_to_scans_that_cannot_be_are_found() {
    for (lie, named) in [
        (Lie::SkipsTheFirst, "gets found nothing"),
        (Lie::Repeats, "a key that is out of order"),
        (Lie::TooMany, "more records than were asked for"),
        (
            Lie::MixesValues,
            "a value that was not written under its key",
        ),
    ] {
        let server = Ordered::serve(Some(lie));
        let (code, text, complaints) =
            client(&format!("--hosts {} {SMALL} --workload E", server.address));
        assert_eq!(code, 1, "{lie:?}: {text}{complaints}");
        assert!(text.contains("verdict     INVALID"), "{lie:?}: {text}");
        assert!(text.contains(named), "{lie:?}: {text}");
    }
}

#[test]
fn a_server_that_cannot_scan_is_refused_before_the_run() {
    let server = Server::start(0, 1);
    for words in ["--workload E", "--mix read=0.9,scan=0.1"] {
        let (code, text, complaints) =
            client(&format!("--hosts {} {SMALL} {words}", server.address));
        assert_eq!(code, 2, "{text}{complaints}");
        assert!(
            complaints.contains("a single server with --engine lsm"),
            "{complaints}"
        );
    }
    let totals = server.stop();
    assert_eq!(totals.counters.executed(), 0);
}

#[test]
fn records_can_be_looked_at_in_their_order() {
    let server = Ordered::serve(None);
    let out = |words: &str| {
        let (code, text, complaints) = client(&format!("{words} --hosts {}", server.address));
        assert_eq!(complaints.is_empty(), code == 0, "{complaints}");
        (code, text)
    };
    assert_eq!(out("scan"), (1, String::new()));
    for fruit in ["cherry", "apple", "banana"] {
        out(&format!("put {fruit} {}", fruit.len()));
    }
    assert_eq!(out("scan"), (0, "apple\t5\nbanana\t6\ncherry\t6\n".into()));
    assert_eq!(out("scan b --count 1"), (0, "banana\t6\n".into()));
}
