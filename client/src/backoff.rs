//! Pauses before a client tries something again. They grow, and are random, so that many clients do not come back at once.

use crate::net::connect::random_id;
use std::time::Duration;

/// The longest first pause before a group is resent, and the longest later one.
const RESEND_TIMES: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(100)];

/// Pauses that grow. The default is for groups that are resent.
///
/// ```
/// use batchkv_client::internal::Backoff;
///
/// let mut backoff = Backoff::default();
/// let first = backoff.longest();
/// assert!(backoff.next_pause() <= first);
/// assert_eq!(backoff.longest(), 2 * first);
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    retries: u32,
}

impl Default for Backoff {
    fn default() -> Self {
        let [first, limit] = RESEND_TIMES;
        Self::new(first, limit)
    }
}

impl Backoff {
    /// Pauses of at most `first`, then of at most twice as long each time, up to `limit`.
    #[must_use]
    pub fn new(first: Duration, limit: Duration) -> Self {
        Self {
            first,
            limit,
            retries: 0,
        }
    }

    /// How long the next pause takes at most.
    #[must_use]
    pub fn longest(&self) -> Duration {
        batchkv_retry::backoff(self.first, self.limit, self.retries)
    }

    /// A pause of at least half of that.
    #[must_use]
    pub(crate) fn drawn(&self) -> Duration {
        let [byte, ..] = random_id();
        self.longest()
            .mul_f64(0.5 + f64::from(byte) / f64::from(u8::MAX) / 2.0)
    }

    /// Lets the next pause be longer.
    pub(crate) fn grow(&mut self) {
        self.retries = self.retries.saturating_add(1);
    }

    /// The next pause; the one after it may be longer.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.drawn();
        self.grow();
        pause
    }
}
