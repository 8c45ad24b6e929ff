//! A request whose operations are drawn just before it is written: what waits takes no memory, and what is
//! written was just drawn, so it is in the cache.
//!
//! What is drawn follows from the seed, and with the chooser `latest` from what is acknowledged by then. So operations count
//! as drawn when they were asked for: their latencies begin there, and last as long as if they had waited in memory.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use crate::clock;
use crate::load::memory::RequestMemory;
use crate::load::source::TaskStream;
use crate::load::worker::Worker;

/// What a request's operations are drawn from when it is written.
pub(crate) struct LazyGeneration {
    pub(crate) run: Rc<RefCell<TaskStream>>,
    /// Steps that make it full.
    pub(crate) full_steps: usize,
}

impl LazyGeneration {
    /// Draws operations that were asked for at `asked`. Also returns when they were ready: as much later as the drawing takes.
    pub(super) fn draw(&self, worker: &Worker, asked: Instant) -> (RequestMemory, Instant) {
        let mut memory = worker.spare.borrow_mut().pop().unwrap_or_default();
        let begin = clock::now();
        let mut steps = worker.drawn.borrow_mut();
        let mut run = self.run.borrow_mut();
        run.enter_window(worker);
        let operations = run.draw_steps(worker, &mut steps, self.full_steps);
        worker.group(&mut steps, &mut Vec::new(), &mut memory);
        let now = clock::now();
        let ready = asked + (now - begin);
        memory.starts.add(asked, ready, operations);
        let ago_nanos = ((now - asked) + (now - ready)).as_nanos() * operations as u128 / 2;
        worker.generated(now, operations, ago_nanos);
        (memory, ready)
    }
}
