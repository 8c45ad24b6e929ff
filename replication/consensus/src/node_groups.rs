//! The groups of one node, on the consensus thread.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::dyn_state_machine::DynStateMachine;
use crate::error::StartError;
use crate::group::{self, GroupHandle, GroupStart, RunningGroup};
use crate::journal::{
    CheckpointBlocks, CheckpointSource, GroupCopy, GroupJournal, NodeJournal, PersistentState,
    RecoveredJournal, SnapshotPosition,
};
use crate::rpc::{NodeMessage, Rpc};
use crate::snapshot_throttle::SnapshotRules;
use crate::state_machine::{CommittedEntry, StateMachine};
use crate::transport::Transport;
use crate::types::FormerState;

/// How a node continues a group alone, from its own copy: see [`Node::force_new_group`](crate::Node::force_new_group).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForcedGroup {
    /// The group that the new one replaces; `None` if the node has none, and the new group begins empty.
    pub instead_of: Option<u32>,
    /// The address of this node.
    pub address: String,
    /// The new group's log begins after this index.
    pub behind: u64,
}

/// All groups of one node. It must run in a `LocalSet`, within [`crate::task::seeded`].
pub(crate) struct NodeGroups {
    node: u64,
    pub(crate) rpc: Rc<Rpc>,
    /// `None` while a group starts.
    groups: RefCell<BTreeMap<u32, Option<RunningGroup>>>,
    /// The former states of groups that the node has left.
    left: RefCell<BTreeMap<u32, FormerState>>,
    /// The node's journal, if it has a disk.
    journal: OnceCell<NodeJournal>,
}

impl NodeGroups {
    pub(crate) fn new(node: u64, transport: Rc<dyn Transport>) -> Rc<Self> {
        Rc::new(Self {
            node,
            rpc: Rpc::new(transport),
            groups: RefCell::default(),
            left: RefCell::default(),
            journal: OnceCell::new(),
        })
    }

    /// Continues with the node's state on disk. Call it before any group starts.
    pub(crate) fn recover(self: &Rc<Self>, recovered: RecoveredJournal) -> Result<(), StartError> {
        self.left.borrow_mut().extend(&recovered.left);
        let journal = NodeJournal::start(recovered, self)?;
        let set = self.journal.set(journal);
        set.map_err(|_| StartError::Config("the node has a journal already".to_owned()))
    }

    pub(crate) async fn save_metadata(&self, metadata: Bytes) -> Result<(), StartError> {
        match self.journal.get() {
            Some(journal) => Ok(journal.save_metadata(metadata).await?),
            None => Ok(()),
        }
    }

    /// Waits for a permanent fault of the disk, and returns its cause.
    pub(crate) async fn disk_fault(&self) -> String {
        match self.journal.get() {
            Some(journal) => journal.fault().await,
            None => std::future::pending().await,
        }
    }

    /// See [`Node::unapplied`](crate::Node::unapplied).
    pub(crate) fn unapplied(&self, group: u32) -> Vec<CommittedEntry<()>> {
        let groups = self.groups.borrow();
        let running = groups.get(&group).and_then(Option::as_ref);
        running.map(RunningGroup::unapplied).unwrap_or_default()
    }

    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    pub(crate) fn learn(&self, node: u64, address: &str) {
        self.rpc.learn(node, address);
    }

    pub(crate) fn set_snapshot_rules(&self, rules: SnapshotRules) {
        self.rpc.copies.set_rules(rules);
    }

    pub(crate) fn limit_logs(&self, bytes: usize) {
        self.rpc.log_pool.bytes_max.set(Some(bytes));
    }

    pub(crate) fn send_message(&self, to: u64, message: Bytes) {
        self.rpc.send_message(to, message);
    }

    pub(crate) fn receive_messages(&self, messages: mpsc::Sender<NodeMessage>) {
        self.rpc.receive_messages(messages);
    }

    pub(crate) async fn start<S: StateMachine>(
        &self,
        machine: S,
        start: GroupStart,
    ) -> Result<GroupHandle<S>, StartError> {
        self.reserve(start.group)?;
        let persistent_state = self.persistent_state(start.group, S::IS_SYNCED);
        self.run(machine, start, persistent_state).await
    }

