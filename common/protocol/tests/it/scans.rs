//! Frames of scans: their exact bytes, reading back written frames, and refusing invalid ones.

use std::collections::BTreeMap;

use batchkv_protocol::frame::LENGTH_BYTES;
use batchkv_protocol::limits::{
    FRAME_BYTES_MAX, KEY_BYTES_MAX, SCAN_BYTES_MAX, SCAN_RECORDS_MAX, VALUE_BYTES_MAX,
};
use batchkv_protocol::{
    Answer, AnswerBuffer, AnswerBufferCursor, AnswerFrame, AnswerSink as _, AnswerWriter, Found,
    Operation, PartitionMap, Position, Records, RequestFrame, RequestWriter, SendBuffer,
};
use proptest::prelude::*;

const FIRST: Position = Position {
    group: 0,
    operation: 0,
};

/// The type for which bincode writes the same bytes as for the records of an answer.
#[derive(bincode::Encode)]
struct Plain {
    is_cut: bool,
    records: Vec<(Vec<u8>, Vec<u8>)>,
}

fn body(out: &SendBuffer) -> &[u8] {
    &out.pending()[LENGTH_BYTES..]
}

/// A request that scans from `a`, puts, and scans from `b`.
fn request() -> SendBuffer {
    let mut out = SendBuffer::default();
    let mut frame = RequestWriter::begin(&mut out, 7);
    assert!(frame.scan((0, 1), b"a", 300));
    frame.put(0, 1, b"a", 1).unwrap().fill(9);
    assert!(frame.scan((0, 1), b"b", 5));
    assert_eq!(frame.groups(), 3);
    frame.finish(true);
    out
}

#[test]
fn a_scan_is_a_group_of_its_own() {
    let out = request();
    let expected = b"\x05\x07\x01\x03\x00\
        \x00\x01\x40\x01\x00\x06\x00\x00\xfb\x2c\x01\x00\x01a\
        \x00\x01\x00\x01\x00\x05\x00\x00\x01\x01a\x01\x09\
        \x00\x01\x40\x01\x00\x04\x00\x00\x05\x00\x01b";
    assert_eq!(body(&out), expected);
    let frame = RequestFrame::parse(body(&out)).unwrap();
    let one = PartitionMap::fixed(1, 1).unwrap().partitioning();
    assert_eq!(frame.validate(one).unwrap().operations, 3);
    let (mut cursor, mut scans) = (frame.cursor(), Vec::new());
    while let Some(group) = cursor.next_group(body(&out)).unwrap() {
        let options = cursor.read_options(group.flags, body(&out)).unwrap();
        let operation = cursor.next_operation(body(&out)).unwrap().unwrap();
        scans.push((options.scan, matches!(operation, Operation::Get { .. })));
        assert_eq!(cursor.next_operation(body(&out)), Ok(None));
    }
    assert_eq!(scans, [(Some(300), true), (None, false), (Some(5), true)]);
}

#[test]
fn scans_that_cannot_be_are_refused_with_their_frame() {
    let one = PartitionMap::fixed(1, 1).unwrap().partitioning();
    // The fields of the last group: flags, records and tag.
    for (place, byte, named) in [
        (34, 0x41, "unknown group flags 65"),
        (40, 0, "records of a scan is 0: allowed are 1 to 10000"),
        (41, 2, "unknown operation in a group that scans"),
        (41, 3, "unknown operation tag 3"),
    ] {
        let mut body = body(&request()).to_vec();
        body[place] = byte;
        let error = RequestFrame::parse(&body).unwrap().validate(one);
        let error = error.unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn the_longest_record_fits_a_frame_and_stands_alone() {
    let (key, value) = (vec![1; KEY_BYTES_MAX], vec![2; VALUE_BYTES_MAX]);
    let mut found = Found::default();
    found.begin(2);
    assert!(found.push(&key, &value));
    assert!(!found.push(b"\x02", b""));
    let records = found.records();
    assert!(records.is_cut());
    assert!(records.iter().eq([(&key[..], &value[..])]));
    let mut out = SendBuffer::default();
    let mut frame = AnswerWriter::begin(&mut out, u64::MAX).timed();
    assert!(frame.answer(FIRST, Answer::Records(records)));
    assert!(!frame.answer(Position { group: 1, ..FIRST }, Answer::Missing));
    frame.finish(true);
    assert!(out.pending().len() <= FRAME_BYTES_MAX);
}

#[test]
fn as_many_records_as_were_asked_for_are_no_cut() {
    let mut found = Found::default();
    for wanted in [1, 3] {
        found.begin(wanted);
        let taken = (0..wanted).take_while(|at| found.push(&[*at as u8], b"v"));
        assert_eq!(taken.count() as u32, wanted - 1);
        assert_eq!(found.records().len() as u32, wanted);
        assert!(!found.records().is_cut());
    }
    found.begin(SCAN_RECORDS_MAX);
    assert!(found.records().is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn records_come_out_as_they_went_in(
        drawn in prop::collection::btree_map(
            prop::collection::vec(any::<u8>(), 1..300),
            prop_oneof![8 => 0..300_usize, 1 => 0..200_000_usize],
            0..300,
        ),
    ) {
        let drawn: BTreeMap<Vec<u8>, Vec<u8>> = drawn.into_iter().map(|(key, bytes)| (key, vec![7; bytes])).collect();
        let mut found = Found::default();
        found.begin(SCAN_RECORDS_MAX);
        let taken = drawn.iter().take_while(|(key, value)| found.push(key, value)).count();
        let records = found.records();
        prop_assert_eq!(records.len(), taken);
        prop_assert_eq!(records.is_cut(), taken < drawn.len());
        prop_assert!(records.as_bytes().len() <= SCAN_BYTES_MAX + 4);
        let plain = Plain {
            is_cut: records.is_cut(),
            records: drawn.clone().into_iter().take(taken).collect(),
        };
        let config = bincode::config::standard();
        prop_assert_eq!(records.as_bytes(), bincode::encode_to_vec(plain, config).unwrap());

        // The records go into a buffer, from there to a frame, and are read there.
        let mut kept = AnswerBuffer::new(usize::MAX);
        prop_assert!(kept.answer(FIRST, Answer::Records(records)));
        let mut out = SendBuffer::default();
        let mut frame = AnswerWriter::begin(&mut out, 1);
        prop_assert!(kept.hand_on(&mut AnswerBufferCursor::default(), &mut frame));
        frame.finish(true);
        let mut frame = AnswerFrame::parse(body(&out)).unwrap();
        prop_assert!(frame.next_piece().unwrap().is_some());
        let answer = frame.next_answer().unwrap();
        let Some(Answer::Records(read)) = answer else {
            panic!("{answer:?}");
        };
        prop_assert!(read.iter().eq(drawn.iter().take(taken).map(|(key, value)| (&key[..], &value[..]))));
        prop_assert_eq!(frame.next_piece(), Ok(None));
        let bytes = read.as_bytes();
        for end in (0..bytes.len()).step_by(1 + bytes.len() / 50) {
            prop_assert!(Records::parse(&bytes[..end]).is_err());
        }
    }
}
