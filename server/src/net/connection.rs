//! One connection's socket: the server reads requests from it, passes them to the session, and writes the answers.
//!
//! While the socket is not writable, the connection reads nothing and executes nothing. A peer that does not
//! read thus gets back-pressure, and its answers are not buffered. It costs the input that is being answered,
//! the socket's buffers, and the rest of one write. [`budget`](crate::budget) bounds them.
//! Only for clients of Redis, which may write a whole pipeline first, the connection reads ahead meanwhile.
//!
//! Long requests and answers wait for a reservation in that budget.
//!
//! A timeout applies only to a peer that is late with something already begun. A quiet connection stays open.
//!
//! Answers may have to [wait for their log position](crate::executor::commit_wait). Meanwhile the connection reads and executes
//! further requests, up to a bound.
//!
//! While groups are pending, the connection reads on until their bounds are reached. Their completions wake it. If the
//! peer disconnects, the connection abandons its pending groups. If the server stops, the connection waits for them.

mod delayed_responses;
mod departure;
mod linger;
pub(crate) mod protocol;
mod read_ahead;
mod receive;
mod reservations;
mod response_queue;
mod wakeups;

use std::cell::Cell;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use batchkv_protocol::interruptions::{CallerState, Interruptions};
use batchkv_protocol::limits::FRAME_BYTES_MAX;
use batchkv_protocol::{Counters, SendBuffer};
use batchkv_security::{AccessControl, FAILED_LOGIN_TIME, PeerAccess, SecureStream};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::budget::buffers::{InputBuffer, OutputBuffer, OutputBuffers};
use crate::budget::connection_limit::{OpenConnection, TooManyConnections};
use crate::budget::lanes::Purpose;
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::budget::reservation::Reservation;
use crate::budget::socket_buffer::SocketBuffer;
use crate::budget::{ANSWER_BUFFER_BYTES_MAX, Budget, Charge};
use crate::executor::commit_wait::{CommitWait, LogPosition};
use crate::native::session::{ChunkBuffer, Progress, ServerIdentity};
use crate::net::departure_check::DepartureCheck;
use crate::net::dyn_executor::DynExecutor;
use crate::stats::{ClientConnection, CloseReason, ConnectionDelta, Stats};
use protocol::Protocol;
use read_ahead::ReadAhead;
use reservations::stall_limit;
use response_queue::DelayedResponses;
use wakeups::Wakeups;

/// After a pipeline's last write of at most this size, the connection saves the system calls of `flush`.
const SHORT_WRITE_BYTES: usize = 4 << 10;

/// The state that the connections of one thread share.
pub(crate) struct ThreadContext<X: ?Sized> {
    /// Decides who may connect.
    pub(crate) access: AccessControl,
    pub(crate) executor: Arc<X>,
    #[cfg(feature = "dispatch")]
    pub(crate) dispatcher: Arc<crate::dispatch::Dispatcher<X>>,
    /// `None` unless this server is a member of a cluster.
    pub(crate) interruptions: Option<Arc<Interruptions>>,
    pub(crate) identity: Arc<ServerIdentity>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) thread: usize,
    pub(crate) budget: Arc<Budget>,
    pub(crate) native_buffers: OutputBuffers<SendBuffer>,
    #[cfg(feature = "resp")]
    pub(crate) redis_buffers: OutputBuffers<crate::resp::Bytes>,
    #[cfg(feature = "resp")]
    pub(crate) redis_state: Arc<crate::resp::ServerState>,
    /// The buffer for engine chunks, empty between two uses.
    pub(crate) scratch: Cell<ChunkBuffer>,
    /// [`Config::idle_timeout`](crate::config::Config::idle_timeout).
    pub(crate) time_limit: Duration,
    pub(crate) shutdown: watch::Receiver<bool>,
    /// The thread passes each change of the partition map on to its connections.
    pub(crate) map_changes: watch::Sender<()>,
    #[cfg(feature = "gateway")]
    pub(crate) gateway: Arc<batchkv_gateway::Gateway>,
}

