//! Translates between the driver and a store on one connection, without waiting for one side while the other can go on.
//!
//! The driver always reads. So the relay may stop reading from the store while answers wait for the driver, and may stop
//! reading requests while commands wait for the store, and neither side waits for the other forever.
//! The buffers of commands and answers reuse their memory only once they are empty, so the relay lets them drain.

mod redirects;
mod sent_frames;
mod serial_queue;
mod silence;
mod store_connection;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use batchkv_protocol::frame::{self, Kind};
use batchkv_protocol::record::UpdateAnswer;
use batchkv_protocol::{
    Answer, AnswerSink, AnswerWriter, Control, Counters, Position, Refusal, RequestFrame,
    SendBuffer,
};

pub(crate) use self::redirects::Opener;
use self::sent_frames::SentFrames;
pub(crate) use self::store_connection::StoreConnection;
use crate::pipe::{DriverLink, PipeBuffers};
use crate::store::{Fault, Reply, StoreProtocol};

/// The store's own reason for its latest failed operation, on any connection.
#[derive(Debug, Default)]
pub(crate) struct LastRefusal {
    reason: Mutex<Option<String>>,
    /// See [`Target::has_error_replies`](crate::Target::has_error_replies).
    pub(crate) has_error_replies: AtomicBool,
    /// Whether a connection was lost with unanswered operations.
    pub(crate) has_losses: AtomicBool,
}

impl LastRefusal {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<String>> {
        let reason = self.reason.lock();
        reason.expect("nothing panics while it holds the lock")
    }
}

/// Operations of a request that the store has not answered.
#[derive(Debug)]
struct Group {
    request: u64,
    next: Position,
    operations: u32,
    /// Whether the request ends with this group.
    is_last: bool,
}

/// Why a relay does not go on by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The relay must [follow](Relay::follow) a redirect.
    Redirected,
    /// A server has closed a connection on which no reply was due. It may have left the store.
    ServerLeft,
}

/// See the module.
pub(crate) struct Relay<'a, P> {
    driver: &'a DriverLink,
    /// Knows the store's servers and their keys. It has sent nothing, so new connections get copies of it.
    router: P,
    /// First those to the servers of `router`, in their order.
    stores: Vec<StoreConnection<P>>,
    /// If the relay keeps operations: which connection answers each operation, in order, and the frames of these operations.
    order: VecDeque<u16>,
    sent: SentFrames,
    /// In the order of their operations.
    groups: VecDeque<Group>,
    /// The number of the next group of the request that is being read.
    next_group: u32,
    /// Answers that the store has not confirmed, if its protocol confirms, and their groups.
    unconfirmed: SendBuffer,
    unconfirmed_groups: Vec<Group>,
    counters: Counters,
    /// The operations that lost connections have left without a reply. `counters` has them as refused.
    abandoned: u64,
    /// If the store redirects: when the last operation was answered, or the first after a time without any was asked.
    progress_at: Instant,
    last_refusal: &'a LastRefusal,
}

impl<'a, P: StoreProtocol> Relay<'a, P> {
    /// `stores` has at least one connection.
    pub(crate) fn new(
        driver: &'a DriverLink,
        stores: Vec<StoreConnection<P>>,
        last_refusal: &'a LastRefusal,
    ) -> Self {
        let relay = Self {
            driver,
            router: stores[0].protocol.clone(),
            stores,
            order: VecDeque::new(),
            sent: SentFrames::default(),
            groups: VecDeque::new(),
            next_group: 0,
            unconfirmed: SendBuffer::default(),
            unconfirmed_groups: Vec::new(),
            counters: Counters::default(),
            abandoned: 0,
            progress_at: Instant::now(),
            last_refusal,
        };
        relay.tell_member();
        relay
    }

    /// Serves the driver until the next pause.
    ///
    /// # Errors
    /// When the store fails or answers wrongly.
    pub(crate) async fn run(&mut self) -> Result<Pause, Fault> {
        poll_fn(|context| self.advance(context)).await
    }

    /// The address of the first connection.
    pub(crate) fn host(&self) -> &str {
        &self.stores[0].stream.host
    }

    /// See [`StoreProtocol::changes_members`].
    pub(crate) fn changes_members(&self) -> bool {
        self.stores[0].changes_members
    }

