//! Shows keys and values in debug output.

use std::fmt;

/// Longer keys and values are cut there.
const BYTES_MAX: usize = 100;

/// Bytes that are shown as text if they are text.
pub(crate) struct ReadableBytes<'a>(pub(crate) &'a [u8]);

impl fmt::Debug for ReadableBytes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = &self.0[..self.0.len().min(BYTES_MAX)];
        let is_cut = shown.len() < self.0.len();
        let text = match std::str::from_utf8(shown) {
            Ok(text) => Some(text),
            // The cut may have divided a character.
            Err(error) if is_cut && error.error_len().is_none() => {
                std::str::from_utf8(&shown[..error.valid_up_to()]).ok()
            }
            Err(_) => None,
        };
        match text.filter(|text| !text.contains(|c: char| c.is_control() && !c.is_whitespace())) {
            Some(text) => write!(f, "{text:?}")?,
            None => write!(f, "b\"{}\"", shown.escape_ascii())?,
        }
        match is_cut {
            true => write!(f, "... ({} bytes)", self.0.len()),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_shown_as_text_and_long_values_are_cut() {
        let shown = |bytes: &[u8]| format!("{:?}", ReadableBytes(bytes));
        assert_eq!(shown("Käse\n".as_bytes()), "\"Käse\\n\"");
        assert_eq!(shown(b""), "\"\"");
        assert_eq!(shown(&[1, 0xff, b'a']), "b\"\\x01\\xffa\"");
        assert_eq!(shown(&[0; 2]), "b\"\\x00\\x00\"");
        // The cut at 100 bytes divides the 50th "ä".
        let long = format!("a{}", "ä".repeat(1000));
        let expected = format!("\"a{}\"... (2001 bytes)", "ä".repeat(49));
        assert_eq!(shown(long.as_bytes()), expected);
    }
}
