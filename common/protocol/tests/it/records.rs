//! What each update does to a record, and the bytes of updates and their answers.

use batchkv_protocol::Refusal;
use batchkv_protocol::limits::{DEADLINE_MILLIS_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::listing::{ListedKeys, Listing};
use batchkv_protocol::record::UpdateStatus::{Deleted, Stored, Unchanged, Unmet};
use batchkv_protocol::record::{
    Change, Effect, Expiry, Meta, Record, Returns, Update, UpdateAnswer, When, decide, parse_number,
};
use proptest::prelude::*;

const NOW: u64 = 1000;
const NEXT: u64 = 50;

fn record(value: &str, version: u64, deadline: u64) -> Record<'_> {
    Record {
        value: value.as_bytes(),
        meta: Meta { version, deadline },
    }
}

#[test]
fn each_update_has_its_effect() {
    use Effect::{Keep, Remove};
    let (live, plain) = (Some(record("7", 4, NOW)), Some(record("7", 0, 0)));
    let expired = Some(record("7", 4, NOW - 1));
    let write = |value, deadline| Effect::Write(record(value, NEXT, deadline));
    let (put, get, add) = (Update::put(b"x"), Update::get(), Update::increment(-9));
    let restore = |version| {
        Update::new(Change::Restore {
            value: b"x",
            version,
        })
    };
    #[rustfmt::skip]
    let cases = [
        (get, None, Keep, Unchanged, None),
        (get, live, Keep, Unchanged, Some("7")),
        (get, expired, Remove, Unchanged, None),
        (get, plain, write("7", 0), Unchanged, Some("7")),
        (get.when(When::NotVersion(4)), live, Keep, Unmet, None),
        (get.when(When::NotVersion(3)), live, Keep, Unchanged, Some("7")),
        (put, live, write("x", 0), Stored, None),
        (put.expiry(Expiry::Keep), live, write("x", NOW), Stored, None),
        (put.expiry(Expiry::Keep), expired, write("x", 0), Stored, None),
        (put.expiry(Expiry::In(5)), None, write("x", NOW + 5), Stored, None),
        (put.expiry(Expiry::At(NOW - 1)), live, Remove, Deleted, None),
        (put.when(When::Absent).returns(Returns::Old), live, Keep, Unmet, Some("7")),
        (put.when(When::Absent).returns(Returns::Old), expired, write("x", 0), Stored, None),
        (put.when(When::Present), None, Keep, Unmet, None),
        (put.when(When::Version(4)), live, write("x", 0), Stored, None),
        (put.when(When::Version(4)), expired, Remove, Unmet, None),
        (put.when(When::Version(0)), None, write("x", 0), Stored, None),
        (put.when(When::Version(0)), plain, write("7", 0), Unmet, None),
        (put.when(When::Version(NEXT)), plain, write("7", 0), Unmet, None),
        (Update::delete().returns(Returns::Old), live, Remove, Deleted, Some("7")),
        (Update::delete().when(When::Version(5)), live, Keep, Unmet, None),
        (Update::delete(), None, Keep, Deleted, None),
        (add, live, write("-2", NOW), Stored, Some("-2")),
        (add.expiry(Expiry::KeepOrIn(5)), live, write("-2", NOW), Stored, Some("-2")),
        (add.expiry(Expiry::KeepOrIn(5)), expired, write("-9", NOW + 5), Stored, Some("-9")),
        (Update::append(b"x"), live, write("7x", NOW), Stored, None),
        (Update::append(b""), None, write("", 0), Stored, None),
        (Update::expire(Expiry::Never), live, write("7", 0), Stored, None),
        (Update::expire(Expiry::At(NOW)), live, Keep, Unchanged, None),
        (Update::expire(Expiry::In(5)), None, Keep, Unchanged, None),
        (restore(9), None, Effect::Write(record("x", 9, 0)), Stored, None),
        (restore(4), live, Keep, Unmet, None),
        (restore(NEXT), None, Keep, Unmet, None),
    ];
    for (update, stored, effect, status, value) in cases {
        let (scratch, bytes) = (&mut Vec::new(), &mut Vec::new());
        let (decided, answer) = decide(update, stored, NOW, NEXT, scratch).unwrap();
        let expected = (effect, status, value.map(str::as_bytes));
        assert_eq!(
            (decided, answer.status, answer.value),
            expected,
            "{update:?} of {stored:?}"
        );
        update.encode(bytes);
        assert_eq!(Update::decode(bytes), Ok(update));
        answer.to_answer(bytes);
        assert_eq!(UpdateAnswer::decode(bytes), Ok(answer));
    }
}

