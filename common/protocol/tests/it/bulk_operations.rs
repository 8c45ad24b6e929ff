//! Writing operations and taking answers in bulk gives the same bytes and answers as one by one.

use batchkv_protocol::request::EncodedOperations;
use batchkv_protocol::{
    Answer, AnswerFrame, AnswerSink, AnswerWriter, GroupOptions, Key, Operation, Position,
    RequestFrame, RequestWriter, SendBuffer,
};
use proptest::collection::vec;
use proptest::prelude::*;

/// Gets in two partitions. There are often enough gets for several frames.
fn gets() -> impl Strategy<Value = Vec<(u32, Vec<u8>)>> {
    vec((0..2_u32, vec(any::<u8>(), 1..=8)), 1..40).prop_map(|mut gets| {
        gets.sort_by_key(|(partition, _)| *partition);
        gets.iter().flat_map(|get| vec![get.clone(); 100]).collect()
    })
}

/// The frames of these gets. Returns their bytes, and the reported number of key bytes.
fn frames(gets: &[(u32, Vec<u8>)], many: bool) -> (Vec<u8>, usize) {
    let mut out = SendBuffer::default();
    let mut writer = RequestWriter::begin(&mut out, 1);
    let (mut at, mut key_bytes) = (0, 0);
    while let Some(&(partition, ref key)) = gets.get(at) {
        let same = gets[at..].iter().take_while(|get| get.0 == partition);
        if many
            && let (written @ 1.., bytes) = writer.gets(partition, same.map(|get| get.1[..].into()))
        {
            (at, key_bytes) = (at + written, key_bytes + bytes);
            continue;
        }
        if writer.get(partition, 1, key) {
            (at, key_bytes) = (at + 1, key_bytes + key.len());
        } else {
            writer.finish(false);
            writer = RequestWriter::begin(&mut out, 1);
        }
    }
    writer.finish(true);
    (out.pending().to_vec(), key_bytes)
}

proptest! {
    #[test]
    fn many_gets_are_written_as_one_by_one(gets in gets()) {
        prop_assert_eq!(frames(&gets, true), frames(&gets, false));
    }

    #[test]
    fn encoded_operations_are_written_as_one_by_one(
        parts in vec((0..300_usize, vec((0..4_u8, vec(any::<u8>(), 1..70), 0..260_usize), 1..12)), 1..4),
    ) {
        let [mut one_by_one, mut together] = [SendBuffer::default(), SendBuffer::default()];
        let mut writers = [&mut one_by_one, &mut together].map(|out| RequestWriter::begin(out, 1));
        let options = GroupOptions { versions: true, ..GroupOptions::default() };
        prop_assert!(writers.iter_mut().all(|writer| writer.begin_group((7, 1), &options, 12_000)));
        for (capacity, drawn) in &parts {
            let mut encoded = EncodedOperations::with_capacity(*capacity);
            for (kind, key, value_bytes) in drawn {
                let (key, value) = (key.into(), &vec![9; *value_bytes]);
                let operation = match kind {
                    0 => Operation::Put { key, value },
                    1 => Operation::Delete { key },
                    _ => Operation::Get { key },
                };
                prop_assert!(writers[0].operation(7, 1, operation));
                if *kind < 2 || !encoded.try_push_get(key) {
                    encoded.push(operation);
                }
            }
            writers[1].encoded(&encoded);
        }
        writers.into_iter().for_each(|writer| writer.finish(true));
        prop_assert_eq!(together.pending(), one_by_one.pending());
    }

}

#[test]
fn values_are_taken_together() {
    let (mut out, long) = (SendBuffer::default(), [7; 251]);
    let mut writer = AnswerWriter::begin(&mut out, 1);
    let values: [&[u8]; 6] = [b"a", b"", b"bcd", b"e", b"f", &long];
    for (operation, value) in (0..).zip(values) {
        let position = Position {
            group: 0,
            operation,
        };
        assert!(writer.answer(position, Answer::Value(value)));
    }
    writer.finish(true);
    let mut frame = AnswerFrame::parse(&out.pending()[4..]).unwrap();
    assert!(frame.next_piece().unwrap().is_some());
    let mut take = |most: usize| {
        let mut places = Vec::new();
        let taken = frame.take_value_run(|place| {
            let accepts = places.len() < most;
            places.extend(accepts.then_some(place));
            accepts
        });
        places
            .into_iter()
            .map(|place| taken[place].to_vec())
            .collect::<Vec<_>>()
    };
    assert_eq!(take(3), values[..3]);
    assert_eq!(take(0), values[..0]);
    assert_eq!(take(9), values[3..]);
    assert_eq!(frame.next_answer().unwrap(), None);
}

#[test]
fn gets_of_every_length_are_written_and_read_in_bulk() {
    let text: Vec<u8> = (0..=255).collect();
    for key_bytes in 1..=text.len() {
        let key = Key::from(&text[..key_bytes]);
        let mut out = SendBuffer::default();
        let mut writer = RequestWriter::begin(&mut out, 1);
        assert!(writer.get(0, 1, key));
        let gets = if key_bytes <= 250 { 3 } else { 0 };
        assert_eq!(
            writer.gets(0, [key; 3].into_iter()),
            (gets, gets * key_bytes)
        );
        assert!(writer.get(1, 1, key));
        writer.finish(true);
        let body = &out.pending()[4..];
        let mut cursor = RequestFrame::parse(body).unwrap().cursor();
        cursor.next_group(body).unwrap();
        assert_eq!(
            cursor.next_operation(body),
            Ok(Some(Operation::Get { key }))
        );
        assert_eq!(cursor.take_gets(body, usize::MAX, |read| read == key), gets);
        assert_eq!(cursor.next_operation(body), Ok(None));
    }
}

#[test]
fn a_value_whose_copy_was_invalid_leaves_nothing_in_the_frame() {
    let lengths = [0, 250, 251, 1, 30_000];
    let mut out = SendBuffer::default();
    let mut writer = AnswerWriter::begin(&mut out, 1);
    for (operation, bytes) in (0..).zip(lengths) {
        let position = Position {
            group: 0,
            operation,
        };
        assert!(!writer.try_value(position, bytes + 1, |_| false));
        assert!(writer.try_value(position, bytes, |target| {
            target.fill(7);
            true
        }));
    }
    assert!(!writer.try_value(
        Position {
            group: 0,
            operation: 5
        },
        40_000,
        |_| true
    ));
    writer.finish(true);
    let mut frame = AnswerFrame::parse(&out.pending()[4..]).unwrap();
    frame.next_piece().unwrap();
    let values: Vec<_> = std::iter::from_fn(|| frame.next_value()).collect();
    assert_eq!(values, lengths.map(|bytes| vec![7; bytes]));
    assert_eq!(frame.next_piece(), Ok(None));
}
