//! Reads the fields of a certificate that rustls does not show.
//!
//! ```text
//! Certificate := SEQUENCE { signed, algorithm, signature }     (RFC 5280)
//! signed      := SEQUENCE { [0] version, serial, algorithm, issuer, SEQUENCE { begin, end }, subject, key, ... }
//! subject     := SEQUENCE { SET { SEQUENCE { attribute, text } }, ... }
//! key         := SEQUENCE { kind, bits }
//! element     := tag: u8 | length | content     (DER)
//! time        := UTCTime YYMMDDHHMMSSZ | GeneralizedTime YYYYMMDDHHMMSSZ
//! ```

const VERSION: u8 = 0xA0;
const UTC_TIME: u8 = 0x17;
/// The attribute 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// The contents of a certificate's elements.
pub(super) struct Fields<'a> {
    /// With tag and length, as is `key_element`.
    pub(super) signed: &'a [u8],
    pub(super) algorithm: &'a [u8],
    pub(super) signature: &'a [u8],
    pub(super) is_version_1: bool,
    pub(super) issuer: &'a [u8],
    /// In seconds since 1970, as is `end`.
    pub(super) begin: u64,
    pub(super) end: u64,
    pub(super) subject: &'a [u8],
    pub(super) key: &'a [u8],
    pub(super) key_element: &'a [u8],
}

impl<'a> Fields<'a> {
    /// `None` if the certificate is malformed.
    pub(super) fn of(certificate: &'a [u8]) -> Option<Self> {
        let (_, certificate, _) = element(certificate)?;
        let (_, mut fields, after_signed) = element(certificate)?;
        let (algorithm, signature) = kind_and_bits(after_signed)?;
        let is_version_1 = fields.first() != Some(&VERSION);
        for _version_serial_algorithm in usize::from(is_version_1)..3 {
            fields = element(fields)?.2;
        }
        let (_, issuer, fields) = element(fields)?;
        let (_, validity, fields) = element(fields)?;
        let (_, subject, fields) = element(fields)?;
        let (_, key, after_key) = element(fields)?;
        let (begin_kind, begin, validity) = element(validity)?;
        let (end_kind, end, _) = element(validity)?;
        Some(Self {
            signed: &certificate[..certificate.len() - after_signed.len()],
            algorithm,
            signature,
            is_version_1,
            issuer,
            // A time before 1970 has no number.
            begin: seconds(begin_kind, begin).unwrap_or(0),
            end: seconds(end_kind, end)?,
            subject,
            key,
            key_element: &fields[..fields.len() - after_key.len()],
        })
    }

    pub(super) fn common_name(&self) -> Option<&'a str> {
        let mut rest = self.subject;
        loop {
            let (_, set, after) = element(rest)?;
            let (_, attribute, text) = element(element(set)?.1)?;
            if attribute == COMMON_NAME {
                return std::str::from_utf8(element(text)?.1).ok();
            }
            rest = after;
        }
    }
}

/// The end of a certificate's validity, in seconds since 1970. `None` if the certificate is malformed.
pub(super) fn end(certificate: &[u8]) -> Option<u64> {
    Some(Fields::of(certificate)?.end)
}

/// An algorithm and the string of whole bytes after it: a key or a signature.
pub(super) fn kind_and_bits(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (_, kind, rest) = element(bytes)?;
    Some((kind, element(rest)?.1.strip_prefix(&[0])?))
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
