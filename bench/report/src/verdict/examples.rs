//! The examples of faults in findings.

use std::collections::BTreeSet;

/// Most examples in one reason.
const EXAMPLES_MAX: usize = 3;

/// The kind of fault that an example shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExampleKind {
    Missing,
    Refused,
    Unknown,
    /// All others, such as a damaged or a stale value.
    WrongValue,
}

/// One faulty operation, in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Example {
    pub kind: ExampleKind,
    pub text: String,
}

impl ExampleKind {
    /// The examples of this kind, as the end of a clause.
    pub(super) fn seen(self, examples: &[Example]) -> String {
        let of_kind = examples.iter().filter(|it| it.kind == self);
        let mut shown = BTreeSet::new();
        let texts = of_kind
            .map(|it| it.text.as_str())
            .filter(|text| shown.insert(*text));
        let texts: Vec<&str> = texts.take(EXAMPLES_MAX).collect();
        if texts.is_empty() {
            return String::new();
        }
        format!(" (seen: {})", texts.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_shows_each_example_of_its_kind_once() {
        let examples = [
            (ExampleKind::Unknown, "a"),
            (ExampleKind::Missing, "b"),
            (ExampleKind::Unknown, "a"),
            (ExampleKind::Unknown, "c"),
        ];
        let examples = examples.map(|(kind, text)| Example {
            kind,
            text: text.into(),
        });
        assert_eq!(ExampleKind::Unknown.seen(&examples), " (seen: a; c)");
        assert_eq!(ExampleKind::Missing.seen(&examples), " (seen: b)");
        assert_eq!(ExampleKind::Refused.seen(&examples), "");
    }
}