impl<X: ?Sized> ThreadContext<X> {
    fn is_stopping(&self) -> bool {
        *self.shutdown.borrow()
    }
}

/// Why a connection ends.
#[derive(Debug)]
enum ConnectionEnd {
    /// The peer closed, or the socket failed.
    PeerClosed,
    /// The server stops, or the peer has asked for the end.
    Shutdown,
    /// The server closes the connection and tells the peer why: the error frame is in the output.
    ClosedWithReason(CloseReason),
    /// The peer did not read its answers in time.
    WriteTimeout,
    /// The peer did not read its answers while others needed its memory.
    Stalled,
    /// The peer's user has lost rights. It gets no reason, because an answer may be written only in part.
    Revoked,
    /// The peer has [departed](super::departure_check). The error is in the output.
    Departed,
}

impl From<io::Error> for ConnectionEnd {
    fn from(_: io::Error) -> Self {
        Self::PeerClosed
    }
}

struct Connection<'a, X: DynExecutor + ?Sized, P: Protocol<X>> {
    context: &'a ThreadContext<X>,
    stream: SecureStream<TcpStream>,
    socket_buffer: SocketBuffer,
    session: P,
    /// `None` for a connection that is refused at once.
    open: Option<OpenConnection>,
    /// Set when the client has sent its hello.
    client: Option<ClientConnection>,
    /// Set if the client is sent partition maps.
    maps: Option<watch::Receiver<()>>,
    input: P::Input,
    /// Whether `input` may have grown in [large steps](Budget::allows_large_steps).
    has_large_step_input: bool,
    /// Received bytes that follow those of `input`.
    ahead: ReadAhead,
    /// Answers that the socket did not take at once.
    output: P::Output,
    /// Answers after those of `output` that may not be sent yet.
    held: DelayedResponses<P::Output>,
    charge: Charge,
    reservation: Reservation,
    /// The session's frames when it last lacked input. Once it has more, the request that has the reservation is complete.
    request_frames: u64,
    /// The length of the last withheld answer, while the answers stay long. Reserving it in advance saves a second read of each value.
    long_answer_bytes: usize,
    wakeups: Wakeups,
    reported: Counters,
    reported_frames: u64,
    reported_ruled_out: u64,
    /// Frames whose answers were written, without pending ones, and the time when input was last read.
    served_frames: u64,
    read_at: Instant,
    bytes_received: u64,
    bytes_sent: u64,
    /// The time when the first byte of the incomplete frame in `input` came, or when the connection opened.
    frame_since: Option<Instant>,
    /// The time of the last read, or the later time when the connection last freed its buffers.
    quiet_since: Instant,
    departure_check: Option<DepartureCheck>,
}

/// Serves one connection until it ends. A connection that ends with answers unsent or a frame unfinished counts as
/// dropped.
pub(crate) async fn serve<X: DynExecutor + ?Sized, P: Protocol<X>>(
    (stream, mut peer): (SecureStream<TcpStream>, PeerAccess),
    mut open: OpenConnection,
    context: &ThreadContext<X>,
) {
    open.dropped = true;
    let _connected = context.budget.connected();
    let mut connection = Connection::<X, P>::new(stream, context);
    let revocation = peer.revocation();
    connection.session.let_in(peer);
    connection.session.connected(&connection.stream);
    if let Some(reason) = open.refusal {
        connection.session.refuse_clients(reason);
    }
    connection.open = Some(open);
    let end = tokio::select! {
        biased;
        () = revocation => ConnectionEnd::Revoked,
        end = connection.converse() => end,
    };
    connection.publish_counters();
    let is_dropped = !matches!(end, ConnectionEnd::ClosedWithReason(_)) && !connection.is_clean();
    if let Some(open) = &mut connection.open {
        open.dropped = is_dropped;
    }
    // A refused client gives its place in the reserve back at once.
    let is_refused = connection
        .open
        .take_if(|open| open.refusal.is_some())
        .is_some();
    if let ConnectionEnd::ClosedWithReason(reason) = end {
        let reason = if is_refused {
            CloseReason::Crowded
        } else {
            reason
        };
        tracing::debug!("a connection is closed: {}", reason.word());
        context.stats.closed(reason);
    }
    match end {
        ConnectionEnd::ClosedWithReason(CloseReason::Exhausted) => {
            connection = connection.without_requests();
            connection.update_charge();
            // Any number of connections may exceed the budget at once, each with a long answer.
            if !connection.charge.may_linger() {
                return;
            }
        }
        ConnectionEnd::Departed => connection = connection.without_requests(),
        ConnectionEnd::ClosedWithReason(_) | ConnectionEnd::Shutdown => {}
        ConnectionEnd::Stalled => return context.stats.closed(CloseReason::Exhausted),
        ConnectionEnd::Revoked => return context.stats.closed(CloseReason::NotAllowed),
        ConnectionEnd::PeerClosed | ConnectionEnd::WriteTimeout => return,
    }
    connection.linger().await;
}

