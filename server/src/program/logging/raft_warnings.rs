//! Tells openraft's warnings and errors about faults from those that a healthy cluster causes too.
//!
//! Only their texts tell them apart. openraft's version is pinned, and `tests/test_logs.py` reads a healthy cluster's log.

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
/// A message to another member has failed. Raft repeats it, and the member reports a silent server in its own words.
const FAILED_MESSAGE: [&str; 6] = [
    "heartbeat failed",
    "heartbeat response",
    "recv RPCError",
    "update progress error",
    "while requesting",
    "sending transfer_leader",
];

pub(super) fn shows_fault(warning: &str) -> bool {
    !ROUTINE
        .iter()
        .chain(&FAILED_MESSAGE)
        .any(|text| warning.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_warnings_count() {
        assert!(!shows_fault("id=1 target=2 heartbeat failed"));
        assert!(!shows_fault("error: the group does not run there"));
        assert!(shows_fault("conflict 3 < last matching 4"));
    }
}
