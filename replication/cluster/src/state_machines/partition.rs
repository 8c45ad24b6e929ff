//! A partition's replica as a state machine of its Raft group.

use super::import_memory::RunningImport;
use super::import_resources::{ImportAttempt, ImportResources};
use super::inline_apply::are_quick;
use super::partition_size;
use super::partition_slots::PartitionSlots;
use super::proposal_context::{AppliedPosition, ProposalContext};
use super::snapshot_admission::Resource;
use super::workers::Workers;
use crate::limits::snapshot_bytes_max;
use crate::mutex::Mutex;
use crate::replica::{self, ProposalAnswer, Replica, ReplicaFault, SnapshotId};
use batchkv_consensus::{
    BacklogReserver, CommittedEntry, ProposeError, SnapshotImport, SnapshotStream, StateMachine,
};
use batchkv_protocol::Sequence;
use batchkv_store::Exportable;
use batchkv_store::memory_limit::PutReservations;
use bytes::Bytes;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// One member of a partition's group: a [`Replica`] whose entries are applied by workers, unless they are few and short.
#[derive(Debug)]
pub struct PartitionMachine<E, P = ()> {
    member: Arc<ReplicaMember<E>>,
    reservations: PutReservations,
    context: PhantomData<fn(P)>,
}

/// State shared by the machine, its snapshots and its imports.
#[derive(Debug)]
struct ReplicaMember<E> {
    partition: u32,
    engine: Arc<E>,
    slots: Arc<PartitionSlots>,
    workers: Arc<Workers>,
    /// Locked by one job of the partition's worker, or briefly by the consensus thread.
    replica: Mutex<Replica<E>>,
    /// Number of the latest import; earlier ones must no longer use the spare slot.
    import: AtomicU64,
    /// Number of imports in progress.
    imports: AtomicUsize,
    /// Empty for a replica that belongs to no server.
    resources: OnceLock<Arc<ImportResources>>,
    /// Index of the newest entry whose effects the records may show. It is raised before the entry is applied.
    newest: AtomicU64,
    /// The partition's time. It is raised after the records have changed, and before a proposal is answered.
    time: AtomicU64,
    /// These two are copies of the replica's figures, so that readers need not wait for its lock.
    value_bytes_max: AtomicUsize,
    outcome_bytes: AtomicUsize,
    size_estimate: Mutex<Option<SizeEstimate>>,
}

/// The memory of a replica's records when `newest` was the index of its newest entry.
#[derive(Debug, Clone, Copy)]
struct SizeEstimate {
    newest: u64,
    bytes: u64,
}

impl<E: Exportable, P: ProposalContext> PartitionMachine<E, P> {
    /// Creates an empty replica of `partition`. The engine must have no record of it.
    #[must_use]
    pub fn new(
        partition: u32,
        engine: Arc<E>,
        slots: Arc<PartitionSlots>,
        workers: Arc<Workers>,
    ) -> Self {
        let replica = Replica::new(Arc::clone(&engine), slots.of(partition));
        Self::with(replica, partition, engine, slots, workers)
    }

    /// Uses an existing replica, at the location that `slots` has for `partition`.
    #[must_use]
    pub fn with(
        replica: Replica<E>,
        partition: u32,
        engine: Arc<E>,
        slots: Arc<PartitionSlots>,
        workers: Arc<Workers>,
    ) -> Self {
        let (newest, time) = (replica.applied(), replica.time());
        Self {
            member: Arc::new(ReplicaMember {
                partition,
                engine,
                slots,
                workers,
                value_bytes_max: AtomicUsize::new(replica.value_bytes_max()),
                outcome_bytes: AtomicUsize::new(replica.sessions().bytes()),
                size_estimate: Mutex::default(),
                replica: Mutex::new(replica),
                import: AtomicU64::new(0),
                imports: AtomicUsize::new(0),
                resources: OnceLock::new(),
                newest: AtomicU64::new(newest),
                time: AtomicU64::new(time),
            }),
            reservations: PutReservations::default(),
            context: PhantomData,
        }
    }

