//! The counters that increments change. They are records of their own with the keys `c0`, `c1` and so on, because the values of
//! other records are no numbers.

/// The most counters of a workload. Their keys have at most eight bytes.
pub const COUNTERS_MAX: u64 = 10_000_000;
/// The record of counter 0. Inserts never reach it.
pub const FIRST_RECORD: u64 = 1 << 47;
/// The value at which each counter begins, as text. A counter has no checksum, so only its size tells it from a user's number.
pub const START_TEXT: &str = "7000000000000";
const START: u64 = match u64::from_str_radix(START_TEXT, 10) {
    Ok(number) => number,
    Err(_) => panic!("START_TEXT is a number"),
};
/// No run increments one counter so often.
const INCREMENTS_MAX: u64 = 1 << 38;
/// The first byte of a counter's key, after the workload's prefix.
pub(crate) const KEY_LETTER: u8 = b'c';

/// The increments that a counter with this value has had; `None` if the value is not that of a benchmark's counter.
#[inline]
pub fn increments(value: i64) -> Option<u64> {
    let increments = u64::try_from(value).ok()?.checked_sub(START)?;
    (increments < INCREMENTS_MAX).then_some(increments)
}

/// The record of the counter that belongs to `record`, among this many `counters`.
#[inline]
pub(crate) fn counter_of(record: u64, counters: u64) -> u64 {
    // Most workloads have a counter for each record, and need no division.
    match record < counters {
        true => FIRST_RECORD + record,
        false => FIRST_RECORD + record % counters,
    }
}
