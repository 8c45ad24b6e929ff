//! Lines, numbers and values in the text protocols of stores.

use batchkv_protocol::Key;
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use crate::store::{Fault, Parsed};

/// No store's line of control text is longer.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The longest value of memcached, and twice that of Redis.
const STORED_BYTES_MAX: u64 = 1 << 30;
/// A [`short_value`] has a length of at most this many digits, so a frame for the driver can hold it.
const SHORT_DIGITS_MAX: usize = VALUE_BYTES_MAX.ilog10() as usize;

/// The first line of `received` without its end, and its length with it; `None` if it is incomplete.
pub(crate) fn line(received: &[u8]) -> Result<Option<(&[u8], usize)>, Fault> {
    match received.iter().position(|byte| *byte == b'\n') {
        Some(end) => {
            let text = &received[..end];
            Ok(Some((text.strip_suffix(b"\r").unwrap_or(text), end + 1)))
        }
        None if received.len() > LINE_BYTES_MAX => Err(Fault::new(format!(
            "it sent a line of more than {LINE_BYTES_MAX} bytes, which is no answer"
        ))),
        None => Ok(None),
    }
}

/// A value of `bytes` that follows a head of `at` bytes and ends with a line feed; `None` if it is incomplete.
pub(crate) fn value(received: &[u8], at: usize, bytes: usize) -> Parsed<&[u8]> {
    let end = at + bytes;
    match received.get(end..end + 2) {
        None => Ok(None),
        Some(b"\r\n") => Ok(Some((end + 2, &received[at..end]))),
        Some(_) => Err(Fault::new("a value is longer than its announced length")),
    }
}

/// Splits `LENGTH\r\nVALUE\r\n` off `received`, and returns the value and the rest.
/// `None` leaves all else to [`line()`] and [`value`]: long or incomplete values, other forms, and errors.
#[inline(always)]
pub(crate) fn short_value(received: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = received;
    let mut length = 0;
    for _ in 0..SHORT_DIGITS_MAX {
        let [digit @ b'0'..=b'9', after @ ..] = rest else {
            return None;
        };
        length = 10 * length + usize::from(digit - b'0');
        rest = after;
        if let Some(body) = rest.strip_prefix(b"\r\n") {
            let (value, end) = body.split_at_checked(length)?;
            return Some((value, end.strip_prefix(b"\r\n")?));
        }
    }
    None
}

/// The announced length of a record's value, if a store can have such a value.
pub(crate) fn value_length(digits: &[u8]) -> Option<usize> {
    let length = number(digits)?;
    (length <= STORED_BYTES_MAX).then_some(length as usize)
}

/// A decimal number without a sign.
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let value = |sum: u64, digit: &u8| {
        let digit = digit.is_ascii_digit().then(|| digit - b'0')?;
        sum.checked_mul(10)?.checked_add(digit.into())
    };
    (!digits.is_empty()).then(|| digits.iter().try_fold(0, value))?
}

/// Appends a key. A short one takes a single store, and no branch on its length.
#[inline(always)]
pub(crate) fn put_key(key: Key<'_>, out: &mut Vec<u8>) {
    let Some(word) = key.short_word() else {
        return out.extend_from_slice(&key);
    };
    let end = out.len() + key.len();
    out.extend_from_slice(&word.to_le_bytes());
    out.truncate(end);
}

/// Appends a decimal number.
#[inline(always)]
pub(crate) fn put_number(number: usize, out: &mut Vec<u8>) {
    match number {
        ..10 => out.push(b'0' + number as u8),
        10..100 => out.extend_from_slice(&[b'0' + number as u8 / 10, b'0' + number as u8 % 10]),
        _ => put_long_number(number, out),
    }
}

fn put_long_number(mut number: usize, out: &mut Vec<u8>) {
    let (mut digits, mut at) = ([0; 20], 20);
    loop {
        at -= 1;
        digits[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[at..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_value_is_whole_and_well_formed() {
        let reply = b"12\r\nsweet\r\napple\r\n";
        assert_eq!(short_value(reply), Some((&b"sweet\r\napple"[..], &b""[..])));
        assert!((0..reply.len()).all(|cut| short_value(&reply[..cut]).is_none()));
        let long = format!(
            "{}\r\n{}v\r\n",
            VALUE_BYTES_MAX + 1,
            "v".repeat(VALUE_BYTES_MAX)
        );
        for other in [
            "-1\r\n",
            "\r\n\r\n",
            "3\r\nsweet\r\n",
            "5 \r\nsweet\r\n",
            &long,
        ] {
            assert!(short_value(other.as_bytes()).is_none());
        }
    }
}
