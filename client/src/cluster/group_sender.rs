//! Sends groups of a cluster's partitions until each is settled. The [`Client`](crate::Client) and the load driver both use it.
//!
//! ```text
//! send -> number of the partition's client session, connection to its leader -> GroupRequest -> settled
//!          ^  one is missing: wait for it                                          |
//!          '---- backoff, unless a refusal has named another leader <--------------' not settled
//! ```
//!
//! 1. A group that may have taken effect keeps its number, so it takes effect once.
//! 2. A group has its deadline from the moment that it could be sent first: as long as it waits behind other groups that the
//!    cluster answers, the deadline moves.
//! 3. A leader that has lost its partition, and does not say so, loses its connection: then its groups go to the next leader.
//! 4. If a caller withdraws its batch, the group is not resent. If the group was already sent, its outcome is unknown.

pub(super) mod request;

use self::request::{GroupRequest, InFlightGroup, RequestKind, SessionOpening};
use super::Retries;
use super::partition_group::{PartitionGroup, Sending};
use super::partition_session::{NoNumber, PartitionSession};
use super::retry_policy::{RetryDecision, RetryPolicy};
use crate::api::options::Reads;
use crate::backoff::Backoff;
use crate::error::{ConnectionError, Loss};
use crate::net::connection::Connection;
use crate::net::connection_pool::ConnectionPool;
use crate::routing::routing_table::RoutingTable;
use batchkv_protocol::interruptions::{CLOSE_ARRIVAL_TIME, CallerState};
use batchkv_protocol::partition_map::Ownership;
use batchkv_protocol::{Ack, Answer, GroupOptions, Refusal, Sequence};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// A pool should have a multiple of this many connections to each server. Groups that write have connections of their own,
/// because a server keeps the order of a connection's groups: reads would wait for the log.
#[doc(hidden)]
pub const CONNECTIONS_PER_INDEX: NonZeroUsize = NonZeroUsize::new(2).expect("it is not 0");

/// Time for a former leader to answer groups after the client has heard of another leader, and for any replica to answer reads.
const GRACE_TIME: Duration = Duration::from_millis(300);
/// Time between two checks for overdue answers, while groups are in flight.
const CHECK_TIME: Duration = Duration::from_millis(50);
/// Shortest time without an answer after which a connection is aborted, also if a group's deadline is shorter.
const ANSWER_TIME_MIN: Duration = Duration::from_secs(5);

