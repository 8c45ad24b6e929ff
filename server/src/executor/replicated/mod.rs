//! The executor of a cluster's member: writes go through their partition's log, and reads wait for a read index.
//!
//! ```text
//!  admit    another server leads the partition: wrong owner, as the map has it; otherwise the group is deferred
//!  submit   connection_order: after the connection's earlier groups of the partition
//!             | it writes                                | it only reads
//!           its writes are proposed, its gets stay      a read index, one for all waiting groups; then applied up to it
//!             | applied                                  |
//!           answered                                    resume: executed by the connection's thread
//! ```
//!
//! A read that any replica may serve needs neither the leader nor a read index. It is resumed as soon as the local
//! replica has applied everything that the client has seen. If this member is the only voter of a partition, reads are
//! executed at once.

mod admin_handler;
mod any_replica_reads;
pub(crate) mod connection_order;
mod eviction;
mod expiry;
mod long_answers;
mod mass_deletes;
mod member_facts;
mod read_index;
mod replica_reads;
mod single_voter_reads;
mod writes;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use batchkv_cluster::ReplicaReader;
use batchkv_cluster::node::{
    ClusterClock, LocalGroup, LocalGroups, MemberDisks, MemberMemory, Node, ServiceFacts,
};
use batchkv_cluster::state_machines::{PartitionSlots, PartitionView};
use batchkv_consensus::{LeaderCheck, ReadPoller};
use batchkv_protocol::group_options;
use batchkv_protocol::request::GroupHeader;
use batchkv_protocol::{Answer, AnswerSink, Counters, Freshness, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation, Evictor, Exportable, KeyLister, Usage};
use tokio::runtime::Handle;

use self::long_answers::return_limits;
use crate::executor::admin_api::AdminApi;
use crate::executor::confirmed_replicas::ConfirmedReplicas;
use crate::executor::member_api::MemberApi;
use crate::executor::pending::PendingGroup;
use crate::executor::shared_map::SharedMap;
use crate::executor::{Executor, Group, GroupDecision, SendFuture, owner_check};
use admin_handler::AdminHandler;
use any_replica_reads::AnyReplica;
use batchkv_protocol::GroupOptions;
use connection_order::{ConnectionOrder, GroupKind};
use eviction::LeaderEviction;
use read_index::ReadIndexQueue;
pub(crate) use writes::ProposedGroup;

/// The group options that this executor supports.
const TAKEN_FLAGS: u8 = group_options::SEQUENCE
    | group_options::ANY
    | group_options::ALL
    | group_options::LEADER
    | group_options::VERSIONS
    | group_options::OPENS
    | group_options::LIMITED;

/// A deferred group.
type PendingReplicated<E> = PendingGroup<Resumption<E>>;

/// A member of a cluster. Its proposals carry the sessions' groups.
pub type Member<E> = Node<E, ProposedGroup<E>>;

/// Executes groups of the partitions that this member leads.
pub struct ReplicatedExecutor<E: Exportable> {
    partitions: Box<[Arc<ReplicatedPartition<E>>]>,
    shared: Arc<ReplicatedShared<E>>,
    admin_handler: AdminHandler<E>,
    is_durable: bool,
}

/// The state that all partitions share.
struct ReplicatedShared<E: Exportable> {
    engine: Arc<E>,
    slots: Arc<PartitionSlots>,
    groups: Arc<LocalGroups<E, ProposedGroup<E>>>,
    map: Arc<SharedMap>,
    server_index: u32,
    /// This server's id in the cluster.
    id: u64,
    member_memory: Arc<MemberMemory<E>>,
    service: Arc<ServiceFacts>,
    clock: Arc<ClusterClock>,
    lister: KeyLister,
    eviction: LeaderEviction,
    poller: ReadPoller,
    disks: Arc<MemberDisks>,
    /// The runtime for waiting tasks. A [`QueueGuard`] may end on a thread without a runtime.
    runtime: Handle,
}

