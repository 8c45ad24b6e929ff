//! The I/O task of a connection: it moves bytes between the socket and a [`Session`], and polls reading and writing together.
//!
//! A connection's send buffer has up to 80 KiB. A receive buffer has 64 KiB, and a thread's connections take turns with the empty ones.

use crate::error::Loss;
use crate::net::connection::{CloseMode, ConnectionShared, ConnectionState, FinalCounts, Traffic};
use crate::net::transport::Transport;
use crate::routing::routing_table::RoutingTable;
use crate::wire::pipelined_request::PipelinedRequest;
use crate::wire::session::Session;
use batchkv_protocol::limits::FRAME_BYTES;
use batchkv_protocol::{DetailedStatus, ReceiveBuffer, SendBuffer};
use std::cell::Cell;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Interval, MissedTickBehavior};

/// Number of bytes to encode before writing to the socket. So few bytes are still in the CPU's cache when they are written.
const SEND_BYTES: usize = FRAME_BYTES;

/// Number of checks within the time that a server may be silent.
const SILENCE_CHECKS: u32 = 4;

/// Shortest time between two such checks.
const CHECK_TIME_MIN: Duration = Duration::from_millis(1);

thread_local! {
    /// Empty buffers that the thread's connections use in turns. They stay in the CPU's cache, however many connections there are.
    static SPARE_RECEIVE: Cell<ReceiveBuffer> = Cell::default();
    static SPARE_SEND: Cell<SendBuffer> = Cell::default();
}

/// The work of one connection, as a future that the caller spawns. It completes when the connection ends.
///
/// Reading waits only for the socket, so two full directions cannot block each other. The task encodes requests only after
/// all earlier bytes were written, so no buffer grows with the queue. Dropping the future aborts the connection.
#[must_use = "nothing is sent unless this future is polled"]
pub struct IoTask<X: PipelinedRequest> {
    shared: Arc<ConnectionShared<X>>,
    session: Session<X>,
    /// Callers that wait for a status, in the order of their requests.
    asking: VecDeque<oneshot::Sender<DetailedStatus>>,
    /// The routing table to update from the maps that the server pushes.
    routes: Option<Arc<RoutingTable>>,
    stream: Transport,
    receive: ReceiveBuffer,
    send: SendBuffer,
    traffic: Traffic,
    /// Why writing failed. The task still reads first, because the server's last frame may name the reason.
    write_error: Option<io::Error>,
    silence: SilenceDetector,
    over: bool,
}

/// Detects a silent server without reading the clock for each frame.
struct SilenceDetector {
    checks: Interval,
    allowed: Duration,
    /// Bytes moved up to the last check.
    bytes_moved: u64,
    silent_checks: u32,
}

impl<X: PipelinedRequest> IoTask<X> {
    /// Takes a stream on which both hellos were exchanged. `receive` holds the bytes received after them.
    pub(crate) fn new(
        shared: Arc<ConnectionShared<X>>,
        stream: Transport,
        receive: ReceiveBuffer,
        silence_time: Duration,
        routes: Option<Arc<RoutingTable>>,
    ) -> Self {
        let traffic = shared.state().traffic;
        let features = shared.hello.features;
        Self {
            shared,
            traffic,
            session: Session::new(features),
            asking: VecDeque::new(),
            routes,
            stream,
            receive,
            send: SendBuffer::default(),
            write_error: None,
            silence: SilenceDetector::new(silence_time),
            over: false,
        }
    }

    /// Lends the thread's buffers to a connection whose own are empty. If it leaves bytes in one, the two stay exchanged.
    fn advance_with_spare_buffers(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Loss>> {
        self.exchange_empty_buffers();
        let progress = self.advance(cx);
        self.exchange_empty_buffers();
        progress
    }

    fn exchange_empty_buffers(&mut self) {
        // A thread that is ending has no spare buffers any more, and its connections keep their own.
        if self.receive.is_empty() {
            let _ending =
                SPARE_RECEIVE.try_with(|spare| spare.swap(Cell::from_mut(&mut self.receive)));
        }
        if self.send.is_empty() {
            let _ending = SPARE_SEND.try_with(|spare| spare.swap(Cell::from_mut(&mut self.send)));
        }
    }

    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Loss>> {
        self.check_silence(cx)?;
        self.take_received()?;
        loop {
            let submitted = self.take_submitted(cx)?;
            let written = self.write(cx);
            let read = self.read(cx)?;
            if self.is_done() {
                return Poll::Ready(Ok(()));
            }
            if !(submitted || written || read) {
                return Poll::Pending;
            }
        }
    }

    /// Takes the requests submitted since the last call, and publishes the counts.
    fn take_submitted(&mut self, cx: &mut Context<'_>) -> Result<bool, Loss> {
        let mut state = self.shared.state();
        match &mut state.io_task {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        publish(&mut state, &self.session, self.traffic);
        match state.stop {
            CloseMode::Counted(_) => self.session.ask_counters(),
            CloseMode::Abandoned => return Err(Loss::Abandoned),
            CloseMode::No | CloseMode::Quietly => {}
        }
        let any = !state.submitted.is_empty() || !state.asking.is_empty();
        for asking in state.asking.drain(..) {
            self.session.ask_status();
            self.asking.push_back(asking);
        }
        self.session.enqueue_all(&mut state.submitted);
        Ok(any)
    }

    fn write(&mut self, cx: &mut Context<'_>) -> bool {
        if self.write_error.is_some() {
            return false;
        }
        if self.send.is_empty() {
            self.session.produce(&mut self.send, SEND_BYTES);
        }
        if self.send.is_empty() {
            return false;
        }
        match Pin::new(&mut self.stream).poll_write(cx, self.send.pending()) {
            Poll::Pending => return false,
            Poll::Ready(Ok(bytes)) => {
                self.send.sent(bytes);
                self.traffic.bytes_sent += bytes as u64;
            }
            Poll::Ready(Err(error)) => self.write_error = Some(error),
        }
        true
    }

    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, Loss> {
        let mut read_buffer = ReadBuf::new(self.receive.spare());
        match Pin::new(&mut self.stream).poll_read(cx, &mut read_buffer) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(error)) => {
                let write_error = self.write_error.take().map(Loss::Write);
                return Err(write_error.unwrap_or(Loss::Read(error)));
            }
        }
        let bytes = read_buffer.filled().len();
        if bytes == 0 {
            return Err(self.end_of_stream());
        }
        self.receive.filled(bytes);
        self.traffic.bytes_received += bytes as u64;
        self.take_received()?;
        Ok(true)
    }

