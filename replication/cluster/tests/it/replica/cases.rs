//! Single cases: faults that stop a replica, conditions that end a snapshot, and invalid snapshots.

use super::copied_replica::apply_all;
use super::model::{Owned, encoded};
use super::snapshots::whole_snapshot;
use batchkv_cluster::incarnation::before_versions;
use batchkv_cluster::limits::{CHUNK_BYTES, SESSION_IDLE_MAX, SNAPSHOT_BYTES_MAX};
use batchkv_cluster::replica::{ImportError, ReplicaFault, ReplicaImport, SnapshotError};
use batchkv_cluster::{
    GroupRefusal, Proposal, ProposalAnswer, Replica, Sequence, Write, WriteOutcome,
};
use batchkv_store::Dashmap;
use std::sync::Arc;

fn replica() -> Replica<Dashmap> {
    Replica::new(Arc::new(Dashmap::new(1, None)), 0)
}

fn put(number: u32, value_bytes: usize) -> Vec<u8> {
    let key = number.to_le_bytes().to_vec();
    encoded(None, &[Owned::Put(key, vec![7; value_bytes])])
}

fn apply(replica: &mut Replica<Dashmap>, index: u64, proposal: &[u8]) -> ProposalAnswer {
    apply_all(replica, index, 0, [proposal]).unwrap().remove(0)
}

fn import(snapshot: &[u8]) -> Result<Replica<Dashmap>, ImportError> {
    let mut import = ReplicaImport::begin(Arc::new(Dashmap::new(1, None)), 0);
    for chunk in snapshot.chunks(7) {
        import.take(chunk)?;
    }
    import.finish()
}

#[test]
fn sessions_of_one_entry_are_distinct_and_expire_with_log_time() {
    let mut replica = replica();
    let open = Proposal::OpenSession.encode().unwrap();
    let answers = apply_all(&mut replica, 5, 0, [&open[..], &open[..]]).unwrap();
    let [
        ProposalAnswer::Opened { session: one },
        ProposalAnswer::Opened { session: two },
    ] = answers[..]
    else {
        panic!("{answers:?}");
    };
    assert_ne!(one, two);
    let group = |session| {
        let sequence = Sequence {
            session,
            number: 0,
            floor: 0,
        };
        encoded(Some(sequence), &[Owned::Delete(vec![1])])
    };
    let deleted = ProposalAnswer::Applied([WriteOutcome::Deleted { existed: false }].into());
    assert_eq!(apply(&mut replica, 6, &group(one)), deleted);
    let later = SESSION_IDLE_MAX.as_millis() as u64 + 1;
    let answers = apply_all(&mut replica, 7, later, [&group(two)[..]]).unwrap();
    assert_eq!(
        answers,
        [ProposalAnswer::Refused(GroupRefusal::SessionExpired)]
    );
    assert_eq!((replica.applied(), replica.version()), (7, 1));
}

#[test]
fn a_replica_that_cannot_follow_stops_for_good() {
    let mut small = Replica::new(Arc::new(Dashmap::new(1, Some(1000))), 0);
    assert!(apply_all(&mut small, 1, 0, [&put(1, 100)[..]]).is_ok());
    let expected = Err(ReplicaFault::OutOfMemory);
    assert_eq!(apply_all(&mut small, 2, 0, [&put(2, 2000)[..]]), expected);
    assert_eq!(apply_all(&mut small, 3, 0, [&put(1, 1)[..]]), expected);
    assert_eq!(small.applied(), 1);
    let snapshot = small.begin_snapshot();
    assert_eq!(small.next_chunk(snapshot), Err(SnapshotError::Stopped));

    let with_empty_update = [1, 4, 2, 0, 1, 5, 3, 1, 0, 2, 0];
    for proposal in [&[1, 9][..], &with_empty_update] {
        let mut damaged = replica();
        let found = apply_all(&mut damaged, 1, 0, [proposal]);
        assert!(
            matches!(found, Err(ReplicaFault::Malformed(_))),
            "{found:?}"
        );
        assert!(apply_all(&mut damaged, 1, 0, [&put(1, 1)[..]]).is_err());
    }
}

#[test]
fn golden_snapshot() {
    let mut replica = replica();
    apply(&mut replica, 1, &put(1, 2));
    let id = replica.begin_snapshot();
    let delete = encoded(None, &[Owned::Delete(vec![1, 0, 0, 0])]);
    apply(&mut replica, 2, &delete);
    apply(&mut replica, 3, &put(513, 0));
    let snapshot = replica.next_chunk(id).unwrap().unwrap();
    assert_eq!(replica.next_chunk(id), Ok(None));
    let expected = [
        &b"bkvi\x01"[..],
        &[2, 4, 0, 1, 0, 0, 0], // written since the beginning
        &[1, 4, 0, 8, 0, 0, 0, 1, 2, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0],
        &[1, 4, 0, 8, 0, 0, 0, 1, 2, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0], // copied
        &[3, 3, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0],       // applied, version
        &[3, 0, 0, 0, 1, 0, 0],                                     // table
    ]
    .concat();
    assert_eq!(snapshot, expected);
    assert_eq!(import(&snapshot).unwrap().digest(), replica.digest());
}