/// Sends groups to the leaders of their partitions.
///
/// ```no_run
/// use batchkv_client::internal::cluster::group_sender::{GroupSender, SenderTask};
/// use batchkv_client::internal::cluster::partition_group::{GroupRequirements, PartitionGroup};
/// use batchkv_client::internal::connect::{ConnectOptions, greet};
/// use batchkv_client::internal::connection_pool::{ConnectionPool, Reconnector};
/// use batchkv_client::internal::operation_kind::{AnswerMismatch, OperationKind};
/// use batchkv_client::internal::pipelined_request::{LostRequest, PipelinedRequest};
/// use batchkv_client::protocol::{Ack, Answer, RequestWriter};
/// use batchkv_client::internal::routing_table::RoutingTable;
/// use batchkv_client::{Reads, internal::DEADLINE};
/// use std::{num::NonZeroUsize, sync::Arc};
///
/// /// Stores "apple" under "fruit".
/// struct Put {
///     partition: u32,
///     epoch: u64,
/// }
///
/// impl PartitionGroup for Put {
///     fn requirements(&self) -> GroupRequirements {
///         GroupRequirements {
///             partition: self.partition,
///             writes: true,
///             versions: false,
///             reads: Reads::Linearizable,
///             ack: Ack::Quorum,
///             value_bytes_max: None,
///             bytes_max: 100,
///             deadline: DEADLINE,
///             connection_index: 0,
///         }
///     }
///
///     fn begin_group(&mut self, epoch: u64, _is_resent: bool) {
///         self.epoch = epoch;
///     }
///
///     fn refused(&mut self, _first: usize, refusal: Answer<'static>) {
///         println!("not stored: {refusal:?}");
///     }
/// }
///
/// impl PipelinedRequest for Put {
///     fn operations(&self) -> usize {
///         1
///     }
///
///     fn write(&mut self, _index: usize, frame: &mut RequestWriter<'_>) -> bool {
///         let buffer = frame.put(self.partition, self.epoch, b"fruit", 5);
///         buffer.map(|buffer| buffer.copy_from_slice(b"apple")).is_some()
///     }
///
///     fn answer(&mut self, _index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
///         OperationKind::Put.check(&answer)
///     }
///
///     fn answered(&mut self, _operations: usize) {}
///
///     fn ended(self, outcome: Result<(), LostRequest>) {
///         println!("{outcome:?}");
///     }
/// }
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let options = ConnectOptions { maps: true, cluster: true, ..ConnectOptions::default() };
/// let greeting = greet("127.0.0.1:8080", &options).await?;
/// let routes = Arc::new(RoutingTable::new(greeting.map()));
/// let spawn = |reconnector: Reconnector<_>| drop(tokio::spawn(reconnector.keep()));
/// let pool = ConnectionPool::new(options, NonZeroUsize::MIN, true, Arc::clone(&routes), spawn);
/// pool.start("127.0.0.1:8080", vec![Some(greeting)]);
///
/// let partitioning = routes.live().partitioning();
/// let newest = (0..partitioning.partitions()).map(|_| 0.into()).collect();
/// let spawn = |task: SenderTask<Put>| drop(tokio::spawn(task.run()));
/// let sender = GroupSender::new(pool, newest, spawn);
/// sender.send(Put { partition: partitioning.of(b"fruit"), epoch: 0 });
/// # Ok(())
/// # }
/// ```
pub struct GroupSender<G: PartitionGroup> {
    pool: ConnectionPool<GroupRequest<G>>,
    partitions: Box<[PartitionSession]>,
    /// The newest log entry of each partition that the client has seen.
    newest: Arc<[AtomicU64]>,
    in_flight: Mutex<InFlightTable<G>>,
    /// Connections that have carried groups, if they are remembered.
    connections: Mutex<Vec<SharedConnection<G>>>,
    settled: AtomicU64,
    resent: AtomicU64,
    redirected: AtomicU64,
    spawn: fn(SenderTask<G>),
}

type SharedConnection<G> = Arc<Connection<GroupRequest<G>>>;

/// The groups that connections carry now.
struct InFlightTable<G: PartitionGroup> {
    /// By numbers, which rise.
    groups: BTreeMap<u64, SentGroup<G>>,
    next: u64,
    /// Whether a task checks them.
    is_checked: bool,
}

struct SentGroup<G: PartitionGroup> {
    connection: SharedConnection<G>,
    partition: u32,
    epoch: u64,
    /// When the connection is aborted.
    limit: Instant,
}

/// What a group lacks before it can be sent.
enum Missing {
    /// A number of the partition's session.
    Number(NoNumber),
    /// A connection to the partition's leader.
    Connection(Ownership),
}

/// Work of a [`GroupSender`] that waits for something: spawn [`run`](Self::run) on a tokio runtime with time enabled.
pub struct SenderTask<G: PartitionGroup>(Work<G>);

enum Work<G: PartitionGroup> {
    /// Send this group as soon as that is possible.
    Deliver(Box<InFlightGroup<G>>),
    /// Look for overdue answers while groups are in flight.
    Check(Weak<GroupSender<G>>),
}

impl<G: PartitionGroup> SenderTask<G> {
    /// Does the work.
    pub async fn run(self) {
        match self.0 {
            Work::Deliver(group) => Arc::clone(&group.sender).deliver(group).await,
            Work::Check(sender) => loop {
                sleep(CHECK_TIME).await;
                let sender = sender.upgrade();
                if !sender.is_some_and(|sender| sender.abort_overdue()) {
                    return;
                }
            },
        }
    }
}

impl<G: PartitionGroup> GroupSender<G> {
    /// A sender over the connections of `pool`. `newest` has the newest log entry of each partition that this client has seen,
    /// and is updated; several senders may share it. `spawn` must spawn [`SenderTask::run`].
    #[must_use]
    pub fn new(
        pool: ConnectionPool<GroupRequest<G>>,
        newest: Arc<[AtomicU64]>,
        spawn: fn(SenderTask<G>),
    ) -> Arc<Self> {
        Arc::new(Self {
            partitions: newest.iter().map(|_| PartitionSession::default()).collect(),
            pool,
            newest,
            in_flight: Mutex::new(InFlightTable {
                groups: BTreeMap::new(),
                next: 0,
                is_checked: false,
            }),
            connections: Mutex::default(),
            settled: AtomicU64::new(0),
            resent: AtomicU64::new(0),
            redirected: AtomicU64::new(0),
            spawn,
        })
    }

