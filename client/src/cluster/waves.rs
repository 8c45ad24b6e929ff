//! Decides when writes leave for a cluster: plain values, without a clock or a socket.
//!
//! A round of consensus costs about the same for one write and for hundreds. So concurrent callers leave together, in a *wave*,
//! and each partition takes their writes into one round. The library, a member's forwarder and the load driver all use these rules.
//!
//! 1. A few callers never wait. They would hardly find each other in a partition.
//! 2. Otherwise callers gather until few others are absent. Absent callers are in flight, or on their way back from an answer.
//! 3. While single gets dominate, a wave waits as long as writes keep coming: they come from the readers.
//! 4. No caller waits longer than the *wait limit*, which is twice the time that recent waves took, within fixed bounds.
//! 5. A wave that is older than this limit is overdue. Nobody waits for its callers.

use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Up to this many callers never wait.
const FEW_CALLERS: usize = 4;
/// A wave leaves with more than seven eighths of the callers. With three quarters, 32 batches in flight were a fifth slower.
const GATHERED_PER_ABSENT: usize = 7;
/// Gets dominate above this ratio.
const GETS_PER_WRITE: usize = 4;

/// Timers have steps of a millisecond.
const WAIT_TIME_MIN: Duration = Duration::from_millis(1);
/// No caller waits longer for others.
const WAIT_TIME_MAX: Duration = Duration::from_millis(30);
/// A caller's deadline is at least this many times its wait.
const WAITS_PER_DEADLINE: u32 = 10;

/// The longest wait of a caller with this `deadline`.
pub(super) fn wait_time_max(deadline: Duration) -> Duration {
    WAIT_TIME_MAX.min(deadline / WAITS_PER_DEADLINE)
}

/// The callers that have left and may come back with further writes.
#[derive(Debug)]
pub struct Waves {
    /// The unanswered callers of each wave.
    in_flight: BTreeMap<Wave, usize>,
    /// Remote callers that have their answers and have not come back.
    returning: usize,
    /// Nobody waits for those after this time.
    return_end: Instant,
    /// Single gets that were answered since the last wave has left.
    gets: usize,
    /// When a caller has come last.
    last_arrival: Instant,
    wait_time_max: Duration,
    /// How long recent waves took. It rises at once, and falls by halves.
    wave_time: Duration,
}

/// Callers that have left at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wave(Instant);

impl Waves {
    /// No caller is absent. The callers' requests have this `deadline`.
    #[must_use]
    pub fn new(now: Instant, deadline: Duration) -> Self {
        Self {
            in_flight: BTreeMap::new(),
            returning: 0,
            return_end: now,
            gets: 0,
            last_arrival: now,
            wait_time_max: wait_time_max(deadline),
            wave_time: WAIT_TIME_MAX,
        }
    }

    /// When the `gathered` callers leave, unless an answer or another caller changes that. The first of them came at `since`.
    /// A time up to `now` means at once.
    #[must_use]
    pub fn departure(&self, now: Instant, gathered: usize, since: Instant) -> Instant {
        let limit = self.wait_limit();
        let waves = self.in_flight.iter().rev();
        let mut recent = waves
            .take_while(|(wave, _)| now < wave.0 + limit)
            .peekable();
        let all_overdue = recent.peek().map_or(now, |(newest, _)| newest.0 + limit);
        let in_flight: usize = recent.map(|(_, callers)| callers).sum();
        let are_few = |absent: usize| gathered + absent <= FEW_CALLERS;
        let may_leave_without = |absent| are_few(absent) || gathered > GATHERED_PER_ABSENT * absent;

        let mut departure = now;
        if !may_leave_without(in_flight) {
            departure = all_overdue;
        } else if !may_leave_without(in_flight + self.returning) {
            departure = self.return_end;
        }
        if !are_few(in_flight) && self.gets > GETS_PER_WRITE * gathered {
            departure = departure.max(self.last_arrival + self.pause());
        }
        departure.min(since + limit)
    }

    /// These `callers` leave.
    pub fn leave(&mut self, now: Instant, callers: usize) -> Wave {
        let wave = Wave(now);
        self.gets = 0;
        if callers > 0 {
            *self.in_flight.entry(wave).or_default() += callers;
        }
        wave
    }

    /// So many `callers` of a wave have their answers, or have given up.
    pub fn answer(&mut self, now: Instant, wave: Wave, callers: usize) {
        let Some(unanswered) = self.in_flight.get_mut(&wave) else {
            return;
        };
        *unanswered = unanswered.saturating_sub(callers);
        if *unanswered == 0 {
            self.in_flight.remove(&wave);
            let time = now.saturating_duration_since(wave.0);
            self.wave_time = time.max(self.wave_time / 2).min(WAIT_TIME_MAX);
        }
    }