    /// Makes a snapshot of the partition wait or fail if the server has too little memory or disk space for it.
    #[must_use]
    pub(crate) fn copying_within(self, resources: Arc<ImportResources>) -> Self {
        let _set_once = self.member.resources.set(resources);
        self
    }

    /// Makes other leaders' proposals count as puts in flight until they are applied. Otherwise this server would give their
    /// memory to its own partitions, too.
    #[must_use]
    pub(crate) fn reserving_in(self, reservations: PutReservations) -> Self {
        Self {
            reservations,
            ..self
        }
    }

    /// A view of the replica for code outside its group.
    #[must_use]
    pub fn watch(&self) -> PartitionView<E> {
        PartitionView(Arc::clone(&self.member))
    }
}

/// Read access to a replica from outside its group.
#[derive(Debug)]
pub struct PartitionView<E>(Arc<ReplicaMember<E>>);

impl<E> Clone for PartitionView<E> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<E: Exportable> PartitionView<E> {
    /// Why the replica has stopped, if it has. Its server must then leave the group, and may get a new copy.
    #[must_use]
    pub fn fault(&self) -> Option<ReplicaFault> {
        self.0.replica.lock().fault().cloned()
    }

    /// Whether both views are of the same replica. A replica that ended and was started again is a different one.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether a snapshot that will replace the replica's state is being received.
    #[must_use]
    pub fn is_importing(&self) -> bool {
        self.0.imports.load(Ordering::Relaxed) > 0
    }

    /// Index of the newest entry whose effects a completed read may have seen.
    #[must_use]
    pub fn newest(&self) -> u64 {
        self.0.newest.load(Ordering::Relaxed)
    }

    /// The partition's time, as far as it is applied here.
    #[must_use]
    pub fn time(&self) -> u64 {
        self.0.time.load(Ordering::Acquire)
    }

    /// An upper bound on the length of the partition's values.
    #[must_use]
    pub fn value_bytes_max(&self) -> usize {
        self.0.value_bytes_max.load(Ordering::Relaxed)
    }

    /// The memory of the outcomes that the replica remembers for resent groups.
    #[must_use]
    pub fn outcome_bytes(&self) -> usize {
        self.0.outcome_bytes.load(Ordering::Relaxed)
    }

    /// See [`ClientSessions::releases`](crate::ClientSessions::releases). There are none if the partition's worker has ended.
    pub(crate) async fn releases(&self, bytes_max: usize) -> Vec<Sequence> {
        let select = move |replica: &mut Replica<E>| replica.sessions().releases(bytes_max);
        self.0.work(select).await.unwrap_or_default()
    }

    /// Runs `work` on the partition's worker, between two entries; `None` if the worker has ended.
    pub async fn on_worker<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.0.workers.run(self.0.partition, work).await
    }

    /// Starts a snapshot for a backup, which is read while the replica continues; `None` if the partition's worker has ended.
    pub(crate) async fn snapshot(&self) -> Option<PartitionSnapshot<E>> {
        let id = self.0.work(Replica::begin_backup).await?;
        Some(PartitionSnapshot::new(&self.0, id))
    }

    /// The digest at the last consistency marker that was applied.
    pub(crate) async fn marked(&self) -> Option<replica::Digest> {
        self.0.work(|replica| replica.marked()).await.flatten()
    }

    /// Returns the first replica of the partition's next `incarnation`, see [`Replica::reincarnate`]. It contains the
    /// `last` entries of this incarnation, which were not applied yet. `None` if the partition's worker has ended.
    pub(crate) async fn reincarnate(
        &self,
        incarnation: u64,
        unix_nanos: u64,
        last: Vec<CommittedEntry<()>>,
    ) -> Option<Replica<E>> {
        let begin = move |replica: &mut Replica<E>| {
            for entry in last {
                let proposals = entry.proposals.iter().map(|proposal| &proposal.bytes[..]);
                // A replica that has stopped by a fault keeps the state that it has.
                let _fault = replica.apply(entry.index, entry.time_millis, proposals, |_, _| {});
            }
            replica.reincarnate(incarnation, unix_nanos)
        };
        self.0.work(begin).await
    }

    /// The replica's digest, which is equal on all members at the same entry. It reads each record, and no entry is
    /// applied meanwhile.
    pub async fn digest(&self) -> Option<replica::Digest> {
        self.0.work(|replica| replica.digest()).await
    }
}

