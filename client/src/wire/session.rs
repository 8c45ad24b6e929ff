//! The client's side of the protocol on one connection, without socket, clock or lock: it takes received bytes and
//! produces bytes to send.
//!
//! Invariants:
//! 1. A request is in the queue, or in one slot, or over. Its [`ended`](PipelinedRequest::ended) is called once.
//! 2. Requests are written in the order of [`enqueue`](Session::enqueue), one after the other.
//! 3. A request gets an answer only if its operation was written and is the next unanswered one of its group. Any other
//!    answer ends the session.

use crate::error::{AnswerError, ConnectionError, Loss};
use crate::wire::answer_counts::AnswerCounts;
use crate::wire::control_requests::ControlRequests;
use crate::wire::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_protocol::answer::Piece;
use batchkv_protocol::control::{
    FEATURE_CLUSTER, FEATURE_MAP, FEATURE_REFERENCES, FEATURE_SERVER_TIME,
};
use batchkv_protocol::frame::{self, Kind, LENGTH_BYTES};
use batchkv_protocol::limits::{FRAME_BYTES, OPERATIONS_PER_REQUEST_MAX, REQUESTS_UNANSWERED_MAX};
use batchkv_protocol::{
    Answer, AnswerFrame, Control, Counters, DetailedStatus, FullStatus, MapFrame, ReceiveBuffer,
    References, RequestWriter, SendBuffer,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The queue, the unanswered requests and the counts of one connection.
///
/// ```
/// use batchkv_client::internal::pipelined_request::NoRequest;
/// use batchkv_client::protocol::SendBuffer;
/// use batchkv_client::internal::session::Session;
///
/// let (mut session, mut out) = (Session::<NoRequest>::default(), SendBuffer::default());
/// session.ask_counters();
/// session.produce(&mut out, usize::MAX);
/// assert!(session.is_waiting() && !out.pending().is_empty());
/// ```
#[derive(Debug)]
pub struct Session<X> {
    queue: VecDeque<X>,
    slots: Vec<RequestSlot<X>>,
    /// Indices of the slots without a request.
    free: Vec<usize>,
    /// The slot whose request is partly written.
    writing: Option<usize>,
    answered: Counters,
    references: References,
    /// Whether answers may be references, according to the hellos.
    may_refer: bool,
    questions: ControlRequests,
    /// Whether answer frames report the server's time.
    timed: bool,
    /// Whether the server may push maps.
    takes_maps: bool,
    /// Whether answers may report how fresh they are.
    takes_freshness: bool,
    /// Maps that the server pushed and that nobody has taken yet.
    maps: Vec<MapFrame>,
}

/// A slot for an unanswered request. It is reused, so that `groups` keeps its memory.
#[derive(Debug)]
struct RequestSlot<X> {
    /// Congruent to the slot's index modulo [`REQUESTS_UNANSWERED_MAX`]. Each request in the slot gets another id, so that a
    /// late answer is never taken for an answer to another request.
    id: u64,
    exchange: Option<X>,
    operations: usize,
    written: usize,
    answered: usize,
    groups: Vec<WrittenGroup>,
}

/// A written group. It ends at the start of the next group, or at the request's `written`.
#[derive(Debug, Clone, Copy)]
struct WrittenGroup {
    start: u32,
    answered: u32,
}

impl<X> Default for Session<X> {
    fn default() -> Self {
        Self {
            queue: VecDeque::new(),
            slots: Vec::new(),
            free: Vec::new(),
            writing: None,
            answered: Counters::default(),
            references: References::default(),
            may_refer: false,
            questions: ControlRequests::default(),
            timed: false,
            takes_maps: false,
            takes_freshness: false,
            maps: Vec::new(),
        }
    }
}

impl<X: PipelinedRequest> Session<X> {
    /// A session on a connection with these `features` enabled.
    #[must_use]
    pub fn new(features: u64) -> Self {
        Self {
            may_refer: features & FEATURE_REFERENCES != 0,
            timed: features & FEATURE_SERVER_TIME != 0,
            takes_maps: features & FEATURE_MAP != 0,
            takes_freshness: features & FEATURE_CLUSTER != 0,
            ..Self::default()
        }
    }

    /// Puts a request at the end of the queue.
    ///
    /// # Panics
    /// When the number of operations is not allowed, which is a bug of the program.
    pub fn enqueue(&mut self, exchange: X) {
        check_operations(exchange.operations());
        self.queue.push_back(exchange);
    }

    /// Moves requests that were already checked to the end of the queue.
    pub(crate) fn enqueue_all(&mut self, exchanges: &mut VecDeque<X>) {
        self.queue.append(exchanges);
    }

    /// Whether no request is queued or unanswered.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.unanswered() == 0
    }

    /// Whether the server owes any answer.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.unanswered() > 0 || self.questions.are_unanswered()
    }

    /// Number of requests that are at least partly written and not completely answered.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Number of operations answered so far, by the same rules as the server's counters.
    #[must_use]
    pub fn answered(&self) -> Counters {
        self.answered
    }

    /// Number of answers so far that came as references.
    #[must_use]
    pub fn references(&self) -> References {
        self.references
    }

    /// The maps that the server has pushed since the last call.
    pub(crate) fn take_maps(&mut self) -> Vec<MapFrame> {
        std::mem::take(&mut self.maps)
    }

    /// Asks for the server's counters of this connection after every queued request is answered.
    pub fn ask_counters(&mut self) {
        self.questions.ask_counters();
    }

    /// The server's counters, if they have been received.
    #[must_use]
    pub fn served(&self) -> Option<Counters> {
        self.questions.counters()
    }

    /// Asks for the server's status, after the bytes that are already written.
    pub fn ask_status(&mut self) {
        self.questions.ask_status();
    }

    /// The next status that was received, in the order of the requests for it.
    pub fn take_status(&mut self) -> Option<FullStatus> {
        self.take_detailed_status().map(|status| status.full)
    }

    /// As [`take_status`](Self::take_status), with what else the server told.
    pub(crate) fn take_detailed_status(&mut self) -> Option<DetailedStatus> {
        self.questions.take_status()
    }

    /// Writes frames until `out` holds at least `bytes_limit` bytes, or there is nothing to write.
    pub fn produce(&mut self, out: &mut SendBuffer, bytes_limit: usize) {
        self.questions.write_status_requests(out);
        while out.pending().len() < bytes_limit {
            let Some(index) = self.writing.or_else(|| self.begin_request()) else {
                break;
            };
            let complete = self.slots[index].write_frame(out);
            self.writing = (!complete).then_some(index);
        }
        if self.is_idle() {
            self.questions.write_counters_request(out);
        }
    }

    fn begin_request(&mut self) -> Option<usize> {
        if self.unanswered() == REQUESTS_UNANSWERED_MAX {
            return None;
        }
        let exchange = self.queue.pop_front()?;
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(RequestSlot::new(self.slots.len() as u64));
            self.slots.len() - 1
        });
        self.slots[index].begin(exchange);
        Some(index)
    }

    /// Handles all complete frames in `received` and consumes them.
    ///
    /// # Errors
    /// When the server reports an error or breaks the protocol. Call [`lose`](Self::lose) then.
    pub fn feed(&mut self, received: &mut ReceiveBuffer) -> Result<(), Loss> {
        while let Some(body) = received.body()? {
            match frame::kind(body)? {
                Kind::Answer => self.take_answers(body)?,
                Kind::Control => self.take_control(body)?,
                Kind::Request => return Err(Loss::Unasked("a request")),
            }
            received.consume();
        }
        Ok(())
    }

    fn take_control(&mut self, body: &[u8]) -> Result<(), Loss> {
        match Control::decode(body)? {
            Control::Error(error) => Err(Loss::Reported(error.text)),
            Control::Counters(counters) => self.questions.counters_came(counters),
            Control::FullStatus(status) => self.questions.status_came(status.into()),
            Control::DetailedStatus(status) => self.questions.status_came(status),
            Control::ServerHello(_)
            | Control::ClientHello(_)
            | Control::PeerHello(_)
            | Control::OperatorHello(_)
            | Control::Login(_) => Err(Loss::Unasked("a hello")),
            Control::Map(map) if self.takes_maps => {
                self.maps.push(map);
                Ok(())
            }
            Control::Map(_) => Err(Loss::Unasked("a map")),
            Control::JoinRequest(_) | Control::JoinAnswer(_) => {
                Err(Loss::Unasked("a frame for joining a cluster"))
            }
            Control::CountersRequest => Err(Loss::Unasked("a request for counters")),
            Control::StatusRequest => Err(Loss::Unasked("a request for a status")),
            Control::OperatorRequest(_) | Control::OperatorAnswer(_) => {
                Err(Loss::Unasked("a frame for operators"))
            }
        }
    }

    fn take_answers(&mut self, body: &[u8]) -> Result<(), Loss> {
        let mut frame = AnswerFrame::parse(body)?;
        if frame.server_time.is_some() != self.timed {
            match (self.timed, frame.freshness) {
                (true, _) => return Err(Loss::Unasked("answers without its time")),
                (false, None) => return Err(Loss::Unasked("answers with its time")),
                (false, Some(_)) => frame.server_time = None,
            }
        }
        if frame.freshness.is_some() && !self.takes_freshness {
            return Err(Loss::Unasked("answers with their freshness"));
        }
        let index = frame.id as usize % REQUESTS_UNANSWERED_MAX;
        let slot = self
            .slots
            .get_mut(index)
            .filter(|slot| slot.id == frame.id && slot.exchange.is_some())
            .ok_or(AnswerError::Request { id: frame.id })?;
        let mut tally = AnswerCounts::default();
        let outcome = slot.take_pieces(&mut frame, &mut tally);
        tally.add_to(&mut self.answered);
        self.references += frame.references;
        if frame.references.answers > 0 && !self.may_refer {
            return Err(Loss::Unasked("a reference"));
        }
        slot.notify_answered(tally.answers(), frame.server_time);
        outcome?;
        if let (Some(freshness), Some(exchange)) = (frame.freshness, &mut slot.exchange) {
            exchange.fresh(freshness);
        }
        slot.check_end(frame.last, tally.answers(), body.len())?;
        if frame.last {
            slot.end(Ok(()));
            self.free.push(index);
        }
        Ok(())
    }

    /// Ends all requests that are not over, because the connection is lost.
    pub fn lose(&mut self, cause: &Arc<ConnectionError>) {
        self.writing = None;
        for (index, slot) in self.slots.iter_mut().enumerate() {
            if slot.exchange.is_some() {
                slot.end(Err(cause));
                self.free.push(index);
            }
        }
        for exchange in self.queue.drain(..) {
            exchange.ended(Err(LostRequest {
                sent: 0,
                answered: 0,
                cause: Arc::clone(cause),
            }));
        }
    }
}

