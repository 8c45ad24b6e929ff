//! The protocol of one connection, from bytes to bytes. A session has no socket and no thread. Its only clock is the
//! one that it is given, for peers that ask how long the server takes.
//!
//! [`Session::advance`] uses the frames that have arrived and writes answers. It stops when the input runs out, or the
//! space that it was given for output.
//!
//! A request frame is validated whole before any of its operations is applied. Then its operations go to the executor
//! in chunks, and each answer is written directly into the send buffer. Between two calls the session keeps a
//! position in a frame, never a lock and never a value. A get is executed when its answer fits.
//!
//! A group that the executor defers is [pending](crate::executor::pending). When it is completed, its answers are sent in frames
//! of their own, before the next answers.

use std::sync::Arc;
use std::time::Instant;

use batchkv_protocol::frame::Kind;
use batchkv_protocol::limits::REQUEST_FRAME_BYTES;
use batchkv_protocol::{
    AnswerBuffer, AnswerBufferCursor, Control, Counters, Hello, ReceiveBuffer, RequestFrame, Role,
    SendBuffer, ValueDedup, frame,
};
use batchkv_security::{PeerAccess, Rights};

use crate::budget::Budget;
use crate::budget::answer_limit::AnswerLimit;
use crate::budget::connection_limit::{TooManyConnections, may_use_reserve};
use crate::executor::Executor;
use crate::executor::admin_api::is_admin_request;
use crate::executor::pending::{Completion, PendingGroupData, PendingGroups};
pub use crate::executor::request_reader::ChunkBuffer;
use crate::executor::request_reader::ChunkCursor;
use crate::native::handshake::HandshakeResult;
pub use crate::native::handshake::ServerIdentity;
use crate::native::open_requests::{FinishedRequest, OpenRequests};
use crate::native::protocol_error::{ProtocolError, write_error};
use crate::native::response_writer::{AdvanceContext, FrameHeader, ResponseWriter, StopReason};

/// A peer that has sent more than this without a hello is disconnected.
const FIRST_BYTES_MAX: usize = 3 * REQUEST_FRAME_BYTES;

/// Why [`Session::advance`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Every complete frame was used. The session needs more input, or the completion of a pending group.
    Idle,
    /// The output limit was reached. Call again once some of the output is sent.
    More,
    /// The next operation must wait until pending groups are completed. Call again then, and read no more input.
    Waiting,
    /// The peer broke the protocol. The last frame of the output is an error frame; close the connection after it.
    Failed,
}

/// One connection's protocol state; see the module. `R` is its executor's [`Resumption`](Executor::Resumption).
#[derive(Debug)]
pub struct Session<R = ()> {
    identity: Arc<ServerIdentity>,
    peer: PeerAccess,
    /// Set when the hello has come.
    greeted: Option<HandshakeResult>,
    /// Set if only a member or an operator may use the connection.
    client_refusal: Option<TooManyConnections>,
    failed: bool,
    /// Whether it has failed because the peer may not do what it has asked for.
    is_denied: bool,
    /// When the last byte of the input's complete frames was read.
    read_at: Option<Instant>,
    answering: ResponseWriter,
    frames: u64,
    /// The frames among `frames` that have pending groups, or had some when they were used.
    frames_late: u64,
    /// The frames among `frames_late` that were completely answered since the last
    /// [`take_finished`](Self::take_finished).
    finished: Vec<FinishedRequest>,
    requests: OpenRequests,
    current: Option<CurrentFrame>,
    pending_groups: PendingGroups<R>,
    /// The pending group that is being answered.
    completed: Option<CompletedGroup<R>>,
    /// Whether an [admin request](crate::executor::admin_api) is unanswered.
    asked: bool,
    /// The version of the partition map that the client was last sent.
    map_version: u64,
    /// For the next call of [`advance`](Self::advance).
    pub(crate) answer_limit: AnswerLimit,
}

/// The request frame at the front of the input that is being answered.
#[derive(Debug, Clone, Copy)]
struct CurrentFrame {
    id: u64,
    last: bool,
    cursor: ChunkCursor,
}

/// A pending group that is being answered.
#[derive(Debug)]
enum CompletedGroup<R> {
    Answered(PendingGroupData<R>, AnswerBuffer, AnswerBufferCursor),
    Resumed(PendingGroupData<R>, R, ChunkCursor),
}

/// The result of one step of a session.
enum SessionStep {
    /// There may be more to do.
    Done,
    /// There is no complete frame.
    Starved,
    /// Pending groups must be completed first.
    Blocked,
}