    /// Whether the operations are kept until their answers, because the store may send them to another server.
    fn keeps_operations(&self) -> bool {
        self.redirects() || self.changes_members()
    }

    fn tell_member(&self) {
        let members = &self.stores[0].stream.settings.run.members;
        let number = members.iter().position(|host| host == self.host());
        let number = number.filter(|_| self.stores.len() == 1);
        self.driver.lock().member = number.map(|number| number as u16);
    }

    /// The servers that the store has named.
    pub(crate) fn servers(&self) -> &[String] {
        self.router.servers()
    }

    /// Names the server that was lost, if the store has named it: the user's address may be that of a healthy one.
    pub(crate) fn locate(&self, fault: Fault) -> Fault {
        match self.stores.iter().find(|it| it.stream.received.is_lost) {
            Some(lost) if !self.servers().is_empty() => {
                Fault::lost(format!("its server {} failed: {fault}", lost.stream.host))
            }
            _ => fault,
        }
    }

    /// Whether the store may move keys between its servers.
    pub(crate) fn redirects(&self) -> bool {
        self.router.redirects()
    }

    /// The number of operations to which the store has replied.
    pub(crate) fn answered(&self) -> u64 {
        self.counters.executed() + self.counters.refused - self.abandoned
    }

    /// Whether all operations are answered.
    pub(crate) fn is_idle(&self) -> bool {
        self.groups.is_empty() && self.unconfirmed_groups.is_empty()
    }

    /// For how long the operations of a store that redirects have waited without any answer.
    pub(crate) fn stalled_for(&self) -> Duration {
        if self.is_idle() {
            return Duration::ZERO;
        }
        self.progress_at.elapsed()
    }

    /// Answers all operations that the store has not answered, or not confirmed: they may have taken effect, or not. They are not
    /// sent again, since a write that takes effect twice can undo a later one.
    /// It closes the connections, because a store may serve only one at a time.
    pub(crate) fn leave_unsettled(&mut self, cause: &Fault) {
        self.note_refusals();
        if cause.is_error_reply {
            let has_error_replies = &self.last_refusal.has_error_replies;
            has_error_replies.store(true, Ordering::Relaxed);
        } else if !self.is_idle() {
            *self.last_refusal.lock() = Some(cause.to_string());
            self.last_refusal.has_losses.store(true, Ordering::Relaxed);
        }
        let refused = self.counters.refused;
        self.answer_all(|| Answer::Refused(Refusal::Unsettled));
        self.abandoned += self.counters.refused - refused;
        self.stores.clear();
    }

