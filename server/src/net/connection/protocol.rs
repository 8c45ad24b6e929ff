//! The interface between a connection's socket and the protocol that its peer speaks.
//!
//! To add a protocol, implement [`Protocol`] in a folder of its own, and add the protocol to
//! [`ProtocolKind`](crate::net::protocol_kind::ProtocolKind). The [`connection`](crate::net::connection) then gives it the rules that
//! hold for all: back-pressure, bounds on memory, timeouts, delayed answers, counters and a graceful end.

use std::time::Instant;

use batchkv_protocol::{Counters, ReceiveBuffer, SendBuffer};
use batchkv_security::{PeerAccess, SecureStream};
use tokio::net::TcpStream;

use crate::budget::answer_limit::AnswerLimit;
use crate::budget::buffers::{InputBuffer, OutputBuffer, OutputBuffers};
use crate::budget::connection_limit::TooManyConnections;
use crate::native::open_requests::FinishedRequest;
use crate::native::protocol_error::write_error;
use crate::native::session::{ChunkBuffer, Progress, Session};
use crate::net::connection::ThreadContext;
use crate::net::dyn_executor::DynExecutor;

/// One connection's protocol state, without a socket. The defaults suit a protocol that has no handshake and answers
/// each request before it reads the next one.
pub(crate) trait Protocol<X: DynExecutor + ?Sized>: Sized {
    type Input: InputBuffer;
    type Output: OutputBuffer;

    /// The protocol's word for a request, in messages to the peer.
    const REQUEST: &'static str;

    /// Whether the input that has arrived is the connection's only batch. It has no pending groups, and waits for no other connection.
    const IS_PIPELINED: bool = false;

    fn new(context: &ThreadContext<X>) -> Self;

    /// Sets what the peer may do. Without this call it may do everything.
    fn let_in(&mut self, peer: PeerAccess);

    /// Shows the session by which address and name the peer has come.
    fn connected(&mut self, _stream: &SecureStream<TcpStream>) {}

    /// Whether [`Progress::Failed`] means that the peer may not do what it has asked for.
    fn is_denied(&self) -> bool;

    /// The thread's buffers for this protocol.
    fn buffers(context: &ThreadContext<X>) -> &OutputBuffers<Self::Output>;

    /// Appends an error after which the connection closes.
    fn write_error(text: &str, out: &mut Self::Output);

    /// Uses what has arrived and appends answers to `out`, until the input runs out or `out` holds about `bytes`.
    fn advance(
        &mut self,
        executor: &X,
        scratch: &mut ChunkBuffer,
        input: &mut Self::Input,
        out: &mut Self::Output,
        bytes: usize,
    ) -> Progress;

    /// The length for which the next request in `input` needs a reservation, as far as it is known; 0 if it must not wait for one.
    fn request_bytes(&self, input: &Self::Input) -> usize;

    /// Whether the session keeps a long request that is complete, because more may be added to it.
    fn keeps_long_request(&self) -> bool {
        false
    }

    /// The length of the answers that the session holds or awaits, and that only the connection's reservation covers.
    fn held_answer_bytes(&self) -> usize;

    /// Bounds each answer of the next call of [`advance`](Self::advance).
    fn limit_answers(&mut self, bytes_max: usize);

    /// The limit that the session needs for the answer at which that call has stopped; 0 if it has withheld none.
    fn withheld_bytes(&self) -> usize;

    /// Operations that were served so far.
    fn counters(&self) -> Counters;

    /// Number of requests, or complete parts of requests, that were used so far.
    fn frames(&self) -> u64;

    /// Whether a request is used in part.
    fn is_mid_frame(&self) -> bool;

    /// Whether [`Progress::Failed`] means an orderly end: the peer has asked for it, or must change servers.
    fn has_quit(&self) -> bool {
        false
    }

    /// Whether the peer may write a long pipeline before it reads any answer.
    fn may_read_ahead(&self) -> bool {
        false
    }

    /// The requests among [`frames`](Self::frames) that were answered at once.
    fn frames_answered_at_once(&self) -> u64 {
        self.frames()
    }

    /// Requests that were answered later, since the last call.
    fn take_finished(&mut self) -> Vec<FinishedRequest> {
        Vec::new()
    }

    /// Operations that were refused without a call to the engine.
    fn ruled_out(&self) -> u64 {
        0
    }

