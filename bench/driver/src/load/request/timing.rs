//! The latencies of a request's operations.

use std::mem;
use std::time::{Duration, Instant};

use batchkv_report::measurement::counts::Counts;
use batchkv_report::measurement::latency::{FrameTimes, Latencies, LatencyPart};
use batchkv_workload::Kind;

use super::kind_shares::KindShares;
use crate::clock;
use crate::load::memory::{Frame, RequestMemory, TAKEN};
use crate::load::step::Step;
use crate::load::worker::Worker;
use crate::load::worker_stats::WorkerStats;

/// A frame's operations are recorded in groups that span this part of their latency.
const GROUPS_IN_TOTAL: u64 = 100;
/// And this part of the longest fill.
const GROUPS_IN_FILL: u64 = 32;

pub(super) struct Timing {
    /// When the request was full, or its oldest operation had waited long enough.
    pub(super) ready: Instant,
    /// Zero of the schedule by which its operations arrived; `None` in a closed loop.
    pub(super) schedule_begin: Option<Instant>,
    /// How long the server took for the last frame of answers, where it tells.
    pub(super) server_time: Option<Duration>,
    /// Whether its puts follow the misses of a cache, and so count as reads.
    pub(super) completes_reads: bool,
    answered_steps: usize,
}

impl Timing {
    pub(super) fn new(ready: Instant, schedule_begin: Option<Instant>) -> Self {
        Self {
            ready,
            schedule_begin,
            server_time: None,
            completes_reads: false,
            answered_steps: 0,
        }
    }

    /// An open loop times each answer on its own.
    #[inline(always)]
    pub(super) fn is_open_loop(&self) -> bool {
        self.schedule_begin.is_some()
    }

    /// Notes the latencies of a closed loop's operations, the `counts` that `steps` answers at `now` completed. The
    /// answers are taken to come in send order: where groups overtake each other inside a batch, its
    /// frames' queue and service times change places, and their sums stay.
    pub(super) fn take_closed(
        &mut self,
        memory: &mut RequestMemory,
        now: Instant,
        steps: usize,
        counts: &Counts,
        latencies: &mut Latencies,
    ) {
        let ready = self.ready;
        let starts = &mut memory.starts;
        let operations = counts.ops();
        starts.take(operations);
        starts.groups(ready, GROUPS_IN_FILL, |fill, count| {
            latencies.record(LatencyPart::Fill, fill, count);
        });
        let mut kinds = KindShares::new(counts);
        starts.groups(now, GROUPS_IN_TOTAL, |total, count| {
            latencies.record(LatencyPart::Total, total, count);
            kinds.take(count, |kind, count| {
                latencies.record_kind(kind, total, count)
            });
        });
        let (mut begin, end) = (self.answered_steps, self.answered_steps + steps);
        self.answered_steps = end;
        let frames = &memory.frames;
        let first = frames.partition_point(|frame| frame.end <= begin);
        let mut left = operations;
        for frame in &frames[first..] {
            if begin == end {
                break;
            }
            // A read-modify-write is two steps.
            let of_frame = frame.end.min(end) - begin;
            let count = left * of_frame as u64 / (end - begin) as u64;
            let [_, queue, service] = self.frame_times(now, frame).parts(ready);
            latencies.record(LatencyPart::Queue, queue, count);
            self.take_service(service, count, latencies);
            left -= count;
            begin += of_frame;
        }
    }

    /// Notes the latencies of an open loop's operations whose answers came by `now`: each from its own
    /// intended time, if that is in the window.
    pub(super) fn take_open(
        &self,
        memory: &mut RequestMemory,
        now: Instant,
        begin: Instant,
        stats: &mut WorkerStats,
    ) {
        let span = stats.span;
        let (arrivals, latencies) = stats.arrivals();
        let fresh = mem::take(&mut memory.fresh);
        for index in fresh.iter().map(|&index| index as usize) {
            let nanos = mem::replace(&mut memory.intended[index], TAKEN);
            let start = begin + Duration::from_nanos(nanos);
            if !memory.steps[index].is_operation() || !is_measured(start, span) {
                continue;
            }
            let frames = &memory.frames;
            let frame = frames.partition_point(|frame| frame.end <= index);
            let Some(frame) = frames.get(frame) else {
                continue;
            };
            let [fill, queue, service] = self.frame_times(now, frame).parts(start);
            latencies.record(LatencyPart::Fill, fill, 1);
            latencies.record(LatencyPart::Queue, queue, 1);
            self.take_service(service, 1, latencies);
            self.take_total(
                memory.steps[index],
                now.saturating_duration_since(start),
                latencies,
            );
            arrivals.late += u64::from(span.is_some_and(|(_, end)| now >= end));
        }
        memory.fresh = fresh;
        memory.fresh.clear();
    }

    fn frame_times(&self, now: Instant, frame: &Frame) -> FrameTimes {
        FrameTimes {
            ready: self.ready,
            written: frame.written,
            answered: now,
        }
    }

    #[inline]
    fn take_total(&self, step: Step, total: Duration, latencies: &mut Latencies) {
        let kind = if self.completes_reads {
            Kind::Read
        } else {
            step.kind().part_of()
        };
        latencies.record(LatencyPart::Total, total, 1);
        latencies.record_kind(kind, total, 1);
    }

    fn take_service(&self, service: Duration, count: u64, latencies: &mut Latencies) {
        latencies.record(LatencyPart::Service, service, count);
        if let Some(server) = self.server_time {
            latencies.record(LatencyPart::Server, server, count);
            latencies.record(LatencyPart::Network, service.saturating_sub(server), count);
        }
    }

    /// What an open loop gives up took at least until now.
    pub(super) fn give_up(&self, worker: &Worker, memory: &RequestMemory, sent: usize) {
        let Some(begin) = self.schedule_begin else {
            return;
        };
        let now = clock::now();
        worker.close_seconds(now);
        let mut stats = worker.stats.borrow_mut();
        let span = stats.span;
        let (arrivals, latencies) = stats.arrivals();
        let times = memory.steps.iter().zip(&memory.intended);
        for (index, (step, &nanos)) in times.enumerate() {
            let start = begin + Duration::from_nanos(nanos.min(u64::MAX / 2));
            if nanos == TAKEN || !step.is_operation() || !is_measured(start, span) {
                continue;
            }
            self.take_total(*step, now.saturating_duration_since(start), latencies);
            if index < sent {
                arrivals.unanswered += 1;
            } else {
                arrivals.dropped += 1;
            }
        }
    }
}

/// Whether an arrival is of the window, as far as that is known.
fn is_measured(start: Instant, span: Option<(Instant, Instant)>) -> bool {
    span.is_none_or(|(begin, end)| begin <= start && start < end)
}
