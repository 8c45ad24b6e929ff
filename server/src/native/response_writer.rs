//! Executes the operations of a request's body in chunks, and writes their answers into frames.

use std::time::Instant;

use batchkv_protocol::limits::FRAME_BYTES;
use batchkv_protocol::{
    AnswerBuffer, AnswerBufferCursor, AnswerWriter, Counters, Freshness, Malformed, SendBuffer,
    ValueDedup,
};

use crate::budget::answer_limit::AnswerLimit;
use crate::executor::Executor;
use crate::executor::request_reader::{ChunkBuffer, ChunkCursor};

/// The arguments of one call of [`Session::advance`](crate::native::session::Session::advance).
pub(crate) struct AdvanceContext<'t, X> {
    pub(crate) executor: &'t X,
    pub(crate) scratch: &'t mut ChunkBuffer,
    pub(crate) out: &'t mut SendBuffer,
    /// About how many bytes of answers are produced before they are written to the socket.
    pub(crate) bytes: usize,
    pub(crate) limit: AnswerLimit,
}

impl<X> AdvanceContext<'_, X> {
    /// Upper bound on the length of a frame with several answers.
    pub(crate) fn frame_bytes(&self) -> usize {
        self.bytes.min(FRAME_BYTES)
    }

    /// Whether the output has space for less than half a frame, or an answer was withheld.
    pub(crate) fn is_full(&self) -> bool {
        self.out.pending().len() > self.bytes - self.frame_bytes() / 2
            || self.limit.withheld_bytes > 0
    }
}

/// Why the session stops answering.
pub(crate) enum StopReason {
    /// Every operation is answered, or pending.
    End,
    /// The output has no space for more.
    Full,
    /// The next group is to be deferred.
    Later,
}

/// Data of the request to which a frame of answers belongs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameHeader {
    pub(crate) id: u64,
    pub(crate) read_at: Option<Instant>,
}

/// Writes a connection's answers and counts them.
#[derive(Debug)]
pub(crate) struct ResponseWriter {
    /// Set if the client understands references.
    pub(crate) seen: Option<ValueDedup>,
    /// Set if answers report the server's time. It is read for each frame of answers.
    pub(crate) clock: Option<fn() -> Instant>,
    pub(crate) counters: Counters,
    /// The number of operations that were refused, but not for lack of memory.
    pub(crate) ruled_out: u64,
}

impl ResponseWriter {
    /// Executes the operations of `body` from `cursor` on, over as many answer frames as the output takes. The
    /// operations of a deferred group are executed with its `resumption`. At the end, `is_last` tells whether the
    /// request has no more answers to come.
    pub(crate) fn execute<X: Executor>(
        &mut self,
        context: &mut AdvanceContext<'_, X>,
        body: &[u8],
        cursor: &mut ChunkCursor,
        head: FrameHeader,
        resumption: Option<&X::Resumption>,
        is_last: impl FnOnce() -> bool,
    ) -> Result<StopReason, Malformed> {
        let mut chunk = context.scratch.take();
        let (clock, frame_bytes, executor) = (self.clock, context.frame_bytes(), context.executor);
        let fresh = || resumption.and_then(|resumption| executor.freshness(resumption));
        let answer_bytes_max = context.limit.bytes_max;
        let mut writer = begin(
            context.out,
            head,
            frame_bytes,
            clock,
            &mut self.seen,
            fresh(),
        )
        .withholding_above(answer_bytes_max);
        let stop = loop {
            let fits = if cursor.is_refused() {
                cursor.answer_refused(&mut writer, &mut self.counters)
            } else if cursor.is_held() {
                let (found, counters) = (&mut context.scratch.found, &mut self.counters);
                let frame = (&mut writer, frame_bytes);
                match cursor.answer_scans(executor, body, frame, found, counters)? {
                    Some(fits) => fits,
                    None => {
                        self.ruled_out += finish(writer, false, head, clock, fresh());
                        break StopReason::Later;
                    }
                }
            } else {
                let start = *cursor;
                chunk.clear();
                cursor.fill(executor, body, &mut chunk)?;
                if chunk.is_empty() && !cursor.is_held() {
                    self.ruled_out += finish(writer, is_last(), head, clock, fresh());
                    break StopReason::End;
                }
                let counters = &mut self.counters;
                let applied = match resumption {
                    None => executor.apply(&chunk, &mut writer, counters),
                    Some(resumption) => executor.resume(resumption, &chunk, &mut writer, counters),
                };
                let fits = applied == chunk.len();
                if !fits {
                    *cursor = start;
                    cursor.skip(body, applied)?;
                }
                fits
            };
            if !fits {
                context.limit.withheld_bytes = writer.withheld_bytes();
                self.ruled_out += finish(writer, false, head, clock, fresh());
                if context.is_full() {
                    break StopReason::Full;
                }
                writer = begin(
                    context.out,
                    head,
                    frame_bytes,
                    clock,
                    &mut self.seen,
                    fresh(),
                )
                .withholding_above(answer_bytes_max);
            }
        };
        context.scratch.give_back(chunk);
        Ok(stop)
    }

    /// Writes buffered answers from `cursor` on, like [`execute`](Self::execute). Their frames report how fresh they
    /// are if `fresh` is set.
    pub(crate) fn hand_on<X>(
        &mut self,
        context: &mut AdvanceContext<'_, X>,
        kept: &AnswerBuffer,
        cursor: &mut AnswerBufferCursor,
        head: FrameHeader,
        fresh: Option<Freshness>,
        is_last: bool,
    ) -> StopReason {
        let (clock, frame_bytes) = (self.clock, context.frame_bytes());
        loop {
            let mut writer = begin(context.out, head, frame_bytes, clock, &mut self.seen, fresh);
            if kept.hand_on(cursor, &mut writer) {
                self.ruled_out += finish(writer, is_last, head, clock, fresh);
                return StopReason::End;
            }
            self.ruled_out += finish(writer, false, head, clock, fresh);
            if context.is_full() {
                return StopReason::Full;
            }
        }
    }
}

/// Begins a frame of answers with the features that the connection uses.
#[inline]
fn begin<'a>(
    out: &'a mut SendBuffer,
    head: FrameHeader,
    frame_bytes: usize,
    clock: Option<fn() -> Instant>,
    seen: &'a mut Option<ValueDedup>,
    fresh: Option<Freshness>,
) -> AnswerWriter<'a> {
    let writer = AnswerWriter::begin(out, head.id)
        .within(frame_bytes)
        .referring(seen.as_mut());
    match (fresh, clock) {
        (Some(fresh), _) => writer.fresh(fresh),
        (None, Some(_)) => writer.timed(),
        (None, None) => writer,
    }
}

/// Ends a frame. A frame without answers is discarded. Returns its [refusals](AnswerWriter::ruled_out).
#[inline]
fn finish(
    mut writer: AnswerWriter<'_>,
    last: bool,
    head: FrameHeader,
    clock: Option<fn() -> Instant>,
    fresh: Option<Freshness>,
) -> u64 {
    if writer.is_empty() {
        debug_assert!(!last, "a request's last answer is in a frame");
        writer.discard();
        return 0;
    }
    if let Some(clock) = clock {
        // A caller that drives a session without a socket may not set the time when its input was read.
        let now = clock();
        writer.took(now.saturating_duration_since(head.read_at.unwrap_or(now)));
    }
    if let Some(fresh) = fresh {
        writer.freshen(fresh);
    }
    let ruled_out = writer.ruled_out();
    writer.finish(last);
    ruled_out
}
