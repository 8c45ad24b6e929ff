//! Holds the parts of batches with writes until their [wave](super::waves) leaves: plain values, without a clock or a socket.
//!
//! A full wave leaves at once. It has two groups for each partition, and at least 32.

use super::waves::{Wave, Waves};
use batchkv_protocol::request::GROUP_BYTES_MAX;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// A wave with this many full groups for each partition leaves at once. The servers then work on it while the next one gathers.
const FULL_GROUPS: usize = 2;

/// Fewer partitions get waves as large as this many, because a round takes many groups.
const PARTITIONS_MIN: usize = 16;

/// A timer that is at most this late is not replaced.
const TIMER_STEP: Duration = Duration::from_millis(1);

/// Where the caller of a batch is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// In this process: it sends its next batch as soon as it has the answers.
    Local,
    /// A client of the server that forwards the batch: its next batch needs a round trip.
    Remote,
}

/// The wave that gathers. The times that its methods get never fall.
#[derive(Debug)]
pub(super) struct Outbox<P> {
    waves: Waves,
    parts: Vec<P>,
    /// Those that still wait for their answers.
    callers: usize,
    bytes: usize,
    full_bytes: usize,
    /// When its first caller came.
    since: Instant,
    /// Set when it leaves.
    wave: Arc<OnceLock<Wave>>,
    /// When a timer will ask for it.
    timer: Option<Instant>,
}

/// A batch's place in a wave.
#[derive(Debug)]
pub(super) struct OutboxTicket {
    wave: Arc<OnceLock<Wave>>,
    caller: Caller,
}

/// What the outbox needs next.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum OutboxStep<P> {
    /// Send these parts now.
    Send(Vec<P>),
    /// Call [`Outbox::check`] at this time.
    CheckAt(Instant),
    /// Call [`Outbox::check`] as soon as the present task has let others run.
    CheckSoon,
    Nothing,
}

/// The bytes that fill a group in each partition. A larger batch gains nothing by waiting.
pub(super) fn filling_bytes(partitions: u32) -> usize {
    GROUP_BYTES_MAX * PARTITIONS_MIN.max(partitions as usize)
}

impl<P> Outbox<P> {
    pub(super) fn new(now: Instant, partitions: u32, deadline: Duration) -> Self {
        Self {
            waves: Waves::new(now, deadline),
            parts: Vec::new(),
            callers: 0,
            bytes: 0,
            full_bytes: FULL_GROUPS * filling_bytes(partitions),
            since: now,
            wave: Arc::default(),
            timer: None,
        }
    }

    /// Adds the parts of a batch that has this many `bytes`.
    pub(super) fn add(
        &mut self,
        now: Instant,
        caller: Caller,
        parts: impl Iterator<Item = P>,
        bytes: usize,
    ) -> (OutboxTicket, OutboxStep<P>) {
        if self.parts.is_empty() {
            self.since = now;
        }
        self.waves.note_arrival(now);
        if caller == Caller::Remote {
            self.waves.count_return();
        }
        self.parts.extend(parts);
        self.callers += 1;
        self.bytes += bytes;
        let wave = Arc::clone(&self.wave);
        (OutboxTicket { wave, caller }, self.check(now))
    }

    /// The batch has ended, or its caller has stopped waiting. In that case it is still sent.
    pub(super) fn end(&mut self, now: Instant, ticket: &OutboxTicket) -> OutboxStep<P> {
        let Some(wave) = ticket.wave.get() else {
            self.callers -= 1;
            return OutboxStep::Nothing;
        };
        self.waves.answer(now, *wave, 1);
        if ticket.caller == Caller::Remote {
            self.waves.expect_return(now);
        } else if !self.parts.is_empty() && self.departure(now) <= now {
            // The caller may come back at once, and then leaves with this wave.
            return OutboxStep::CheckSoon;
        }
        self.check(now)
    }

    /// See [`Waves::count_gets`].
    pub(super) fn count_gets(&mut self, gets: usize) {
        self.waves.count_gets(gets);
    }

    /// Lets the wave leave if it is due.
    pub(super) fn check(&mut self, now: Instant) -> OutboxStep<P> {
        if self.parts.is_empty() {
            return OutboxStep::Nothing;
        }
        let departure = self.departure(now);
        if departure <= now || self.bytes >= self.full_bytes {
            return OutboxStep::Send(self.take(now));
        }
        let is_in_time = |timer| now < timer && timer <= departure + TIMER_STEP;
        if self.timer.is_some_and(is_in_time) {
            return OutboxStep::Nothing;
        }
        self.timer = Some(departure);
        OutboxStep::CheckAt(departure)
    }

    fn departure(&self, now: Instant) -> Instant {
        self.waves.departure(now, self.callers, self.since)
    }

