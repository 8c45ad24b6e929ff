//! Groups that are answered later: an executor defers a group, and completes it from any thread.
//!
//! ```text
//!  connection's thread                                      any thread
//!  Session --- PendingGroup (owns the group's bytes) --->    Executor::submit
//!     ^                                                         |  answer / resume / dropped
//!     '---- CompletionQueue: a queue that wakes the session <---'
//! ```
//!
//! A pending group owns its bytes; it holds no lock and no part of the receive buffer. Its bytes and those of its
//! answers count until the last of them is freed. There is a bound per connection, and one for all connections.
//! A connection without pending groups may always add one, so it never waits for the groups of others.
//!
//! The answers to writes cannot be withheld and produced again. So a group's expected values count from the start. If they are
//! long and exceed the bounds, the connection's reservation must cover them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use batchkv_protocol::limits::{FRAME_BYTES_MAX, PARKED_BYTES_MAX};
use batchkv_protocol::request::GroupHeader;
use batchkv_protocol::{
    Answer, AnswerBuffer, AnswerSink as _, Control, Counters, Freshness, Position,
};
use tokio::sync::Notify;

use crate::budget::Budget;
use crate::budget::answer_limit::AnswerLimit;
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::executor::Group;

/// A group that an executor deferred. The executor completes it once, with [`answer`](Self::answer) or
/// [`resume`](Self::resume). If it is dropped instead, its connection ends, because the group's outcome is unknown.
/// `R` is the executor's [`Resumption`](crate::executor::Executor::Resumption).
#[derive(Debug)]
pub struct PendingGroup<R = ()> {
    client: [u8; 16],
    taken: PendingGroupData<R>,
    reply: CompletionSender<R>,
}

/// The data that a pending group and its completion have in common.
#[derive(Debug)]
pub(crate) struct PendingGroupData<R> {
    pub(crate) request: u64,
    header: GroupHeader,
    number: u32,
    bytes: Box<[u8]>,
    /// When the last byte of its frame was read.
    pub(crate) read_at: Option<Instant>,
    /// How fresh the answers are, if the client asked for that.
    pub(crate) freshness: Option<Freshness>,
    charge: PendingCharge<R>,
}

impl<R> PendingGroupData<R> {
    pub(crate) fn group(&self) -> Group<'_> {
        Group {
            header: self.header,
            number: self.number,
            bytes: &self.bytes,
        }
    }
}

/// The memory for the values that a pending group returns.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AnswerMemory {
    /// This many bytes count as pending.
    Pending(usize),
    /// The connection has reserved this many bytes.
    Reserved(usize),
    /// The member that has forwarded the group has the memory, and has limited each value.
    Forwarded,
}

/// The outcome of a pending group, or the answer to an admin request.
#[derive(Debug)]
pub(crate) enum Completion<R> {
    Answered(PendingGroupData<R>, AnswerBuffer, Counters),
    Resumed(PendingGroupData<R>, R),
    /// The outcome of a group of this request is unknown.
    Abandoned(u64),
    /// The answer to a request to the [admin API](crate::executor::admin_api).
    AdminAnswer(Control),
}

/// Sends a group's completion to its connection. If it is dropped without one, the group counts as abandoned.
#[derive(Debug)]
struct CompletionSender<R> {
    mailbox: Arc<CompletionQueue<R>>,
    /// The request whose group is abandoned if no completion is sent.
    owed: Option<u64>,
}

