//! The interface through which sessions and other callers execute operations: owner check, then engine, then counters.
//!
//! An executor decides on a group once, when the group begins. [`ImmediateExecutor`] executes each group at once,
//! window by window. An executor may also defer a group ([`GroupDecision::Defer`]). The group is then
//! [pending]: the executor completes it later, in any order, and the connection meanwhile goes on with
//! the next groups.

pub mod admin_api;
pub(crate) mod clock;
#[doc(hidden)]
pub mod commit_wait;
#[doc(hidden)]
pub mod confirmed_replicas;
pub mod durable;
#[doc(hidden)]
pub mod eviction;
#[doc(hidden)]
pub mod member_api;
pub(crate) mod own_operations;
pub mod pending;
#[cfg(feature = "cluster")]
pub mod replicated;
pub(crate) mod request_reader;
pub mod shared_map;
pub(crate) mod sweeper;
mod updates;
mod versions;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use batchkv_protocol::group_options::{self, GroupOptions};
use batchkv_protocol::record::Update;
use batchkv_protocol::request::GroupHeader;
use batchkv_protocol::{
    Answer, AnswerSink, Counters, Found, Freshness, Malformed, Operation, Ownership, Refusal,
    RequestCursor,
};
use batchkv_security::Rights;
use batchkv_store::{Engine, Exportable, KeyLister, Usage, WindowOperation};

use crate::executor::admin_api::AdminApi;
use crate::executor::commit_wait::CommitWait;
use crate::executor::confirmed_replicas::ConfirmedReplicas;
use crate::executor::eviction::{Eviction, EvictorSlot};
use crate::executor::member_api::MemberApi;
use crate::executor::pending::PendingGroup;
use crate::executor::request_reader::{WindowBuffer, WindowCursor};
use crate::executor::shared_map::SharedMap;
use crate::executor::updates::{NoLog, Updater};
use crate::executor::versions::Versions;

/// A boxed future that any thread can poll.
pub type SendFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// One group of a request: its header, and its operations in their wire format.
#[derive(Debug, Clone, Copy)]
pub struct Group<'a> {
    /// The header that precedes the operations.
    pub header: GroupHeader,
    /// The group's number in its request.
    pub number: u32,
    /// The bytes of its options and operations, already validated against every limit.
    pub bytes: &'a [u8],
}

impl<'a> Group<'a> {
    /// The group's options.
    #[must_use]
    pub fn options(&self) -> GroupOptions {
        // Validated bytes cannot fail to parse.
        let options = GroupOptions::read(self.header.flags, self.bytes);
        options.map_or_else(|_| GroupOptions::default(), |(options, _)| options)
    }

    /// A cursor before the first operation.
    pub(crate) fn cursor(&self) -> RequestCursor {
        let mut cursor = RequestCursor::of_group(self.header.operations, self.bytes.len());
        if self.header.flags != 0 {
            // Validated bytes cannot fail to parse.
            let _options = cursor.read_options(self.header.flags, self.bytes);
        }
        cursor
    }

    /// The operations, in their order. A group that opens a session has none.
    pub fn operations(&self) -> impl Iterator<Item = Operation<'a>> + use<'a> {
        let bytes = self.bytes;
        let mut cursor = self.cursor();
        // Validated bytes cannot fail to parse.
        std::iter::from_fn(move || match cursor.next_get(bytes) {
            Some(key) => Some(Operation::Get { key }),
            None => cursor.next_operation(bytes).ok().flatten(),
        })
    }

    /// What a peer must be allowed to do to have this group executed.
    #[cold]
    pub(crate) fn needed_rights(&self) -> Rights {
        let rights = self.operations().map(|operation| match operation {
            Operation::Get { .. } | Operation::List { .. } => Rights::READ,
            Operation::Update { update, .. } => match Update::decode(update) {
                Ok(update) if !update.is_write() => Rights::READ,
                Ok(update) if !update.is_read() => Rights::WRITE,
                _ => Rights::READ.and(Rights::WRITE),
            },
            Operation::Put { .. } | Operation::Delete { .. } => Rights::WRITE,
        });
        rights.fold(Rights::NONE, Rights::and)
    }

    /// Whether at least one of the operations is a write.
    #[must_use]
    pub fn writes(&self) -> bool {
        let mut cursor = self.cursor();
        loop {
            while cursor.next_get(self.bytes).is_some() {}
            match cursor.next_operation(self.bytes) {
                Ok(Some(operation)) if !operation.is_write() => {}
                other => return matches!(other, Ok(Some(_))),
            }
        }
    }
}

/// The executor's decision on a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupDecision {
    /// The operations are applied now.
    Execute,
    /// No operation is applied. Each one gets this answer.
    Refuse(Answer<'static>),
    /// The group is deferred and answered later.
    Defer,
    /// The group's gets are scans, and are executed now.
    Scan,
}