/// Sends the reason for the refusal to a peer that is not served.
pub(crate) async fn refuse<X: DynExecutor + ?Sized, P: Protocol<X>>(
    stream: SecureStream<TcpStream>,
    context: &ThreadContext<X>,
    text: &str,
) {
    let mut connection = Connection::<X, P>::new(stream, context);
    P::write_error(text, &mut connection.output);
    connection.linger().await;
}

impl<'a, X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'a, X, P> {
    fn new(stream: SecureStream<TcpStream>, context: &'a ThreadContext<X>) -> Self {
        let now = Instant::now();
        Self {
            context,
            socket_buffer: SocketBuffer::new(
                Arc::clone(&context.budget.socket_buffers),
                stream.socket(),
            ),
            stream,
            session: P::new(context),
            open: None,
            client: None,
            maps: None,
            input: P::Input::default(),
            has_large_step_input: false,
            ahead: ReadAhead::default(),
            output: P::Output::default(),
            held: DelayedResponses::new(context.budget.clone()),
            charge: context.budget.charge(),
            reservation: Reservation::new(Arc::clone(&context.budget), None),
            request_frames: 0,
            long_answer_bytes: 0,
            wakeups: Wakeups::new(context.shutdown.clone()),
            reported: Counters::default(),
            reported_frames: 0,
            reported_ruled_out: 0,
            served_frames: 0,
            read_at: now,
            bytes_received: 0,
            bytes_sent: 0,
            frame_since: Some(now),
            quiet_since: now,
            departure_check: context.interruptions.clone().map(DepartureCheck::new),
        }
    }

    /// See [`OpenConnection::refusal`].
    fn refusal(&self) -> Option<TooManyConnections> {
        self.open.as_ref()?.refusal
    }

    fn set_quiet(&mut self, is_quiet: bool) {
        if let Some(open) = &mut self.open {
            open.set_quiet(is_quiet);
        }
    }

    /// Whether no frame and no answer is unfinished.
    fn is_clean(&self) -> bool {
        let session = &self.session;
        let is_answered = !session.is_mid_frame() && !session.has_pending();
        let is_read = self.input.is_empty() && self.ahead.is_empty();
        is_answered && is_read && self.output.is_empty() && self.held.is_empty()
    }

    /// Returns `false` if the connection has overfilled the buffers. Members and operators are few, and clients must not lock them out.
    #[inline]
    fn update_charge(&mut self) -> bool {
        let buffers = self.input.capacity() + self.output.capacity();
        let held = self.session.held_bytes() + self.stream.held_bytes();
        let unreserved = (buffers + held).saturating_sub(self.reservation.bytes());
        self.charge.set(unreserved) || self.session.is_member_or_operator()
    }

    fn refuse_for_memory(&mut self) -> ConnectionEnd {
        P::write_error(&self.charge.refusal(), &mut self.output);
        ConnectionEnd::ClosedWithReason(CloseReason::Exhausted)
    }

