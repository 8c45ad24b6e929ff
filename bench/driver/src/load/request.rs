//! A request of the driver, as the client library drives it: it is written, answered and ended.
//!
//! A get passes four stages. Each leaves in the [`RequestMemory`] what later ones need.
//!
//! | stage | where | what happens to the get |
//! |---|---|---|
//! | 1 | `load/source.rs`, or [`LazyGeneration`] | it is drawn, and becomes a `Step` |
//! | 2 | [`Encoder`] | its key is written into a frame; the key's hash and the oldest allowed value are noted |
//! | 3 | [`Checker`] | its value is checked against both by `batchkv_workload::values`, and counted |
//! | 4 | [`Timing`] | its latency is recorded |
//!
//! Nothing is allocated per operation, and nothing per request either once enough have been in flight:
//! the memory of an ended request is the next one's.

mod checker;
mod cluster_group;
mod encoder;
mod kind_shares;
mod lazy_generation;
mod timing;

use std::rc::Rc;
use std::time::{Duration, Instant};

use batchkv_client::internal::operation_kind::AnswerMismatch;
use batchkv_client::internal::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_protocol::{Answer, AnswerFrame, Freshness, RequestWriter};
use batchkv_report::measurement::counts::Kinds;
use batchkv_workload::FormattedKeys;

use self::checker::{Checker, FollowUp};
use self::cluster_group::GroupState;
use self::encoder::Encoder;
pub(crate) use self::lazy_generation::LazyGeneration;
use self::timing::Timing;
use crate::clock;
use crate::load::fault_log::FrameOutcome;
use crate::load::inflight_window::InflightWindow;
use crate::load::memory::RequestMemory;
use crate::load::step::StepKind;
use crate::load::wave_queue::WaveTicket;
use crate::load::worker::Worker;
use crate::load::worker_stats::{Stage, StatsDelta};

/// Sends a request over the connection of this number.
pub(super) type Submit = Box<dyn FnOnce(usize, Request)>;

/// A request on its way.
pub(super) struct Request {
    worker: Rc<Worker>,
    inflight: Rc<InflightWindow>,
    queued: Instant,
    memory: RequestMemory,
    /// Present until a lazy request has drawn its operations.
    lazy: Option<LazyGeneration>,
    encoder: Encoder,
    checker: Checker,
    timing: Timing,
    /// Used where the servers are members of a cluster.
    group_state: GroupState,
    /// Present if conditional puts or fills may follow.
    submit: Option<Submit>,
    /// Present if it has left with a wave.
    pub(super) wave: Option<WaveTicket>,
}

impl Request {
    /// A request of the steps in `memory` for the server of `inflight`, which was ready to be sent at `ready`.
    /// Operations that arrived by a schedule did so in time since `schedule_begin`.
    pub(super) fn new(
        worker: Rc<Worker>,
        inflight: Rc<InflightWindow>,
        memory: RequestMemory,
        ready: Instant,
        schedule_begin: Option<Instant>,
    ) -> Self {
        let sending = worker.sending();
        Self {
            encoder: Encoder::new(Rc::clone(&worker), sending, memory.steps.len()),
            checker: Checker::new(Rc::clone(&worker), sending, &inflight),
            timing: Timing::new(ready, schedule_begin),
            worker,
            inflight,
            queued: sending.queued,
            memory,
            lazy: None,
            group_state: GroupState::default(),
            submit: None,
            wave: None,
        }
    }

    /// A request that was asked for at `asked`, and whose operations are drawn when it is written.
    pub(super) fn lazy(
        worker: Rc<Worker>,
        inflight: Rc<InflightWindow>,
        lazy: LazyGeneration,
        asked: Instant,
    ) -> Self {
        let memory = RequestMemory::default();
        Self {
            lazy: Some(lazy),
            ..Self::new(worker, inflight, memory, asked, None)
        }
    }

    /// Lets conditional puts or fills follow the answers. They leave through `submit`.
    pub(super) fn allow_puts(&mut self, submit: Submit) {
        self.submit = Some(submit);
        self.checker.follow_up = FollowUp::Planned;
    }

    /// Sends the conditional puts or fills. They keep the start times of their operations.
    #[cold]
    fn send_planned_puts(mut self, submit: Submit) {
        let (kind, follow_up) = if self.worker.updates.is_cache {
            (StepKind::Update, FollowUp::Fills)
        } else {
            (StepKind::ConditionalPut, FollowUp::None)
        };
        self.memory.keep_puts(kind);
        let Timing {
            ready,
            schedule_begin,
            ..
        } = self.timing;
        let mut puts = Self::new(
            self.worker,
            self.inflight,
            self.memory,
            ready,
            schedule_begin,
        );
        puts.checker.follow_up = follow_up;
        puts.timing.completes_reads = follow_up == FollowUp::Fills;
        puts.wave = self.wave;
        submit(puts.inflight.link, puts);
    }