/// Executes groups of operations. All threads share it; dispatch is static throughout.
///
/// Operations of one connection on one partition take effect in the order in which they came. Clients rely on this
/// order for the operations of a batch. A session calls the executor in that order, and an executor that defers groups
/// keeps it. While an earlier group of the same connection and partition waits, no group gets
/// [`Execute`](GroupDecision::Execute).
pub trait Executor: Send + Sync + 'static {
    /// The data with which a deferred group is executed when it is resumed, for example the outcomes of its writes.
    type Resumption: Send + 'static;

    /// Decides on a group before its first operation is applied, and never afterwards. The call changes nothing: a
    /// group that has to wait for room is decided on again when there is some. `has_pending_before`: earlier groups of the
    /// connection are still pending.
    ///
    /// Every executor must implement it. The default only serves executors that implement its earlier name.
    fn admit(&self, group: &Group<'_>, has_pending_before: bool) -> GroupDecision {
        self.rule(group, has_pending_before)
    }

    /// Earlier name of [`admit`](Self::admit).
    #[doc(hidden)]
    fn rule(&self, group: &Group<'_>, has_pending_before: bool) -> GroupDecision {
        self.admit(group, has_pending_before)
    }

    /// Applies operations of groups with the decision [`Execute`](GroupDecision::Execute), as [`Engine::apply`] does.
    fn apply(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized;

    /// Like [`apply`](Self::apply), for operations that belong to no group, so that nothing was [decided](Self::rule)
    /// about them. The server must own all partitions. Refused operations get their reason as the answer.
    #[inline]
    fn apply_ungrouped(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized,
    {
        self.apply(window, answers, counters)
    }

    /// The time since 1970 by which records expire: those of `partition`, if one is named.
    /// `None` while a member has not compared its clock with the others' yet.
    fn now(&self, partition: Option<u32>) -> Option<Duration> {
        let _ = partition;
        Some(clock::now())
    }

    /// Whether all servers of the store know updates.
    fn has_updates(&self) -> bool {
        true
    }

    /// Waits until a member's replicas of `partitions` have all that was acknowledged before the call. The result lacks those that
    /// are not here, lag, or have no confirmed leader.
    fn confirm(&self, partitions: Vec<u32>) -> SendFuture<'_, ConfirmedReplicas> {
        drop(partitions);
        Box::pin(async { ConfirmedReplicas::default() })
    }

    /// Like [`apply`](Self::apply), for reads that name the slots of confirmed `replicas`. If it stops before a read that only the
    /// leader can answer, it removes that replica.
    fn read_confirmed(
        &self,
        replicas: &mut ConfirmedReplicas,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized,
    {
        let _ = replicas;
        self.apply(window, answers, counters)
    }

    /// The engine, for callers that list its records. They write through the executor only.
    fn records(&self) -> Option<&dyn Exportable> {
        None
    }

    /// Whether a [scan](Self::scan) covers all records of the server.
    fn scans(&self) -> bool {
        false
    }

    /// Adds the records of `partition` from the key `start` on to `found`. This serves a get of a group with the
    /// decision [`Scan`](GroupDecision::Scan).
    ///
    /// # Errors
    /// The reason why the scan is refused.
    fn scan(&self, partition: u32, start: &[u8], found: &mut Found) -> Result<(), Refusal> {
        let _ = (partition, start, found);
        Err(Refusal::NoScans)
    }

    /// Takes a group with the decision [`Defer`](GroupDecision::Defer). The executor may complete it at once, and from
    /// any thread. The default is for executors that defer no group.
    fn submit(&self, group: PendingGroup<Self::Resumption>) {
        drop(group);
    }

    /// Like [`apply`](Self::apply), for operations of a deferred group that was [resumed](PendingGroup::resume).
    fn resume(
        &self,
        resumption: &Self::Resumption,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized,
    {
        let _ = resumption;
        self.apply(window, answers, counters)
    }

    /// How fresh the data of a [resumed](Self::resume) group is by now, if its client asked for that. The group's
    /// answers are then sent in frames of their own.
    #[inline]
    fn freshness(&self, resumption: &Self::Resumption) -> Option<Freshness> {
        let _ = resumption;
        None
    }

    /// Number of records and memory in use.
    fn usage(&self) -> Usage;

    /// The bytes that puts may still take, if the server's limit is `max_bytes`.
    fn room_bytes(&self, max_bytes: u64) -> u64 {
        max_bytes.saturating_sub(self.usage().memory_bytes)
    }

    /// The reason why the server's disk takes no writes at present, if there is one.
    fn disk_refusal(&self) -> Option<Refusal> {
        None
    }

    /// Whether [records](Self::records) may be deleted in the engine directly, because no log or replica must learn of it.
    fn allows_clearing(&self) -> bool {
        false
    }

    /// The place for an evictor, if this executor can evict.
    fn evictor(&self) -> Option<&EvictorSlot> {
        None
    }

    /// Decides when answers may be sent, if they have to wait.
    #[inline]
    fn commit_wait(&self) -> Option<&dyn CommitWait> {
        None
    }

    /// Answers join and operator requests, if the server is a member of a cluster.
    fn admin_api(&self) -> Option<&dyn AdminApi> {
        None
    }

    /// The server's cluster, if it is a member of one.
    #[doc(hidden)]
    fn member(&self) -> Option<&dyn MemberApi> {
        None
    }

    /// Decides on a whole group that has no connection, and applies it at once unless it is refused. Returns `false`
    /// if `answers` had no room for all of it.
    ///
    /// # Errors
    /// If the group's bytes were not validated and break the format.
    fn execute(
        &self,
        group: &Group<'_>,
        scratch: &mut WindowBuffer,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> Result<bool, Malformed>
    where
        Self: Sized,
    {
        let mut cursor = WindowCursor::of_group(group);
        let refused = match self.admit(group, false) {
            GroupDecision::Refuse(answer) => Some(answer),
            GroupDecision::Scan => Some(Answer::Refused(Refusal::NoScans)),
            GroupDecision::Execute | GroupDecision::Defer => None,
        };
        if let Some(answer) = refused {
            cursor.refuse_all(answer);
            return Ok(cursor.answer_refused(answers, counters));
        }
        let mut window = scratch.take();
        loop {
            window.clear();
            cursor.fill(self, group.bytes, &mut window)?;
            let applied = self.apply(&window, answers, counters);
            if window.is_empty() || applied < window.len() {
                let all = window.is_empty();
                scratch.give_back(window);
                return Ok(all);
            }
        }
    }
}

/// Executes every group at once, if this server owns its partition.
#[derive(Debug)]
pub struct ImmediateExecutor<E> {
    engine: E,
    map: Arc<SharedMap>,
    server_index: u32,
    records: Option<fn(&E) -> &dyn Exportable>,
    versions: Versions,
    lister: KeyLister,
    eviction: Eviction,
}

impl<E: Engine> ImmediateExecutor<E> {
    /// Applies to `engine` the operations on partitions that `map` assigns to the server with the number
    /// `server_index`.
    #[must_use]
    pub fn new(engine: E, map: Arc<SharedMap>, server_index: u32) -> Self {
        Self {
            engine,
            map,
            server_index,
            records: None,
            versions: Versions::after(0),
            lister: KeyLister::new(None),
            eviction: Eviction::default(),
        }
    }

    #[inline]
    fn apply_window(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let updater = &mut Updater {
            engine: &self.engine,
            records: self.records(),
            lister: &self.lister,
            versions: &self.versions,
            log: &NoLog,
            now: None,
            shows_versions: false,
        };
        self.engine.apply_with(window, answers, counters, updater)
    }
}

impl<E: Exportable> ImmediateExecutor<E> {
    /// Lets callers list the records.
    #[must_use]
    pub fn listing(self) -> Self {
        Self {
            records: Some(|engine| engine),
            ..self
        }
    }
}

/// The decision of the server with the number `server_index` on a group, given the known ownership of its partition.
/// The server accepts only groups without flags, for its own partitions, in the current epoch.
///
/// Groups of older epochs must be refused, because a server can lose a partition and get it back. It could then refuse
/// the first of a batch's operations on a key and accept the last. The first would take effect after the last when it
/// is resent.
#[inline]
#[must_use]
pub fn owner_check(
    group: &GroupHeader,
    known: Option<Ownership>,
    server_index: u32,
) -> GroupDecision {
    if group.flags != 0 {
        return GroupDecision::Refuse(Answer::Refused(no_options(group.flags)));
    }
    match known {
        Some(known) if known.owner != server_index || known.epoch != group.epoch => {
            GroupDecision::Refuse(Answer::WrongOwner(known))
        }
        _ => GroupDecision::Execute,
    }
}

/// The reason why a server outside a cluster refuses a group with these flags.
#[cold]
fn no_options(flags: u8) -> Refusal {
    match group_options::are_known(flags) {
        true if flags == group_options::SCANS => Refusal::NoScans,
        true => Refusal::NoCluster,
        false => Refusal::UnknownFlag,
    }
}

impl<E: Engine> Executor for ImmediateExecutor<E> {
    type Resumption = ();

    #[inline]
    fn admit(&self, group: &Group<'_>, _: bool) -> GroupDecision {
        let known = self.map.live().ownership(group.header.partition);
        owner_check(&group.header, known, self.server_index)
    }

    #[inline]
    fn apply(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        if self.eviction.evictor.get().is_some()
            && let Some(engine) = self.records()
        {
            let partitions = self.map.live().partitioning().partitions();
            self.eviction
                .prepare(window, engine, partitions, |removals, results| {
                    self.apply_window(removals, results, &mut Counters::default());
                });
        }
        self.apply_window(window, answers, counters)
    }

    fn evictor(&self) -> Option<&EvictorSlot> {
        Some(&self.eviction.evictor)
    }

    fn usage(&self) -> Usage {
        self.engine.usage()
    }

    fn room_bytes(&self, max_bytes: u64) -> u64 {
        batchkv_store::memory_limit::free_bytes(&self.engine, max_bytes)
    }

    fn allows_clearing(&self) -> bool {
        true
    }

    fn records(&self) -> Option<&dyn Exportable> {
        self.records.map(|records| records(&self.engine))
    }
}
