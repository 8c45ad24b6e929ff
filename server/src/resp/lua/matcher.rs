//! Searches a text for a pattern, by backtracking as Lua does. It reports its steps, so the time limit can end a search.
//! Nothing could interrupt Lua's own matcher.

use std::cell::Cell;
use std::ops::Range;

use super::pattern::{Item, Pattern, Repetition};

/// Why a search has no result.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SearchError {
    Malformed(&'static str),
    Interrupted,
}

/// Takes a number of steps of a few nanoseconds, and returns whether the work may go on.
pub(super) trait StepMeter {
    fn allows(&self, steps: usize) -> bool;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Capture {
    Unfinished(usize),
    Text(Range<usize>),
    Position(usize),
}

/// Allows so many steps.
pub(super) struct StepsLeft(pub(super) Cell<usize>);

impl StepMeter for StepsLeft {
    fn allows(&self, steps: usize) -> bool {
        let left = self.0.get().checked_sub(steps);
        left.inspect(|left| self.0.set(*left)).is_some()
    }
}

/// A repetition that can still end elsewhere.
struct Choice {
    item: usize,
    /// Its present end in the text.
    end: usize,
    /// The lowest end of one that tries the longest first.
    end_min: usize,
}

pub(super) struct Matcher<'a, M> {
    pattern: &'a Pattern,
    text: &'a [u8],
    meter: &'a M,
    /// Those of the last match.
    pub(super) captures: Vec<Capture>,
    /// At most one for each item.
    choices: Vec<Choice>,
    may_skip_runs: bool,
}

impl<'a, M: StepMeter> Matcher<'a, M> {
    pub(super) fn new(pattern: &'a Pattern, text: &'a [u8], meter: &'a M) -> Self {
        Self {
            pattern,
            text,
            meter,
            captures: vec![Capture::Position(0); pattern.captures],
            choices: Vec::new(),
            may_skip_runs: !pattern.has_backreference(),
        }
    }

    /// The first match that begins at `from`, or later unless it is anchored.
    pub(super) fn find(
        &mut self,
        from: usize,
        is_anchored: bool,
    ) -> Result<Option<Range<usize>>, SearchError> {
        let mut start = from;
        while start <= self.text.len() {
            if let Some(end) = self.match_at(start)? {
                return Ok(Some(start..end));
            }
            if is_anchored {
                break;
            }
            let skipped = self.hopeless_starts(start);
            self.spend(skipped)?;
            start += skipped;
        }
        Ok(None)
    }

