//! While the [budget](crate::budget) is scarce, connections take turns to send long requests. Many at once would be closed.
//!
//! A slow or silent peer loses its turn, and no wait is long. Without a turn only the budget bounds a connection.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};

/// A request needs a turn once this much of it has come.
pub(super) const LONG_REQUEST_BYTES: usize = 64 << 10;
/// The time from a request's first byte after which it is read without a turn.
pub(super) const TURN_TIME_MAX: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_millis(100);

/// Awaits `read` with one of the `turns`, or without one from `end` on. The turn stays in `turn`.
#[cold]
pub(super) async fn read_in_turn<'a, T>(
    turns: &'a Semaphore,
    turn: &mut Option<SemaphorePermit<'a>>,
    end: Instant,
    read: impl Future<Output = T>,
) -> T {
    if Instant::now() >= end {
        *turn = None;
    } else if turn.is_none() {
        *turn = timeout_at(end, turns.acquire())
            .await
            .ok()
            .and_then(Result::ok);
    }
    let mut read = pin!(read);
    if let Ok(received) = timeout(SILENCE_MAX, &mut read).await {
        return received;
    }
    *turn = None;
    read.await
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_waits_until_the_other_falls_silent_or_its_own_time_is_over() {
        for (pause, wait) in [
            (Duration::ZERO, TURN_TIME_MAX),
            (TURN_TIME_MAX, SILENCE_MAX),
        ] {
            let turns = Semaphore::new(1);
            let began = Instant::now();
            let end = began + TURN_TIME_MAX;
            let [mut first, mut second] = [None, None];
            let ((), waited) = tokio::join!(
                read_in_turn(&turns, &mut first, end, sleep(pause)),
                read_in_turn(&turns, &mut second, end, async { began.elapsed() }),
            );
            assert_eq!(waited, wait);
        }
    }
}