impl<E: Exportable> ReplicaMember<E> {
    fn has_records(&self) -> bool {
        self.engine.records(self.slots.of(self.partition)) > 0
    }

    /// The estimate is cached until the next entry, because a waiting snapshot polls it, and a sample may scan the whole partition.
    fn record_bytes(&self) -> u64 {
        let newest = self.newest.load(Ordering::Relaxed);
        let mut kept = self.size_estimate.lock();
        if let Some(estimate) = kept.filter(|it| it.newest == newest) {
            return estimate.bytes;
        }
        let bytes = partition_size::estimate(&*self.engine, self.slots.of(self.partition));
        *kept = Some(SizeEstimate { newest, bytes });
        bytes
    }

    fn publish_sizes(&self, replica: &Replica<E>) {
        self.value_bytes_max
            .store(replica.value_bytes_max(), Ordering::Relaxed);
        self.outcome_bytes
            .store(replica.sessions().bytes(), Ordering::Relaxed);
    }

    /// Runs `work` on the replica, on the partition's worker.
    async fn work<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Replica<E>) -> T + Send + 'static,
    ) -> Option<T> {
        let member = Arc::clone(self);
        let job = move || work(&mut member.replica.lock());
        self.workers.run(self.partition, job).await
    }
}

impl<E: Exportable, P: ProposalContext> StateMachine for PartitionMachine<E, P> {
    type Context = P;
    type Answer = P::Done;
    type Snapshot = PartitionSnapshot<E>;
    type Import = PartitionImport<E>;

    async fn apply(&mut self, entries: Vec<CommittedEntry<P>>) -> Result<Vec<P::Done>, String> {
        let slot = self.member.slots.of(self.member.partition);
        if let Some(last) = entries.last() {
            self.member.newest.fetch_max(last.index, Ordering::Relaxed);
        }
        if self.member.engine.are_writes_brief()
            && let Some(_worker) = self.member.workers.hold_idle(self.member.partition)
            && let Some(mut replica) = self.member.replica.try_lock()
            && are_quick(&entries, replica.value_bytes_max())
        {
            return apply_all(&mut replica, entries, slot, &self.member);
        }
        let member = Arc::clone(&self.member);
        let work = move |replica: &mut Replica<E>| apply_all(replica, entries, slot, &member);
        let applied = self.member.work(work).await;
        applied.ok_or_else(|| "the partition's worker has ended".to_owned())?
    }

    fn backlog_reserver(&self) -> Option<BacklogReserver> {
        let reservations = self.reservations.clone();
        Some(Box::new(move |bytes| {
            // A reservation without a bound is never refused.
            Box::new(reservations.reserve(bytes, u64::MAX, 1))
        }))
    }

    fn appended(context: &mut P) {
        context.appended();
    }

    fn refused(context: P, error: &ProposeError) {
        context.refused(error);
    }

    fn snapshot(&mut self) -> PartitionSnapshot<E> {
        let id = self.member.replica.lock().begin_lazy_snapshot();
        PartitionSnapshot::new(&self.member, id)
    }

    fn admits_import(&mut self) -> bool {
        let member = &self.member;
        let resources = member.resources.get();
        resources.is_none_or(|resources| {
            resources.admits(member.partition, member.record_bytes(), &*member.engine)
        })
    }

    fn import(&mut self) -> PartitionImport<E> {
        let member = &self.member;
        let resources = member.resources.get();
        let live_bytes = member.engine.live_bytes();
        PartitionImport {
            member: Arc::clone(&self.member),
            number: self.member.import.fetch_add(1, Ordering::Relaxed) + 1,
            import: None,
            running: resources.map(|it| it.memory.begin(member.record_bytes(), live_bytes)),
            attempt: resources.map(|it| it.begin(member.partition)),
            _importing: ImportCounter::begin(&self.member),
        }
    }

