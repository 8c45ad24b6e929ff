//! The patterns of `SCAN` and `KEYS`.

/// The bytes with which every match begins.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    pattern
        .split(|byte| b"*?[\\".contains(byte))
        .next()
        .unwrap_or_default()
}

/// Only the last star backtracks, so the work is at most the product of both lengths.
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    let mut star: Option<(&[u8], &[u8])> = None;
    while let [byte, after @ ..] = text {
        if let [b'*', rest @ ..] = pattern {
            (pattern, star) = (rest, Some((rest, text)));
        } else if let Some(rest) = match_byte(pattern, *byte) {
            (pattern, text) = (rest, after);
        } else if let Some((rest, [_, later @ ..])) = star {
            (pattern, text, star) = (rest, later, Some((rest, later)));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// The pattern after its first item, if that matches `byte`.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_negated, mut class) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => return Some(rest),
        [b'[', b'^', class @ ..] => (true, class),
        [b'[', class @ ..] => (false, class),
        [b'\\', one, rest @ ..] | [one, rest @ ..] => return (*one == byte).then_some(rest),
    };
    let mut is_found = false;
    loop {
        let (is_match, rest) = match class {
            [b'\\', escaped, rest @ ..] => (*escaped == byte, rest),
            [b']', rest @ ..] | rest @ [] => return (is_found != is_negated).then_some(rest),
            [from, b'-', to, rest @ ..] => ((*from.min(to)..=*from.max(to)).contains(&byte), rest),
            [one, rest @ ..] => (*one == byte, rest),
        };
        (is_found, class) = (is_found || is_match, rest);
    }
}
