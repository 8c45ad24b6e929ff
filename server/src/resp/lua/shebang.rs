//! The first line of a script that begins with `#!lua`.

use crate::resp::commands::printed;
use crate::resp::replies::Error;

/// These concern Redis' replicas, its cluster and its memory. Here each command decides for itself.
const FLAGS_WITHOUT_EFFECT: [&[u8]; 4] = [
    b"allow-oom",
    b"allow-stale",
    b"no-cluster",
    b"allow-cross-slot-keys",
];

/// Whether a script says that it writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Writes {
    #[default]
    Undeclared,
    Yes,
    No,
}

/// Also returns the code, which begins with the line's end, so that its lines keep their numbers.
pub(super) fn split(source: &[u8]) -> Result<(Writes, &[u8]), Error> {
    if !source.starts_with(b"#!") {
        return Ok((Writes::Undeclared, source));
    }
    let end = memchr::memchr(b'\n', source).ok_or("ERR Invalid script shebang")?;
    let (line, code) = source.split_at(end);
    let refusal = |text: &str, word| [text.as_bytes(), printed(word, 128)].concat();
    let mut words = line
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    let engine = words.next().unwrap_or_default();
    if engine != b"#!lua" {
        return Err(refusal("ERR Unexpected engine in script shebang: ", engine));
    }
    let mut writes = Writes::Yes;
    for option in words {
        let Some(flags) = option.strip_prefix(b"flags=") else {
            return Err(refusal("ERR Unknown lua shebang option: ", option));
        };
        for flag in flags.split(|byte| *byte == b',') {
            if flag == b"no-writes" {
                writes = Writes::No;
            } else if !flags.is_empty() && !FLAGS_WITHOUT_EFFECT.contains(&flag) {
                return Err(refusal("ERR Unexpected flag in script shebang: ", flag));
            }
        }
    }
    Ok((writes, code))
}