    async fn converse(&mut self) -> ConnectionEnd {
        loop {
            match self.caller_state() {
                CallerState::Connected => {}
                CallerState::Uncertain if !self.has_departed_after_input().await => {}
                CallerState::Uncertain | CallerState::Departed => return self.drop_requests(),
            }
            let progress = self.answer();
            self.publish_counters();
            if !self.update_charge() {
                return self.refuse_for_memory();
            }
            let withheld_bytes = self.session.withheld_bytes();
            let step = match progress {
                _ if withheld_bytes > 0 => self.await_answer_reservation(withheld_bytes).await,
                _ if !self.held.is_empty() => self.wait_at_gate(progress).await,
                Progress::Failed if self.session.has_quit() => return ConnectionEnd::Shutdown,
                Progress::Failed if self.session.is_denied() => {
                    // A peer that guesses tokens must wait for each answer.
                    sleep(FAILED_LOGIN_TIME).await;
                    return ConnectionEnd::ClosedWithReason(CloseReason::NotAllowed);
                }
                Progress::Failed => return ConnectionEnd::ClosedWithReason(CloseReason::Broken),
                Progress::More => self.flush().await,
                Progress::Waiting if P::IS_PIPELINED => self.await_session().await,
                Progress::Waiting => {
                    self.session.completed().await;
                    Ok(())
                }
                Progress::Idle => self.receive(std::future::pending()).await,
            };
            if let Err(end) = step {
                return end;
            }
        }
    }

    /// Uses the input and writes as much as the socket takes. Returns `Idle` or `Waiting` if there was nothing to
    /// write.
    fn answer(&mut self) -> Progress {
        let commit_wait = self.context.executor.commit_wait();
        let entry = commit_wait.map_or(LogPosition::default(), CommitWait::enter);
        let buffers = P::buffers(self.context);
        let mut answers = buffers.answers.take();
        let mut scratch = self.context.scratch.take();
        self.reservation
            .try_cover(Purpose::Answer, self.long_answer_bytes);
        let mut progress = loop {
            self.session
                .limit_answers(self.reservation.length_max(Purpose::Answer));
            let progress = self.session.advance(
                &*self.context.executor,
                &mut scratch,
                &mut self.input,
                &mut answers,
                self.context.budget.answer_bytes(),
            );
            let withheld_bytes = self.session.withheld_bytes();
            if withheld_bytes == 0 {
                break progress;
            }
            self.long_answer_bytes = withheld_bytes.min(FRAME_BYTES_MAX);
            if !self.reservation.try_cover(Purpose::Answer, withheld_bytes) {
                break progress;
            }
        };
        if (1..=SHORT_BYTES_MAX).contains(&answers.pending().len()) {
            self.long_answer_bytes = 0;
        }
        self.context.scratch.set(scratch);
        if !answers.is_empty() {
            if progress == Progress::Failed && self.session.is_denied() {
                self.output.append(&mut answers);
            } else if let Some(mark) = self.mark_to_wait_for(commit_wait, entry) {
                answers = self.hold(mark, answers);
            } else {
                // If this write fails, the write of the rest fails, too.
                let sent = self.stream.try_write(answers.pending()).unwrap_or(0);
                answers.sent(sent);
                self.bytes_sent += sent as u64;
                self.output.append(&mut answers);
                let is_short = sent <= SHORT_WRITE_BYTES
                    && self.output.is_empty()
                    && !self.stream.has_unsent();
                if P::IS_PIPELINED && is_short && self.input.is_empty() {
                    self.served();
                } else if progress != Progress::Failed {
                    progress = Progress::More;
                }
            }
        }
        if answers.capacity() <= ANSWER_BUFFER_BYTES_MAX {
            buffers.answers.set(answers);
        }
        progress
    }