    /// Lets the wave leave.
    pub(super) fn take(&mut self, now: Instant) -> Vec<P> {
        let wave = self.waves.leave(now, std::mem::take(&mut self.callers));
        std::mem::take(&mut self.wave).get_or_init(|| wave);
        self.bytes = 0;
        std::mem::take(&mut self.parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::options::DEADLINE;
    use crate::cluster::waves::wait_time_max;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    /// An outbox whose batches have one part: the time at which they came. Its timers fire on time.
    struct TimedOutbox {
        outbox: Outbox<Instant>,
        now: Instant,
        timers: BTreeSet<Instant>,
        /// The number of parts in each wave that has left.
        waves: Vec<usize>,
    }

    impl TimedOutbox {
        fn new() -> Self {
            let now = Instant::now();
            Self {
                outbox: Outbox::new(now, 2, DEADLINE),
                now,
                timers: BTreeSet::new(),
                waves: Vec::new(),
            }
        }

        fn take_step(&mut self, step: OutboxStep<Instant>) {
            match step {
                OutboxStep::Send(parts) => {
                    assert!(parts.is_sorted());
                    assert!(self.now <= parts[0] + wait_time_max(DEADLINE) + TIMER_STEP);
                    self.waves.push(parts.len());
                }
                OutboxStep::CheckAt(time) => _ = self.timers.insert(time),
                OutboxStep::CheckSoon => _ = self.timers.insert(self.now),
                OutboxStep::Nothing => {}
            }
        }

        fn add(&mut self, caller: Caller, bytes: usize) -> OutboxTicket {
            let (ticket, step) = self
                .outbox
                .add(self.now, caller, [self.now].into_iter(), bytes);
            self.take_step(step);
            ticket
        }

        fn end(&mut self, ticket: &OutboxTicket) {
            let step = self.outbox.end(self.now, ticket);
            self.take_step(step);
        }

        fn pass(&mut self, time: Duration) {
            let end = self.now + time;
            while let Some(timer) = self.timers.first().copied().filter(|it| *it <= end) {
                self.timers.remove(&timer);
                self.now = timer;
                let step = self.outbox.check(timer);
                self.take_step(step);
            }
            self.now = end;
        }
    }

    #[test]
    fn callers_in_a_closed_loop_leave_together() {
        let cases = [
            (Caller::Local, 6, 6),
            (Caller::Local, 32, 29),
            (Caller::Remote, 6, 6),
            (Caller::Remote, 32, 29),
        ];
        for (caller, callers, together) in cases {
            let mut timed = TimedOutbox::new();
            let mut tickets: Vec<_> = (0..callers).map(|_| timed.add(caller, 100)).collect();
            assert_eq!(timed.waves, [1; 4]);
            for _ in 0..10 {
                timed.pass(Duration::from_millis(2));
                let answered: Vec<_> = tickets
                    .extract_if(.., |it| it.wave.get().is_some())
                    .collect();
                for ticket in &answered {
                    timed.end(ticket);
                    if caller == Caller::Local {
                        tickets.push(timed.add(caller, 100));
                    }
                }
                // Remote callers come back after all have their answers.
                while tickets.len() < callers {
                    tickets.push(timed.add(caller, 100));
                }
            }
            assert_eq!(
                timed.waves[timed.waves.len() - 8..],
                [together; 8],
                "{caller:?}"
            );
        }
    }

    #[test]
    fn a_full_wave_leaves_at_once() {
        let mut timed = TimedOutbox::new();
        for _ in 0..12 {
            timed.add(Caller::Local, filling_bytes(2) / 2);
        }
        assert_eq!(timed.waves, [1, 1, 1, 1, 4, 4]);
    }

    proptest! {
        /// Batches come and end in any order, or never end. Each part leaves once, in order, and within the longest wait.
        #[test]
        fn each_part_leaves_once_and_in_time(
            steps in prop::collection::vec((0..8_u8, 0..3000_u64, any::<prop::sample::Index>()), 0..200),
        ) {
            let mut timed = TimedOutbox::new();
            let mut tickets = Vec::new();
            let mut added = 0;
            for (step, amount, index) in steps {
                match step {
                    0..4 => {
                        let caller = if step == 0 { Caller::Local } else { Caller::Remote };
                        tickets.push(timed.add(caller, 20 * amount as usize));
                        added += 1;
                    }
                    4 | 5 if !tickets.is_empty() => timed.end(&tickets.remove(index.index(tickets.len()))),
                    6 => timed.outbox.count_gets(amount as usize),
                    _ => timed.pass(Duration::from_micros(amount)),
                }
            }
            timed.pass(wait_time_max(DEADLINE) + TIMER_STEP);
            prop_assert_eq!(timed.waves.iter().sum::<usize>(), added);
        }
    }
}
