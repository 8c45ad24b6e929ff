use batchkv_report::history::audit::{Audit, CheckedClient};
use batchkv_workload::{StaleReadDetector, Ticket};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const MILLI: u64 = 1_000_000;

/// A write or delete in a schedule; times are in milliseconds.
#[derive(Debug, Clone)]
struct ScheduledWrite {
    writer: usize,
    record: u64,
    deletes: bool,
    sent: u64,
    /// When it takes effect; `None`: never.
    effect: Option<u64>,
    /// When it ends, and whether with an answer.
    over: (u64, bool),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Sent,
    Effect,
    Over,
}

/// A writer with its latest sequence.
struct Author {
    ledger: WriteLog,
    ends: WriteWatermarks,
    witness: StaleReadDetector,
    next: u64,
}

impl Author {
    fn new(writer: usize, zero: Instant) -> Self {
        Self {
            ledger: WriteLog::new(writer as u16, zero),
            ends: WriteWatermarks::new(zero),
            witness: StaleReadDetector::new(8, 1),
            next: 1,
        }
    }
}

/// Executes all operations in the order of their times. Returns the writers and the final value of each record.
fn perform(
    deeds: &[ScheduledWrite],
    zero: Instant,
) -> (Vec<Author>, BTreeMap<u64, Option<ValueId>>) {
    let mut authors: Vec<Author> = (0..3).map(|writer| Author::new(writer, zero)).collect();
    let mut moments = Vec::new();
    for (number, deed) in deeds.iter().enumerate() {
        moments.push((deed.sent, Moment::Sent, number));
        moments.extend(deed.effect.map(|at| (at, Moment::Effect, number)));
        moments.push((deed.over.0, Moment::Over, number));
    }
    moments.sort_unstable();
    let mut sent: Vec<Option<(u64, Ticket)>> = vec![None; deeds.len()];
    let mut state: BTreeMap<u64, Option<ValueId>> = BTreeMap::new();
    for (millis, moment, number) in moments {
        let (deed, now) = (&deeds[number], zero + Duration::from_millis(millis));
        let author = &mut authors[deed.writer];
        match moment {
            Moment::Sent => {
                sent[number] = Some((author.next, author.witness.begin(author.next)));
                if deed.deletes {
                    author.ledger.delete_sent(deed.record, author.next);
                }
                author.next += 1;
            }
            Moment::Effect => {
                let (sequence, _) = sent[number].unwrap();
                let value = ValueId::new(deed.writer as u16, sequence);
                state.insert(deed.record, (!deed.deletes).then_some(value));
            }
            Moment::Over => {
                let (sequence, ticket) = sent[number].unwrap();
                if deed.over.1 {
                    author.witness.end(ticket);
                    let queued = zero + Duration::from_millis(deed.sent);
                    author.ledger.acknowledged(deed.record, queued);
                } else {
                    author.witness.give_up(ticket);
                    let deleted = deed.deletes.then_some(deed.record);
                    author
                        .ledger
                        .unknown(sequence..sequence + 1, deleted.into_iter());
                }
                let below = author.witness.over_below(author.next);
                author.ends.mark(now, below, false);
            }
        }
    }
    (authors, state)
}

/// Audits writers 0 and 1 of one client, and writer 2 of another client whose clock is off by at most `skew_nanos`.
fn audit(
    deeds: &[ScheduledWrite],
    state: impl Fn(BTreeMap<u64, Option<ValueId>>) -> BTreeMap<u64, Option<ValueId>>,
    skew_nanos: i64,
) -> Audit {
    let zero = Instant::now();
    let (mut authors, there) = perform(deeds, zero);
    let there = state(there);
    for author in &mut authors {
        let end = zero + Duration::from_secs(10);
        let below = author.witness.over_below(author.next);
        author.ends.mark(end, below, true);
        author.ledger.settle(author.ends.clone());
        for record in author.ledger.records() {
            let found = there.get(&record).copied();
            author
                .ledger
                .read_back(record, found.unwrap_or(Some(ValueId::new(0, 0))));
        }
    }
    let nanos = |at: Instant| 1_000_000_000 + (at - zero).as_nanos() as u64;
    let skewed = |at: Instant| nanos(at).saturating_add_signed(skew_nanos);
    let testimonies = [
        client_audit(&[&authors[0].ledger, &authors[1].ledger], nanos),
        client_audit(&[&authors[2].ledger], skewed),
    ];
    let bound_nanos = skew_nanos.unsigned_abs();
    let witnessed: Vec<_> = ["node1", "node2"]
        .iter()
        .zip(&testimonies)
        .map(|(client, testimony)| {
            let text = testimony.to_json();
            assert_eq!(ClientAudit::from_json(&text).as_ref(), Ok(testimony));
            CheckedClient {
                client,
                bound_nanos,
                testimony,
            }
        })
        .collect();
    let mut audit = Audit::default();
    audit.check(&witnessed, 1_000_000_000, |record| format!("user{record}"));
    audit
}

