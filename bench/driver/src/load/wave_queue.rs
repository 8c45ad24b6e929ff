//! A task's requests to a cluster that wait for their wave. The library has [the rules](batchkv_client::internal::cluster::waves).
//!
//! Each step counts as a caller. Reads and writes leave together, so no write is held back for more company than a read.
//!
//! Unlike the library, the driver has no rule for a silent partition, because that soon holds all of its `--in-flight`.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use batchkv_client::internal::cluster::waves::{Wave, Waves};

use crate::load::cluster_stats::DEADLINE;

/// A wave with this many steps leaves at once. The servers then work on it while the next one gathers.
const FULL_STEPS: usize = 1 << 15;

/// The wave that gathers.
pub(super) struct WaveQueue<R> {
    waves: Rc<RefCell<Waves>>,
    /// Each with the number of its steps.
    requests: Vec<(R, usize)>,
    steps: usize,
    /// Since when the wave waits for the steps in flight.
    since: Option<Instant>,
}

/// A request's place in a wave that has left.
#[derive(Debug)]
pub(super) struct WaveTicket {
    waves: Rc<RefCell<Waves>>,
    wave: Wave,
    steps: usize,
}

impl<R> WaveQueue<R> {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            waves: Rc::new(RefCell::new(Waves::new(now.into(), DEADLINE))),
            requests: Vec::new(),
            steps: 0,
            since: None,
        }
    }

    pub(super) fn push(&mut self, request: R, steps: usize) {
        self.requests.push((request, steps));
        self.steps += steps;
    }

    pub(super) fn is_full(&self) -> bool {
        self.steps >= FULL_STEPS
    }

    /// When the requests leave, with the `buffered` steps that are in no request yet. A time up to `now` means at once.
    pub(super) fn departure(&mut self, now: Instant, buffered: usize) -> Instant {
        let gathered = self.steps + buffered;
        if gathered == 0 {
            return now;
        }
        let since = *self.since.get_or_insert(now);
        self.waves
            .borrow()
            .departure(now.into(), gathered, since.into())
            .into()
    }

    /// Lets the requests leave.
    pub(super) fn take(&mut self, now: Instant) -> impl Iterator<Item = (R, WaveTicket)> {
        let wave = self.waves.borrow_mut().leave(now.into(), self.steps);
        self.steps = 0;
        self.since = None;
        let waves = &self.waves;
        self.requests.drain(..).map(move |(request, steps)| {
            let waves = Rc::clone(waves);
            (request, WaveTicket { waves, wave, steps })
        })
    }
}

impl WaveTicket {
    /// The request has ended.
    pub(super) fn end(self, now: Instant) {
        self.waves
            .borrow_mut()
            .answer(now.into(), self.wave, self.steps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_until_most_steps_of_the_last_wave_are_answered() {
        let now = Instant::now();
        let mut queue = WaveQueue::new(now);
        for steps in [32, 24, 8] {
            queue.push(steps, steps);
        }
        assert_eq!(queue.departure(now, 0), now);
        let wave: Vec<_> = queue.take(now).collect();
        let mut are_due = Vec::new();
        for (steps, ticket) in wave {
            ticket.end(now);
            queue.push(0, steps - 1);
            are_due.push(queue.departure(now, are_due.len() + 1) == now);
        }
        assert_eq!(are_due, [false, false, true]);
    }
}
