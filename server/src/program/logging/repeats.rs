//! Bounds the lines of a warning that is repeated. This module has no clock.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// So many lines of one kind are written at once. After them, one is written per [`PAUSE`].
const BURST: u32 = 5;
const PAUSE: Duration = Duration::from_secs(60);
/// With so many kinds, the counts begin anew.
const KINDS_MAX: usize = 1024;

/// The recent lines of each kind.
#[derive(Debug, Default)]
pub(super) struct Repeats(HashMap<String, RecentLines>);

#[derive(Debug)]
struct RecentLines {
    written: u32,
    last_written: Instant,
    omitted: u64,
    /// Whether a later line may have reported the fault's end.
    is_outdated: bool,
}

impl Repeats {
    /// Admits the next line of each kind that begins with `source`. So a fault that returns after its reported end is logged.
    pub(super) fn note_news_from(&mut self, source: &str) {
        for (kind, recent) in &mut self.0 {
            recent.is_outdated |= kind.starts_with(source);
        }
    }

    /// A remark for the end of the line, which is mostly empty; `None` if the line is omitted.
    pub(super) fn admit(&mut self, kind: String, now: Instant) -> Option<String> {
        if self.0.len() > KINDS_MAX {
            self.0.clear();
        }
        let first = RecentLines {
            written: 0,
            last_written: now,
            omitted: 0,
            is_outdated: false,
        };
        let recent = self.0.entry(kind).or_insert(first);
        let has_paused =
            std::mem::take(&mut recent.is_outdated) || now >= recent.last_written + PAUSE;
        if recent.written == BURST && !has_paused {
            recent.omitted += 1;
            return None;
        }
        recent.last_written = now;
        if recent.omitted > 0 {
            return Some(format!(
                " (omitted repeats: {})",
                std::mem::take(&mut recent.omitted)
            ));
        }
        recent.written = if has_paused { 1 } else { recent.written + 1 };
        if recent.written == BURST {
            return Some(format!(" (repeats are logged every {} s)", PAUSE.as_secs()));
        }
        Some(String::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_that_returns_after_its_reported_end_is_logged() {
        let mut repeats = Repeats::default();
        let now = Instant::now();
        for round in 0..20 {
            assert!(repeats.admit("store: full".to_owned(), now).is_some());
            assert_eq!(
                repeats.admit("disk: full".to_owned(), now).is_some(),
                round < BURST
            );
            repeats.note_news_from("store");
        }
    }

    #[test]
    fn a_flood_is_counted_hides_no_other_kind_and_is_forgotten_after_a_pause() {
        let mut repeats = Repeats::default();
        let start = Instant::now();
        let mut lines = |kind: &str, seconds: std::ops::Range<u64>| {
            let admit =
                |second| repeats.admit(kind.to_owned(), start + Duration::from_secs(second));
            seconds.filter_map(admit).collect::<Vec<_>>()
        };
        let omitted = " (omitted repeats: 59)";
        assert_eq!(
            lines("a", 0..125),
            [
                "",
                "",
                "",
                "",
                " (repeats are logged every 60 s)",
                omitted,
                omitted
            ]
        );
        assert_eq!(lines("b", 125..126), [""]);
        assert_eq!(lines("a", 200..202), ["", ""]);
    }
}