impl<R> PendingGroup<R> {
    /// The group: header, number and operations.
    #[must_use]
    pub fn group(&self) -> Group<'_> {
        self.taken.group()
    }

    /// The id of the client that sent the group. It is the same on all connections of that client.
    #[must_use]
    pub fn client(&self) -> [u8; 16] {
        self.client
    }

    /// The bound on the values of the group's answers together. It allows one longest value more than was expected, so the first
    /// value always fits, and so do values that grow a little before the group is applied.
    #[must_use]
    pub fn returned_bytes_max(&self) -> Option<usize> {
        match self.taken.charge.answer_memory {
            AnswerMemory::Pending(bytes) | AnswerMemory::Reserved(bytes) => {
                Some(bytes + FRAME_BYTES_MAX)
            }
            AnswerMemory::Forwarded => None,
        }
    }

    /// Identifies the group's connection among those that have pending groups.
    #[must_use]
    pub fn connection(&self) -> u64 {
        Arc::as_ptr(&self.reply.mailbox).addr() as u64
    }

    /// Whether the group's connection is still open. Otherwise no client waits for the outcome.
    #[must_use]
    pub(crate) fn is_awaited(&self) -> bool {
        let arrived = &self.reply.mailbox.arrived;
        arrived
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .is_some()
    }

    /// Makes the answers that are given with [`answer`](Self::answer) report how fresh they are.
    #[must_use]
    pub(crate) fn fresh(mut self, freshness: Option<Freshness>) -> Self {
        self.taken.freshness = freshness;
        self
    }

    /// Frees the group's options and operations, which the executor has copied elsewhere; its header stays. The bytes still count
    /// as pending. Afterwards the group can be answered or refused, but not [resumed](Self::resume).
    pub(crate) fn drop_operations(&mut self) {
        self.taken.bytes = Box::default();
    }

    /// A copy of this group without a connection that waits for it.
    #[cfg(feature = "mutants")]
    pub(crate) fn detached(&self) -> Self {
        let budget = self.reply.mailbox.budget.clone();
        let mut pending_groups = PendingGroups::new(budget);
        pending_groups.add_pending(
            &self.group(),
            AnswerMemory::Forwarded,
            self.taken.request,
            self.client,
            None,
        )
    }

    /// Completes the group with an answer for each of its operations, in their order, and with their counters. Does
    /// nothing if the connection is closed.
    pub fn answer(mut self, answers: AnswerBuffer, counters: Counters) {
        let charge = &mut self.taken.charge;
        let counted_bytes = match charge.answer_memory {
            AnswerMemory::Pending(bytes) | AnswerMemory::Reserved(bytes) => bytes,
            AnswerMemory::Forwarded => 0,
        };
        charge.grow(answers.bytes().saturating_sub(counted_bytes) as u64);
        let completion = Completion::Answered(self.taken, answers, counters);
        self.reply.notify(completion);
    }

    /// Completes a group that consists of puts, all of which were stored.
    pub(crate) fn store_all(self) {
        let counters = Counters {
            puts: u64::from(self.group().header.operations),
            ..Counters::default()
        };
        let kept = self.all(Answer::Stored);
        self.answer(kept, counters);
    }

    /// An answer buffer with this answer for each of the operations.
    fn all(&self, answer: Answer<'static>) -> AnswerBuffer {
        let Group { header, number, .. } = self.group();
        let mut kept = AnswerBuffer::new(usize::MAX);
        for operation in 0..u32::from(header.operations) {
            let group = number;
            kept.answer(Position { group, operation }, answer);
        }
        kept
    }

    /// Completes a group of which nothing was executed. Each operation gets this answer.
    pub(crate) fn refuse(self, answer: Answer<'static>) {
        let kept = self.all(answer);
        let count = u64::from(self.group().header.operations);
        let mut counters = Counters::default();
        match answer {
            Answer::WrongOwner(_) => counters.wrong_owner = count,
            Answer::Opened { .. } => {}
            _ => counters.refused = count,
        }
        self.answer(kept, counters);
    }

    /// Makes the connection's thread execute the group now with
    /// [`Executor::resume`](crate::executor::Executor::resume), whichever server owns the partition. Values are
    /// written directly into the answers and are not buffered elsewhere. `resumption` is dropped when the whole group
    /// is answered, or never will be.
    pub fn resume(self, resumption: R) {
        self.reply
            .notify(Completion::Resumed(self.taken, resumption));
    }
}

