//! Reads the text that people save: PEM, users, tokens, configuration and hosts.
//!
//! A file is UTF-8, or UTF-16 with its byte order mark. Its lines may end as on any system.

use std::path::Path;
use std::{fs, io};

/// It may also stand inside a text, because `cat` keeps the mark of each file.
pub(crate) const BYTE_ORDER_MARK: char = '\u{FEFF}';

/// The end-of-file mark that `copy` on Windows appends, and Unicode's line ends. Parsers take none of them for the end of a line,
/// so a comment before one would silently hide the rest of the file.
const INVISIBLE_SEPARATORS: [char; 4] = ['\u{1A}', '\u{85}', '\u{2028}', '\u{2029}'];

/// Why a file is not read as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// This line has another encoding.
    #[error("line {0} is neither UTF-8 nor UTF-16 with a byte order mark: save the file as UTF-8")]
    Encoding(usize),
    /// A file of certificates or keys has another encoding, or is binary.
    #[error(
        "this is neither UTF-8 nor UTF-16 with a byte order mark: convert a binary file (DER) to PEM, or save the file as UTF-8"
    )]
    Pem,
    /// This line has this invisible separator.
    #[error("line {} has the invisible character U+{:04X}: replace it by an ordinary line end", .0, u32::from(*.1))]
    Separator(usize, char),
}

/// The file's text, with lines that end with `\n`.
///
/// # Errors
/// When the file cannot be read, or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    let text = decode(&fs::read(path)?);
    text.map_err(|fault| io::Error::new(io::ErrorKind::InvalidData, fault))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let text = decode_lossy(bytes)?;
    // Valid UTF-8 may contain the replacement character on purpose.
    let is_utf_8 = str::from_utf8(bytes).is_ok();
    match find(&text, &[char::REPLACEMENT_CHARACTER]) {
        Some((line, _)) if !is_utf_8 => Err(NotText::Encoding(line)),
        _ => Ok(text),
    }
}

/// As [`read`], for formats that ignore all but ASCII: bytes of other encodings, such as Latin-1, become U+FFFD.
///
/// # Errors
/// When the text has a zero, as UTF-16 without a mark has beside each ASCII character. Also when it has an invisible separator.
pub fn decode_lossy(bytes: &[u8]) -> Result<String, NotText> {
    let text = match bytes {
        [0xFF, 0xFE, ..] => String::from_utf16le_lossy(bytes),
        [0xFE, 0xFF, ..] => String::from_utf16be_lossy(bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    let text = text.replace(BYTE_ORDER_MARK, "");
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if let Some((line, _)) = find(&text, &['\0']) {
        return Err(NotText::Encoding(line));
    }
    match find(&text, &INVISIBLE_SEPARATORS) {
        Some((line, separator)) => Err(NotText::Separator(line, separator)),
        None => Ok(text),
    }
}

/// As [`decode_lossy`], with the lines that a parser of PEM expects: not indented, and with one boundary each.
///
/// # Errors
/// When the file is not text, such as a certificate or key in DER.
pub fn decode_pem(bytes: &[u8]) -> Result<String, NotText> {
    let text = decode_lossy(bytes).map_err(|fault| match fault {
        NotText::Encoding(_) => NotText::Pem,
        other => other,
    })?;
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

/// The first of these `characters` in `text`, with the number of its line.
fn find(text: &str, characters: &[char]) -> Option<(usize, char)> {
    (1..)
        .zip(text.lines())
        .find_map(|(number, line)| Some((number, line.chars().find(|it| characters.contains(it))?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf_16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes]
            .map(|order| text.encode_utf16().flat_map(order).collect())
    }

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let text = "a = \"ä\"\nb = 2\n";
        for end in ["\n", "\r\n", "\r", "\n\u{FEFF}"] {
            let typed = text.replace('\n', end);
            let marked = format!("\u{FEFF}{typed}");
            let [little_endian, big_endian] = utf_16(&marked);
            for saved in [typed.into(), marked.into(), little_endian, big_endian] {
                assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:?}");
            }
        }
    }

    #[test]
    fn utf_16_without_a_mark_is_refused_by_every_reader() {
        for saved in utf_16("a = 1\n") {
            assert_eq!(decode(&saved), Err(NotText::Encoding(1)));
            assert_eq!(decode_lossy(&saved), Err(NotText::Encoding(1)));
            assert_eq!(decode_pem(&saved), Err(NotText::Pem));
        }
    }

    #[test]
    fn the_error_names_the_first_line_in_another_encoding() {
        for (saved, line) in [
            (&b"a = 1\rb = \"\xE4\"\r"[..], 2),
            (b"\xFF\xFEa", 1),
            (b"\xFF\xFE\0\0a\0\0\0", 1),
        ] {
            assert_eq!(decode(saved), Err(NotText::Encoding(line)));
        }
    }

    #[test]
    fn an_invisible_separator_is_named_and_hides_no_setting() {
        for (separator, name) in INVISIBLE_SEPARATORS
            .iter()
            .zip(["001A", "0085", "2028", "2029"])
        {
            let saved = format!("\n# a comment{separator}auth-file = \"users\"\n");
            for decoded in [decode, decode_lossy, decode_pem].map(|read| read(saved.as_bytes())) {
                let expected = format!("line 2 has the invisible character U+{name}");
                assert!(decoded.unwrap_err().to_string().starts_with(&expected));
            }
        }
        // In Windows-1252 this byte is an ellipsis.
        assert_eq!(decode_lossy(b"# \x85\na=1").unwrap(), "# \u{FFFD}\na=1");
    }

    #[test]
    fn pem_may_be_indented_joined_and_commented_in_any_encoding() {
        let text = decode_pem(b"f\xFCr\n  AA \n-----END A----------BEGIN B-----").unwrap();
        assert_eq!(text, "f\u{FFFD}r\nAA\n-----END A-----\n-----BEGIN B-----\n");
    }
}
