//! A request whose operations are drawn when its turn to be written has come: what waits takes no memory, and what is
//! written was just drawn, so it is in the cache.
//!
//! What is drawn follows from the seed, and with the chooser `latest` from what is acknowledged by then. So operations count
//! as drawn when they were asked for: their latencies begin there, and last as long as if they had waited in memory.

use std::rc::Rc;
use std::time::Instant;

use super::{LazyGeneration, Request};
use crate::load::inflight_window::InflightWindow;
use crate::load::memory::RequestMemory;
use crate::load::worker::Worker;

impl Request {
    /// A request that was asked for at `asked`, and whose operations are drawn when it is written.
    pub(crate) fn late(
        worker: Rc<Worker>,
        inflight: Rc<InflightWindow>,
        late: LazyGeneration,
        asked: Instant,
    ) -> Self {
        let memory = RequestMemory::default();
        Self {
            late: Some(late),
            ..Self::new(worker, inflight, memory, asked, None)
        }
    }

    /// Draws the operations. They were ready as long after they were asked for as that takes.
    pub(super) fn draw(&mut self, late: &LazyGeneration) {
        let worker = Rc::clone(&self.worker);
        self.memory = worker.spare.borrow_mut().pop().unwrap_or_default();
        let begin = Instant::now();
        let mut steps = worker.drawn.borrow_mut();
        let mut run = late.run.borrow_mut();
        run.enter_window(&worker);
        let operations = run.draw_steps(&worker, &mut steps, late.full_steps);
        worker.group(&mut steps, &mut Vec::new(), &mut self.memory);
        let (asked, now) = (self.ready, Instant::now());
        self.ready = asked + (now - begin);
        self.memory.starts.add(asked, self.ready, operations);
        let ago_nanos = ((now - asked) + (now - self.ready)).as_nanos() * operations as u128 / 2;
        worker.generated(now, operations, ago_nanos);
        self.is_watched = worker.watches(self.memory.steps.len());
    }
}