impl<R> CompletionSender<R> {
    fn notify(mut self, completion: Completion<R>) {
        self.owed = None;
        self.mailbox.post(completion);
    }
}

impl<R> Drop for CompletionSender<R> {
    fn drop(&mut self) {
        if let Some(request) = self.owed {
            self.mailbox.post(Completion::Abandoned(request));
        }
    }
}

/// The queue of one connection's completions.
#[derive(Debug)]
struct CompletionQueue<R> {
    /// `None` when the connection is closed.
    arrived: Mutex<Option<VecDeque<Completion<R>>>>,
    notify: Notify,
    pending_bytes: AtomicU64,
    /// The bytes of the one group that has [`AnswerMemory::Reserved`].
    reserved_bytes: AtomicUsize,
    budget: Arc<Budget>,
}

impl<R> CompletionQueue<R> {
    fn post(&self, completion: Completion<R>) {
        let mut arrived = self.arrived.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = arrived.as_mut() {
            queue.push_back(completion);
            drop(arrived);
            self.notify.notify_one();
        }
    }

    fn pop(&self) -> Option<Completion<R>> {
        let mut arrived = self.arrived.lock().unwrap_or_else(PoisonError::into_inner);
        arrived.as_mut()?.pop_front()
    }

    /// Accepts no more completions and drops the queued ones, because their charges refer to this queue.
    fn close(&self) {
        let mut arrived = self.arrived.lock().unwrap_or_else(PoisonError::into_inner);
        let left = arrived.take();
        drop(arrived);
        drop(left);
    }
}

/// A pending group's share of the bounds, released on drop.
#[derive(Debug)]
struct PendingCharge<R> {
    mailbox: Arc<CompletionQueue<R>>,
    bytes: u64,
    answer_memory: AnswerMemory,
}

impl<R> PendingCharge<R> {
    /// Counts bytes that are already allocated, even beyond the bounds.
    fn grow(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.mailbox
            .pending_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        self.mailbox.budget.add_pending(bytes);
    }
}

impl<R> Drop for PendingCharge<R> {
    fn drop(&mut self) {
        let Self {
            mailbox,
            bytes,
            answer_memory,
        } = self;
        if matches!(answer_memory, AnswerMemory::Reserved(_)) {
            mailbox.reserved_bytes.store(0, Ordering::Relaxed);
        }
        mailbox.pending_bytes.fetch_sub(*bytes, Ordering::Relaxed);
        mailbox.budget.remove_pending(*bytes);
    }
}

/// The connection's side: it defers groups and receives their completions. It allocates nothing before the first
/// group.
#[derive(Debug)]
pub(crate) struct PendingGroups<R> {
    budget: Arc<Budget>,
    mailbox: Option<Arc<CompletionQueue<R>>>,
}

/// Memory of a pending group in bytes, apart from its operations, including the executor's data about it.
const GROUP_BYTES: usize = 256;