    /// Records when the input's last bytes were read.
    fn read_at(&mut self, _time: Instant) {}

    /// Whether the handshake is complete, if there is one.
    fn is_greeted(&self) -> bool {
        true
    }

    /// The client's id, if the protocol has one.
    fn client(&self) -> Option<[u8; 16]> {
        None
    }

    /// Makes the session fail at its handshake, unless the peer is a member or an operator.
    fn refuse_clients(&mut self, _reason: TooManyConnections) {}

    /// Whether the handshake has shown a member of the cluster, or an operator.
    fn is_member_or_operator(&self) -> bool {
        false
    }

    /// Whether the client is sent partition maps.
    fn is_told_of_maps(&self) -> bool {
        false
    }

    /// Whether requests wait for an answer that comes later.
    fn has_pending(&self) -> bool {
        false
    }

    /// The memory of pending groups and of their answers.
    fn pending_bytes(&self) -> u64 {
        0
    }

    /// Bytes of memory besides the buffers of the connection.
    fn held_bytes(&self) -> usize {
        0
    }

    /// Ready when such an answer has come since the last call.
    fn completed(&self) -> impl Future<Output = ()> + use<Self, X> {
        std::future::pending()
    }
}

impl<X: DynExecutor + ?Sized> Protocol<X> for Session<X::Resumption> {
    type Input = ReceiveBuffer;
    type Output = SendBuffer;
    const REQUEST: &'static str = "frame";

    fn new(context: &ThreadContext<X>) -> Self {
        Self::new(context.identity.clone(), context.budget.clone())
    }

    fn let_in(&mut self, peer: PeerAccess) {
        self.let_in(peer);
    }

    fn is_denied(&self) -> bool {
        self.is_denied()
    }

    fn buffers(context: &ThreadContext<X>) -> &OutputBuffers<SendBuffer> {
        &context.native_buffers
    }

    fn write_error(text: &str, out: &mut SendBuffer) {
        write_error(text, out);
    }

    fn advance(
        &mut self,
        executor: &X,
        scratch: &mut ChunkBuffer,
        input: &mut ReceiveBuffer,
        out: &mut SendBuffer,
        bytes: usize,
    ) -> Progress {
        executor.advance_native(self, scratch, input, out, bytes)
    }

    /// A member forwards requests that already have a reservation, and a peer without a hello may send only little.
    fn request_bytes(&self, input: &ReceiveBuffer) -> usize {
        if !self.is_greeted() || self.is_member_or_operator() {
            return 0;
        }
        input.first_frame_bytes().unwrap_or(0)
    }

    fn held_answer_bytes(&self) -> usize {
        self.reserved_bytes()
    }

    /// A member has reserved the memory for the answers to the operations that it forwards.
    fn limit_answers(&mut self, bytes_max: usize) {
        self.answer_limit = if self.is_member_or_operator() {
            AnswerLimit::NONE
        } else {
            AnswerLimit::new(bytes_max)
        };
    }

    fn withheld_bytes(&self) -> usize {
        self.answer_limit.withheld_bytes
    }

    fn counters(&self) -> Counters {
        self.counters()
    }

    fn frames(&self) -> u64 {
        self.frames()
    }

    fn is_mid_frame(&self) -> bool {
        self.is_mid_frame()
    }

    fn frames_answered_at_once(&self) -> u64 {
        self.frames_answered_at_once()
    }

    fn take_finished(&mut self) -> Vec<FinishedRequest> {
        self.take_finished()
    }

    fn ruled_out(&self) -> u64 {
        self.ruled_out()
    }

    fn read_at(&mut self, time: Instant) {
        self.read_at(time);
    }

    fn is_greeted(&self) -> bool {
        self.is_greeted()
    }

    fn client(&self) -> Option<[u8; 16]> {
        self.client()
    }

    fn refuse_clients(&mut self, reason: TooManyConnections) {
        self.refuse_clients(reason);
    }

    fn is_member_or_operator(&self) -> bool {
        self.is_member_or_operator()
    }

    fn is_told_of_maps(&self) -> bool {
        self.is_told_of_maps()
    }

    fn has_pending(&self) -> bool {
        self.has_pending()
    }

    fn pending_bytes(&self) -> u64 {
        self.pending_bytes()
    }

    fn completed(&self) -> impl Future<Output = ()> + use<X> {
        self.completed()
    }
}