#[test]
fn a_consistency_marker_keeps_a_digest_and_changes_nothing() {
    let (mut replica, mark) = (replica(), Proposal::ConsistencyMarker.encode().unwrap());
    assert_eq!(replica.marked(), None);
    apply(&mut replica, 1, &put(1, 3));
    let before = replica.digest();
    assert_eq!(
        apply(&mut replica, 2, &mark),
        ProposalAnswer::Applied([].into())
    );
    let marked = replica.digest();
    assert_eq!((marked.applied, marked.records), (2, 1));
    assert_eq!(
        (marked.content, marked.state),
        (before.content, before.state)
    );
    apply(&mut replica, 3, &put(1, 4));
    assert_eq!(replica.marked(), Some(marked));
    assert_ne!(replica.digest().content, marked.content);
    // A copied replica never applied the marker.
    let snapshot = whole_snapshot(&mut replica);
    assert_eq!(import(&snapshot).unwrap().marked(), None);
}

#[test]
fn restored_records_keep_their_versions_and_none_is_given_twice() {
    let mut replica = replica();
    let restore = |key: &'static [u8], version| {
        let write = Write::Restore {
            key,
            value: b"old",
            version,
        };
        let writes = vec![write];
        let sequence = None;
        (Proposal::Writes { sequence, writes }).encode().unwrap()
    };
    let mismatch = |found| ProposalAnswer::Applied([WriteOutcome::Mismatch { found }].into());
    let stored = |version| ProposalAnswer::Applied([WriteOutcome::Stored { version }].into());
    // This version could still be assigned to another record.
    assert_eq!(apply(&mut replica, 1, &restore(b"a", 70)), mismatch(0));
    let raise = (Proposal::RaiseVersions { version: 90 }).encode().unwrap();
    apply(&mut replica, 2, &raise);
    assert_eq!(apply(&mut replica, 3, &restore(b"a", 70)), stored(70));
    assert_eq!(apply(&mut replica, 4, &restore(b"a", 70)), mismatch(70));
    let put = encoded(None, &[Owned::PutIf(b"a".to_vec(), vec![1], 70)]);
    assert_eq!(apply(&mut replica, 5, &put), stored(91));
    assert_eq!(apply(&mut replica, 6, &restore(b"a", 80)), mismatch(91));
    assert_eq!(import(&whole_snapshot(&mut replica)).unwrap().version(), 91);
    // Versions of a cluster whose partition was recreated more often.
    let version = before_versions(7) + 5;
    apply(
        &mut replica,
        7,
        &(Proposal::RaiseVersions { version }).encode().unwrap(),
    );
    assert!(replica.reincarnate(1, 0).version() > version);
}

#[test]
fn a_recovery_skips_the_indexes_of_a_busy_year() {
    const BEGAN_NANOS: u64 = 1_800_000_000_000_000_000;
    const YEAR_SECS: u64 = 365 * 86_400;
    let year_later = BEGAN_NANOS + YEAR_SECS * 1_000_000_000;
    let last = replica().reincarnate(1, BEGAN_NANOS).applied() + 50_000 * YEAR_SECS;
    // No copy is left; or one is, and its clock is wrong.
    for (known, now) in [(1, year_later), (last - 1000, 0), (last, u64::MAX)] {
        let mut replica = replica();
        apply(&mut replica, known, &put(1, 1));
        assert!(
            (last..1 << 48).contains(&replica.reincarnate(2, now).applied()),
            "{known}"
        );
    }
}

#[test]
fn a_recovery_skips_the_versions_of_lost_replicas_and_of_earlier_recoveries() {
    const RESTORED_AT: u64 = 1_800_000_000_000_000_000;
    const SECOND: u64 = 1_000_000_000;
    const LOST_WRITES: u64 = 100_000_000;
    let recovered = |version: u64, now: u64| {
        let mut replica = replica();
        let raise = (Proposal::RaiseVersions { version }).encode().unwrap();
        apply(&mut replica, 1, &raise);
        replica.reincarnate(1, now).version()
    };
    // No copy is left, or the remaining one is stale.
    for known in [0, RESTORED_AT] {
        let first = recovered(known, RESTORED_AT + SECOND);
        assert!(first > RESTORED_AT + LOST_WRITES);
        assert!(recovered(known, RESTORED_AT + 2 * SECOND) > first + LOST_WRITES);
    }
    // The clock is wrong.
    let first = recovered(RESTORED_AT, SECOND);
    assert!(first > RESTORED_AT + LOST_WRITES);
    assert!(recovered(RESTORED_AT, 2 * SECOND) > first + LOST_WRITES);
}

