//! The interface through which sessions and other callers execute operations: owner check, then engine, then counters.
//!
//! | server | executor | a group |
//! |---|---|---|
//! | single, in memory | [`ImmediateExecutor`] | is executed at once, chunk by chunk |
//! | single, with `--data-dir` | `durable` | is executed at once; its answers wait for the log |
//! | member of a cluster | `replicated` | is deferred until Raft has committed or confirmed it |
//!
//! An executor decides on a group once, when the group begins. A deferred group is [pending]: the executor completes it later, in any
//! order, and the connection meanwhile goes on with the next groups.

pub mod admin_api;
#[cfg(feature = "dispatch")]
pub(crate) mod batch_answers;
pub(crate) mod clock;
pub mod commit_wait;
pub mod confirmed_replicas;
pub mod durable;
pub mod eviction;
mod group;
mod immediate;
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
use std::time::Duration;

use batchkv_protocol::{Answer, AnswerSink, Counters, Found, Freshness, Malformed, Refusal};
use batchkv_store::{ChunkOperation, Evictor, Exportable, Usage, memory_limit};

pub(crate) use self::group::owner_check;
pub use self::group::{Group, GroupDecision};
pub use self::immediate::ImmediateExecutor;
use crate::executor::admin_api::AdminApi;
use crate::executor::commit_wait::CommitWait;
use crate::executor::confirmed_replicas::ConfirmedReplicas;
use crate::executor::member_api::MemberApi;
use crate::executor::pending::PendingGroup;
use crate::executor::request_reader::{ChunkBuffer, ChunkCursor};

/// A boxed future that any thread can poll.
pub(crate) type SendFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Executes groups of operations. All threads share it.
///
/// Operations of one connection on one partition take effect in the order in which they came. Clients rely on this
/// order for the operations of a batch. A session calls the executor in that order, and an executor that defers groups
/// keeps it. While an earlier group of the same connection and partition waits, no group gets
/// [`Execute`](GroupDecision::Execute).
///
/// An executor needs only [`admit`](Self::admit), [`apply`](Self::apply) and [`usage`](Self::usage). The other defaults describe a single
/// server in memory. Callers ask [`is_member`](Self::is_member) and [`is_durable`](Self::is_durable) for the kind of a server.
pub trait Executor: Send + Sync + 'static {
    /// The data with which a deferred group is executed when it is resumed, for example the outcomes of its writes.
    type Resumption: Send + 'static;

    // Every server.

    /// Decides on a group before its first operation is applied, and never afterwards. The call changes nothing: a
    /// group that has to wait for capacity is decided on again when there is some. `has_pending_before`: earlier groups of the
    /// connection are still pending.
    fn admit(&self, group: &Group<'_>, has_pending_before: bool) -> GroupDecision;

    /// Applies operations of groups with the decision [`Execute`](GroupDecision::Execute), as [`batchkv_store::Engine::apply`] does.
    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized;

    /// Like [`apply`](Self::apply), for operations that belong to no group, so that nothing was [decided](Self::admit)
    /// about them. The server must own all partitions. Refused operations get their reason as the answer.
    #[inline]
    fn apply_ungrouped(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized,
    {
        self.apply(chunk, answers, counters)
    }

    /// Decides on a whole group that has no connection, and applies it at once unless it is refused. Returns `false`
    /// if `answers` had no space for all of it.
    ///
    /// # Errors
    /// If the group's bytes were not validated and break the format.
    fn execute(
        &self,
        group: &Group<'_>,
        scratch: &mut ChunkBuffer,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> Result<bool, Malformed>
    where
        Self: Sized,
    {
        let mut cursor = ChunkCursor::of_group(group);
        let refused = match self.admit(group, false) {
            GroupDecision::Refuse(answer) => Some(answer),
            GroupDecision::Scan => Some(Answer::Refused(Refusal::NoScans)),
            GroupDecision::Execute | GroupDecision::Defer => None,
        };
        if let Some(answer) = refused {
            cursor.refuse_all(answer);
            return Ok(cursor.answer_refused(answers, counters));
        }
        let mut chunk = scratch.take();
        loop {
            chunk.clear();
            cursor.fill(self, group.bytes, &mut chunk)?;
            let applied = self.apply(&chunk, answers, counters);
            if chunk.is_empty() || applied < chunk.len() {
                let all = chunk.is_empty();
                scratch.give_back(chunk);
                return Ok(all);
            }
        }
    }

    /// Number of records and memory in use.
    fn usage(&self) -> Usage;

    /// The bytes that puts may still take, if the server's limit is `max_bytes`.
    fn free_memory_bytes(&self, max_bytes: u64) -> u64 {
        max_bytes.saturating_sub(self.usage().memory_bytes)
    }

    /// The limit for records, if the executor knows it.
    fn max_memory_bytes(&self) -> Option<u64> {
        None
    }

    /// For a refusal for lack of memory or disk space: what is free, what is needed, and the cure.
    fn shortage(&self, refusal: Refusal) -> Option<String> {
        let max_bytes = self.max_memory_bytes()?;
        (refusal == Refusal::OutOfMemory)
            .then(|| memory_limit::shortage(self.free_memory_bytes(max_bytes), max_bytes))
    }

    /// The time since 1970 by which records expire: those of `partition`, if one is named.
    /// `None` while a member has not compared its clock with the others' yet.
    fn now(&self, partition: Option<u32>) -> Option<Duration> {
        let _ = partition;
        Some(clock::now())
    }

    /// The evictor, if a full store evicts records.
    fn evictor(&self) -> Option<&Evictor> {
        None
    }

    /// Whether the server is a member of a cluster.
    fn is_member(&self) -> bool {
        self.admin_api().is_some()
    }

    /// Whether the server keeps its records in a data directory.
    fn is_durable(&self) -> bool {
        self.commit_wait().is_some()
    }

    // A server that has all its records in one engine.

    /// The engine, for callers that list its records. They write through the executor only.
    fn records(&self) -> Option<&dyn Exportable> {
        None
    }

    /// Whether [records](Self::records) may be deleted in the engine directly, because no log or replica must learn of it.
    fn allows_clearing(&self) -> bool {
        false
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

    // A server with a data directory.

    /// Decides when answers may be sent, if they have to wait.
    #[inline]
    fn commit_wait(&self) -> Option<&dyn CommitWait> {
        None
    }

    /// The reason why the server's disk takes no writes at present, if there is one.
    fn disk_refusal(&self) -> Option<Refusal> {
        None
    }

    // A server that defers groups.

    /// The expected length of the values with which a deferred group will be [answered](PendingGroup::answer).
    /// The connection finds that memory before it submits the group.
    #[inline]
    fn returned_bytes(&self, group: &Group<'_>) -> usize {
        let _ = group;
        0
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
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized,
    {
        let _ = resumption;
        self.apply(chunk, answers, counters)
    }

    /// How fresh the data of a [resumed](Self::resume) group is by now, if its client asked for that. The group's
    /// answers are then sent in frames of their own.
    #[inline]
    fn freshness(&self, resumption: &Self::Resumption) -> Option<Freshness> {
        let _ = resumption;
        None
    }

    // A cluster's member.

    /// Answers join and operator requests, if the server is a member of a cluster.
    fn admin_api(&self) -> Option<&dyn AdminApi> {
        None
    }

    /// The server's cluster, if it is a member of one.
    fn member(&self) -> Option<&dyn MemberApi> {
        None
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
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized,
    {
        let _ = replicas;
        self.apply(chunk, answers, counters)
    }
}