    async fn install(&mut self, import: PartitionImport<E>) -> Result<(), String> {
        let mut arrived = import;
        let member = Arc::clone(&arrived.member);
        let import = arrived.import.take();
        let import = import.ok_or("no chunk of the snapshot was received")?;
        let imported = import.finish().map_err(|error| error.to_string())?;
        let install = move |replica: &mut Replica<E>| {
            if let Some(fault) = replica.fault() {
                return Err(fault.to_string());
            }
            let newest = imported.applied();
            member.newest.fetch_max(newest, Ordering::Relaxed);
            *replica = imported;
            let old = member.slots.swap(member.partition);
            member.time.store(replica.time(), Ordering::Release);
            member.publish_sizes(replica);
            member.engine.clear(old);
            Ok(())
        };
        let installed = self.member.work(install).await;
        drop(arrived);
        installed.ok_or_else(|| "the partition's worker has ended".to_owned())?
    }
}

/// Applies entries, and answers their proposers also after a fault.
fn apply_all<E: Exportable, P: ProposalContext>(
    replica: &mut Replica<E>,
    entries: Vec<CommittedEntry<P>>,
    slot: u32,
    member: &ReplicaMember<E>,
) -> Result<Vec<P::Done>, String> {
    let mut done = Vec::new();
    let applied = entries
        .into_iter()
        .map(|entry| apply(replica, entry, slot, &member.time, &mut done))
        .fold(Ok(()), Result::and);
    member.publish_sizes(replica);
    applied.map(|()| done).map_err(|fault| fault.to_string())
}

/// Applies an entry and answers its proposers. If the replica has stopped, the outcome is unknown.
fn apply<E: Exportable, P: ProposalContext>(
    replica: &mut Replica<E>,
    entry: CommittedEntry<P>,
    slot: u32,
    published_time: &AtomicU64,
    done: &mut Vec<P::Done>,
) -> Result<(), ReplicaFault> {
    let (bytes, context): (Vec<Bytes>, Vec<Option<P>>) = entry
        .proposals
        .into_iter()
        .map(|one| (one.bytes, one.context))
        .unzip();
    let index = entry.index;
    let mut context = context.into_iter();
    let mut answer = |answer, time| {
        published_time.store(time, Ordering::Release);
        let context = context.next().flatten();
        done.extend(
            context.map(|context| context.applied(answer, AppliedPosition { slot, index, time })),
        );
    };
    let proposals = bytes.iter().map(|bytes| &bytes[..]);
    let applied = replica.apply(entry.index, entry.time_millis, proposals, &mut answer);
    if applied.is_err() {
        bytes
            .iter()
            .for_each(|_| answer(ProposalAnswer::Unknown, replica.time()));
    }
    applied
}

/// A snapshot that is being sent. An empty chunk tells the receiver that it was aborted.
#[derive(Debug)]
pub struct PartitionSnapshot<E: Exportable> {
    member: Arc<ReplicaMember<E>>,
    id: SnapshotId,
    is_ended: bool,
    is_falling_behind: bool,
}

impl<E: Exportable> PartitionSnapshot<E> {
    fn new(member: &Arc<ReplicaMember<E>>, id: SnapshotId) -> Self {
        Self {
            member: Arc::clone(member),
            id,
            is_ended: false,
            is_falling_behind: false,
        }
    }
}

impl<E: Exportable> SnapshotStream for PartitionSnapshot<E> {
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_ended {
            return None;
        }
        let id = self.id;
        let max_bytes = self
            .member
            .resources
            .get()
            .and_then(|it| it.memory.max_bytes);
        let next = move |replica: &mut Replica<E>| {
            if let Some(max_bytes) = max_bytes {
                replica.limit_snapshot(id, snapshot_bytes_max(max_bytes));
            }
            (replica.next_chunk(id), replica.is_falling_behind(id))
        };
        match self.member.work(next).await {
            Some((Ok(Some(chunk)), is_falling_behind)) => {
                self.is_falling_behind = is_falling_behind;
                Some(chunk.into())
            }
            Some((Ok(None), _)) => {
                self.is_ended = true;
                None
            }
            Some((Err(_), _)) | None => {
                self.is_ended = true;
                Some(Bytes::new())
            }
        }
    }

    fn is_falling_behind(&self) -> bool {
        self.is_falling_behind
    }
}

