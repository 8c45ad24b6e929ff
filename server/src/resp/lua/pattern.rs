//! Lua 5.1's patterns, as a list of items. `matcher` runs them.

use super::byte_set::ByteSet;

/// Lua's own limit.
const CAPTURES_MAX: usize = 32;

/// How often an item's bytes may occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repetition {
    Once,
    /// `?`
    Optional,
    /// `*`
    Longest,
    /// `+`
    LongestNonEmpty,
    /// `-`
    Shortest,
}

/// One step of a pattern. Captures are numbered from 0.
#[derive(Debug, Clone, Copy)]
pub(super) enum Item {
    Bytes(ByteSet, Repetition),
    Open(usize),
    Close(usize),
    /// `()`
    Position(usize),
    /// `%bxy`
    Balanced(u8, u8),
    /// `%f[set]`
    Frontier(ByteSet),
    /// `%1`
    Backreference(usize),
    /// `$`
    End,
    /// As in Lua, this error is raised only if a match gets here.
    Malformed(&'static str),
}

#[derive(Debug, Default)]
pub(super) struct Pattern {
    pub(super) items: Vec<Item>,
    pub(super) captures: usize,
    /// The captures whose parenthesis is not closed.
    open: Vec<usize>,
}

/// The part that Lua reads: it ends at a zero byte.
pub(super) fn effective(source: &[u8]) -> &[u8] {
    &source[..memchr::memchr(0, source).unwrap_or(source.len())]
}

impl Pattern {
    /// `source` is [`effective`], and has no anchor at its start.
    pub(super) fn parse(mut source: &[u8]) -> Self {
        let mut pattern = Self::default();
        while !source.is_empty() {
            let (item, rest) = pattern
                .next_item(source)
                .unwrap_or_else(|error| (Item::Malformed(error), &[]));
            pattern.items.push(item);
            source = rest;
        }
        pattern
    }

    fn next_item<'s>(&mut self, source: &'s [u8]) -> Result<(Item, &'s [u8]), &'static str> {
        Ok(match source {
            [b'(', b')', rest @ ..] => (Item::Position(self.new_capture()?), rest),
            [b'(', rest @ ..] => {
                let capture = self.new_capture()?;
                self.open.push(capture);
                (Item::Open(capture), rest)
            }
            [b')', rest @ ..] => {
                let capture = self.open.pop().ok_or("invalid pattern capture")?;
                (Item::Close(capture), rest)
            }
            [b'$'] => (Item::End, &[]),
            [b'%', b'b', open, close, rest @ ..] => (Item::Balanced(*open, *close), rest),
            [b'%', b'b', ..] => return Err("unbalanced pattern"),
            [b'%', b'f', b'[', rest @ ..] => {
                let (set, rest) = bracketed(rest)?;
                (Item::Frontier(set), rest)
            }
            [b'%', b'f', ..] => return Err("missing '[' after '%f' in pattern"),
            [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                let capture = usize::from(digit.wrapping_sub(b'1'));
                if capture >= self.captures || self.open.contains(&capture) {
                    return Err("invalid capture index");
                }
                (Item::Backreference(capture), rest)
            }
            _ => repeated_bytes(source)?,
        })
    }

    fn new_capture(&mut self) -> Result<usize, &'static str> {
        if self.captures == CAPTURES_MAX {
            return Err("too many captures");
        }
        self.captures += 1;
        Ok(self.captures - 1)
    }

    /// The first item that uses the text.
    pub(super) fn first_item(&self) -> Option<&Item> {
        let is_mark = |item: &&Item| matches!(item, Item::Open(_) | Item::Position(_));
        self.items.iter().find(|item| !is_mark(item))
    }

    pub(super) fn has_backreference(&self) -> bool {
        let mut items = self.items.iter();
        self.captures > 0 && items.any(|item| matches!(item, Item::Backreference(_)))
    }
}

fn repeated_bytes(source: &[u8]) -> Result<(Item, &[u8]), &'static str> {
    let (set, rest) = match source {
        [] | [b'%'] => return Err("malformed pattern (ends with '%')"),
        [b'%', class, rest @ ..] => (ByteSet::class(*class), rest),
        [b'[', rest @ ..] => bracketed(rest)?,
        [b'.', rest @ ..] => (ByteSet::EMPTY.complement(), rest),
        [byte, rest @ ..] => (ByteSet::range(*byte, *byte), rest),
    };
    let (repetition, rest) = match rest {
        [b'?', rest @ ..] => (Repetition::Optional, rest),
        [b'*', rest @ ..] => (Repetition::Longest, rest),
        [b'+', rest @ ..] => (Repetition::LongestNonEmpty, rest),
        [b'-', rest @ ..] => (Repetition::Shortest, rest),
        _ => (Repetition::Once, rest),
    };
    Ok((Item::Bytes(set, repetition), rest))
}

/// Reads a set from after its `[` on. Its first byte never closes it.
fn bracketed(source: &[u8]) -> Result<(ByteSet, &[u8]), &'static str> {
    let is_negated = source.first() == Some(&b'^');
    let source = &source[usize::from(is_negated)..];
    let mut end = 0;
    while end == 0 || source.get(end) != Some(&b']') {
        let byte = source.get(end).ok_or("malformed pattern (missing ']')")?;
        end += if *byte == b'%' { 2 } else { 1 };
    }
    let mut set = ByteSet::EMPTY;
    let mut at = 0;
    while at < end {
        let (part, bytes) = match source[at..=end] {
            [b'%', class, ..] => (ByteSet::class(class), 2),
            [first, b'-', last, _, ..] => (ByteSet::range(first, last), 3),
            _ => (ByteSet::range(source[at], source[at]), 1),
        };
        set = set.union(part);
        at += bytes;
    }
    let set = if is_negated { set.complement() } else { set };
    Ok((set, &source[end + 1..]))
}
