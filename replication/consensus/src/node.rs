//! A node: one thread that runs all groups of a server.

use std::io;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::config::Config;
use crate::error::StartError;
use crate::group::{GroupHandle, GroupStart};
use crate::journal::RecoveredJournal;
use crate::node_groups::{ForcedGroup, NodeGroups};
use crate::poll::ReadPoller;
use crate::snapshot_throttle::SnapshotRules;
use crate::state_machine::{CommittedEntry, StateMachine};
use crate::task;
use crate::thread::Thread;
use crate::transport::Transport;

/// A job for the consensus thread.
type Job = Box<dyn FnOnce(Rc<NodeGroups>) -> LocalBoxFuture<'static, ()> + Send>;

/// A node and its thread. Dropping it ends the thread like a killed process: other nodes are not notified.
pub struct Node {
    id: u64,
    jobs: Option<mpsc::UnboundedSender<Job>>,
    thread: Thread,
    poller: ReadPoller,
}

impl Node {
    /// Starts the thread of node `id`. `transport` creates the node's transport on that thread. `seed` determines election
    /// timeouts; it should differ between nodes and between starts.
    ///
    /// A node without persistent state must never start again under an earlier id: the crate root explains why.
    pub fn start<T>(id: u64, seed: u64, transport: T) -> Result<Self, StartError>
    where
        T: FnOnce() -> io::Result<Rc<dyn Transport>> + Send + 'static,
    {
        let (jobs, requests) = mpsc::unbounded_channel();
        let poller = ReadPoller::new();
        let reads = poller.clone();
        let make_future = move || {
            let groups = NodeGroups::new(id, transport()?);
            groups.rpc.number_from(seed);
            Ok(async move {
                tokio::select! {
                    biased;
                    () = serve(&groups, requests) => {}
                    () = reads.run(id, Rc::clone(&groups.rpc)) => {}
                }
                reads.close();
                if !Thread::ENDS_ITS_TASKS {
                    groups.stop().await;
                }
            })
        };
        let thread = Thread::start(format!("consensus-{id}"), seed, make_future)?;
        Ok(Self {
            id,
            jobs: Some(jobs),
            poller,
            thread,
        })
    }

    /// The node's id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Gets read indexes for many groups at once.
    pub fn poller(&self) -> &ReadPoller {
        &self.poller
    }

    /// Continues with the node's state on disk. Call it before any group starts; the groups then store their persistent state
    /// there. A group that the node [had](RecoveredJournal::groups) is started with its recovered state.
    pub async fn recover(&self, journal: RecoveredJournal) -> Result<(), StartError> {
        self.call(async move |groups| groups.recover(journal))
            .await?
    }

    /// Stores metadata for the next start, in place of the previous metadata. Returns when it is durable, if the node has a
    /// disk.
    pub async fn save_metadata(&self, metadata: Bytes) -> Result<(), StartError> {
        self.call(async move |groups| groups.save_metadata(metadata).await)
            .await?
    }

    /// Waits until the disk fails, and returns the reason. The node's groups then stop, and the node can no longer be used.
    pub async fn disk_fault(&self) -> Result<String, StartError> {
        self.call(async move |groups| groups.disk_fault().await)
            .await
    }

    /// Starts an empty group on this node. [`GroupHandle::bootstrap`] creates the group on one node; on every other node the
    /// member learns of it from its leader. `machine` is created on the consensus thread.
    pub async fn start_group<S, M>(
        &self,
        group: u32,
        config: Config,
        machine: M,
    ) -> Result<GroupHandle<S>, StartError>
    where
        S: StateMachine,
        M: FnOnce() -> S + Send + 'static,
    {
        self.call(async move |groups| {
            let start = GroupStart::new(groups.node(), group, config);
            groups.start(machine(), start).await
        })
        .await?
    }

    /// Returns the entries of a group's log after the last applied one. If the group has lost its majority, some of them may
    /// have been acknowledged.
    pub async fn unapplied(&self, group: u32) -> Result<Vec<CommittedEntry<()>>, StartError> {
        self.call(async move |groups| groups.unapplied(group)).await
    }

