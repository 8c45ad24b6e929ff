//! Reads text files from any editor or shell: some add a byte order mark, end lines with a carriage return, or write UTF-16.

use std::path::Path;
use std::{fs, io};

const UTF_8_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The file's text, with lines that end with `\n`.
///
/// # Errors
/// When the file cannot be read, or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    let text = decode(&fs::read(path)?);
    text.map_err(|fault| io::Error::new(io::ErrorKind::InvalidData, fault))
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xFF, 0xFE, rest @ ..] => utf_16(rest, u16::from_le_bytes)?,
        [0xFE, 0xFF, rest @ ..] => utf_16(rest, u16::from_be_bytes)?,
        _ => {
            let rest = bytes.strip_prefix(UTF_8_MARK).unwrap_or(bytes);
            let text = str::from_utf8(rest).map_err(|error| {
                let line = rest[..error.valid_up_to()]
                    .split(|byte| *byte == b'\n')
                    .count();
                format!("line {line} is not UTF-8 text: save the file as UTF-8")
            })?;
            text.to_owned()
        }
    };
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn utf_16(bytes: &[u8], word: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks();
    let words: Vec<u16> = pairs.iter().copied().map(word).collect();
    let text = String::from_utf16(&words).ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| {
        "it has a UTF-16 byte order mark but is not valid UTF-16: save the file as UTF-8".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let text = "a = \"ä\"\nb = 2\n";
        let windows = text.replace('\n', "\r\n");
        let words = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            let marked = format!("\u{FEFF}{windows}");
            marked.encode_utf16().flat_map(order).collect()
        };
        for saved in [
            text.as_bytes().to_vec(),
            windows.as_bytes().to_vec(),
            [UTF_8_MARK, text.as_bytes()].concat(),
            text.replace('\n', "\r").into_bytes(),
            words(u16::to_le_bytes),
            words(u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:?}");
        }
    }

    #[test]
    fn what_is_no_text_is_named_with_its_line() {
        let error = decode(b"a = 1\nb = \"\xE4\"\n").unwrap_err();
        assert!(error.starts_with("line 2 is not UTF-8"), "{error}");
        let error = decode(b"\xFF\xFEa").unwrap_err();
        assert!(error.contains("UTF-16"), "{error}");
    }
}
