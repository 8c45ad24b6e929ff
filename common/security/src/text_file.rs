//! Reads the text that people save: PEM, users, tokens, configuration and hosts. Editors and shells add byte order marks, end
//! lines in their own way, or write UTF-16.

use std::path::Path;
use std::{fs, io};

/// Inside a text, too: `cat` keeps the mark of each file.
const BYTE_ORDER_MARK: char = '\u{FEFF}';
/// `copy` on Windows appends it.
const END_OF_FILE: char = '\u{1A}';
const LINE_ENDS: [char; 4] = ['\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// The file's text, with lines that end with `\n`.
///
/// # Errors
/// When the file cannot be read, or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    let text = decode(&fs::read(path)?);
    text.map_err(|fault| io::Error::new(io::ErrorKind::InvalidData, fault))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = decode_lossy(bytes);
    let is_damaged = str::from_utf8(bytes).is_err();
    let is_wrong = |it: char| it == '\0' || (is_damaged && it == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_wrong)) {
        Some(index) => Err(format!(
            "line {} is not UTF-8 or UTF-16 text: save the file as UTF-8",
            index + 1
        )),
        None => Ok(text),
    }
}

/// As [`read`], for formats that ignore all but ASCII: bytes of other encodings become U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    // Without a mark, UTF-16 shows in the zero byte of its first character.
    let text = match bytes {
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => utf_16(bytes, u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => utf_16(bytes, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    let text = text.replace([BYTE_ORDER_MARK, END_OF_FILE], "");
    text.replace("\r\n", "\n").replace(LINE_ENDS, "\n")
}

/// As [`decode_lossy`], with the lines that a parser of PEM expects: not indented, and with one boundary each.
#[must_use]
pub fn decode_pem(bytes: &[u8]) -> String {
    let text = decode_lossy(bytes).replace("----------BEGIN", "-----\n-----BEGIN");
    text.lines().flat_map(|line| [line.trim(), "\n"]).collect()
}

fn utf_16(bytes: &[u8], word: fn([u8; 2]) -> u16) -> String {
    let (pairs, rest) = bytes.as_chunks();
    let words: Vec<u16> = pairs.iter().copied().map(word).collect();
    // An odd byte makes the text invalid, also if the bytes happen to be valid UTF-8.
    String::from_utf16_lossy(&words) + if rest.is_empty() { "" } else { "\0" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let text = "a = \"ä\"\nb = 2\n";
        for end in ["\n", "\r\n", "\r", "\u{85}", "\u{2028}", "\n\u{FEFF}"] {
            for mark in ["", "\u{FEFF}"] {
                let typed = format!("{mark}{}", text.replace('\n', end));
                let words = |order: fn(u16) -> [u8; 2]| typed.encode_utf16().flat_map(order);
                for saved in [
                    typed.as_bytes().to_vec(),
                    words(u16::to_le_bytes).collect(),
                    words(u16::to_be_bytes).collect(),
                ] {
                    assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:?}");
                }
            }
        }
    }

    #[test]
    fn what_is_no_text_is_named_with_its_line() {
        for (saved, line) in [
            (&b"a = 1\rb = \"\xE4\"\r"[..], 2),
            (b"\xFF\xFEa", 1),
            (b"\xFF\xFE\0\0a\0\0\0", 1),
        ] {
            let error = decode(saved).unwrap_err();
            assert!(error.starts_with(&format!("line {line} is not")), "{error}");
        }
    }

    #[test]
    fn pem_may_be_indented_joined_and_commented_in_any_encoding() {
        let text = decode_pem(b"f\xFCr\n  AA \n-----END A----------BEGIN B-----");
        assert_eq!(text, "f\u{FFFD}r\nAA\n-----END A-----\n-----BEGIN B-----\n");
    }
}