fn deed() -> impl Strategy<Value = (usize, u64, bool, u64, u64, u64, u8)> {
    (
        0..3_usize,
        0..3_u64,
        any::<bool>(),
        0..400_u64,
        0..30_u64,
        0..30_u64,
        0..6_u8,
    )
}

proptest! {
    /// A correct store executes each acknowledged write once, between its sending and its answer. It executes a write of
    /// unknown outcome at any later time or never. The audit must find no loss.
    #[test]
    fn a_correct_store_passes_the_audit(
        drawn in vec(deed(), 1..60),
        skew_millis in -20..20_i64,
    ) {
        let deeds: Vec<ScheduledWrite> = drawn
            .into_iter()
            .map(|(writer, record, deletes, sent, until_effect, until_over, fate)| {
                let effect = sent + until_effect;
                let (effect, answered) = match fate {
                    0 => (None, false),
                    1 => (Some(effect + 100), false),
                    _ => (Some(effect), true),
                };
                let over = (sent + until_effect + until_over, answered);
                ScheduledWrite { writer, record, deletes, sent, effect, over }
            })
            .collect();
        let audit = audit(&deeds, |there| there, skew_millis * MILLI as i64);
        prop_assert_eq!(audit.lost, 0, "{:?}", audit.examples);
        prop_assert!(audit.records.is_some());
    }
}

/// An acknowledged write or delete, from `sent` to `over` in milliseconds.
fn acknowledged(writer: usize, deletes: bool, sent: u64, over: u64) -> ScheduledWrite {
    ScheduledWrite {
        writer,
        record: 1,
        deletes,
        sent,
        effect: Some(sent + 1),
        over: (over, true),
    }
}

/// The losses that the audit reports if the record holds `found` at the end.
fn found(deeds: &[ScheduledWrite], found: Option<(u16, u64)>) -> Vec<String> {
    let found = found.map(|(writer, sequence)| ValueId::new(writer, sequence));
    let audit = audit(deeds, |_| BTreeMap::from([(1, found)]), 2 * MILLI as i64);
    assert_eq!(audit.lost, audit.examples.len() as u64);
    audit.examples
}

#[test]
fn an_older_write_of_another_client_is_a_loss() {
    let deeds = [
        acknowledged(0, false, 10, 20),
        acknowledged(2, false, 50, 60),
    ];
    assert_eq!(found(&deeds, Some((2, 1))), Vec::<String>::new());
    let words = found(&deeds, Some((0, 1)));
    assert_eq!(
        words,
        [
            "record 1 (key user1): a write or delete of node2 that was sent 0.050 s after the measured window's start was \
             acknowledged, but the record has write 1 of writer 0 of node1, which had ended by 0.022 s"
        ]
    );
    assert!(found(&deeds, Some((1, 0)))[0].contains("the record has the loaded value"));
    assert!(found(&deeds, None)[0].contains("the record has no value, and no client deleted it"));
    // Overlapping operations have no order.
    let deeds = [
        acknowledged(0, false, 10, 49),
        acknowledged(2, false, 50, 60),
    ];
    assert_eq!(found(&deeds, Some((0, 1))), Vec::<String>::new());
}

#[test]
fn a_delete_explains_nothing_that_was_written_behind_it() {
    let deeds = [
        acknowledged(0, true, 10, 20),
        acknowledged(2, false, 50, 60),
    ];
    assert!(
        found(&deeds, None)[0]
            .contains("the record has no value, and its last delete had ended by 0.022 s")
    );
    let deeds = [
        acknowledged(0, true, 10, 55),
        acknowledged(2, false, 50, 60),
    ];
    assert_eq!(found(&deeds, None), Vec::<String>::new());
    // The write may still be executed, or its answer was lost.
    let unknown = ScheduledWrite {
        over: (20, false),
        ..acknowledged(0, true, 10, 0)
    };
    let deeds = [unknown, acknowledged(2, false, 50, 60)];
    assert_eq!(found(&deeds, None), Vec::<String>::new());
    let unknown = ScheduledWrite {
        over: (20, false),
        ..acknowledged(0, false, 10, 0)
    };
    let deeds = [
        unknown,
        acknowledged(0, false, 30, 40),
        acknowledged(2, false, 50, 60),
    ];
    assert_eq!(found(&deeds, Some((0, 1))), Vec::<String>::new());
    assert!(
        !found(&deeds, Some((0, 2))).is_empty(),
        "what follows an unknown one is over"
    );
}