/// One partition, as sessions see it.
struct ReplicatedPartition<E: Exportable> {
    number: u32,
    shared: Arc<ReplicatedShared<E>>,
    order: Mutex<ConnectionOrder<PendingReplicated<E>>>,
    /// Number of groups that were acknowledged when they were appended and are not applied yet.
    early: AtomicUsize,
    /// Number of answers after which outcomes must be released. One task does that while the number is above 0.
    release_requests: AtomicUsize,
    reads: Arc<ReadIndexQueue<E>>,
}

/// Holds a group's place in its connection's queue. When it is dropped, the next groups continue.
pub(crate) struct QueueGuard<E: Exportable> {
    partition: Arc<ReplicatedPartition<E>>,
    connection: u64,
}

/// The data with which a group is executed after it has waited for its read index.
pub struct Resumption<E: Exportable> {
    _queue_guard: QueueGuard<E>,
    options: GroupOptions,
    /// The replica that is read.
    replica: PartitionView<E>,
    /// Set if any replica may serve the read. It reports how fresh the data is.
    any: Option<AnyReplica<E>>,
}

impl<E: Exportable> ReplicatedExecutor<E> {
    /// Executes operations on the partitions that `member` holds and leads according to `map`. Reads get their read
    /// index by `read_by`. Its background tasks run in the current runtime. With an `evictor`, a full store evicts records.
    #[must_use]
    pub fn new(
        member: &Arc<Member<E>>,
        map: Arc<SharedMap>,
        server_index: u32,
        read_by: LeaderCheck,
        evictor: Option<Evictor>,
    ) -> Self {
        let partitions = map.live().partitioning().partitions();
        let shared = Arc::new(ReplicatedShared {
            engine: Arc::clone(member.engine()),
            slots: Arc::clone(member.slots()),
            groups: Arc::clone(member.groups()),
            map,
            server_index,
            id: member.id(),
            member_memory: Arc::clone(member.member_memory()),
            service: Arc::clone(member.service()),
            clock: Arc::clone(member.clock()),
            poller: member.poller(),
            eviction: LeaderEviction::new(evictor),
            lister: KeyLister::new(Some(member.cluster())),
            disks: Arc::clone(member.disks()),
            runtime: Handle::current(),
        });
        tokio::spawn(Arc::clone(&shared).sweep_all(partitions));
        tokio::spawn(ReplicatedShared::watch_for_mass_deletes(Arc::downgrade(
            &shared,
        )));
        let wake = Arc::clone(&shared.eviction.wake);
        tokio::spawn(ReplicatedShared::evict_all(
            Arc::downgrade(&shared),
            wake,
            partitions,
        ));
        let partition = |number| {
            let reads = ReadIndexQueue::new(Arc::clone(&shared), number, read_by);
            Arc::new(ReplicatedPartition {
                number,
                shared: Arc::clone(&shared),
                order: Mutex::default(),
                early: AtomicUsize::new(0),
                release_requests: AtomicUsize::new(0),
                reads: Arc::new(reads),
            })
        };
        Self {
            partitions: (0..partitions).map(partition).collect(),
            shared,
            admin_handler: AdminHandler::new(member),
            is_durable: member.is_durable(),
        }
    }
}

impl<E: Exportable> Executor for ReplicatedExecutor<E> {
    type Resumption = Resumption<E>;

    fn admit(&self, group: &Group<'_>, has_pending_before: bool) -> GroupDecision {
        if group.header.flags & group_options::ANY != 0 && !writes(group) {
            return GroupDecision::Defer;
        }
        let map = self.shared.map.live();
        let known = map.ownership(group.header.partition);
        let header = GroupHeader {
            flags: group.header.flags & !TAKEN_FLAGS,
            ..group.header
        };
        match owner_check(&header, known, self.shared.server_index) {
            GroupDecision::Execute if has_pending_before || !self.may_read_immediately(group) => {
                GroupDecision::Defer
            }
            ruling => ruling,
        }
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.read_immediately(chunk, answers, counters)
    }