    /// The connections to all servers.
    #[must_use]
    pub fn pool(&self) -> &ConnectionPool<GroupRequest<G>> {
        &self.pool
    }

    /// The owners of partitions and the addresses of servers.
    #[must_use]
    pub fn routes(&self) -> &Arc<RoutingTable> {
        self.pool.routes()
    }

    /// Every connection that has carried a group, in the order of first use, if `G`
    /// [remembers](PartitionGroup::REMEMBERS_CONNECTIONS) them.
    #[must_use]
    pub fn connections(&self) -> Vec<Arc<Connection<GroupRequest<G>>>> {
        lock(&self.connections).clone()
    }

    /// Number of groups that were resent so far.
    #[must_use]
    pub fn retries(&self) -> Retries {
        Retries {
            resent: self.resent.load(Ordering::Relaxed),
            redirected: self.redirected.load(Ordering::Relaxed),
        }
    }

    /// Sends a group now, or as soon as that is possible, until it is settled or its deadline has passed.
    pub fn send(self: &Arc<Self>, group: G) {
        let group = Box::new(InFlightGroup::new(Arc::clone(self), group));
        if group.group.caller_state() != CallerState::Connected {
            self.deliver_later(group);
        } else if let Err((group, _)) = self.try_send(group) {
            self.deliver_later(group);
        }
    }

    fn deliver_later(&self, group: Box<InFlightGroup<G>>) {
        (self.spawn)(SenderTask(Work::Deliver(group)));
    }

    /// The partition's leader, as far as the client knows.
    pub(super) fn leader(&self, partition: u32) -> Ownership {
        let leader = self.routes().live().ownership(partition);
        leader.expect("a group's partition is one of the map's")
    }

    pub(super) fn session(&self, partition: u32) -> &PartitionSession {
        &self.partitions[partition as usize]
    }

    fn newest(&self, partition: u32) -> &AtomicU64 {
        &self.newest[partition as usize]
    }

    /// Sends a group, or returns it with what it lacks.
    fn try_send(
        self: &Arc<Self>,
        mut group: Box<InFlightGroup<G>>,
    ) -> Result<(), (Box<InFlightGroup<G>>, Missing)> {
        let needs = group.needs;
        group.generation = self.routes().generation();
        let leader = self.leader(needs.partition);
        let sequence = match self.sequence(&mut group) {
            Ok(sequence) => sequence,
            Err(missing) => return Err((group, Missing::Number(missing))),
        };
        let reads_any = needs.reads == Reads::Any;
        let any = match reads_any && !needs.writes && !group.was_sent {
            true => self.pool.any_standing(needs.connection_index),
            false => None,
        };
        let goes_to_any = any.is_some();
        let index = needs
            .connection_index
            .wrapping_mul(CONNECTIONS_PER_INDEX.get())
            + usize::from(needs.writes);
        let leaders = || self.pool.standing(leader.owner, index);
        let Some(connection) = any.or_else(leaders) else {
            return Err((group, Missing::Connection(leader)));
        };
        let options = GroupOptions {
            sequence,
            any: reads_any.then_some(0),
            ack: if needs.writes {
                needs.ack
            } else {
                Ack::default()
            },
            versions: needs.versions,
            value_bytes_max: needs.value_bytes_max,
            ..GroupOptions::default()
        };
        let sending = Sending {
            connection: self.remember(&connection),
            server: connection.hello().server_index,
            is_resent: group.was_sent,
            is_redirected: group.is_redirected,
        };
        self.resent
            .fetch_add(sending.is_resent.into(), Ordering::Relaxed);
        let now = Instant::now();
        let number = self.add_in_flight(SentGroup {
            connection: Arc::clone(&connection),
            partition: needs.partition,
            epoch: leader.epoch,
            limit: match goes_to_any {
                true => now + GRACE_TIME,
                false => group.deadline.max(now + ANSWER_TIME_MIN),
            },
        });
        group.begin_sending(number, leader.epoch, options, sending);
        connection.submit(GroupRequest(RequestKind::Group(group)));
        Ok(())
    }

