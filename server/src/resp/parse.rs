//! The framing of commands: `*COUNT\r\n`, then `$BYTES\r\n...\r\n` for each argument.

pub(super) use batchkv_protocol::record::parse_number as integer;

/// Longest line with a number, and longest inline command, in bytes.
pub(super) const LINE_BYTES_MAX: usize = 64 << 10;
/// Longest argument, in bytes: Redis' default of `proto-max-bulk-len`.
const ARGUMENT_BYTES_MAX: i64 = 512 << 20;

/// Why a peer's bytes are no commands. The connection closes after the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    CommandCount,
    ArgumentLength,
    LongCount,
    LongLength,
    LongLine,
    Quotes,
    /// The peer has not logged in, and sends a long command.
    NoLogin,
    /// An argument begins with this byte.
    NoArgument(u8),
}

impl Fault {
    /// Redis' text for the error.
    pub(super) fn text(self) -> Vec<u8> {
        let text: &[u8] = match self {
            Self::CommandCount => b"invalid multibulk length",
            Self::ArgumentLength => b"invalid bulk length",
            Self::LongCount => b"too big mbulk count string",
            Self::LongLength => b"too big bulk count string",
            Self::LongLine => b"too big inline request",
            Self::Quotes => b"unbalanced quotes in request",
            Self::NoLogin => b"unauthenticated bulk length",
            Self::NoArgument(found) => {
                return [
                    b"ERR Protocol error: expected '$', got '",
                    &[found][..],
                    b"'",
                ]
                .concat();
            }
        };
        [b"ERR Protocol error: ", text].concat()
    }
}

/// An argument's place in the input. The end may not have arrived yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Argument {
    pub(super) start: usize,
    pub(super) bytes: usize,
}

impl Argument {
    /// The place after the argument and its line end.
    #[inline]
    pub(super) fn end(self) -> usize {
        self.start + self.bytes + 2
    }

    /// The argument, if all of it has arrived.
    #[inline]
    pub(super) fn within(self, held: &[u8]) -> Option<&[u8]> {
        let is_whole = self.end() <= held.len();
        is_whole.then(|| &held[self.start..][..self.bytes])
    }
}

/// The number of arguments of the command at the start of `held`, and the length of the line that says it. `None` if the
/// line is incomplete.
pub(super) fn count(held: &[u8]) -> Result<Option<(usize, usize)>, Fault> {
    if let Some((line_bytes, count)) = length(held, 1) {
        return Ok(Some((count, line_bytes)));
    }
    let Some((count, line_bytes)) = number_line(held, Fault::LongCount, Fault::CommandCount)?
    else {
        return Ok(None);
    };
    match i32::try_from(count) {
        Ok(count) => Ok(Some((count.max(0) as usize, line_bytes))),
        Err(_) if count < 0 => Ok(Some((0, line_bytes))),
        Err(_) => Err(Fault::CommandCount),
    }
}

/// The argument that begins at `from`. `None` if the line with its length is incomplete.
#[inline(always)]
pub(super) fn argument(held: &[u8], from: usize) -> Result<Option<Argument>, Fault> {
    if held.get(from) == Some(&b'$')
        && let Some((start, bytes)) = length(held, from + 1)
    {
        return Ok(Some(Argument { start, bytes }));
    }
    unusual_argument(held, from)
}

/// The length that `held` will have when its last argument is complete. `held` starts at a command or at an argument.
pub(super) fn announced_bytes(held: &[u8]) -> usize {
    let mut end = match count(held) {
        Ok(Some((_, line_bytes))) if held.starts_with(b"*") => line_bytes,
        _ => 0,
    };
    while let Ok(Some(argument)) = argument(held, end) {
        end = argument.end();
    }
    end.max(held.len())
}

/// The same as [`argument`], if that line is incomplete, long or wrong.
fn unusual_argument(held: &[u8], from: usize) -> Result<Option<Argument>, Fault> {
    let rest = held.get(from..).unwrap_or(&[]);
    if rest.first().is_some_and(|first| *first != b'$') && rest.contains(&b'\r') {
        return Err(Fault::NoArgument(rest[0]));
    }
    let line = number_line(rest, Fault::LongLength, Fault::ArgumentLength)?;
    match line {
        None => Ok(None),
        Some((bytes @ 0..=ARGUMENT_BYTES_MAX, line_bytes)) => Ok(Some(Argument {
            start: from + line_bytes,
            bytes: bytes as usize,
        })),
        Some(_) => Err(Fault::ArgumentLength),
    }
}

/// The number after the first byte of a line, and the line's length with its end.
#[inline]
fn number_line(
    held: &[u8],
    too_long: Fault,
    no_number: Fault,
) -> Result<Option<(i64, usize)>, Fault> {
    let searched = &held[..held.len().min(LINE_BYTES_MAX + 1)];
    match searched.iter().position(|byte| *byte == b'\r') {
        None if searched.len() > LINE_BYTES_MAX => Err(too_long),
        None => Ok(None),
        Some(end) if end + 2 > held.len() => Ok(None),
        Some(end) => {
            let digits = held.get(1..end).unwrap_or(&[]);
            let number = integer(digits).ok_or(no_number)?;
            Ok(Some((number, end + 2)))
        }
    }
}

/// The place after the line with a length, and the length. `None` if it is none or unusually long: the slow path says
/// then what is wrong.
#[inline(always)]
pub(super) fn length(held: &[u8], at: usize) -> Option<(usize, usize)> {
    const DIGITS_MAX: usize = 7;
    let digits = held.get(at..)?;
    let mut length = 0;
    for (count, byte) in digits.iter().take(DIGITS_MAX + 1).enumerate() {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            let is_length = count > 0 && (digits[0] != b'0' || count == 1);
            let ends = digits.get(count..count + 2) == Some(b"\r\n");
            return (is_length && ends).then_some((at + count + 2, length));
        }
        length = length * 10 + usize::from(digit);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::announced_bytes;

    #[test]
    fn an_incomplete_command_announces_the_end_of_its_last_argument() {
        for (held, missing_bytes) in [
            ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000\r\nvv", 50_000),
            ("$1\r\nk\r\n$50000\r\n", 50_002),
            ("*3\r\n$3\r\nSET\r\n$500", 0),
            ("SET k inline", 0),
        ] {
            let announced = announced_bytes(held.as_bytes());
            assert_eq!(announced - held.len(), missing_bytes, "{held:?}");
        }
    }
}