    fn now(&self, partition: Option<u32>) -> Option<Duration> {
        self.shared.now(partition)
    }

    fn confirm(&self, partitions: Vec<u32>) -> SendFuture<'_, ConfirmedReplicas> {
        Box::pin(self.shared.confirm(partitions))
    }

    fn read_confirmed(
        &self,
        replicas: &mut ConfirmedReplicas,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.shared
            .read_confirmed(replicas, chunk, answers, counters)
    }

    fn returned_bytes(&self, group: &Group<'_>) -> usize {
        self.shared.returned_bytes(group)
    }

    fn submit(&self, group: PendingReplicated<E>) {
        let number = group.group().header.partition;
        // The partition of a validated group is always in the map.
        if let Some(partition) = self.partitions.get(number as usize) {
            Arc::clone(partition).enter(group);
        }
    }

    fn resume(
        &self,
        resumption: &Resumption<E>,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let Some(partition) = chunk.first().map(|first| first.partition) else {
            return 0;
        };
        let (shared, mark) = (&*self.shared, answers.mark());
        // While the group waited for this thread, the replica may have moved to another server. Its records are
        // deleted then.
        let is_same =
            |running: &LocalGroup<E, ProposedGroup<E>>| running.replica.is(&resumption.replica);
        let is_there = || shared.groups.with(partition, is_same) == Some(true);
        loop {
            let (slot, mut counted) = (shared.slots.of(partition), *counters);
            let read = shared.read(
                chunk,
                &resumption.replica,
                slot,
                &resumption.options,
                answers,
                &mut counted,
            );
            let is_moved = shared.slots.of(partition) != slot;
            if !is_moved && is_there() {
                *counters = counted;
                return read;
            }
            answers.rewind(mark);
            if !is_moved {
                break;
            }
        }
        refuse_gets(chunk, answers, counters)
    }

    fn freshness(&self, resumption: &Resumption<E>) -> Option<Freshness> {
        resumption.any.as_ref().map(AnyReplica::freshness)
    }

    fn usage(&self) -> Usage {
        self.shared.engine.usage()
    }

    fn free_memory_bytes(&self, max_bytes: u64) -> u64 {
        self.shared
            .member_memory
            .own_free_memory_bytes()
            .unwrap_or(max_bytes)
    }

    fn max_memory_bytes(&self) -> Option<u64> {
        self.shared.member_memory.own().map(|own| own.max_bytes)
    }

    fn shortage(&self, refusal: Refusal) -> Option<String> {
        match refusal {
            Refusal::OutOfMemory => self.shared.least_memory(),
            Refusal::DiskFull => self.shared.service.disk_shortages().into_iter().next(),
            _ => None,
        }
    }

    /// A member ends when its disk fails.
    fn disk_refusal(&self) -> Option<Refusal> {
        self.shared.disks.is_full().then_some(Refusal::DiskFull)
    }

    fn evictor(&self) -> Option<&Evictor> {
        self.shared.eviction.evictor.as_ref()
    }

    fn is_durable(&self) -> bool {
        self.is_durable
    }

    fn admin_api(&self) -> Option<&dyn AdminApi> {
        Some(&self.admin_handler)
    }

    fn member(&self) -> Option<&dyn MemberApi> {
        Some(&*self.shared)
    }
}

impl<E: Exportable> ReplicatedShared<E> {
    /// Whether the cluster has enabled updates. Until then a member may lack them, and polls too.
    fn has_updates(&self) -> bool {
        self.clock.now() != Err(Refusal::NoUpdates)
    }