impl<R> PendingGroups<R> {
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        Self {
            budget,
            mailbox: None,
        }
    }

    /// The memory of the connection's pending groups and their answers.
    pub(crate) fn bytes(&self) -> u64 {
        let mailbox = self.mailbox.as_ref();
        mailbox.map_or(0, |mailbox| mailbox.pending_bytes.load(Ordering::Relaxed))
    }

    pub(crate) fn reserved_bytes(&self) -> usize {
        let mailbox = self.mailbox.as_ref();
        mailbox.map_or(0, |mailbox| mailbox.reserved_bytes.load(Ordering::Relaxed))
    }

    /// The memory for a group that is expected to return `expected_bytes`. `None` if the group must wait: for the connection's
    /// earlier groups, or for the reservation that `limit` then asks for.
    pub(crate) fn admit(
        &self,
        group: &Group<'_>,
        expected_bytes: usize,
        limit: &mut AnswerLimit,
    ) -> Option<AnswerMemory> {
        let bytes = (group.bytes.len() + GROUP_BYTES + expected_bytes) as u64;
        let own_bytes = self.bytes();
        let fits = own_bytes + bytes <= PARKED_BYTES_MAX && self.budget.may_add_pending(bytes);
        if fits || own_bytes == 0 && expected_bytes <= SHORT_BYTES_MAX {
            return Some(AnswerMemory::Pending(expected_bytes));
        }
        let reserved_bytes = expected_bytes.min(self.budget.answer_share_bytes());
        (own_bytes == 0 && limit.allows(reserved_bytes))
            .then_some(AnswerMemory::Reserved(reserved_bytes))
    }

    /// As [`admit`](Self::admit), for a member's connection. It carries the short commands of many clients, so only its own bound holds.
    pub(crate) fn admit_forwarded(&self, group: &Group<'_>) -> Option<AnswerMemory> {
        let own_bytes = self.bytes();
        let fits = own_bytes + (group.bytes.len() + GROUP_BYTES) as u64 <= PARKED_BYTES_MAX;
        (fits || own_bytes == 0).then_some(AnswerMemory::Forwarded)
    }

    /// A copy of `group` for the executor.
    pub(crate) fn add_pending(
        &mut self,
        group: &Group<'_>,
        answer_memory: AnswerMemory,
        request: u64,
        client: [u8; 16],
        read_at: Option<Instant>,
    ) -> PendingGroup<R> {
        let mailbox = self.mailbox();
        let mut charge = PendingCharge {
            mailbox: mailbox.clone(),
            bytes: 0,
            answer_memory,
        };
        let mut bytes = group.bytes.len() + GROUP_BYTES;
        match answer_memory {
            AnswerMemory::Pending(expected_bytes) => bytes += expected_bytes,
            AnswerMemory::Reserved(reserved_bytes) => mailbox
                .reserved_bytes
                .store(reserved_bytes, Ordering::Relaxed),
            AnswerMemory::Forwarded => {}
        }
        charge.grow(bytes as u64);
        PendingGroup {
            client,
            taken: PendingGroupData {
                request,
                header: group.header,
                number: group.number,
                bytes: group.bytes.into(),
                read_at,
                freshness: None,
                charge,
            },
            reply: CompletionSender {
                mailbox: mailbox.clone(),
                owed: Some(request),
            },
        }
    }

    fn mailbox(&mut self) -> &Arc<CompletionQueue<R>> {
        let budget = &self.budget;
        self.mailbox.get_or_insert_with(|| {
            Arc::new(CompletionQueue {
                arrived: Mutex::new(Some(VecDeque::new())),
                notify: Notify::new(),
                pending_bytes: AtomicU64::new(0),
                reserved_bytes: AtomicUsize::new(0),
                budget: budget.clone(),
            })
        })
    }

    /// The callback that takes the answer of the admin API.
    pub(crate) fn admin_reply(&mut self) -> impl FnOnce(Control) + Send + use<R>
    where
        R: Send + 'static,
    {
        let mailbox = Arc::clone(self.mailbox());
        move |said| mailbox.post(Completion::AdminAnswer(said))
    }

    /// The next completion.
    #[inline]
    pub(crate) fn next(&self) -> Option<Completion<R>> {
        self.mailbox.as_ref()?.pop()
    }

    /// Ready when a group was completed since the last call. Never ready before the first pending group.
    pub(crate) fn completed(&self) -> impl Future<Output = ()> + use<R> {
        let mailbox = self.mailbox.clone();
        async move {
            match mailbox {
                Some(mailbox) => mailbox.notify.notified().await,
                None => std::future::pending().await,
            }
        }
    }
}

impl<R> Drop for PendingGroups<R> {
    fn drop(&mut self) {
        if let Some(mailbox) = &self.mailbox {
            mailbox.close();
        }
    }
}