impl<X: PipelinedRequest> RequestSlot<X> {
    /// A free slot. The id of its first request equals its index.
    fn new(index: u64) -> Self {
        Self {
            id: index.wrapping_sub(REQUESTS_UNANSWERED_MAX as u64),
            exchange: None,
            operations: 0,
            written: 0,
            answered: 0,
            groups: Vec::new(),
        }
    }

    fn begin(&mut self, mut exchange: X) {
        exchange.begin();
        self.id = self.id.wrapping_add(REQUESTS_UNANSWERED_MAX as u64);
        self.operations = exchange.operations();
        self.written = 0;
        self.answered = 0;
        self.groups.clear();
        self.exchange = Some(exchange);
    }

    /// Writes the request's next frame. Returns whether it was the last one.
    fn write_frame(&mut self, out: &mut SendBuffer) -> bool {
        let exchange = self.exchange.as_mut().expect("a slot that writes is taken");
        let mut frame = RequestWriter::begin(out, self.id);
        let mut groups = 0;
        let mut index = self.written;
        while index < self.operations {
            let written = exchange.write_some(index, &mut frame);
            if written == 0 {
                break;
            }
            if frame.groups() != groups {
                groups = frame.groups();
                self.groups.push(WrittenGroup {
                    start: index as u32,
                    answered: 0,
                });
            }
            index += written;
        }
        assert!(index > self.written, "the first operation of a frame fits");
        exchange.written(index - self.written);
        self.written = index;
        let last = index == self.operations;
        frame.finish(last);
        last
    }

