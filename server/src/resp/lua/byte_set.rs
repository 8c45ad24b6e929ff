//! A set of bytes, and the classes of Lua's patterns in the C locale.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ByteSet([u64; 4]);

const LOWER: ByteSet = ByteSet::range(b'a', b'z');
const UPPER: ByteSet = ByteSet::range(b'A', b'Z');
const LETTERS: ByteSet = LOWER.union(UPPER);
const DIGITS: ByteSet = ByteSet::range(b'0', b'9');
const ALPHANUMERIC: ByteSet = LETTERS.union(DIGITS);
const CONTROL: ByteSet = ByteSet::range(0, 31).union(ByteSet::range(127, 127));
const SPACE: ByteSet = ByteSet::range(b'\t', b'\r').union(ByteSet::range(b' ', b' '));
const HEXADECIMAL: ByteSet = DIGITS
    .union(ByteSet::range(b'a', b'f'))
    .union(ByteSet::range(b'A', b'F'));
const PUNCTUATION: ByteSet = ByteSet::range(b'!', b'~')
    .complement()
    .union(ALPHANUMERIC)
    .complement();

impl ByteSet {
    pub(super) const EMPTY: Self = Self([0; 4]);

    /// Empty if `last` is below `first`.
    pub(super) const fn range(first: u8, last: u8) -> Self {
        let mut set = Self::EMPTY;
        let mut byte = first as usize;
        while byte <= last as usize {
            set.0[byte / 64] |= 1 << (byte % 64);
            byte += 1;
        }
        set
    }

    /// The bytes that `%` and this letter stand for.
    pub(super) fn class(letter: u8) -> Self {
        let set = match letter.to_ascii_lowercase() {
            b'a' => LETTERS,
            b'c' => CONTROL,
            b'd' => DIGITS,
            b'l' => LOWER,
            b'p' => PUNCTUATION,
            b's' => SPACE,
            b'u' => UPPER,
            b'w' => ALPHANUMERIC,
            b'x' => HEXADECIMAL,
            b'z' => Self::range(0, 0),
            _ => return Self::range(letter, letter),
        };
        if letter.is_ascii_uppercase() {
            set.complement()
        } else {
            set
        }
    }

    pub(super) const fn union(self, other: Self) -> Self {
        let [a, b, c, d] = self.0;
        let [e, f, g, h] = other.0;
        Self([a | e, b | f, c | g, d | h])
    }

    pub(super) const fn complement(self) -> Self {
        let [a, b, c, d] = self.0;
        Self([!a, !b, !c, !d])
    }

    #[inline(always)]
    pub(super) fn has(&self, byte: u8) -> bool {
        self.0[byte as usize / 64] >> (byte % 64) & 1 != 0
    }

    /// The number of bytes at the start of `text` that are in the set.
    #[inline]
    pub(super) fn run(&self, text: &[u8]) -> usize {
        let mut bytes = 0;
        while bytes < text.len() && self.has(text[bytes]) {
            bytes += 1;
        }
        bytes
    }
}