    /// See [`Node::force_new_group`](crate::Node::force_new_group). The old group's state is dropped once the new group has
    /// it.
    pub(crate) async fn force_new_group<S: StateMachine>(
        &self,
        machine: impl FnOnce() -> S,
        start: GroupStart,
        forced: ForcedGroup,
    ) -> Result<GroupHandle<S>, StartError> {
        self.reserve(start.group)?;
        if let Some(old) = forced.instead_of {
            self.end(old).await;
        }
        let mut machine = machine();
        let state = SnapshotPosition::alone(self.node, &forced.address, forced.behind);
        let (mut persistent, group_journal) = self.persistent_state(start.group, S::IS_SYNCED);
        if let Some(group_journal) = &group_journal
            && let Err(error) = group_journal
                .save_snapshot(DynStateMachine::snapshot(&mut machine), &state)
                .await
        {
            self.groups.borrow_mut().remove(&start.group);
            return Err(error.into());
        }
        persistent.install(state);
        let handle = self
            .run(machine, start, (persistent, group_journal))
            .await?;
        if let (Some(old), Some(journal)) = (forced.instead_of, self.journal.get()) {
            journal.forget(old);
        }
        Ok(handle)
    }

    /// Reserves a group's id until the group runs.
    fn reserve(&self, group: u32) -> Result<(), StartError> {
        match self.groups.borrow_mut().entry(group) {
            Entry::Occupied(_) => Err(StartError::GroupExists(group)),
            Entry::Vacant(group_journal) => {
                group_journal.insert(None);
                Ok(())
            }
        }
    }

    /// Returns the persistent state of a starting group, and its journal if the node has a disk.
    fn persistent_state(
        &self,
        group: u32,
        is_synced: bool,
    ) -> (PersistentState, Option<GroupJournal>) {
        let (mut persistent, group_journal) = match self.journal.get() {
            Some(journal) => {
                let (persistent, group_journal) = journal.begin(group, is_synced);
                (persistent, Some(group_journal))
            }
            None => (PersistentState::default(), None),
        };
        if let Some(left) = self.left.borrow().get(&group) {
            persistent.vote = persistent.vote.or(Some(left.vote));
            persistent.had = left.last;
        }
        (persistent, group_journal)
    }

    async fn run<S: StateMachine>(
        &self,
        machine: S,
        mut start: GroupStart,
        persistent_state: (PersistentState, Option<GroupJournal>),
    ) -> Result<GroupHandle<S>, StartError> {
        start.sync_time = self
            .journal
            .get()
            .map_or(Duration::ZERO, NodeJournal::sync_time);
        let id = start.group;
        let (handle, ends) = group::channels(self.node, id);
        match group::start(
            &self.rpc,
            (start, Box::new(machine)),
            persistent_state,
            ends,
        )
        .await
        {
            Ok(running) => {
                self.groups.borrow_mut().insert(id, Some(running));
                Ok(handle)
            }
            Err(error) => {
                self.groups.borrow_mut().remove(&id);
                Err(error)
            }
        }
    }

    /// Stops a group on this node, if it runs.
    async fn end(&self, group: u32) -> Option<FormerState> {
        let running = self.groups.borrow_mut().remove(&group);
        running??.stop().await
    }

    /// Stops one group and drops its state. The node still remembers the group's vote and last entry.
    pub(crate) async fn stop_group(&self, group: u32) {
        let mut left = self.end(group).await;
        if let Some(left) = &mut left {
            let mut all = self.left.borrow_mut();
            // The member may have left again before it had recovered all its former entries.
            left.last = left
                .last
                .max(all.get(&group).and_then(|before| before.last));
            all.insert(group, *left);
        }
        match (self.journal.get(), left) {
            (Some(journal), Some(left)) => journal.leave(group, left),
            (Some(journal), None) => journal.forget(group),
            (None, _) => {}
        }
    }

    /// Stops all groups and closes the transport.
    pub(crate) async fn stop(&self) {
        self.rpc.close();
        let groups = self.groups.take();
        for running in groups.into_values().flatten() {
            running.stop().await;
        }
    }
}

impl CheckpointSource for NodeGroups {
    fn is_starting(&self) -> bool {
        let groups = self.groups.borrow();
        groups.values().any(Option::is_none)
            || self.journal.get().is_some_and(NodeJournal::is_starting)
    }

    fn metadata(&self) -> Bytes {
        let journal = self.journal.get();
        journal.map_or_else(Bytes::new, NodeJournal::metadata)
    }

    fn left(&self) -> BTreeMap<u32, FormerState> {
        self.left.borrow().clone()
    }

    fn groups(&self) -> Vec<u32> {
        self.groups.borrow().keys().copied().collect()
    }

    fn copy(&self, group: u32, blocks: CheckpointBlocks) -> Option<GroupCopy> {
        let groups = self.groups.borrow();
        Some(groups.get(&group)?.as_ref()?.copy(blocks))
    }
}