impl<R: Send + 'static> Session<R> {
    /// A session that waits for a hello. Its pending groups count in `budget`.
    #[must_use]
    pub fn new(identity: Arc<ServerIdentity>, budget: Arc<Budget>) -> Self {
        Self {
            identity,
            peer: PeerAccess::full(),
            greeted: None,
            client_refusal: None,
            failed: false,
            is_denied: false,
            read_at: None,
            answering: ResponseWriter {
                seen: None,
                clock: None,
                counters: Counters::default(),
                ruled_out: 0,
            },
            frames: 0,
            frames_late: 0,
            finished: Vec::new(),
            requests: OpenRequests::default(),
            current: None,
            pending_groups: PendingGroups::new(budget),
            completed: None,
            asked: false,
            map_version: 0,
            answer_limit: AnswerLimit::NONE,
        }
    }

    /// Sets what the peer may do. Without this call it may do everything.
    pub(crate) fn let_in(&mut self, peer: PeerAccess) {
        self.peer = peer;
    }

    /// Whether the session has failed because the peer may not do what it has asked for.
    #[must_use]
    pub(crate) fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// Whether a hello has come.
    #[must_use]
    pub(crate) fn is_greeted(&self) -> bool {
        self.greeted.is_some()
    }

    /// The connected client's id, once it has sent its hello.
    #[must_use]
    pub fn client(&self) -> Option<[u8; 16]> {
        match self.greeted?.role {
            Role::Client { id } => Some(id),
            Role::Peer { .. } | Role::Operator => None,
        }
    }

    pub(crate) fn refuse_clients(&mut self, reason: TooManyConnections) {
        self.client_refusal = Some(reason);
    }

    pub(crate) fn is_member_or_operator(&self) -> bool {
        self.greeted
            .is_some_and(|greeted| may_use_reserve(greeted.role, self.peer.rights()))
    }

    /// Whether the client is sent partition maps.
    pub(crate) fn is_told_of_maps(&self) -> bool {
        self.greeted.is_some_and(|greeted| greeted.maps)
    }

    /// Records when the input's last bytes were read. The connection reads again only when no frame of the input is
    /// complete, so this time holds for all complete frames.
    pub fn read_at(&mut self, time: Instant) {
        self.read_at = Some(time);
    }

    /// Counters of the operations served on this connection so far. Pending groups count when they are completed.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.answering.counters
    }

    /// Operations that were refused so far, but not for lack of memory.
    pub(crate) fn ruled_out(&self) -> u64 {
        self.answering.ruled_out
    }

    /// Number of complete frames that were used so far.
    #[must_use]
    pub(crate) fn frames(&self) -> u64 {
        self.frames
    }

    /// The frames among [`frames`](Self::frames) that had no pending group when they had been used.
    pub(crate) fn frames_answered_at_once(&self) -> u64 {
        self.frames - self.frames_late
    }

    /// Frames with pending groups that were completely answered since the last call.
    pub(crate) fn take_finished(&mut self) -> Vec<FinishedRequest> {
        std::mem::take(&mut self.finished)
    }

    /// Whether a request frame or a pending group is partly answered.
    #[must_use]
    pub fn is_mid_frame(&self) -> bool {
        self.current.is_some() || self.completed.is_some()
    }

    /// The length of the values for which a pending group relies on the connection's reservation.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.pending_groups.reserved_bytes()
    }

    /// Whether groups are pending, or completed and not yet answered.
    #[must_use]
    pub(crate) fn has_pending(&self) -> bool {
        !self.requests.none_pending()
    }

    /// The memory of its pending groups.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_groups.bytes()
    }

    /// Ready when a pending group was completed since the last call.
    pub fn completed(&self) -> impl Future<Output = ()> + use<R> {
        self.pending_groups.completed()
    }

    /// Uses complete frames of `input` and appends answers to `out`. Stops when the input runs out, or when `out`
    /// holds about `bytes`. A frame of several answers is at most that long, and never longer than
    /// [`FRAME_BYTES`](batchkv_protocol::limits::FRAME_BYTES).
    pub fn advance(
        &mut self,
        executor: &impl Executor<Resumption = R>,
        scratch: &mut ChunkBuffer,
        input: &mut ReceiveBuffer,
        out: &mut SendBuffer,
        bytes: usize,
    ) -> Progress {
        let context = &mut AdvanceContext {
            executor,
            scratch,
            out,
            bytes,
            limit: self.answer_limit,
        };
        while !self.failed {
            if context.is_full() {
                self.answer_limit = context.limit;
                return Progress::More;
            }
            match self.step(context, input) {
                Ok(SessionStep::Done) => {}
                Ok(SessionStep::Starved) => return Progress::Idle,
                Ok(SessionStep::Blocked) if context.limit.withheld_bytes > 0 => {}
                Ok(SessionStep::Blocked) => return Progress::Waiting,
                Err(fault) => {
                    self.failed = true;
                    self.is_denied = fault.is_denial();
                    write_error(&fault.to_string(), context.out);
                }
            }
        }
        Progress::Failed
    }

    /// Answers a completed group or uses one frame, in whole or in part.
    fn step(
        &mut self,
        context: &mut AdvanceContext<'_, impl Executor<Resumption = R>>,
        input: &mut ReceiveBuffer,
    ) -> Result<SessionStep, ProtocolError> {
        if (self.has_pending() || self.asked) && self.answer_completed(context)? {
            return Ok(SessionStep::Done);
        }
        if self.is_told_of_maps() && self.identity.map.version() > self.map_version {
            self.map_version = self.identity.map.write(context.out);
            return Ok(SessionStep::Done);
        }
        let Some(body) = input.body()? else {
            let is_long = self.greeted.is_none() && input.capacity() > FIRST_BYTES_MAX;
            return match is_long {
                true => Err(ProtocolError::NoHello),
                false => Ok(SessionStep::Starved),
            };
        };
        let step = match (frame::kind(body)?, self.greeted) {
            (Kind::Control, _) => self.control(body, context)?,
            (Kind::Request, Some(greeted)) => self.request(context, body, greeted)?,
            (Kind::Request, None) => return Err(ProtocolError::NoHello),
            (Kind::Answer, _) => return Err(ProtocolError::Unexpected),
        };
        if matches!(step, SessionStep::Done) && self.current.is_none() {
            self.frames += 1;
            input.consume();
        }
        Ok(step)
    }

    fn control(
        &mut self,
        body: &[u8],
        context: &mut AdvanceContext<'_, impl Executor<Resumption = R>>,
    ) -> Result<SessionStep, ProtocolError> {
        let out = &mut *context.out;
        let admin_api = context.executor.admin_api();
        let Some(greeted) = self.greeted else {
            let control = Control::decode(body).map_err(|_| ProtocolError::NoHello)?;
            if let Control::Login(login) = control {
                let found = self.peer.log_in(None, login.token.as_bytes());
                return found.map_or(Err(ProtocolError::WrongToken), |()| Ok(SessionStep::Done));
            }
            if self.peer.rights() == Rights::NONE {
                return Err(ProtocolError::NoToken);
            }
            let hello = Hello::from_control(&control);
            if let Some(reason) = self.client_refusal
                && !hello.is_some_and(|hello| may_use_reserve(hello.role, self.peer.rights()))
            {
                return Err(ProtocolError::Crowded(reason));
            }
            let (member, scans) = (context.executor.member(), context.executor.scans());
            let greeted = self.identity.greet(&control, member, scans, out)?;
            self.answering.seen = greeted.references.then(ValueDedup::default);
            self.answering.clock = greeted.timed.then_some(self.identity.clock);
            self.greeted = Some(greeted);
            return Ok(SessionStep::Done);
        };
        match Control::decode(body)? {
            // Counters are sent after the answers to every earlier request.
            Control::CountersRequest if self.has_pending() => return Ok(SessionStep::Blocked),
            Control::CountersRequest => Control::Counters(self.counters()).write(out),
            Control::StatusRequest => self.identity.status(greeted).write(out),
            mut question => {
                if let Control::JoinRequest(request) = &mut question {
                    request.durability = greeted.durability;
                    request.logins = greeted.logins;
                    request.eviction = greeted.eviction;
                }
                let admin_api = admin_api.filter(|_| is_admin_request(greeted.role, &question));
                let admin_api = admin_api.ok_or(ProtocolError::Unexpected)?;
                if !self.peer.rights().include(Rights::ADMIN) {
                    return Err(ProtocolError::NoAdmin);
                }
                if self.asked {
                    return Ok(SessionStep::Blocked);
                }
                let reply = Box::new(self.pending_groups.admin_reply());
                admin_api.ask(question, reply);
                self.asked = true;
            }
        }
        Ok(SessionStep::Done)
    }

    /// Answers as much of a request frame as fits into the output.
    fn request(
        &mut self,
        context: &mut AdvanceContext<'_, impl Executor<Resumption = R>>,
        body: &[u8],
        greeted: HandshakeResult,
    ) -> Result<SessionStep, ProtocolError> {
        let mut current = match self.current.take() {
            Some(current) => current,
            None => self.accept(body, greeted)?,
        };
        let (id, last) = (current.id, current.last);
        let head = FrameHeader {
            id,
            read_at: self.read_at,
        };
        loop {
            current.cursor.has_pending_before = self.has_pending();
            let (requests, late) = (&mut self.requests, &mut self.frames_late);
            let is_last = || {
                let is_late = !requests.none_pending() && requests.frame_read(id, last);
                *late += u64::from(is_late);
                last && !is_late
            };
            let cursor = &mut current.cursor;
            let answering = &mut self.answering;
            match answering.execute(context, body, cursor, head, None, is_last)? {
                StopReason::End => return Ok(SessionStep::Done),
                StopReason::Full => {
                    self.current = Some(current);
                    return Ok(SessionStep::Done);
                }
                StopReason::Later if self.add_pending(context, body, &mut current) => {}
                StopReason::Later => {
                    self.current = Some(current);
                    return Ok(SessionStep::Blocked);
                }
            }
        }
    }

    /// Validates a new request frame before any of its operations is applied.
    fn accept(
        &mut self,
        body: &[u8],
        greeted: HandshakeResult,
    ) -> Result<CurrentFrame, ProtocolError> {
        if greeted.role == Role::Operator {
            return Err(ProtocolError::OperatorRequest);
        }
        let frame = RequestFrame::parse(body)?;
        let content = frame.validate(self.identity.map.live().partitioning())?;
        let first_group = self.requests.accept(&frame, content)?;
        Ok(CurrentFrame {
            id: frame.id,
            last: frame.last,
            cursor: ChunkCursor::of_frame(&frame, first_group, self.peer.rights()),
        })
    }

    /// Defers the group at the cursor. Returns `false` if it must wait for earlier groups, or for a reservation.
    #[cold]
    fn add_pending(
        &mut self,
        context: &mut AdvanceContext<'_, impl Executor<Resumption = R>>,
        body: &[u8],
        current: &mut CurrentFrame,
    ) -> bool {
        let Some(group) = current.cursor.later(body) else {
            return true;
        };
        let client = self.client().unwrap_or_default();
        if !self.requests.may_add_pending(current.id) {
            return false;
        }
        let memory = if self.is_member_or_operator() {
            self.pending_groups.admit_forwarded(&group)
        } else {
            let expected_bytes = context.executor.returned_bytes(&group);
            self.pending_groups
                .admit(&group, expected_bytes, &mut context.limit)
        };
        let Some(memory) = memory else {
            return false;
        };
        self.requests.add_pending(current.id, self.read_at);
        let pending =
            self.pending_groups
                .add_pending(&group, memory, current.id, client, self.read_at);
        context.executor.submit(pending);
        current.cursor.taken_away();
        true
    }

    /// Answers as much of a completed group as fits into the output. Returns `false` if no group was completed.
    #[cold]
    fn answer_completed(
        &mut self,
        context: &mut AdvanceContext<'_, impl Executor<Resumption = R>>,
    ) -> Result<bool, ProtocolError> {
        let Some(mut completed) = self.next_completed(context.out)? else {
            return Ok(false);
        };
        let (CompletedGroup::Answered(taken, ..) | CompletedGroup::Resumed(taken, ..)) = &completed;
        let id = taken.request;
        let head = FrameHeader {
            id,
            read_at: taken.read_at,
        };
        let is_last = self.requests.is_last(id);
        let stop = match &mut completed {
            CompletedGroup::Answered(taken, kept, cursor) => {
                let fresh = taken.freshness;
                let answering = &mut self.answering;
                answering.hand_on(context, kept, cursor, head, fresh, is_last)
            }
            CompletedGroup::Resumed(taken, resumption, cursor) => {
                let body = taken.group().bytes;
                let answering = &mut self.answering;
                answering.execute(context, body, cursor, head, Some(resumption), || is_last)?
            }
        };
        match stop {
            StopReason::End => self.finished.extend(self.requests.answered(id)),
            StopReason::Full | StopReason::Later => self.completed = Some(completed),
        }
        Ok(true)
    }

    /// The completed group to answer next, or to continue with. An answer of the admin API is written at once.
    fn next_completed(
        &mut self,
        out: &mut SendBuffer,
    ) -> Result<Option<CompletedGroup<R>>, ProtocolError> {
        if let Some(completed) = self.completed.take() {
            return Ok(Some(completed));
        }
        match self.pending_groups.next() {
            Some(Completion::AdminAnswer(said)) => {
                said.write(out);
                self.asked = false;
                Ok(None)
            }
            None => Ok(None),
            Some(Completion::Answered(taken, kept, counters)) => {
                if kept.len() != usize::from(taken.group().header.operations) {
                    return Err(ProtocolError::Abandoned(taken.request));
                }
                self.answering.counters += counters;

                let cursor = AnswerBufferCursor::default();
                Ok(Some(CompletedGroup::Answered(taken, kept, cursor)))
            }
            Some(Completion::Resumed(taken, resumption)) => {
                let cursor = ChunkCursor::of_group(&taken.group());
                Ok(Some(CompletedGroup::Resumed(taken, resumption, cursor)))
            }
            Some(Completion::Abandoned(request)) => Err(ProtocolError::Abandoned(request)),
        }
    }
}
