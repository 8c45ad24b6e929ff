//! Tokio's current-thread runtime for openraft, with aligned timers: heartbeats and openraft's deadlines fall on a few common times.
//!
//! Heartbeats, their answers and the followers' election timers all wake the thread. With common times a server with many idle
//! groups wakes only a few times per heartbeat interval, whatever the number of groups.

use std::cell::Cell;
use std::time::Duration;

use openraft::{AsyncRuntime, Instant as _, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioRuntime};

/// The time between two common times.
const STEP: Duration = Duration::from_millis(25);
/// This many groups send their heartbeats together. More would delay other messages.
const GROUPS_IN_STEP: u32 = 64;

thread_local! {
    /// One of the common times.
    static ORIGIN: Cell<Option<TokioInstant>> = const { Cell::new(None) };
}

/// Counts the thread's common times from now, so that they are the same in each run of a simulation.
pub(crate) fn begin() {
    ORIGIN.set(Some(TokioInstant::now()));
}

/// Returns the first common time that is not before `deadline`.
fn common(deadline: TokioInstant) -> TokioInstant {
    let Some(origin) = ORIGIN.get() else {
        return deadline;
    };
    let since = deadline.saturating_duration_since(origin).as_nanos();
    let beyond = since % STEP.as_nanos();
    match beyond {
        0 => deadline,
        _ => deadline + Duration::from_nanos((STEP.as_nanos() - beyond) as u64),
    }
}

/// Sleeps for `time`, and then until the next common time.
pub(crate) async fn sleep_aligned(time: Duration) {
    TokioRuntime::sleep_until(common(TokioInstant::now() + time)).await;
}

/// Sleeps until the group's next heartbeat. Heartbeats are one step more than `interval` apart: openraft leaves out one that comes
/// sooner than `interval` after the last answer. Groups share their times, so their heartbeats to a server leave in one write.
pub(crate) async fn sleep_until_heartbeat(group: u32, interval: Duration) {
    let (now, period) = (TokioInstant::now(), interval + STEP);
    let since = now.saturating_duration_since(ORIGIN.get().unwrap_or(now));
    let beyond = (since + STEP * (group / GROUPS_IN_STEP)).as_nanos() % period.as_nanos();
    TokioRuntime::sleep_until(now + (period - Duration::from_nanos(beyond as u64))).await;
}

/// The runtime with aligned timers: see the module.
#[derive(Debug)]
pub(crate) struct AlignedTimers(TokioRuntime);

impl AsyncRuntime for AlignedTimers {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: TokioInstant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: TokioInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(common(deadline), future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn groups_send_their_heartbeats_together_whenever_they_began() {
        begin();
        let (origin, millis) = (TokioInstant::now(), Duration::from_millis);
        for (group, pause, moment) in [(0, 30, 125), (5, 0, 250), (63, 124, 375), (64, 0, 475)] {
            tokio::time::sleep(millis(pause)).await;
            sleep_until_heartbeat(group, millis(100)).await;
            assert_eq!(TokioInstant::now(), origin + millis(moment), "{group}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn timers_fire_together_and_not_early() {
        begin();
        let origin = TokioInstant::now();
        let at = |millis| origin + Duration::from_millis(millis);
        for (deadline, moment) in [
            (1, 25),
            (24, 25),
            (25, 25),
            (26, 50),
            (101, 125),
            (201, 225),
        ] {
            let never = std::future::pending::<()>();
            assert!(
                AlignedTimers::timeout_at(at(deadline), never)
                    .await
                    .is_err()
            );
            assert_eq!(TokioInstant::now(), at(moment), "{deadline} ms");
        }
    }
}