    /// Continues a group that has lost its majority as a new group, from this node's copy alone. Its other members are not
    /// asked, and data that only they had is lost. `machine` is created after the group named in `forced` has ended here, and
    /// must have its state.
    pub async fn force_new_group<S, M>(
        &self,
        group: u32,
        config: Config,
        forced: ForcedGroup,
        machine: M,
    ) -> Result<GroupHandle<S>, StartError>
    where
        S: StateMachine,
        M: FnOnce() -> S + Send + 'static,
    {
        self.call(async move |groups| {
            let start = GroupStart::new(groups.node(), group, config);
            groups.force_new_group(machine, start, forced).await
        })
        .await?
    }

    /// Stops a group on this node and drops its state. Remove the node from the group's membership first, or the other
    /// members will wait for it.
    pub async fn stop_group(&self, group: u32) -> Result<(), StartError> {
        self.call(async move |groups| groups.stop_group(group).await)
            .await
    }

    /// Gives the transport the address of a node. The addresses of group members are known from the groups' entries.
    pub fn learn(&self, node: u64, address: &str) -> Result<(), StartError> {
        let address = address.to_owned();
        self.submit(move |groups| async move { groups.learn(node, &address) }.boxed_local())
    }

    /// Sets the rules for sending snapshots to members from now on.
    pub fn set_snapshot_rules(&self, rules: SnapshotRules) -> Result<(), StartError> {
        self.submit(move |groups| async move { groups.set_snapshot_rules(rules) }.boxed_local())
    }

    /// Makes the logs of all groups share `bytes` of memory. For a while they may take half as much more.
    pub fn limit_logs(&self, bytes: usize) -> Result<(), StartError> {
        self.submit(move |groups| async move { groups.limit_logs(bytes) }.boxed_local())
    }

    /// Sends a node a message that belongs to no group. The message may be lost, and is not answered.
    pub fn send_message(&self, to: u64, message: Bytes) -> Result<(), StartError> {
        self.submit(move |groups| async move { groups.send_message(to, message) }.boxed_local())
    }

    /// From now on delivers the messages that other nodes [send](Self::send_message) to this one, with their node ids.
    /// Messages are dropped while `messages` is full.
    pub fn receive_messages(&self, messages: mpsc::Sender<(u64, Bytes)>) -> Result<(), StartError> {
        self.submit(move |groups| async move { groups.receive_messages(messages) }.boxed_local())
    }

    /// Stops all groups and ends the thread. Transfer leaderships first.
    pub async fn stop(mut self) {
        let _already_stopped = self.call(async move |groups| groups.stop().await).await;
        self.end();
    }

    /// Runs a job on the consensus thread, and returns its result.
    async fn call<T, F>(&self, job: F) -> Result<T, StartError>
    where
        T: Send + 'static,
        F: AsyncFnOnce(Rc<NodeGroups>) -> T + Send + 'static,
    {
        let (reply, result) = oneshot::channel();
        self.submit(move |groups| {
            async move {
                let _caller_left = reply.send(job(groups).await);
            }
            .boxed_local()
        })?;
        result.await.map_err(|_| StartError::Stopped)
    }

    fn submit<F>(&self, job: F) -> Result<(), StartError>
    where
        F: FnOnce(Rc<NodeGroups>) -> LocalBoxFuture<'static, ()> + Send + 'static,
    {
        let jobs = self.jobs.as_ref().ok_or(StartError::Stopped)?;
        jobs.send(Box::new(job)).map_err(|_| StartError::Stopped)
    }

    fn end(&mut self) {
        self.jobs = None;
        self.thread.join();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.end();
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "node {}", self.id)
    }
}

/// Runs jobs concurrently until the node is dropped.
async fn serve(groups: &Rc<NodeGroups>, mut requests: mpsc::UnboundedReceiver<Job>) {
    while let Some(job) = requests.recv().await {
        task::spawn(job(Rc::clone(groups)));
    }
}
