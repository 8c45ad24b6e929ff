//! The unmeasured stages after the window, whose operations serve only the checks.

use std::time::{Duration, Instant};

use batchkv_workload::Kind;

use super::Run;
use super::progress::Activity;
use crate::client_barrier::barrier::{Barrier, BarrierPoint, READ_BACK_TIME};
use crate::load::control::Command;

/// The closing part of a run without histories has rounds, after which the workers wait for each other. So each worker reads
/// before and after the others' writes, even if the system runs them one after the other.
const SHORT_CLOSING_ROUNDS: u64 = 6;
/// A round sends for at most this long.
const SHORT_ROUND_TIME: Duration = Duration::from_millis(50);
/// On a slow store no further round begins after this time.
const SHORT_CLOSING_TIME: Duration = Duration::from_secs(2);
/// The closing part with histories sends for at most this long. A slow store then has shorter histories.
const CLOSING_TIME: Duration = Duration::from_secs(8);
/// The study `check` has small batches in its window already.
const CHECK_CLOSING_TIME: Duration = Duration::from_millis(500);
/// The study `check` reads back for at most this long, because a fault may leave a store very slow.
const CHECK_READ_BACK_TIME: Duration = Duration::from_secs(20);

impl Run {
    /// Reads the written records, or a sample of them, after all writes: every acknowledged write must be there.
    pub(super) async fn read_back(&mut self) {
        if self.is_ending() || !self.config.verify {
            return;
        }
        let activity = if self.config.audit {
            Activity::Audit
        } else {
            Activity::Reread
        };
        self.progress.begin(activity, Instant::now());
        self.command(Command::ReadBack);
        if self.config.is_for_check {
            self.outcome.has_partial_audit = !self.stop_after(CHECK_READ_BACK_TIME).await;
        } else {
            self.all_done(Some(Instant::now() + READ_BACK_TIME)).await;
        }
        self.outcome.has_read_back = !self.is_ending() && !self.outcome.has_partial_audit;
    }

    /// All clients send a few small batches at the same time, and record their histories. A run that is ending skips this.
    pub(super) async fn closing(&mut self) {
        if self.is_ending() {
            return;
        }
        self.progress.begin(Activity::Closing, Instant::now());
        let time = if self.config.is_for_check {
            CHECK_CLOSING_TIME
        } else {
            CLOSING_TIME
        };
        self.closing_round(0, time).await;
        self.meet(BarrierPoint::CLOSED).await;
    }

    /// Sends a few small batches, which show staleness that is shorter than the service time of large ones. It writes, so only
    /// a workload that overwrites records has it.
    pub(super) async fn short_closing(&mut self) {
        let config = &self.config;
        let has = |kind| config.spec.mix().share(kind) > 0.0;
        let overwrites =
            has(Kind::Update) || has(Kind::ReadModifyWrite) || has(Kind::CompareAndSet);
        // From here on the other clients may end at any time.
        self.barrier = Barrier::default();
        if !(overwrites && config.verify && config.levels.is_linearizable()) {
            return;
        }
        self.progress.begin(Activity::Closing, Instant::now());
        for round in 0..SHORT_CLOSING_ROUNDS {
            // Two rounds let each worker read after the writes of the others.
            let is_late = round >= 2 && self.progress.began().elapsed() > SHORT_CLOSING_TIME;
            if self.is_ending() || is_late {
                return;
            }
            self.closing_round(round, SHORT_ROUND_TIME).await;
        }
    }

    /// Sends closing batches for at most `time`, and waits for their answers.
    async fn closing_round(&mut self, round: u64, time: Duration) {
        self.command(Command::Close { round });
        self.stop_after(time).await;
    }

    /// Lets the workers send for at most `time`, and waits for their answers. Returns whether they had finished by then.
    async fn stop_after(&mut self, time: Duration) -> bool {
        let end = Instant::now() + time;
        while self.done < self.workers.len() && !self.is_ending() && self.event(Some(end)).await {}
        let has_finished = self.done == self.workers.len();
        self.broadcast(Command::Stop);
        let limit = if self.config.is_for_check {
            self.drain_time()
        } else {
            READ_BACK_TIME
        };
        self.all_done(Some(Instant::now() + limit)).await;
        has_finished
    }
}