    /// Gives the driver the `next` answer for each operation that has none, in order.
    fn answer_all<'b>(&mut self, mut next: impl FnMut() -> Answer<'b>) {
        let confirms = self.router.confirms();
        let driver = &mut *self.driver.lock();
        // The answer that did not fit its frame.
        let mut left_over = None;
        let groups = { self.unconfirmed_groups.drain(..) }.chain(self.groups.drain(..));
        for mut group in groups {
            if confirms {
                group.next.operation = 0;
            }
            while group.next.operation < group.operations {
                let mut frame = AnswerWriter::begin(&mut driver.answers, group.request);
                while group.next.operation < group.operations {
                    let answer = left_over.take().unwrap_or_else(&mut next);
                    if !frame.answer(group.next, answer) {
                        left_over = Some(answer);
                        break;
                    }
                    count(&answer, &mut self.counters);
                    group.next.operation += 1;
                }
                frame.finish(group.is_last && group.next.operation == group.operations);
            }
        }
        self.unconfirmed = SendBuffer::default();
        self.order.clear();
    }

    /// Goes on with other connections to the store.
    pub(crate) fn resume(&mut self, stores: Vec<StoreConnection<P>>) {
        self.router = stores[0].protocol.clone();
        self.stores = stores;
        self.tell_member();
    }

    fn advance(&mut self, context: &mut Context<'_>) -> Poll<Result<Pause, Fault>> {
        let driver = &mut *self.driver.lock();
        loop {
            while self.stores.iter().all(StoreConnection::is_writable)
                && self.translate_request(driver)?
            {}
            let mut has_sent = false;
            for store in &mut self.stores {
                has_sent |= store.send(context)?;
            }
            let has_read = match self.read_replies(&mut driver.answers, context)? {
                ControlFlow::Continue(has_read) => has_read,
                ControlFlow::Break(pause) => return Poll::Ready(Ok(pause)),
            };
            // The driver comes back when it has taken the answers.
            if !driver.answers.is_empty() || !(has_sent || has_read) {
                return Poll::Pending;
            }
        }
    }

    /// Turns the next frame of the driver into commands. Returns whether there was a complete one.
    #[inline(never)]
    fn translate_request(&mut self, driver: &mut PipeBuffers) -> Result<bool, Fault> {
        let Some(body) = driver.requests.body()? else {
            return Ok(false);
        };
        match frame::kind(body)? {
            Kind::Request => {
                let frame = RequestFrame::parse(body)?;
                let mut cursor = frame.cursor();
                let keeps_operations = self.keeps_operations();
                let earlier = self.order.len();
                if keeps_operations && earlier == 0 {
                    self.progress_at = Instant::now();
                }
                while let Some(header) = cursor.next_group(body)? {
                    if header.flags != 0 {
                        return Err(Fault::new(
                            "only clusters of batchkv have options for groups",
                        ));
                    }
                    while let Some(operation) = cursor.next_operation(body)? {
                        let mut server = 0;
                        if keeps_operations {
                            server = self.router.server_of(&operation.key());
                            self.order.push_back(server as u16);
                        }
                        self.stores[server].ask(operation)?;
                    }
                    self.groups.push_back(Group {
                        request: frame.id,
                        next: Position {
                            group: self.next_group,
                            operation: 0,
                        },
                        operations: header.operations.into(),
                        is_last: false,
                    });
                    self.next_group += 1;
                }
                if keeps_operations {
                    let unanswered = self.order.len();
                    self.sent.keep(body, unanswered - earlier, unanswered);
                }
                if frame.last {
                    self.next_group = 0;
                    let group = self.groups.back_mut();
                    group
                        .ok_or_else(|| Fault::new("a request without groups"))?
                        .is_last = true;
                }
                for store in &mut self.stores {
                    store.end_frame(frame.last)?;
                }
            }
            // The driver asks when it has all answers.
            Kind::Control if Control::decode(body)? == Control::CountersRequest => {
                Control::Counters(self.counters).write(&mut driver.answers);
            }
            Kind::Control | Kind::Answer => return Err(Fault::new("unexpected frame")),
        }
        driver.requests.consume();
        Ok(true)
    }

    /// Reads from each store once, and translates the complete replies. Continues with whether anything was read.
    fn read_replies(
        &mut self,
        answers: &mut SendBuffer,
        context: &mut Context<'_>,
    ) -> Result<ControlFlow<Pause, bool>, Fault> {
        let mut has_read = false;
        let mut failed = None;
        for (index, StoreConnection { stream, .. }) in self.stores.iter_mut().enumerate() {
            match stream.received.poll_read(&mut stream.socket, context) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => has_read = true,
                Poll::Ready(Err(fault)) => failed = Some((index, fault)),
            }
        }
        // The last replies may say why the store has closed the connection.
        let unanswered = self.order.len();
        let is_redirected = self.translate_replies(answers);
        if self.order.len() < unanswered {
            self.progress_at = Instant::now();
        }
        self.note_refusals();
        if is_redirected? {
            return Ok(ControlFlow::Break(Pause::Redirected));
        }
        let Some((index, fault)) = failed else {
            return Ok(ControlFlow::Continue(has_read));
        };
        if !self.router.redirects() || self.order.contains(&(index as u16)) {
            return Err(fault);
        }
        if index < self.router.servers().len() {
            return Ok(ControlFlow::Break(Pause::ServerLeft));
        }
        // Only `follow` uses the connections to servers outside the map.
        self.stores.remove(index);
        Ok(ControlFlow::Continue(true))
    }

    /// Call it before the driver has the answers.
    fn note_refusals(&mut self) {
        for store in &mut self.stores {
            if let Some(reason) = store.protocol.take_refusal() {
                *self.last_refusal.lock() = Some(reason);
            }
        }
    }

    /// Returns whether it has stopped at a redirect.
    fn translate_replies(&mut self, answers: &mut SendBuffer) -> Result<bool, Fault> {
        let Self {
            router,
            stores,
            order,
            groups,
            unconfirmed,
            unconfirmed_groups,
            counters,
            last_refusal,
            ..
        } = self;
        let confirms = router.confirms();
        let redirects = router.redirects();
        let mut next = next_reply(stores, redirects.then_some(order))?;
        while let Some(reply) = next {
            if matches!(reply, Reply::Redirected) {
                return Ok(true);
            }
            if !matches!(reply, Reply::Answer(_)) {
                if reply == Reply::Confirmed {
                    answers.append(unconfirmed);
                    unconfirmed_groups.clear();
                }
                next = next_reply(stores, redirects.then_some(order))?;
                continue;
            }
            let out = match confirms {
                true => &mut *unconfirmed,
                false => &mut *answers,
            };
            let request = groups.front().map_or(0, |group| group.request);
            let mut frame = AnswerWriter::begin(out, request);
            let (mut is_last, mut outcome) = (false, Ok(()));
            while let (Some(Reply::Answer(answer)), false) = (next, is_last) {
                let group = groups.front_mut().expect("each operation has a group");
                if !frame.answer(group.next, answer) {
                    break;
                }
                count(&answer, counters);
                if matches!(answer, Answer::Refused(Refusal::Unsettled)) {
                    last_refusal
                        .has_error_replies
                        .store(true, Ordering::Relaxed);
                }
                group.next.operation += 1;
                if !redirects && group.next.operation < group.operations {
                    let values = copy_values(&mut stores[0], group, &mut frame, counters);
                    order.drain(..values.min(order.len()));
                }
                if group.next.operation == group.operations {
                    is_last = group.is_last;
                    let answered = groups.pop_front();
                    unconfirmed_groups.extend(answered.filter(|_| confirms));
                }
                order.pop_front();
                next = next_reply(stores, redirects.then_some(order)).unwrap_or_else(|fault| {
                    outcome = Err(fault);
                    None
                });
            }
            frame.finish(is_last);
            outcome?;
        }
        Ok(false)
    }
}