impl<E: Exportable> Drop for PartitionSnapshot<E> {
    fn drop(&mut self) {
        self.member.replica.lock().end_snapshot(self.id);
    }
}

/// A snapshot that is being received, into the partition's spare slot.
#[derive(Debug)]
pub struct PartitionImport<E: Exportable> {
    member: Arc<ReplicaMember<E>>,
    number: u64,
    /// `None` before the first chunk, and while a worker uses it.
    import: Option<replica::ReplicaImport<E>>,
    /// Kept until the replaced records, or the aborted copy, are deleted.
    running: Option<RunningImport>,
    attempt: Option<ImportAttempt>,
    _importing: ImportCounter<E>,
}

/// Counts an import in progress.
#[derive(Debug)]
struct ImportCounter<E>(Arc<ReplicaMember<E>>);

impl<E> ImportCounter<E> {
    fn begin(member: &Arc<ReplicaMember<E>>) -> Self {
        member.imports.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(member))
    }
}

impl<E> Drop for ImportCounter<E> {
    fn drop(&mut self) {
        self.0.imports.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<E: Exportable> SnapshotImport for PartitionImport<E> {
    fn check_capacity(&mut self, bytes: usize) -> Result<(), String> {
        let (Some(resources), Some(attempt)) = (self.member.resources.get(), self.attempt) else {
            return Ok(());
        };
        resources.check_chunk(attempt, bytes as u64, &*self.member.engine)
    }

    async fn take(&mut self, chunk: Bytes) -> Result<(), String> {
        if chunk.is_empty() {
            let reason = "the sender aborted the snapshot, usually because new writes were faster than the copy";
            return Err(reason.to_owned());
        }
        let (member, number, import) = (Arc::clone(&self.member), self.number, self.import.take());
        let attempt = self.attempt;
        let work = move || take(&member, number, import, attempt, &chunk);
        let taken = self.member.workers.run(self.member.partition, work).await;
        self.import = Some(taken.ok_or("the partition's worker has ended")??);
        Ok(())
    }
}

/// Deletes the received part of an aborted snapshot.
impl<E: Exportable> Drop for PartitionImport<E> {
    fn drop(&mut self) {
        let Some(import) = self.import.take() else {
            return;
        };
        let (member, number) = (Arc::clone(&self.member), self.number);
        let running = self.running.take();
        let clear = move || {
            // A later import already uses the slot, and has cleared it.
            if member.import.load(Ordering::Relaxed) == number {
                import.abandon();
            }
            drop(running);
        };
        drop(self.member.workers.run(self.member.partition, clear));
    }
}

/// Imports a chunk on the partition's worker, so that no other import can interfere.
fn take<E: Exportable>(
    member: &ReplicaMember<E>,
    number: u64,
    import: Option<replica::ReplicaImport<E>>,
    attempt: Option<ImportAttempt>,
    chunk: &[u8],
) -> Result<replica::ReplicaImport<E>, String> {
    if member.import.load(Ordering::Relaxed) != number {
        return Err("a later snapshot is being received".to_owned());
    }
    let begin = || {
        let spare = member.slots.spare(member.partition);
        replica::ReplicaImport::begin(Arc::clone(&member.engine), spare)
    };
    let mut import = import.unwrap_or_else(begin);
    let mut taken = import.take(chunk).map_err(|error| error.to_string());
    let slots = member.slots.engine_partitions();
    if let (Some(resources), Some(attempt)) = (member.resources.get(), attempt)
        && !member.has_records()
        && let Err(reason) = resources.memory.check_first_copy(&*member.engine, slots)
    {
        resources.fail(attempt, Resource::RecordLimit);
        taken = Err(reason);
    }
    match taken {
        Ok(()) => Ok(import),
        Err(reason) => {
            import.abandon();
            Err(reason)
        }
    }
}
