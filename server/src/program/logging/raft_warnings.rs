//! Tells openraft's warnings and errors about faults from those that a healthy cluster causes too. This module has no clock.
//!
//! Only their texts tell them apart. openraft's version is pinned, and `tests/test_logs.py` reads a healthy cluster's log.

use std::time::{Duration, Instant};

/// Messages, answers and changes of members that were under way while a group began, ended or changed its leader.
const ROUTINE: [&str; 7] = [
    "the group does not run there",
    "A message will be ignored",
    "not found in progress tracker",
    "ignore vote from target",
    "Leader-transfer",
    "tx.send: is_ok: false",
    "step error: has to forward request",
];
/// A message to another member has failed. Raft repeats it, so only a lasting failure matters.
const FAILED_MESSAGE: [&str; 5] = [
    "failed to send a heartbeat",
    "recv RPCError",
    "update progress error",
    "while requesting",
    "sending transfer_leader",
];
/// A failure lasts if messages have failed for this long, without a pause above [`PAUSE_MAX`].
const LASTING_TIME: Duration = Duration::from_secs(3);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The first and the last time of the latest series of failed messages.
#[derive(Debug, Default)]
pub(super) struct RaftWarnings(Option<(Instant, Instant)>);

impl RaftWarnings {
    pub(super) fn shows_fault(&mut self, warning: &str, now: Instant) -> bool {
        let is_among = |texts: &[&str]| texts.iter().any(|text| warning.contains(text));
        if is_among(&ROUTINE) {
            return false;
        }
        if !is_among(&FAILED_MESSAGE) {
            return true;
        }
        let series = self.0.filter(|(_, last)| now <= *last + PAUSE_MAX);
        let first = series.map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
        now >= first + LASTING_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_messages_count_when_they_last_and_unknown_warnings_at_once() {
        let mut warnings = RaftWarnings::default();
        let start = Instant::now();
        let mut shown = |text, seconds: &[u64]| -> Vec<u64> {
            let is_shown =
                |second: &u64| warnings.shows_fault(text, start + Duration::from_secs(*second));
            seconds.iter().copied().filter(is_shown).collect()
        };
        assert_eq!(
            shown("failed to send a heartbeat", &[0, 2, 3, 4, 5, 6, 8]),
            [5, 6]
        );
        assert!(
            shown(
                "recv RPCError: the group does not run there",
                &[9, 10, 11, 12]
            )
            .is_empty()
        );
        assert_eq!(shown("conflict 3 < last matching 4", &[20]), [20]);
    }
}
