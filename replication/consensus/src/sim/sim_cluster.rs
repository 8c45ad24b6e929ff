//! A simulated cluster, and the steps that scenarios share.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use batchkv_simulation::mutant::{self, Mutant};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

use super::operation_log::{OperationLog, Operations, proposal};
use super::referee::Referee;
use crate::group::{GroupHandle, GroupStart, Role};
use crate::node_groups::NodeGroups;
use crate::transport::memory::Network;
use crate::{ChangeError, Config, task};

/// The group that all simulations run.
pub(super) const GROUP: u32 = 9;
/// The timeout for any operation in a cluster without faults.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct SimMember {
    pub(super) id: u64,
    pub(super) groups: Rc<NodeGroups>,
    pub(super) handle: GroupHandle<OperationLog>,
    pub(super) operations: Operations,
}

pub(super) struct SimCluster {
    pub(super) network: Rc<Network>,
    pub(super) referee: Rc<RefCell<Referee>>,
    pub(super) members: RefCell<BTreeMap<u64, Rc<SimMember>>>,
    config: Config,
    next_id: Cell<u64>,
    next_operation: Cell<u64>,
}

/// Runs `body` with its own cluster, on a clock that only advances when all tasks wait.
pub(super) fn in_cluster<F, T>(seed: u64, mutant: Option<Mutant>, config: Config, body: F) -> T
where
    F: AsyncFnOnce(Rc<SimCluster>) -> T,
{
    batchkv_simulation::begin(seed, mutant);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true);
    // Determines the order in which tokio wakes tasks that wait for the same event.
    #[cfg(tokio_unstable)]
    runtime.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    let runtime = runtime.build().expect("a runtime");
    let cluster = Rc::new(SimCluster {
        network: Network::new(seed),
        referee: Rc::default(),
        members: RefCell::default(),
        config,
        next_id: Cell::new(1),
        next_operation: Cell::new(1),
    });
    LocalSet::new().block_on(&runtime, task::seeded(seed, body(cluster)))
}

/// Settings with a log so short that a member needs a snapshot after a short absence.
pub(super) fn short_log() -> Config {
    Config {
        log_bytes_max: 8 << 10,
        log_bytes_keep: 2 << 10,
        ..Config::default()
    }
}

impl SimCluster {
    pub(super) fn operation(&self) -> u64 {
        let operation = self.next_operation.get();
        self.next_operation.set(operation + 1);
        operation
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.members.borrow().keys().copied().collect()
    }

    pub(super) fn member(&self, id: u64) -> Option<Rc<SimMember>> {
        self.members.borrow().get(&id).map(Rc::clone)
    }

    pub(super) fn all(&self) -> Vec<Rc<SimMember>> {
        self.members.borrow().values().map(Rc::clone).collect()
    }

    /// Returns the member that believes that it leads, or the one in the newest term if there are several.
    pub(super) fn leader(&self) -> Option<Rc<SimMember>> {
        let leads = |member: &Rc<SimMember>| member.handle.status().role == Role::Leader;
        let leaders = self.all().into_iter().filter(leads);
        leaders.max_by_key(|member| member.handle.status().term)
    }

    /// Starts a node, under a new id unless `again` names an old one, which is a fault.
    pub(super) async fn start(&self, again: Option<u64>) -> Result<u64, String> {
        let id = again.unwrap_or_else(|| self.next_id.replace(self.next_id.get() + 1));
        self.start_on(NodeGroups::new(id, self.network.node(id)))
            .await
    }

    /// Starts the group on a node, with an empty state.
    async fn start_on(&self, groups: Rc<NodeGroups>) -> Result<u64, String> {
        let id = groups.node();
        let operations = Operations::default();
        let start = GroupStart::new(id, GROUP, self.config.clone());
        let machine = OperationLog {
            node: id,
            operations: Rc::clone(&operations),
            referee: Rc::clone(&self.referee),
        };
        let handle = groups.start(machine, start).await;
        let handle = handle.map_err(|error| error.to_string())?;
        let member = SimMember {
            id,
            groups,
            handle,
            operations,
        };
        self.members.borrow_mut().insert(id, Rc::new(member));
        Ok(id)
    }

    /// Starts `count` nodes as the group's first voters.
    pub(super) async fn found(&self, count: u64) -> Result<(), String> {
        for _ in 0..count {
            self.start(None).await?;
        }
        let voters = self.ids().into_iter().map(|id| (id, String::new()));
        let first = self.all().remove(0);
        let founded = first.handle.bootstrap(voters.collect()).await;
        founded.map_err(|error| error.to_string())
    }

