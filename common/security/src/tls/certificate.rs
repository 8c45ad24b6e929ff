//! Reads when a certificate ends.
//!
//! ```text
//! Certificate := SEQUENCE { SEQUENCE { [0] version, serial, algorithm, issuer, SEQUENCE { begin, end }, ... }, ... }   (RFC 5280)
//! element     := tag: u8 | length | content     (DER)
//! time        := UTCTime YYMMDDHHMMSSZ | GeneralizedTime YYYYMMDDHHMMSSZ
//! ```

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xA0;
const UTC_TIME: u8 = 0x17;

/// The end of a certificate's validity, in seconds since 1970. `None` if the certificate is malformed.
pub(super) fn end(certificate: &[u8]) -> Option<u64> {
    let (_, certificate, _) = element(certificate)?;
    let (_, mut fields, _) = element(certificate)?;
    if fields.first() == Some(&VERSION) {
        fields = element(fields)?.2;
    }
    for _serial_algorithm_issuer in 0..3 {
        fields = element(fields)?.2;
    }
    let (tag, validity, _) = element(fields)?;
    let (_, _, after_begin) = element(validity)?;
    let (kind, text, _) = element(after_begin)?;
    match tag == SEQUENCE {
        true => seconds(kind, text),
        false => None,
    }
}

/// The tag and the content of the first element, and the bytes after it.
fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, bytes) = bytes.split_first()?;
    let (&first, mut bytes) = bytes.split_first()?;
    let mut length = usize::from(first);
    if first >= 0x80 {
        let digits = usize::from(first & 0x7F);
        if digits > 4 {
            return None;
        }
        let (number, rest) = bytes.split_at_checked(digits)?;
        length = { number.iter() }.fold(0, |length, &byte| length << 8 | usize::from(byte));
        bytes = rest;
    }
    let (content, rest) = bytes.split_at_checked(length)?;
    Some((tag, content, rest))
}

fn seconds(kind: u8, text: &[u8]) -> Option<u64> {
    let year_digits = if kind == UTC_TIME { 2 } else { 4 };
    let number = |from: usize, digits: usize| {
        let digits = std::str::from_utf8(text.get(from..from + digits)?).ok()?;
        digits.parse::<u64>().ok()
    };
    let year = match number(0, year_digits)? {
        year if kind != UTC_TIME => year,
        year if year < 50 => 2000 + year,
        year => 1900 + year,
    };
    let part = |index: usize| number(year_digits + 2 * index, 2);
    let days = days_since_1970(year, part(0)?, part(1)?)?;
    Some(((days * 24 + part(2)?) * 60 + part(3)?) * 60 + part(4)?)
}

/// Counts years from March, so that the leap day is a year's last one.
fn days_since_1970(year: u64, month: u64, day: u64) -> Option<u64> {
    const DAYS_FROM_YEAR_0_TO_1970: u64 = 719_468;
    if !(1..=12).contains(&month) {
        return None;
    }
    let (year, month) = match month {
        1 | 2 => (year.checked_sub(1)?, month + 9),
        _ => (year, month - 3),
    };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (month * 153 + 2) / 5 + day;
    days.checked_sub(DAYS_FROM_YEAR_0_TO_1970 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_counted_from_1970() {
        assert_eq!(seconds(UTC_TIME, b"700101000000Z"), Some(0));
        assert_eq!(seconds(UTC_TIME, b"000229120000Z"), Some(951_825_600));
        assert_eq!(seconds(0x18, b"20380119031407Z"), Some(2_147_483_647));
        assert_eq!(seconds(UTC_TIME, b"7001"), None);
        assert_eq!(seconds(0x18, b"20381319031407Z"), None);
    }

    #[test]
    fn the_end_is_that_of_the_certificate_and_no_cut_panics() {
        let mut parameters = rcgen::CertificateParams::new(vec!["kv1".to_owned()]).unwrap();
        parameters.not_after = rcgen::date_time_ymd(2031, 5, 9);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        let der = certificate.der();
        assert_eq!(end(der), Some(1_936_051_200));
        for length in 0..200 {
            assert_eq!(end(&der[..length]), None);
        }
    }
}
