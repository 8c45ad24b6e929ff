//! The percent-encoding of URLs.

use std::fmt::Write as _;

use crate::fault::{Fault, FaultKind};

pub(super) fn decoded(text: &str) -> Result<Vec<u8>, Fault> {
    let mut parts = text.split('%').map(str::as_bytes);
    let mut decoded = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let digit = |at: usize| char::from(*part.get(at)?).to_digit(16);
        let Some((high, low)) = digit(0).zip(digit(1)) else {
            let text =
                "a percent sign in a URL must begin an escape such as %2F, or be written as %25";
            return Err(Fault::new(FaultKind::Invalid, text));
        };
        decoded.push((high * 16 + low) as u8);
        decoded.extend_from_slice(&part[2..]);
    }
    Ok(decoded)
}

/// Appends the bytes in a form that suits both a path and a parameter.
pub(super) fn encode(bytes: &[u8], out: &mut String) {
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || b"-._~:".contains(&byte) {
            out.push(byte.into());
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
}