#[test]
fn chunks_are_bounded_and_slow_snapshots_are_aborted() {
    let mut replica = replica();
    let mut index = 0;
    for number in 0..4 {
        index += 1;
        apply(&mut replica, index, &put(number, 500_000));
    }
    let id = replica.begin_snapshot();
    let mut bytes = 0;
    while let Some(chunk) = replica.next_chunk(id).unwrap() {
        assert!(chunk.len() <= CHUNK_BYTES);
        bytes += chunk.len();
    }
    assert!(bytes > 2_000_000);
    assert_eq!(replica.next_chunk(id), Err(SnapshotError::Unknown));

    // If a snapshot is fetched no faster than the records change, it never ends.
    let pressed = replica.begin_snapshot();
    for (value_bytes, is_falling_behind) in [(0, false), (150_000, true), (100_000, false)] {
        index += 1;
        apply(&mut replica, index, &put(1, value_bytes));
        replica.next_chunk(pressed).unwrap();
        assert_eq!(
            replica.is_falling_behind(pressed),
            is_falling_behind,
            "{value_bytes}"
        );
    }

    let slow = replica.begin_snapshot();
    replica.next_chunk(slow).unwrap();
    for _ in 0..=SNAPSHOT_BYTES_MAX / 1_000_000 {
        index += 1;
        apply(&mut replica, index, &put(1, 1_000_000));
    }
    assert_eq!(replica.next_chunk(slow), Err(SnapshotError::TooSlow));
    assert_eq!(replica.next_chunk(slow), Err(SnapshotError::Unknown));
    let other = whole_snapshot(&mut replica);
    assert_eq!(import(&other).unwrap().digest(), replica.digest());
}

#[test]
fn a_snapshot_ends_if_its_reader_pauses_only_while_it_keeps_up() {
    const RECORDS: u32 = 1_000;
    const VALUE_BYTES: usize = 1_000;
    // Without pauses a reader is faster than the writes. With a pause after each second chunk it is slower.
    let (writes_in_a_fetch, writes_in_a_pause) = (50, 500);
    let mut replica = replica();
    let mut index = 0;
    let mut write = |replica: &mut Replica<Dashmap>, count: u32| {
        for number in 0..count {
            index += 1;
            apply(replica, index, &put(number, VALUE_BYTES));
        }
    };
    write(&mut replica, RECORDS);

    let id = replica.begin_snapshot();
    let pauses_max = 2 * RECORDS as usize * VALUE_BYTES / CHUNK_BYTES + 2;
    let mut pauses = 0;
    while replica.next_chunk(id).unwrap().is_some() {
        write(&mut replica, writes_in_a_fetch);
        if !replica.is_falling_behind(id) {
            write(&mut replica, writes_in_a_pause);
            pauses += 1;
            assert!(pauses <= pauses_max, "the snapshot makes no progress");
        }
    }
    assert!(pauses > 1, "{pauses} pauses");
}

#[test]
fn truncated_and_foreign_snapshots_are_refused() {
    let mut replica = replica();
    for number in 1..4 {
        apply(&mut replica, number.into(), &put(number, 3));
    }
    let snapshot = whole_snapshot(&mut replica);
    for end in 0..snapshot.len() {
        assert_eq!(
            import(&snapshot[..end]).unwrap_err(),
            ImportError::Unfinished
        );
    }
    let longer = [&snapshot[..], &[0]].concat();
    assert!(matches!(import(&longer), Err(ImportError::Malformed(_))));
    for at in 0..snapshot.len() {
        for bit in 0..8 {
            let mut flipped = snapshot.clone();
            flipped[at] ^= 1 << bit;
            // The transport must detect flips that leave the bytes readable; no flip may cause a panic here.
            let _refused = import(&flipped);
        }
    }
}

#[test]
fn an_import_replaces_the_old_records() {
    let engine = Arc::new(Dashmap::new(1, None));
    let mut old = Replica::new(engine.clone(), 0);
    apply_all(&mut old, 1, 0, [&put(77, 1)[..]]).unwrap();
    let mut source = replica();
    apply(&mut source, 1, &put(1, 1));
    let mut import = ReplicaImport::begin(engine, 0);
    import.take(&whole_snapshot(&mut source)).unwrap();
    assert_eq!(import.finish().unwrap().digest(), source.digest());
}
