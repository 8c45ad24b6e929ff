//! The syntax of Java's property files, as `java.util.Properties.load` defines it.
//!
//! ```text
//! # comment          ! comment
//! key=value          key: value          key value
//! key = one \
//!       line         escapes: \t \n \r \f \uXXXX, and \ before any other character
//! ```

use std::mem;
use std::str::Chars;

const BLANKS: [char; 3] = [' ', '\t', '\u{C}'];

/// The keys and values of a text whose lines end with `\n`, in their order.
///
/// # Errors
/// The number of a line that has a malformed escape.
pub(super) fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    let (mut pairs, mut joined) = (Vec::new(), String::new());
    // The empty line ends a continuation at the end of the text.
    for (number, line) in (1..).zip(text.lines().chain([""])) {
        let line = line.trim_start_matches(BLANKS);
        if joined.is_empty() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        joined += line;
        if (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            joined.pop();
            continue;
        }
        let malformed = || {
            format!(
                "in line {number}, \\u needs four hexadecimal digits; write \\\\ for a backslash"
            )
        };
        pairs.push(pair(&mem::take(&mut joined)).ok_or_else(malformed)?);
    }
    Ok(pairs)
}

fn pair(line: &str) -> Option<(String, String)> {
    let mut is_escaped = false;
    let key_end = line.find(|it| {
        let ends_key = !is_escaped && (it == '=' || it == ':' || BLANKS.contains(&it));
        is_escaped = !is_escaped && it == '\\';
        ends_key
    });
    let (key, rest) = line.split_at(key_end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    Some((
        unescaped(key)?,
        unescaped(value.trim_start_matches(BLANKS))?,
    ))
}

fn unescaped(text: &str) -> Option<String> {
    let (mut rest, mut plain) = (text.chars(), String::new());
    while let Some(next) = rest.next() {
        plain.push(if next == '\\' {
            escape(&mut rest)?
        } else {
            next
        });
    }
    Some(plain)
}

/// Reads what follows a backslash. Half of a surrogate pair becomes U+FFFD: the values that are used are ASCII.
fn escape(rest: &mut Chars<'_>) -> Option<char> {
    Some(match rest.next()? {
        't' => '\t',
        'n' => '\n',
        'r' => '\r',
        'f' => '\u{C}',
        'u' => {
            let code =
                (0..4).try_fold(0, |code, _| Some(16 * code + rest.next()?.to_digit(16)?))?;
            char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_comments_continuations_and_escapes() {
        let text = "# no\\\na=1\n  ! no\nb : 2\n\nc\t3 \nd = = 4\ne=5\\\n   #6\\\\\nf\\ \\=g=\\u0041\\t\\x\nh\ni=7\\";
        let pairs = parse(text).unwrap();
        let pairs: Vec<_> = pairs
            .iter()
            .map(|(key, value)| format!("{key}|{value}"))
            .collect();
        assert_eq!(
            pairs,
            [
                "a|1",
                "b|2",
                "c|3 ",
                "d|= 4",
                "e|5#6\\",
                "f =g|A\tx",
                "h|",
                "i|7"
            ]
        );
    }

    #[test]
    fn a_wrong_line_is_named() {
        assert!(parse("a=1\nb=C:\\users").unwrap_err().contains("line 2"));
    }
}
