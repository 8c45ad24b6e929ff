//! Concurrent attempts with staggered starts, as RFC 8305 describes for the addresses of a host.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::sleep;

/// The delay before the next attempt starts concurrently (RFC 8305, section 5).
const STAGGER_TIME: Duration = Duration::from_millis(250);

/// Returns the result of the first successful attempt. The next candidate is tried as soon as an attempt fails, or after 250
/// ms, while earlier attempts continue.
///
/// # Errors
/// The errors of all attempts, in the order of their failures, if every candidate has failed.
pub async fn first_to_succeed<I, T, E, F>(
    candidates: impl IntoIterator<Item = I>,
    attempt: impl Fn(I) -> F,
) -> Result<T, Vec<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let mut untried = candidates.into_iter().peekable();
    let mut attempts = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        if let Some(candidate) = untried.next() {
            attempts.push(attempt(candidate));
        }
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some(Ok(reached)) => return Ok(reached),
                Some(Err(failure)) => failures.push(failure),
                None => return Err(failures),
            },
            () = sleep(STAGGER_TIME), if untried.peek().is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::time::Instant;

    async fn attempt(number: u32) -> Result<u32, u32> {
        match number {
            0 => pending().await,
            1..10 => Err(number),
            _ => Ok(number),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_silent_candidate_delays_the_next_and_only_by_the_stagger_time() {
        let began = Instant::now();
        assert_eq!(first_to_succeed([0, 1, 0, 12], attempt).await, Ok(12));
        assert_eq!(began.elapsed(), 2 * STAGGER_TIME);
    }

    #[tokio::test]
    async fn all_failures_are_reported_in_order() {
        let failures = first_to_succeed([3, 1, 2], attempt).await;
        assert_eq!(failures, Err(vec![3, 1, 2]));
        assert_eq!(first_to_succeed([], attempt).await, Err(vec![]));
    }
}