    /// Handles all complete frames that were received. The first may have come together with the hello.
    fn take_received(&mut self) -> Result<(), Loss> {
        self.session.feed(&mut self.receive)?;
        self.traffic.references = self.session.references();
        self.deliver_statuses();
        self.learn_maps()
    }

    fn deliver_statuses(&mut self) {
        while let Some(status) = self.session.take_detailed_status() {
            if let Some(asking) = self.asking.pop_front() {
                // The caller may have stopped waiting.
                let _ = asking.send(status);
            }
        }
    }

    fn learn_maps(&mut self) -> Result<(), Loss> {
        let Some(routes) = &self.routes else {
            return Ok(());
        };
        for map in self.session.take_maps() {
            if map.partitions.len() != routes.live().partitioning().partitions() as usize {
                return Err(Loss::Unasked("a map with another number of partitions"));
            }
            routes.learn(self.shared.hello.server_index, &map);
        }
        Ok(())
    }

    fn end_of_stream(&mut self) -> Loss {
        match self.write_error.take() {
            Some(error) => Loss::Write(error),
            None if self.receive.is_empty() => Loss::ClosedByServer,
            None => Loss::CutOff,
        }
    }

    fn is_done(&self) -> bool {
        if !self.session.is_idle() || !self.send.is_empty() {
            return false;
        }
        let state = self.shared.state();
        match &state.stop {
            CloseMode::No | CloseMode::Abandoned => false,
            CloseMode::Quietly => state.submitted.is_empty(),
            CloseMode::Counted(_) => self.session.served().is_some(),
        }
    }

    fn check_silence(&mut self, cx: &mut Context<'_>) -> Result<(), Loss> {
        while self.silence.checks.poll_tick(cx).is_ready() {
            let bytes_moved = self.traffic.bytes_sent + self.traffic.bytes_received;
            self.silence.check(bytes_moved, self.session.is_waiting())?;
        }
        Ok(())
    }

    fn finish(&mut self) {
        let mut state = self.shared.state();
        publish(&mut state, &self.session, self.traffic);
        let asking = std::mem::take(&mut state.asking);
        let stop = std::mem::replace(&mut state.stop, CloseMode::No);
        drop(state);
        drop(asking);
        if let (CloseMode::Counted(sender), Some(served)) = (stop, self.session.served()) {
            let answered = self.session.answered();
            // The caller may have stopped waiting.
            let _ = sender.send(FinalCounts { served, answered });
        }
    }

    fn lose(&mut self, loss: Loss) {
        if matches!(loss, Loss::Abandoned | Loss::Silent(_)) {
            self.stream.discard_at_close();
        }
        let cause = self.shared.error(loss);
        let mut state = self.shared.state();
        publish(&mut state, &self.session, self.traffic);
        state.end = Some(Arc::clone(&cause));
        self.session.enqueue_all(&mut state.submitted);
        // Dropped after the lock is released, because dropping wakes the callers that wait for the counters or a status.
        let asking = std::mem::take(&mut state.asking);
        let stop = std::mem::replace(&mut state.stop, CloseMode::No);
        drop(state);
        self.session.lose(&cause);
        self.asking.clear();
        drop((stop, asking));
    }
}

fn publish<X: PipelinedRequest>(
    state: &mut ConnectionState<X>,
    session: &Session<X>,
    traffic: Traffic,
) {
    state.answered = session.answered();
    state.traffic = traffic;
}

impl SilenceDetector {
    fn new(allowed: Duration) -> Self {
        let mut checks = tokio::time::interval((allowed / SILENCE_CHECKS).max(CHECK_TIME_MIN));
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            checks,
            allowed,
            bytes_moved: 0,
            silent_checks: 0,
        }
    }

    fn check(&mut self, bytes_moved: u64, waiting: bool) -> Result<(), Loss> {
        let silent = waiting && bytes_moved == self.bytes_moved;
        self.silent_checks = if silent { self.silent_checks + 1 } else { 0 };
        self.bytes_moved = bytes_moved;
        if self.silent_checks > SILENCE_CHECKS {
            return Err(Loss::Silent(self.allowed));
        }
        Ok(())
    }
}

// The task never pins any of its fields.
impl<X: PipelinedRequest> Unpin for IoTask<X> {}

impl<X: PipelinedRequest> Future for IoTask<X> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match self.advance_with_spare_buffers(cx) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(())) => self.finish(),
            Poll::Ready(Err(loss)) => self.lose(loss),
        }
        self.over = true;
        Poll::Ready(())
    }
}

impl<X: PipelinedRequest> Drop for IoTask<X> {
    fn drop(&mut self) {
        if !self.over {
            self.lose(Loss::Dropped);
        }
    }
}