    /// Stops a node like a killed process.
    pub(super) async fn kill(&self, id: u64) {
        let member = self.members.borrow_mut().remove(&id);
        if let Some(member) = member {
            member.groups.stop().await;
        }
    }

    /// Cuts a node off from all others, in both directions.
    pub(super) fn cut_off(&self, node: u64) {
        for other in self.ids() {
            self.network.set_cut(node, other, true);
            self.network.set_cut(other, node, true);
        }
    }

    /// Waits until a condition holds.
    pub(super) async fn until(
        &self,
        what: &str,
        mut holds: impl FnMut() -> bool,
    ) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        while !holds() {
            if Instant::now() > deadline {
                let states: Vec<_> = self.all().iter().map(|it| it.handle.status()).collect();
                return Err(format!("{what}: not within {TIMEOUT:?}: {states:#?}"));
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Adds `new` as a learner. Once it has caught up, makes it a voter in place of the nodes that are gone.
    pub(super) async fn admit(&self, new: u64) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        let step = Duration::from_secs(2);
        loop {
            let voters: BTreeSet<u64> = self.ids().into_iter().collect();
            let outcome = match self.leader() {
                None => Err(ChangeError::TimedOut),
                Some(leader) => {
                    let status = leader.handle.status();
                    if status.voters().collect::<BTreeSet<_>>() == voters && !status.changing {
                        return Ok(());
                    }
                    let known = status.members.iter().find(|member| member.id == new);
                    match known.map(|member| member.matched) {
                        None => leader.handle.add_learner(new, "", step).await,
                        Some(matched) if matched.is_some_and(|at| at + 50 > status.last) => {
                            leader.handle.set_voters(voters, step).await
                        }
                        Some(_) => Ok(()),
                    }
                }
            };
            if Instant::now() > deadline {
                let states: Vec<_> = self.all().iter().map(|it| it.handle.status()).collect();
                return Err(format!(
                    "node {new} was not admitted: {outcome:?}: {states:#?}"
                ));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Removes a member from the group, and starts the group on the same node again, with an empty state.
    pub(super) async fn leave_and_return(&self, id: u64) -> Result<(), String> {
        let member = self.member(id).ok_or("gone")?;
        self.dismiss(id).await?;
        if mutant::is(Mutant::OldNameOfMember) {
            self.kill(id).await;
            return self.start(Some(id)).await.map(|_| ());
        }
        member.groups.stop_group(GROUP).await;
        self.start_on(Rc::clone(&member.groups)).await.map(|_| ())
    }

    /// Removes a member from the group, in steps that are retried until they succeed.
    async fn dismiss(&self, id: u64) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        let step = Duration::from_secs(2);
        let others: BTreeSet<u64> = self.ids().into_iter().filter(|it| *it != id).collect();
        let first = *others.first().ok_or("nobody else is there")?;
        while Instant::now() < deadline {
            if let Some(leader) = self.leader() {
                let status = leader.handle.status();
                let known = status.members.iter().find(|member| member.id == id);
                let _tried_again = match known.map(|member| member.voter) {
                    _ if leader.id == id => leader.handle.transfer(first, step).await,
                    Some(true) => leader.handle.set_voters(others.clone(), step).await,
                    Some(false) => leader.handle.remove_learner(id, step).await,
                    None if status.changing => Ok(()),
                    None => return Ok(()),
                };
            }
            sleep(Duration::from_millis(50)).await;
        }
        Err(format!("node {id} did not leave"))
    }

    /// Proposes until an operation is acknowledged.
    pub(super) async fn write_one(&self) -> Result<u64, String> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            if let Some(leader) = self.leader() {
                let (operation, floor) = (self.operation(), self.referee.borrow().floor());
                let answer = leader.handle.propose(proposal(operation), None).await;
                self.referee
                    .borrow_mut()
                    .proposed(operation, floor, &answer);
                if answer.is_ok() {
                    return Ok(operation);
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
        Err(format!("no write was acknowledged within {TIMEOUT:?}"))
    }

    /// Removes all faults, and checks that writes succeed and that all members reach the same state.
    pub(super) async fn settle(&self) -> Result<(), String> {
        self.network.mend();
        self.network.set_faults(Default::default());
        self.write_one().await?;
        self.until("all members hold all operations", || {
            let referee = self.referee.borrow();
            self.all()
                .iter()
                .all(|member| *member.operations.borrow() == referee.order)
        })
        .await
    }
}