    /// Finds all matches by the steps that Lua's matcher takes, which tries every start. Returns whether the meter allowed them.
    pub(super) fn rehearse(mut self) -> bool {
        self.may_skip_runs = false;
        let is_unfinished = |capture: &Capture| matches!(capture, Capture::Unfinished(_));
        let mut from = 0;
        loop {
            match self.find(from, false) {
                // A replacement may or may not meet that fault of the pattern.
                Ok(Some(_)) if self.captures.iter().any(is_unfinished) => return false,
                Ok(Some(whole)) => from = whole.end + usize::from(whole.is_empty()),
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// The number of places from `failed` on at which no match begins; at least 1.
    fn hopeless_starts(&self, failed: usize) -> usize {
        use Repetition::{Longest, LongestNonEmpty, Once, Shortest};
        let Some(Item::Bytes(set, repetition)) = self.pattern.first_item() else {
            return 1;
        };
        let rest = &self.text[failed..];
        let mut starts = 1;
        // A later start in the same run could only try ends that have failed already.
        if self.may_skip_runs && matches!(repetition, Longest | LongestNonEmpty | Shortest) {
            starts += set.run(rest);
        }
        if matches!(repetition, Once | LongestNonEmpty) {
            starts += set.complement().run(rest.get(starts..).unwrap_or_default());
        }
        starts
    }

    #[inline]
    fn spend(&self, steps: usize) -> Result<(), SearchError> {
        if self.meter.allows(steps) {
            Ok(())
        } else {
            Err(SearchError::Interrupted)
        }
    }

    /// The end of the match that begins at `start`.
    fn match_at(&mut self, start: usize) -> Result<Option<usize>, SearchError> {
        self.choices.clear();
        let mut item = 0;
        let mut at = start;
        while item < self.pattern.items.len() {
            self.spend(1)?;
            let next = match self.step(item, at)? {
                Some(end) => Some((item + 1, end)),
                None => self.backtrack(),
            };
            let Some(next) = next else {
                return Ok(None);
            };
            (item, at) = next;
        }
        Ok(Some(at))
    }

    /// Matches one item, and returns its end.
    #[inline]
    fn step(&mut self, item: usize, at: usize) -> Result<Option<usize>, SearchError> {
        let rest = &self.text[at..];
        match &self.pattern.items[item] {
            Item::Bytes(set, repetition) => {
                let has_one = rest.first().is_some_and(|byte| set.has(*byte));
                let (bytes, bytes_min) = match repetition {
                    Repetition::Once => return Ok(has_one.then_some(at + 1)),
                    Repetition::Optional => (usize::from(has_one), 0),
                    Repetition::Longest => (set.run(rest), 0),
                    Repetition::LongestNonEmpty if has_one => (set.run(rest), 1),
                    Repetition::LongestNonEmpty => return Ok(None),
                    Repetition::Shortest => (0, 0),
                };
                self.spend(bytes)?;
                self.choices.push(Choice {
                    item,
                    end: at + bytes,
                    end_min: at + bytes_min,
                });
                return Ok(Some(at + bytes));
            }
            Item::Open(capture) => self.captures[*capture] = Capture::Unfinished(at),
            Item::Position(capture) => self.captures[*capture] = Capture::Position(at),
            Item::Close(capture) => {
                let (Capture::Unfinished(start)
                | Capture::Position(start)
                | Capture::Text(Range { start, .. })) = self.captures[*capture];
                self.captures[*capture] = Capture::Text(start..at);
            }
            Item::Balanced(open, close) => return self.balanced(at, *open, *close),
            Item::Frontier(set) => {
                let before = at.checked_sub(1).map_or(0, |before| self.text[before]);
                let after = rest.first().copied().unwrap_or(0);
                return Ok((!set.has(before) && set.has(after)).then_some(at));
            }
            Item::Backreference(capture) => {
                let Capture::Text(earlier) = &self.captures[*capture] else {
                    return Ok(None);
                };
                let earlier = &self.text[earlier.clone()];
                self.spend(earlier.len())?;
                return Ok(rest.starts_with(earlier).then_some(at + earlier.len()));
            }
            Item::End => return Ok(rest.is_empty().then_some(at)),
            Item::Malformed(error) => return Err(SearchError::Malformed(error)),
        }
        Ok(Some(at))
    }

    /// Gives the latest repetition its next end. Returns the item after it, and that end.
    #[inline]
    fn backtrack(&mut self) -> Option<(usize, usize)> {
        loop {
            let choice = self.choices.last_mut()?;
            let next_end = match &self.pattern.items[choice.item] {
                Item::Bytes(set, Repetition::Shortest) => {
                    let has_more = self.text.get(choice.end).is_some_and(|it| set.has(*it));
                    has_more.then_some(choice.end + 1)
                }
                _ => choice
                    .end
                    .checked_sub(1)
                    .filter(|end| *end >= choice.end_min),
            };
            if let Some(end) = next_end {
                choice.end = end;
                return Some((choice.item + 1, end));
            }
            self.choices.pop();
        }
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>, SearchError> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        let inside = self.text[at + 1..].iter().position(|byte| {
            if *byte == close {
                depth -= 1;
            } else if *byte == open {
                depth += 1;
            }
            depth == 0
        });
        self.spend(inside.unwrap_or(self.text.len() - at))?;
        Ok(inside.map(|bytes| at + bytes + 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A search that may take 20 steps for each byte of the text.
    fn find(pattern: &str, text: &str) -> Result<Option<Range<usize>>, SearchError> {
        let pattern = Pattern::parse(pattern.as_bytes());
        let meter = StepsLeft(Cell::new(20 * text.len()));
        Matcher::new(&pattern, text.as_bytes(), &meter).find(0, false)
    }

    #[test]
    fn ordinary_patterns_take_linear_time_even_without_a_match() {
        let patterns = [
            "(%d+):(%d+):(%d+):(%d+):(%d+)",
            "\"user\": \"(.-)\"",
            "(%w+)@(%w+)",
            "(.-)=(.*)",
            ".*needle",
            "([^,]*),",
        ];
        for filler in ["x", "7", "ab 12:"] {
            let text = filler.repeat(10_000);
            for pattern in patterns {
                assert_eq!(find(pattern, &text), Ok(None), "{pattern} in {filler}");
            }
        }
    }

    #[test]
    fn a_rehearsal_takes_the_steps_that_our_own_search_skips() {
        let rehearse = |pattern: &str, text: &str| {
            let pattern = Pattern::parse(pattern.as_bytes());
            let meter = StepsLeft(Cell::new(20 * text.len()));
            Matcher::new(&pattern, text.as_bytes(), &meter).rehearse()
        };
        assert!(rehearse("(%w+)=(%w+)", &"a=b,".repeat(10_000)));
        assert!(!rehearse("(%w+)=(%w+)", &"a".repeat(10_000)));
        assert!(!rehearse("a[", "aaaa"));
    }

    #[test]
    fn each_kind_of_slow_search_is_interrupted() {
        let text = "a".repeat(10_000);
        let optional = "a?".repeat(40) + "b";
        for pattern in [".*.*.*b", "a.-b", "%bab", "(a*)%1b", &optional] {
            assert_eq!(
                find(pattern, &text),
                Err(SearchError::Interrupted),
                "{pattern}"
            );
        }
    }
}