    /// Gives the answers of a frame to the request. `tally` counts them up to the first error.
    fn take_pieces(
        &mut self,
        frame: &mut AnswerFrame<'_>,
        tally: &mut AnswerCounts,
    ) -> Result<(), Loss> {
        while let Some(piece) = frame.next_piece()? {
            let mut index = self.expect_piece(piece)?;
            let exchange = self.exchange.as_mut().expect("checked by the caller");
            let id = self.id;
            loop {
                let values = exchange.take_values(index, frame);
                tally.add_values(values);
                index += values;
                let after_values = index;
                // With a constant as the answer, the compiler leaves out the request's code for all other kinds.
                while frame.take_if_stored() {
                    exchange
                        .answer(index, Answer::Stored)
                        .map_err(|wrong| AnswerError::Kind { id, index, wrong })?;
                    tally.add(&Answer::Stored);
                    index += 1;
                }
                let has_taken_stored = index > after_values;
                if has_taken_stored {
                    continue;
                }
                let Some(answer) = frame.next_answer()? else {
                    break;
                };
                exchange
                    .answer(index, answer)
                    .map_err(|wrong| AnswerError::Kind { id, index, wrong })?;
                tally.add(&answer);
                index += 1;
            }
        }
        Ok(())
    }

    /// The index of the piece's first operation, if the piece continues its group correctly.
    fn expect_piece(&mut self, piece: Piece) -> Result<usize, AnswerError> {
        let (id, groups, answers) = (self.id, self.groups.len(), piece.answers);
        let (group, first) = (piece.first.group, piece.first.operation);
        let next = self.groups.get(group as usize + 1);
        let end = next.map_or(self.written, |next| next.start as usize);
        let Some(entry) = self.groups.get_mut(group as usize) else {
            return Err(AnswerError::Group { id, group, groups });
        };
        let expected = entry.answered;
        if first != expected {
            return Err(if first < expected {
                AnswerError::Repeated {
                    id,
                    group,
                    first,
                    expected,
                }
            } else {
                AnswerError::Gap {
                    id,
                    group,
                    first,
                    expected,
                }
            });
        }
        let start = (entry.start + expected) as usize;
        let left = end - start;
        if usize::from(answers) > left {
            return Err(AnswerError::TooMany {
                id,
                group,
                answers,
                left,
            });
        }
        entry.answered += u32::from(answers);
        Ok(start)
    }