    /// So many callers have the answers to their single gets.
    pub(super) fn count_gets(&mut self, gets: usize) {
        self.gets = self.gets.saturating_add(gets);
    }

    /// An answer goes to a caller in another process. That caller is absent until it comes back, or a pause is over.
    pub(super) fn expect_return(&mut self, now: Instant) {
        if now >= self.return_end {
            self.returning = 0;
        }
        self.returning += 1;
        self.return_end = now + self.pause();
    }

    /// A caller has come.
    pub(super) fn note_arrival(&mut self, now: Instant) {
        self.last_arrival = now;
    }

    /// A caller in another process has come.
    pub(super) fn count_return(&mut self) {
        self.returning = self.returning.saturating_sub(1);
    }

    fn wait_limit(&self) -> Duration {
        (2 * self.wave_time)
            .max(WAIT_TIME_MIN)
            .min(self.wait_time_max)
    }

    /// After this time without a caller, no further one is expected.
    fn pause(&self) -> Duration {
        (self.wave_time / 2).max(WAIT_TIME_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAVE_TIME: Duration = Duration::from_millis(4);
    const LIMIT: Duration = WAVE_TIME.saturating_mul(2);

    /// Waves that have taken `WAVE_TIME`, and the time after the last.
    fn warm() -> (Waves, Instant) {
        let mut now = Instant::now();
        let mut waves = Waves::new(now, crate::api::options::DEADLINE);
        for _ in 0..4 {
            let wave = waves.leave(now, 1);
            now += WAVE_TIME;
            waves.answer(now, wave, 1);
        }
        (waves, now)
    }

    #[test]
    fn a_few_callers_never_wait() {
        let (mut waves, now) = warm();
        for _ in 0..FEW_CALLERS {
            waves.count_gets(1000);
            assert_eq!(waves.departure(now, 1, now), now);
            waves.leave(now, 1);
        }
        assert_eq!(waves.departure(now, 1, now), now + LIMIT);
    }

    #[test]
    fn a_wave_leaves_when_most_callers_have_gathered() {
        let (mut waves, now) = warm();
        let wave = waves.leave(now, 32);
        waves.answer(now, wave, 28);
        assert_eq!(waves.departure(now, 28, now), now + LIMIT);
        waves.answer(now, wave, 1);
        assert_eq!(waves.departure(now, 29, now), now);
    }

    #[test]
    fn a_short_deadline_shortens_the_wait() {
        let now = Instant::now();
        let mut waves = Waves::new(now, Duration::from_millis(50));
        waves.leave(now, 32);
        assert_eq!(waves.departure(now, 1, now), now + Duration::from_millis(5));
    }

    #[test]
    fn an_overdue_wave_delays_nobody_and_its_late_answer_is_soon_forgotten() {
        let (mut waves, began) = warm();
        let stuck = waves.leave(began, 100);
        let mut now = began + LIMIT;
        let earlier = began + WAVE_TIME;
        assert_eq!(waves.departure(earlier, 1, earlier), now);
        assert_eq!(waves.departure(now, 1, now), now);
        now += Duration::from_secs(10);
        waves.answer(now, stuck, 100);
        assert_eq!(waves.wait_limit(), WAIT_TIME_MAX);
        for _ in 0..3 {
            let wave = waves.leave(now, 1);
            waves.answer(now + WAVE_TIME, wave, 1);
        }
        assert_eq!(waves.wait_limit(), LIMIT);
    }

    #[test]
    fn remote_callers_get_half_the_time_of_a_wave_to_come_back() {
        let (mut waves, now) = warm();
        (0..16).for_each(|_| waves.expect_return(now));
        (0..14).for_each(|_| waves.count_return());
        assert_eq!(waves.departure(now, 14, now), now + WAVE_TIME / 2);
        waves.count_return();
        assert_eq!(waves.departure(now, 15, now), now);
    }

    #[test]
    fn a_wave_waits_while_gets_dominate_and_writes_keep_coming() {
        let (mut waves, now) = warm();
        waves.count_gets(40);
        waves.note_arrival(now);
        assert_eq!(waves.departure(now, 9, now), now + WAVE_TIME / 2);
        assert_eq!(waves.departure(now, 10, now), now);
        waves.note_arrival(now + LIMIT);
        assert_eq!(waves.departure(now, 9, now), now + LIMIT);
        waves.leave(now, 0);
        assert_eq!(waves.departure(now, 9, now), now);
    }
}