    /// Waits until the socket has taken everything and is writable again. Then yields to the thread's other
    /// connections; without the yield, each peer that stops reading holds 32 KiB more.
    async fn flush(&mut self) -> Result<(), ConnectionEnd> {
        let is_stalled = !self.output.is_empty() || !self.is_writable();
        let stalled = is_stalled.then(|| self.context.budget.stalled());
        match is_stalled {
            false => self.write_rest().await?,
            true if self.session.may_read_ahead() => self.drain_reading_ahead().await?,
            true => self.drain().await?,
        }
        drop(stalled);
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn write_rest(&mut self) -> Result<(), ConnectionEnd> {
        while !self.output.is_empty() {
            let stalled = stall_limit(&self.context.budget, self.reservation.bytes() > 0);
            let write = timeout(
                self.context.time_limit,
                self.stream.write(self.output.pending()),
            );
            let sent = tokio::select! {
                biased;
                sent = write => sent.map_err(|_| ConnectionEnd::WriteTimeout)??,
                () = stalled => return Err(ConnectionEnd::Stalled),
            };
            if sent == 0 {
                return Err(ConnectionEnd::PeerClosed);
            }
            self.output.sent(sent);
            self.bytes_sent += sent as u64;
        }
        if self.stream.has_unsent() {
            let flush = timeout(self.context.time_limit, self.stream.flush());
            flush.await.map_err(|_| ConnectionEnd::WriteTimeout)??;
        }
        self.served();
        self.output.release();
        self.reservation
            .shrink(Purpose::Answer, self.session.held_answer_bytes());
        self.update_charge();
        Ok(())
    }

    /// Whether the socket would take more. The connection checks this before it executes anything more.
    fn is_writable(&self) -> bool {
        let socket = PollFd::new(self.stream.socket().as_fd(), PollFlags::POLLOUT);
        // A socket error is reported by the next write.
        !self.stream.has_unsent() && poll(&mut [socket], PollTimeout::ZERO) != Ok(0)
    }

    /// Writes the rest of the output, and waits until the socket is writable again. Cancelling it loses nothing.
    #[cold]
    async fn drain(&mut self) -> Result<(), ConnectionEnd> {
        self.write_rest().await?;
        let writable = self.stream.socket().async_io(Interest::WRITABLE, || {
            let is_writable = self.is_writable();
            is_writable
                .then_some(())
                .ok_or(io::ErrorKind::WouldBlock.into())
        });
        tokio::select! {
            biased;
            writable = timeout(self.context.time_limit, writable) => Ok(writable.map_err(|_| ConnectionEnd::WriteTimeout)??),
            () = stall_limit(&self.context.budget, self.reservation.bytes() > 0) => Err(ConnectionEnd::Stalled),
        }
    }

    /// Records the time from reading to writing, for the frames that are answered.
    fn served(&mut self) {
        let stats = self.context.stats.thread(self.context.thread);
        let frames = self.session.frames_answered_at_once() - self.served_frames;
        if frames > 0 {
            self.served_frames += frames;
            stats.served(frames, self.read_at.elapsed());
        }
        for finished in self.session.take_finished() {
            let read_at = finished.read_at.unwrap_or(self.read_at);
            stats.served(finished.frames, read_at.elapsed());
        }
    }

    /// Adds the work since the last call to the thread's counters.
    fn publish_counters(&mut self) {
        let (counters, frames) = (self.session.counters(), self.session.frames());
        let delta = ConnectionDelta {
            counters: counters - self.reported,
            frames: frames - self.reported_frames,
            ruled_out: self.session.ruled_out() - self.reported_ruled_out,
            bytes_received: std::mem::take(&mut self.bytes_received),
            bytes_sent: std::mem::take(&mut self.bytes_sent),
        };
        if frames != self.reported_frames {
            self.frame_since = None;
            self.meet();
        }
        (self.reported, self.reported_frames) = (counters, frames);
        self.reported_ruled_out += delta.ruled_out;
        self.context.stats.thread(self.context.thread).add(&delta);
    }

    /// Records the client's identity once it is known, and subscribes to map changes if the client is sent them.
    fn meet(&mut self) {
        if self.client.is_none() {
            let stats = &self.context.stats;
            self.client = self.session.client().map(|id| stats.meet(id));
            if let Some(open) = &mut self.open
                && self.session.is_member_or_operator()
            {
                open.move_to_reserve();
            }
        }
        if self.maps.is_none() && self.session.is_told_of_maps() {
            self.maps = Some(self.context.map_changes.subscribe());
        }
    }
}