#[test]
fn bad_updates_are_refused_with_their_value() {
    let refusal = |update, value: &str| {
        decide(
            update,
            Some(record(value, 1, 0)),
            NOW,
            NEXT,
            &mut Vec::new(),
        )
        .err()
    };
    for millis in [0, DEADLINE_MILLIS_MAX - NOW + 1, u64::MAX] {
        let update = Update::expire(Expiry::In(millis)).when(When::Absent);
        assert_eq!(refusal(update, ""), Some(Refusal::InvalidTime { millis }));
    }
    for text in [
        "",
        "-",
        "x",
        " 1",
        "+1",
        "01",
        "-0",
        "1.0",
        "9223372036854775808",
    ] {
        let bytes = text.len() as u64;
        assert_eq!(
            refusal(Update::increment(1), text),
            Some(Refusal::NotANumber { bytes })
        );
    }
    for (found, amount) in [(i64::MAX, 1), (i64::MIN, -1)] {
        assert_eq!(
            refusal(Update::increment(amount), &found.to_string()),
            Some(Refusal::Overflow { found })
        );
    }
    let (long, bytes) = ("x".repeat(VALUE_BYTES_MAX - 1), VALUE_BYTES_MAX as u64 + 1);
    assert_eq!(refusal(Update::append(b"y"), &long), None);
    assert_eq!(
        refusal(Update::append(b"yz"), &long),
        Some(Refusal::AppendTooLong { bytes })
    );
}

/// Raft logs and tables of sessions store these bytes.
#[test]
fn the_bytes_stay_as_they_are() {
    let update = Update::put(b"x")
        .when(When::Version(4))
        .expiry(Expiry::In(5))
        .returns(Returns::Old);
    let (scratch, bytes) = (&mut Vec::new(), &mut Vec::new());
    update.encode(bytes);
    assert_eq!(
        bytes,
        b"\x03\x04\0\0\0\0\0\0\0\x02\x05\0\0\0\0\0\0\0\x01\x01x"
    );
    let (_, answer) = decide(update, Some(record("old", 4, 0)), 1, 9, scratch).unwrap();
    answer.to_answer(bytes);
    assert_eq!(
        bytes,
        b"\x1e\x09\0\0\0\0\0\0\0\x01\0\0\0\x06\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0old"
    );
}

proptest! {
    #[test]
    fn counters_are_decimal(number in any::<i64>(), shift in 0..64u32) {
        let (number, scratch) = (number >> shift, &mut Vec::new());
        let text = number.to_string();
        let (_, answer) = decide(Update::increment(number), None, NOW, NEXT, scratch).unwrap();
        prop_assert_eq!(answer.value, Some(text.as_bytes()));
        prop_assert_eq!(parse_number(text.as_bytes()), Some(number));
    }

    #[test]
    fn any_bytes_are_refused_or_read_exactly(bytes in prop::collection::vec(prop_oneof![Just(0), 0u8..6], 0..24)) {
        let [update, listing, page] = &mut [const { Vec::new() }; 3];
        prop_assert!(Update::decode(&bytes).map(|it| it.encode(update)).is_err() || *update == bytes);
        prop_assert!(Listing::decode(&bytes).map(|it| it.encode(listing)).is_err() || *listing == bytes);
        prop_assert!(ListedKeys::decode(&bytes).map(|it| it.encode(page)).is_err() || *page == bytes);
    }
}
