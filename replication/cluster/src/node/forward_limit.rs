//! Limits how often a member forwards another server's new addresses to the directory's leader.
//!
//! Forwards can loop: the leader's former address may now belong to a follower, which forwards the request again.
//! The limit ends a fast loop. A slower loop ends when the follower learns the leader's address, or the leader changes.

use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest time between two forwards for one server. The server repeats its report, so a forward may be dropped.
const FORWARD_INTERVAL: Duration = Duration::from_millis(100);

/// The times of the recent forwards, by the id of the server that has moved.
#[derive(Debug, Default)]
pub(super) struct ForwardLimit(BTreeMap<u64, Duration>);

impl ForwardLimit {
    /// Whether the addresses of `server` may be forwarded now; if so, the forward is counted.
    pub(super) fn admit(&mut self, server: u64, now: Duration) -> bool {
        self.0.retain(|_, at| now < *at + FORWARD_INTERVAL);
        if self.0.contains_key(&server) {
            return false;
        }
        self.0.insert(server, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_gets_one_forward_in_each_interval() {
        let mut limit = ForwardLimit::default();
        assert!(limit.admit(3, Duration::ZERO));
        assert!(!limit.admit(3, FORWARD_INTERVAL / 2));
        assert!(limit.admit(4, FORWARD_INTERVAL / 2));
        assert!(limit.admit(3, FORWARD_INTERVAL));
    }
}
