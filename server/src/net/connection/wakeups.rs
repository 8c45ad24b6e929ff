//! A connection's timer, and its subscription to the server's stop.
//!
//! Both stay registered from one wait for input to the next. For a peer without batches, registering them for each wait would take
//! more time than parsing its command.

use std::pin::Pin;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

/// The event that has ended a wait.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wakeup {
    Stop,
    Deadline,
}

/// Cancelling any of its waits loses no event.
pub(super) struct Wakeups {
    /// It may be set to an earlier wait's deadline.
    timer: Pin<Box<Sleep>>,
    /// `None` once the server stops.
    stop: Option<StopFuture>,
}

type StopFuture = Pin<Box<dyn Future<Output = ()>>>;

impl Wakeups {
    pub(super) fn new(mut shutdown: watch::Receiver<bool>) -> Self {
        let stop = async move {
            // A dropped sender also means that the server stops.
            let _stopped = shutdown.wait_for(|stop| *stop).await;
        };
        Self {
            timer: Box::pin(sleep(Duration::ZERO)),
            stop: Some(Box::pin(stop)),
        }
    }

    /// Waits until the server stops.
    pub(super) async fn stop(&mut self) {
        wait_for_stop(&mut self.stop).await;
    }

    /// Waits until the server stops, or `deadline` has passed.
    pub(super) async fn next(&mut self, deadline: Option<Instant>) -> Wakeup {
        tokio::select! {
            biased;
            () = wait_for_stop(&mut self.stop) => Wakeup::Stop,
            () = wait_until(self.timer.as_mut(), deadline) => Wakeup::Deadline,
        }
    }
}

async fn wait_for_stop(stop: &mut Option<StopFuture>) {
    if let Some(future) = stop {
        future.await;
        *stop = None;
    }
}

/// Most waits end long before their deadline. So the timer moves to a later deadline only after it has fired.
async fn wait_until(mut timer: Pin<&mut Sleep>, deadline: Option<Instant>) {
    let Some(deadline) = deadline.map(tokio::time::Instant::from_std) else {
        return std::future::pending().await;
    };
    if timer.deadline() < deadline {
        timer.as_mut().await;
    }
    if timer.deadline() != deadline {
        timer.as_mut().reset(deadline);
    }
    timer.await;
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn now() -> Instant {
        tokio::time::Instant::now().into_std()
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_at_its_own_deadline_whatever_the_deadline_of_the_wait_before() {
        let (_stop, shutdown) = watch::channel(false);
        let mut wakeups = Wakeups::new(shutdown);
        for earlier_secs in [2, 100] {
            let cancelled = wakeups.next(Some(now() + earlier_secs * SECOND));
            assert!(timeout(SECOND, cancelled).await.is_err());
            let deadline = now() + 10 * SECOND;
            assert_eq!(wakeups.next(Some(deadline)).await, Wakeup::Deadline);
            assert!((deadline..deadline + SECOND).contains(&now()));
        }
        assert!(timeout(1000 * SECOND, wakeups.next(None)).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_between_two_waits_ends_all_later_ones() {
        let (stop, shutdown) = watch::channel(false);
        let mut wakeups = Wakeups::new(shutdown);
        assert!(timeout(SECOND, wakeups.stop()).await.is_err());
        stop.send_replace(true);
        for _ in 0..2 {
            assert_eq!(wakeups.next(Some(now() + SECOND)).await, Wakeup::Stop);
        }
    }
}