/// Answers the group's next operations, as far as they have values that fit the frame. The frame has the answer before them.
/// Returns their number.
#[inline(never)]
fn copy_values<P: StoreProtocol>(
    store: &mut StoreConnection<P>,
    group: &mut Group,
    frame: &mut AnswerWriter<'_>,
    counters: &mut Counters,
) -> usize {
    let mut next = group.next;
    store.take_values(
        #[inline(always)]
        |value| {
            let fill = |unfilled: &mut [u8]| {
                unfilled.copy_from_slice(value);
                true
            };
            let is_taken =
                next.operation < group.operations && frame.try_value(next, value.len(), fill);
            next.operation += u32::from(is_taken);
            is_taken
        },
    );
    let values = u64::from(next.operation - group.next.operation);
    counters.gets += values;
    counters.hits += values;
    group.next = next;
    values as usize
}

/// The next reply of the store that must answer next; `None` if it is incomplete. Without an `order` there is one store.
fn next_reply<'a, P: StoreProtocol>(
    stores: &'a mut [StoreConnection<P>],
    order: Option<&VecDeque<u16>>,
) -> Result<Option<Reply<'a>>, Fault> {
    let next = match order.map(VecDeque::front) {
        None => 0,
        Some(Some(server)) => usize::from(*server),
        Some(None) => return Ok(None),
    };
    stores[next].reply()
}

/// Counts an answer by the same rules as a server does.
fn count(answer: &Answer<'_>, counters: &mut Counters) {
    match answer {
        Answer::Value(_) => {
            counters.gets += 1;
            counters.hits += 1;
        }
        Answer::Stored => counters.puts += 1,
        Answer::Deleted { .. } => counters.deletes += 1,
        Answer::Refused(_) => counters.refused += 1,
        Answer::Updated(bytes) => {
            counters.count_update(&UpdateAnswer::decode(bytes).expect("the relay has encoded it"));
        }
        // Stores give no other answers.
        _ => counters.gets += 1,
    }
}