    fn notify_answered(&mut self, answers: usize, server_time: Option<Duration>) {
        let exchange = self.exchange.as_mut().expect("checked by the caller");
        if answers > 0 {
            self.answered += answers;
            if let Some(server_time) = server_time {
                exchange.served(server_time);
            }
            exchange.answered(answers);
        }
    }

    fn check_end(
        &self,
        marked: bool,
        answers: usize,
        body_bytes: usize,
    ) -> Result<(), AnswerError> {
        let (id, unanswered) = (self.id, self.operations - self.answered);
        if body_bytes + LENGTH_BYTES > FRAME_BYTES && answers > 1 {
            return Err(AnswerError::Oversize { id, answers });
        }
        if marked != (unanswered == 0) {
            return Err(AnswerError::Last {
                id,
                marked,
                unanswered,
            });
        }
        Ok(())
    }

    fn end(&mut self, outcome: Result<(), &Arc<ConnectionError>>) {
        let exchange = self.exchange.take().expect("checked by the caller");
        exchange.ended(outcome.map_err(|cause| LostRequest {
            sent: self.written,
            answered: self.answered,
            cause: Arc::clone(cause),
        }));
    }
}

/// Panics if no server would accept a request with so many operations.
pub(crate) fn check_operations(operations: usize) {
    assert!(
        (1..=OPERATIONS_PER_REQUEST_MAX).contains(&operations),
        "a request has {operations} operations: allowed are 1 to {OPERATIONS_PER_REQUEST_MAX}"
    );
}
