//! The examples of faults in findings. A client has one list for all rules, so fixed words in an example tell its kind.

use std::collections::BTreeSet;

use super::facts::Facts;

/// Most examples in one reason.
const EXAMPLES_MAX: usize = 3;

/// The kind of fault that an example shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExampleKind {
    Missing,
    Refused,
    Unknown,
    /// All others, such as a damaged or a stale value.
    WrongValue,
}

impl ExampleKind {
    const MARKED: [Self; 3] = [Self::Missing, Self::Refused, Self::Unknown];

    /// The words that follow the record in an example of this kind.
    pub fn words(self) -> &'static str {
        match self {
            Self::Missing => " was there, and is not found",
            Self::Refused => " was refused: ",
            Self::Unknown => " has an unknown outcome: ",
            Self::WrongValue => ": ",
        }
    }

    /// A store's own text may contain the words of another kind, so the first words count.
    pub fn of(example: &str) -> Self {
        let place = |kind: &Self| example.find(kind.words());
        let marked = Self::MARKED
            .into_iter()
            .filter(|kind| place(kind).is_some());
        marked.min_by_key(place).unwrap_or(Self::WrongValue)
    }

    /// The examples of this kind, as the end of a clause. Without any it gives those that have no fixed words.
    pub(super) fn seen(self, facts: &Facts) -> String {
        let has_own = facts.examples.iter().any(|it| Self::of(it) == self);
        let kind = if has_own { self } else { Self::WrongValue };
        let mut shown = BTreeSet::new();
        let examples = facts.examples.iter().map(String::as_str);
        let examples = examples.filter(|it| Self::of(it) == kind && shown.insert(*it));
        let examples: Vec<&str> = examples.take(EXAMPLES_MAX).collect();
        if examples.is_empty() {
            return String::new();
        }
        format!(" (seen: {})", examples.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::good;

    #[test]
    fn a_finding_shows_only_examples_of_its_kind() {
        let mut facts = good();
        facts.examples = vec![
            "record 1 has an unknown outcome: it answers \"it was refused: no\"".into(),
            "record 2 was there, and is not found".into(),
            "record 3: 5 bytes came".into(),
        ];
        for (kind, index) in [
            (ExampleKind::Unknown, 0),
            (ExampleKind::Missing, 1),
            (ExampleKind::WrongValue, 2),
        ] {
            assert_eq!(
                kind.seen(&facts),
                format!(" (seen: {})", facts.examples[index])
            );
        }
    }
}