    /// The group's number in the partition's session, if it needs one.
    fn sequence(&self, group: &mut InFlightGroup<G>) -> Result<Option<Sequence>, NoNumber> {
        if !group.needs.writes {
            return Ok(None);
        }
        let may_be_applied = group.policy.may_be_applied;
        let session = self.session(group.needs.partition);
        let sequence = session.sequence(&mut group.numbered, may_be_applied);
        sequence.map(Some)
    }

    /// The number of a connection among those that have carried groups.
    fn remember(&self, connection: &SharedConnection<G>) -> usize {
        if !G::REMEMBERS_CONNECTIONS {
            return 0;
        }
        let mut connections = lock(&self.connections);
        let known = connections
            .iter()
            .rposition(|known| Arc::ptr_eq(known, connection));
        known.unwrap_or_else(|| {
            connections.push(Arc::clone(connection));
            connections.len() - 1
        })
    }

    fn add_in_flight(self: &Arc<Self>, group: SentGroup<G>) -> u64 {
        let mut table = lock(&self.in_flight);
        let number = table.next;
        table.next += 1;
        table.groups.insert(number, group);
        let is_checked = std::mem::replace(&mut table.is_checked, true);
        drop(table);
        if !is_checked {
            (self.spawn)(SenderTask(Work::Check(Arc::downgrade(self))));
        }
        number
    }

    fn remove_in_flight(&self, number: u64) {
        lock(&self.in_flight).groups.remove(&number);
    }

    /// Shortens the timeout of these partitions' groups in flight to `CHECK_TIME`. A timeout aborts the group's connection.
    pub(super) fn abort_unless_answered_soon(&self, partitions: impl Iterator<Item = u32>) {
        let partitions: BTreeSet<u32> = partitions.collect();
        let limit = Instant::now() + CHECK_TIME;
        for group in lock(&self.in_flight).groups.values_mut() {
            if partitions.contains(&group.partition) {
                group.limit = group.limit.min(limit);
            }
        }
    }

    /// Aborts connections with overdue answers, so that their groups are sent again. Returns whether groups are in flight.
    fn abort_overdue(&self) -> bool {
        let (now, mut table) = (Instant::now(), lock(&self.in_flight));
        table.is_checked = !table.groups.is_empty();
        for group in table.groups.values_mut() {
            if self.leader(group.partition).epoch > group.epoch {
                group.limit = group.limit.min(now + GRACE_TIME);
            }
            if now >= group.limit {
                group.connection.abandon();
            }
        }
        table.is_checked
    }

    /// Sends a group as soon as it lacks nothing. Waits first if it comes back from a connection without being settled.
    async fn deliver(self: Arc<Self>, mut group: Box<InFlightGroup<G>>) {
        if group.was_sent && !self.may_resend(&mut group).await {
            return group.give_up();
        }
        loop {
            if group.group.caller_state() == CallerState::Uncertain {
                sleep(CLOSE_ARRIVAL_TIME).await;
            }
            let is_unwanted = !group.was_sent && !group.group.is_wanted();
            if is_unwanted || group.group.caller_state() == CallerState::Departed {
                return group.give_up();
            }
            let settled = self.settled.load(Ordering::Relaxed);
            let missing;
            (group, missing) = match self.try_send(group) {
                Ok(()) => return,
                Err(stopped) => stopped,
            };
            let deadline = group.deadline;
            tokio::select! {
                waited = self.wait_for(&missing, &mut group) => if let Err(reason) = waited {
                    return group.refuse(reason);
                },
                () = sleep_until(deadline) => return group.give_up(),
                () = self.pool.closed() => return group.give_up(),
            }
            let is_progress = self.settled.load(Ordering::Relaxed) > settled;
            if matches!(missing, Missing::Number(NoNumber::Full)) && is_progress {
                group.restart_deadline();
            }
        }
    }

    /// Does what the last answer asks for, and waits if that is due. Returns whether there is time to send the group again.
    async fn may_resend(&self, group: &mut InFlightGroup<G>) -> bool {
        group.is_redirected = false;
        match group.decision.take() {
            Some(RetryDecision::Again(Some(leader))) => {
                self.redirected.fetch_add(1, Ordering::Relaxed);
                self.routes().offer(group.needs.partition, leader);
                group.is_redirected = true;
                // This server was not the leader, and has named it. There is nothing to wait for, the first time.
                if !std::mem::replace(&mut group.was_redirected, true) {
                    return true;
                }
            }
            Some(RetryDecision::NewSession) => {
                let session = self.session(group.needs.partition);
                session.forget(group.numbered.take());
            }
            _ => {}
        }
        // A group that is sent as the time runs out would become unknown for nothing.
        if Instant::now() + group.backoff.longest() >= group.deadline {
            return false;
        }
        self.pause(group.generation, &mut group.backoff).await;
        true
    }