    /// Executes gets whose records are at `slot`: at most one engine chunk.
    fn read(
        &self,
        chunk: &[ChunkOperation<'_>],
        replica: &PartitionView<E>,
        slot: u32,
        options: &GroupOptions,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let partition = chunk.first().map_or(slot, |first| first.partition);
        self.count_uses(chunk.iter().map(|placed| placed.operation));
        let reader = self.reader(partition, replica.time());
        let mut reader = reader.timed_by(Some(&self.clock));
        let mut read = |chunk: &[ChunkOperation<'_>]| {
            return_limits(options, None).read(answers, counters, |answers, counters| {
                reader.read(chunk, options.versions, answers, counters)
            })
        };
        if partition == slot {
            return read(chunk);
        }
        // An array on the stack: an allocation would take longer than the copy.
        let placed: [ChunkOperation<'_>; CHUNK_OPERATIONS] =
            std::array::from_fn(|at| ChunkOperation {
                partition: slot,
                ..chunk[at.min(chunk.len() - 1)]
            });
        read(&placed[..chunk.len().min(CHUNK_OPERATIONS)])
    }

    fn reader(&self, partition: u32, time: u64) -> ReplicaReader<'_, E> {
        #[cfg(feature = "simulation")]
        let time = match self.clock.now() {
            Ok(now) if mutant::is(Mutant::UncommittedExpiry) => time.max(now),
            _ => time,
        };
        ReplicaReader {
            engine: &self.engine,
            lister: &self.lister,
            partition,
            time,
        }
    }

    /// The answer to a group that this member turns out not to serve.
    fn not_here(&self, header: GroupHeader) -> Answer<'static> {
        match self.map.live().ownership(header.partition) {
            Some(known) if known.owner != self.server_index || known.epoch != header.epoch => {
                Answer::WrongOwner(known)
            }
            _ => Answer::Refused(Refusal::NoLeader),
        }
    }

    /// Refuses a group that this member turns out not to serve: it has the wrong owner, or no leader.
    fn send_away(&self, group: PendingReplicated<E>) {
        let header = group.group().header;
        group.refuse(self.not_here(header));
    }
}

impl<E: Exportable> ReplicatedPartition<E> {
    fn order(&self) -> std::sync::MutexGuard<'_, ConnectionOrder<PendingReplicated<E>>> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a new group to its connection's queue, and starts it if it need not wait for earlier ones. It runs on the connection's thread.
    fn enter(self: Arc<Self>, group: PendingReplicated<E>) {
        let kind = match writes(&group.group()) {
            true => GroupKind::Write,
            false => GroupKind::Read,
        };
        let entered = self.order().enter(group.connection(), kind, group);
        if let Some(group) = entered {
            let own_runtime = Handle::try_current();
            let runtime = own_runtime.as_ref().unwrap_or(&self.shared.runtime);
            self.dispatch(kind, group, runtime);
        }
    }

    /// Starts a group. A read waits for its read index in `runtime`.
    fn dispatch(self: &Arc<Self>, kind: GroupKind, group: PendingReplicated<E>, runtime: &Handle) {
        let queue_guard = QueueGuard {
            partition: Arc::clone(self),
            connection: group.connection(),
        };
        match kind {
            GroupKind::Write => writes::propose(group, queue_guard),
            GroupKind::Read => match group.group().options().any {
                Some(seen) => any_replica_reads::read(group, queue_guard, seen),
                None => self.reads.push(group, queue_guard, runtime),
            },
        }
    }
}

/// Refuses gets whose records are no longer on this server, as many as `answers` can take.
fn refuse_gets(
    chunk: &[ChunkOperation<'_>],
    answers: &mut impl AnswerSink,
    counters: &mut Counters,
) -> usize {
    let refusal = Answer::Refused(Refusal::NoLeader);
    let refused = chunk
        .iter()
        .take_while(|get| answers.answer(get.position, refusal))
        .count();
    counters.refused += refused as u64;
    refused
}

/// Whether a group must be proposed: it writes, or opens a session.
fn writes(group: &Group<'_>) -> bool {
    group.options().opens || group.writes()
}

impl<E: Exportable> Drop for QueueGuard<E> {
    fn drop(&mut self) {
        let next = self.partition.order().leave(self.connection);
        for (kind, group) in next {
            self.partition
                .dispatch(kind, group, &self.partition.shared.runtime);
        }
    }
}