    /// Stops waiting for answers, after `sent` steps were sent. Returns the operations whose outcome is unknown.
    fn give_up(&self, sent: usize) -> Kinds {
        self.checker.record_unknown(&self.memory, sent);
        self.timing.give_up(&self.worker, &self.memory, sent);
        self.checker.unanswered(&self.memory, sent)
    }

    /// In a run with events: notes failed operations, and the pause that a frame ends. A cluster's pauses are those of its groups.
    #[inline(never)]
    fn note_frame(&self, gain: &StatsDelta, now: Instant) {
        let log = self.worker.fault_log.as_ref();
        let Some(log) = log.filter(|_| self.worker.cluster.is_none()) else {
            return;
        };
        let frame = FrameOutcome {
            server: self.checker.server,
            queued: self.queued,
            successes: gain.counts.ops(),
            failures: gain.checks.errors + gain.unsettled,
        };
        let pause = log.borrow_mut().frame(frame, now);
        self.worker.stats.borrow_mut().note_pause(pause);
    }

    /// The request has ended, and frees its slot in the window.
    fn leave(mut self) {
        let now = clock::now();
        self.worker.mark_over(now, false);
        if let Some(wave) = self.wave {
            wave.end(now);
        }
        self.inflight.leave(self.queued, now, self.memory.charged);
        self.memory.clear();
        self.worker.spare.borrow_mut().push(self.memory);
    }
}

impl PipelinedRequest for Request {
    fn begin(&mut self) {
        if let Some(lazy) = self.lazy.take() {
            (self.memory, self.timing.ready) = lazy.draw(&self.worker, self.timing.ready);
            self.encoder.is_watched = self.worker.watches(self.memory.steps.len());
        }
    }

    fn operations(&self) -> usize {
        match &self.lazy {
            Some(lazy) => lazy.full_steps,
            None => self.memory.steps.len(),
        }
    }

    #[inline]
    fn write(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> bool {
        self.encoder
            .write_steps(&mut self.memory, index..index + 1, frame)
            > 0
    }

    #[inline]
    fn write_some(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> usize {
        let end = self.memory.steps.len().min(index + FormattedKeys::KEYS_MAX);
        self.encoder
            .write_steps(&mut self.memory, index..end, frame)
    }

    fn written(&mut self, operations: usize) {
        self.encoder.end_frame(&mut self.memory, operations);
    }

    #[inline]
    fn take_values(&mut self, index: usize, frame: &mut AnswerFrame<'_>) -> usize {
        if self.timing.is_open_loop() {
            return 0;
        }
        self.checker.take_good_values(&self.memory, index, frame)
    }

    #[inline(always)]
    fn answer(&mut self, index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
        if self.timing.is_open_loop() {
            self.memory.fresh.push(index as u32);
        }
        self.checker.take_answer(&mut self.memory, index, answer)
    }

    fn served(&mut self, server_time: Duration) {
        self.timing.server_time = Some(server_time);
    }

    fn fresh(&mut self, freshness: Freshness) {
        if let Some(cluster) = &self.worker.cluster {
            cluster.fresh(freshness, self.group_state.answered_now as u64);
        }
    }

    fn answered(&mut self, operations: usize) {
        self.group_state.answered_now = operations;
        let now = clock::now();
        let memory = &mut self.memory;
        let gain = self.checker.end_frame(memory, now);
        self.worker.close_seconds(now);
        let mut stats = self.worker.stats.borrow_mut();
        let stage = stats.stage();
        let latencies = stats.add(now, self.checker.server, &gain);
        match self.timing.schedule_begin {
            Some(begin) => self.timing.take_open(memory, now, begin, &mut stats),
            // After a closed loop's window nothing is timed.
            None if stage == Stage::Over => {}
            None => self
                .timing
                .take_closed(memory, now, operations, &gain.counts, latencies),
        }
        drop(stats);
        if let Some(recorder) = self.worker.recorder() {
            recorder.borrow_mut().frame(now, self.checker.member());
        }
        if self.worker.fault_log.is_some() {
            self.note_frame(&gain, now);
        }
    }

    fn ended(mut self, outcome: Result<(), LostRequest>) {
        let is_of_cluster = self.worker.cluster.is_some();
        if is_of_cluster {
            self.note_pause();
        }
        let has_planned_puts = outcome.is_ok() && !self.memory.versions.is_empty();
        match (outcome, self.memory.ticket) {
            (Ok(()), _) if self.checker.is_unsettled => {
                self.encoder.forgo_writes(&mut self.memory, true)
            }
            (Ok(()), Some(ticket)) => self.worker.witness.borrow_mut().end(ticket),
            (Ok(()), None) => {}
            (Err(lost), _) if is_of_cluster => self.unsettled(&lost),
            (Err(lost), _) => {
                let unknown = self.give_up(lost.sent);
                let InflightWindow {
                    destination, link, ..
                } = *self.inflight;
                self.worker.lost(destination, link, &unknown, &lost.cause);
            }
        }
        match self.submit.take() {
            Some(submit) if has_planned_puts => self.send_planned_puts(submit),
            _ => self.leave(),
        }
    }
}