    /// Waits until the group may have what it lacks, or returns the reason why it never will.
    async fn wait_for(
        &self,
        missing: &Missing,
        group: &mut InFlightGroup<G>,
    ) -> Result<(), Refusal> {
        let (partition, deadline) = (group.needs.partition, group.deadline);
        let is_there = match missing {
            Missing::Number(NoNumber::Full) => {
                let session = self.session(partition);
                session.wait_for_number(&mut group.numbered).await;
                true
            }
            Missing::Number(NoNumber::NoSession) => self.open_session(partition, deadline).await?,
            Missing::Connection(leader) => tokio::select! {
                connection = self.pool.connection(leader.owner, deadline) => {
                    let is_there = connection.is_ok();
                    group.cause = connection.err().or(group.cause.take());
                    is_there
                }
                () = self.another_leader(partition, *leader) => true,
            },
        };
        if !is_there {
            self.pause(group.generation, &mut group.backoff).await;
        }
        Ok(())
    }

    /// Waits for a time that grows, or until the client has learnt more about the cluster than `generation`.
    async fn pause(&self, generation: u64, backoff: &mut Backoff) {
        tokio::select! {
            () = self.routes().changed_since(generation) => {}
            () = sleep(backoff.next_pause()) => {}
        }
    }

    /// Waits until the client knows a later leader than `known`.
    async fn another_leader(&self, partition: u32, known: Ownership) {
        loop {
            let generation = self.routes().generation();
            if self.leader(partition).epoch > known.epoch {
                return;
            }
            self.routes().changed_since(generation).await;
        }
    }

    /// Opens a session in the partition, unless another group has done so meanwhile. Returns whether there is one, or a
    /// final refusal.
    async fn open_session(&self, partition: u32, deadline: Instant) -> Result<bool, Refusal> {
        let session = self.session(partition);
        let _opening = session.opening().await;
        if session.is_open() {
            return Ok(true);
        }
        let leader = self.leader(partition);
        let opened = async {
            let connection = self.pool.connection(leader.owner, deadline).await.ok()?;
            let (opening, opened) = SessionOpening::new(partition, leader.epoch);
            connection.submit(GroupRequest(RequestKind::OpenSession(opening)));
            opened.await.ok()
        };
        let opened = tokio::select! {
            opened = opened => opened,
            () = self.another_leader(partition, leader) => None,
        };
        match opened {
            Some(Ok(name)) => session.open(name),
            Some(Err(Some(Answer::WrongOwner(known)))) => {
                self.redirected.fetch_add(1, Ordering::Relaxed);
                self.routes().offer(partition, known);
            }
            Some(Err(Some(Answer::Refused(reason))))
                if RetryPolicy::default().refused(reason).is_none() =>
            {
                return Err(reason);
            }
            _ => {}
        }
        Ok(session.is_open())
    }

    fn count_settled(&self) {
        self.settled.fetch_add(1, Ordering::Relaxed);
    }

    /// Why a group without any other cause was not settled.
    pub(super) fn no_answer(&self, partition: u32, deadline: Duration) -> Arc<ConnectionError> {
        let leader = self.leader(partition).owner;
        if let Some(failure) = self.pool.failure(leader)
            && matches!(failure.loss, Loss::NotBack(_))
        {
            return failure;
        }
        let address = self.pool.routes().addresses(leader).into_iter().next();
        Arc::new(ConnectionError {
            address: address.unwrap_or_else(|| format!("the leader of partition {partition}")),
            loss: match self.pool.is_closed() {
                true => Loss::ClosedHere,
                false => Loss::Unsettled(deadline),
            },
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex
        .lock()
        .expect("nothing panics while it holds the lock")
}

impl<G: PartitionGroup> fmt::Debug for GroupSender<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupSender")
            .field("retries", &self.retries())
            .finish_non_exhaustive()
    }
}
