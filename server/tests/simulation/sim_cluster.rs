//! A simulated cluster with its clients and faults.
//!
//! Servers with disks have one of the sync policies. With `interval` and `none` a power loss may lose the newest
//! acknowledged writes. That is allowed only if a majority of a group's servers lost power before one of them had the
//! writes again. The [`operation_history`](crate::operation_history) then begins a new era.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use batchkv_consensus::transport::memory::{Faults, Network};
use batchkv_consensus::{LeaderCheck, Role, Status};
use batchkv_journal::SyncPolicy;
use batchkv_protocol::Refusal;
use batchkv_protocol::operator::{ClusterStatus, OperatorAnswer, OperatorRequest};
use batchkv_simulation::disk::Faulty;
use batchkv_simulation::mutant::Mutant;
use batchkv_simulation::{below, net};
use batchkv_store::EvictionPolicy;
use tokio::runtime::{Builder, RngSeed};
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Instant, sleep, timeout};

use crate::operation_history::OperationHistory;
use crate::server::{DEAD_TIME, Server};
use crate::{clients, clocks, fault_schedule, final_state, full_store, processes};

/// Number of partitions, unless a world sets another one.
pub(crate) const PARTITIONS: u32 = 2;
/// Replicas of the directory, and of each partition unless a world sets another number.
pub(crate) const REPLICAS: u32 = 3;
/// Time limit for any request to a cluster without faults.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a request to one server.
const ORDER_TIMEOUT: Duration = Duration::from_millis(500);

/// Time between two checks of a condition.
pub(crate) const LOOK_TIME: Duration = Duration::from_millis(20);

/// Time between two syncs of the policy `interval`.
const SYNC_TIME: Duration = Duration::from_millis(300);
/// Time limit for a sync that is due.
const SYNC_LATE_MAX: Duration = Duration::from_millis(300);

thread_local! {
    static SYNC_POLICY: Cell<SyncPolicy> = const { Cell::new(SyncPolicy::Always) };
    /// The message of the first task of this thread's world that panicked. Without it the run would not fail.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Makes a task's panic fail the run.
fn note_panics() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let told = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC.with_borrow_mut(|first| {
                first.get_or_insert_with(|| panic.to_string());
            });
            told(panic);
        }));
    });
    PANIC.take();
}

/// The sync policy of all servers of this thread's world.
pub(crate) fn sync_policy() -> SyncPolicy {
    SYNC_POLICY.get()
}

/// Whether a power loss may lose acknowledged writes.
pub(crate) fn has_weak_syncs() -> bool {
    sync_policy() != SyncPolicy::Always
}

/// The result of a run.
pub(crate) struct Run {
    pub(crate) outcome: Result<(), String>,
    /// All logged events, in order.
    pub(crate) log: Vec<String>,
}

/// A machine, which runs one server process at a time.
pub(crate) struct Machine {
    pub(crate) address: Cell<SocketAddr>,
    pub(crate) server: RefCell<Option<Rc<Server>>>,
}

pub(crate) struct SimCluster {
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Rc<Network>,
    pub(crate) book: RefCell<OperationHistory>,
    pub(crate) ended: Cell<bool>,
    /// Whether members may follow a clock that is far behind.
    pub(crate) may_expire_late: Cell<bool>,
    /// Whether servers store their data on disks, and return as the same members.
    pub(crate) has_disks: bool,
    pub(crate) has_memory_limits: bool,
    /// The memory limit of the server on each machine.
    pub(crate) limit_bytes: Cell<fn(usize) -> u64>,
    /// The policy of servers that start from now on.
    pub(crate) eviction: Cell<Option<EvictionPolicy>>,
    /// The limit for the snapshots of servers that start from now on.
    pub(crate) move_bytes_per_second: Cell<Option<u64>>,
    pub(crate) dead_after: Cell<Duration>,
    /// Number of replicas of each partition.
    pub(crate) replicas: Cell<u32>,
    pub(crate) partitions: Cell<u32>,
    pub(crate) read_by: LeaderCheck,
    /// Each machine's number of power losses when the cluster was last whole.
    outages: RefCell<Vec<u64>>,
    began: Instant,
}

/// The parameters of a world.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup {
    /// Number of machines. `None`: the seed determines it.
    pub(crate) machines: Option<u8>,
    /// The sync policy. `None`: there are no disks, and servers lose their state when they end.
    pub(crate) sync: Option<SyncPolicy>,
    /// Number of replicas of each partition.
    pub(crate) replicas: u32,
    pub(crate) has_memory_limits: bool,
}

impl Setup {
    /// Every other seed has disks. One in four of those has a single replica of each partition, which is the only
    /// voter.
    fn of(seed: u64) -> Self {
        let interval = SyncPolicy::Interval(SYNC_TIME);
        let (machines, sync, replicas) = match seed % 16 {
            1 => (None, Some(SyncPolicy::Always), 1),
            9 => (Some(3), Some(interval), 1),
            3 => (Some(3), Some(interval), REPLICAS),
            7 => (Some(3), Some(SyncPolicy::None), REPLICAS),
            11 => (Some(5), Some(interval), 5),
            15 => (Some(3), Some(SyncPolicy::None), REPLICAS),
            5 | 13 => (None, Some(SyncPolicy::Always), REPLICAS),
            6 => (Some(5), None, 5),
            _ => (None, None, REPLICAS),
        };
        Self {
            machines,
            sync,
            replicas,
            has_memory_limits: matches!(seed % 16, 2 | 13 | 14),
        }
    }
}

/// Runs one seed: clients work under a schedule of faults, then without faults. Then their history is checked.
pub(crate) fn run(seed: u64, mutant: Option<Mutant>) -> Run {
    run_in(seed, mutant, Setup::of(seed), live)
}

/// Runs `live` in a world of this seed, with or without disks. `machines` sets the number of machines; `None` leaves
/// it to the seed.
pub(crate) fn run_as(
    seed: u64,
    mutant: Option<Mutant>,
    (machines, has_disks): (Option<u8>, bool),
    live: impl AsyncFnOnce(&Rc<SimCluster>) -> Result<(), String>,
) -> Run {
    let setup = Setup {
        machines,
        sync: has_disks.then_some(SyncPolicy::Always),
        replicas: REPLICAS,
        has_memory_limits: false,
    };
    run_in(seed, mutant, setup, live)
}

/// Like [`run_as`], with any setup.
pub(crate) fn run_in(
    seed: u64,
    mutant: Option<Mutant>,
    setup: Setup,
    live: impl AsyncFnOnce(&Rc<SimCluster>) -> Result<(), String>,
) -> Run {
    SYNC_POLICY.set(setup.sync.unwrap_or(SyncPolicy::Always));
    note_panics();
    batchkv_simulation::begin(seed, mutant);
    let network = Network::new(seed);
    network.make_present();
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .unwrap();
    LocalSet::new().block_on(&runtime, async {
        let world = Rc::new(SimCluster::new(network, setup));
        let panicked = || PANIC.take().map_or(Ok(()), Err);
        let outcome = live(&world).await.and_then(|()| panicked());
        world.ended.set(true);
        let log = world.book.borrow_mut().take_log();
        Run { outcome, log }
    })
}

async fn live(world: &Rc<SimCluster>) -> Result<(), String> {
    world.found().await?;
    let mut clients = clients::start(world);
    clients.push(world.spawn(clocks::step));
    if world.has_memory_limits {
        clients.push(world.spawn(full_store::fill_and_empty));
    }
    fault_schedule::play(world).await?;
    world.mend();
    world.ended.set(true);
    join_all(clients).await?;
    world.until("a whole cluster", SimCluster::is_whole).await?;
    final_state::audit(world).await?;
    world.book.borrow_mut().close()
}

/// Waits for all tasks and returns their results.
pub(crate) async fn join_all<T>(tasks: Vec<JoinHandle<T>>) -> Result<Vec<T>, String> {
    let mut results = Vec::new();
    for task in tasks {
        results.push(task.await.map_err(|error| error.to_string())?);
    }
    Ok(results)
}

impl SimCluster {
    fn new(network: Rc<Network>, setup: Setup) -> Self {
        let machines = setup.machines.unwrap_or_else(|| match below(8) {
            0..5 => 3,
            5..7 => 4,
            _ => 5,
        });
        let machine = |number| Machine {
            address: Cell::new(processes::place(number, 0)),
            server: RefCell::default(),
        };
        let read_by = match below(2) {
            0 => LeaderCheck::Confirm,
            _ => LeaderCheck::Lease,
        };
        Self {
            machines: (1..=machines).map(machine).collect(),
            network,
            book: RefCell::default(),
            ended: Cell::new(false),
            may_expire_late: Cell::new(false),
            has_disks: setup.sync.is_some(),
            has_memory_limits: setup.has_memory_limits,
            limit_bytes: Cell::new(full_store::limit_bytes),
            eviction: Cell::default(),
            dead_after: Cell::new(DEAD_TIME),
            move_bytes_per_second: Cell::default(),
            replicas: Cell::new(setup.replicas),
            partitions: Cell::new(PARTITIONS),
            read_by,
            outages: RefCell::default(),
            began: Instant::now(),
        }
    }

    /// Logs an event with its time.
    pub(crate) fn log(&self, text: String) {
        let at = self.began.elapsed().as_micros();
        self.book.borrow_mut().log(format!("{at:9} {text}"));
    }

    /// Whether the faults of this world explain the refusal of a write.
    pub(crate) fn may_refuse(&self, reason: Refusal) -> bool {
        match reason {
            Refusal::OutOfMemory => self.has_memory_limits,
            Refusal::DiskFull => self.has_disks,
            _ => reason.passes(),
        }
    }

    /// The addresses that clients and joining servers may contact.
    pub(crate) fn seeds(&self) -> Vec<String> {
        let names = (0..self.machines.len()).map(processes::name);
        names.collect()
    }

    /// The running servers, with the numbers of their machines.
    pub(crate) fn servers(&self) -> Vec<(usize, Rc<Server>)> {
        let running = self.machines.iter().enumerate();
        running
            .filter_map(|(number, machine)| Some((number, machine.server.borrow().clone()?)))
            .collect()
    }

    /// The ids of the running servers.
    pub(crate) fn ids(&self) -> Vec<u64> {
        let servers = self.servers().into_iter();
        servers.map(|(_, server)| server.member.id()).collect()
    }

    /// The server with this id, if it runs, with the number of its machine.
    pub(crate) fn server(&self, id: u64) -> Option<(usize, Rc<Server>)> {
        let mut servers = self.servers().into_iter();
        servers.find(|(_, server)| server.member.id() == id)
    }

    /// Sends an operator's request to the servers until one has executed it. Returns whether one did.
    pub(crate) async fn order(&self, request: OperatorRequest) -> bool {
        for (_, server) in self.servers() {
            let answer = timeout(ORDER_TIMEOUT, server.member.operate(request)).await;
            self.log(format!("{request:?}: {answer:?}"));
            if answer == Ok(OperatorAnswer::Done) {
                return true;
            }
        }
        false
    }

    /// The cluster's status as one server knows it.
    pub(crate) async fn status(&self, server: &Server) -> Option<ClusterStatus> {
        match server.member.operate(OperatorRequest::Status).await {
            OperatorAnswer::Status(status) => Some(status),
            _ => None,
        }
    }

    /// Ends all faults of the network, and cancels planned faults of the disks.
    pub(crate) fn mend(&self) {
        if self.has_disks {
            for machine in 0..self.machines.len() {
                if let Ok(disk) = Faulty::take(&disk(machine)) {
                    disk.mend();
                    disk.set_capacity(None);
                }
            }
        }
        self.network.mend();
        self.network.set_faults(Faults::default());
        net::mend();
        net::set_delay(Duration::from_micros(500));
    }

    /// Ignores all earlier power losses if the cluster is whole, because all servers have recovered their data then.
    pub(crate) async fn forget_outages(&self) {
        if self.is_whole().await {
            self.outages.replace(self.all_outages());
        }
    }

    fn all_outages(&self) -> Vec<u64> {
        let disks = (0..self.machines.len()).map(|machine| Faulty::take(&disk(machine)));
        disks
            .map(|disk| disk.map_or(0, |it| it.outages()))
            .collect()
    }

    /// Checks whether a majority of a group may have lost power since the cluster was last whole. The group may then
    /// have lost acknowledged writes. Returns the time from which on writes may be lost.
    pub(crate) fn may_have_lost(&self) -> Option<Instant> {
        let before = self.outages.borrow();
        let now = self.all_outages().into_iter().enumerate();
        let dark =
            now.filter(|(machine, outages)| before.get(*machine).copied().unwrap_or(0) < *outages);
        let majority = self.replicas.get() as usize / 2 + 1;
        let unsynced_time = match sync_policy() {
            SyncPolicy::Always => return None,
            SyncPolicy::Interval(time) => time + SYNC_LATE_MAX,
            SyncPolicy::None => Duration::MAX,
        };
        let since = Instant::now()
            .checked_sub(unsynced_time)
            .unwrap_or(self.began);
        (dark.count() >= majority).then_some(since.max(self.began))
    }

    /// A partition's leader, and the status of its group there.
    pub(crate) fn leader(&self, partition: u32) -> Option<(Rc<Server>, Status)> {
        let servers = self.servers().into_iter();
        let known = servers.filter_map(|(_, server)| {
            let status = server.member.groups().of(partition)?.status();
            (status.leader == Some(server.member.id())).then_some((server, status))
        });
        known.max_by_key(|(_, status)| status.term)
    }

    /// Whether each group, including the directory's, has the required number of voters and no other member. All
    /// voters must be live and caught up.
    pub(crate) async fn is_whole(&self) -> bool {
        let live = self.ids();
        let replicas = live.len().min(self.replicas.get() as usize);
        let groups_are = (0..self.partitions.get()).all(|partition| {
            self.leader(partition).is_some_and(|(_, status)| {
                let members = status.members.iter();
                status.role == Role::Leader
                    && !status.changing
                    && status.voters().count() == replicas
                    && status.members.len() == replicas
                    && { members }
                        .all(|it| live.contains(&it.id) && is_near(it.matched, status.last))
            })
        });
        // The leader of a short log counts a diverged replica as near.
        let has_stopped = self.servers().iter().any(|(_, server)| {
            let groups = (0..self.partitions.get()).filter_map(|it| server.member.groups().of(it));
            groups
                .map(|it| it.status().role)
                .any(|role| role == Role::Stopped)
        });
        groups_are && !has_stopped && self.is_directory_whole(&live).await
    }

    async fn is_directory_whole(&self, live: &[u64]) -> bool {
        let wanted = if live.len() < 5 { live.len().min(3) } else { 5 };
        self.directory().await.is_some_and(|status| {
            let members = &status.directory.members;
            let voters = members.iter().filter(|it| it.role == VOTER);
            voters.count() >= wanted
                && members.len() == live.len()
                && status.servers.len() == live.len()
                // All members have all entries, so no change of the voters is in progress that might need every one of
                // them.
                && { members.iter() }.all(|it| live.contains(&it.id) && it.behind == Some(0))
        })
    }

    /// The cluster's status as the directory's leader knows it.
    pub(crate) async fn directory(&self) -> Option<ClusterStatus> {
        for (_, server) in self.servers() {
            let status = self.status(&server).await;
            let leads =
                |status: &ClusterStatus| status.directory.leader == Some(server.member.id());
            if let Some(status) = status.filter(leads) {
                return Some(status);
            }
        }
        None
    }

    /// Waits until `holds` is true, within a limit of simulated time.
    pub(crate) async fn until(
        &self,
        what: &str,
        holds: impl AsyncFn(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        while !holds(self).await {
            self.revive().await?;
            if Instant::now() > deadline {
                return Err(format!(
                    "{what}: not within {TIMEOUT:?}{}",
                    self.state().await
                ));
            }
            sleep(LOOK_TIME).await;
        }
        Ok(())
    }

    async fn state(&self) -> String {
        let mut text = String::new();
        for (number, server) in self.servers() {
            let id = server.member.id();
            let status = |partition| Some(server.member.groups().of(partition)?.status());
            let groups: Vec<_> = (0..self.partitions.get()).map(status).collect();
            let status = self
                .status(&server)
                .await
                .map(|status| (status.directory, status.servers));
            text += &format!("\nmachine {number}, server {id}: {groups:?}\n  directory {status:?}");
        }
        text
    }

    /// Starts a task with access to the world.
    pub(crate) fn spawn<T: 'static>(
        self: &Rc<Self>,
        task: impl AsyncFnOnce(Rc<Self>) -> T + 'static,
    ) -> JoinHandle<T> {
        let world = Rc::clone(self);
        tokio::task::spawn_local(async move { task(world).await })
    }
}

/// The path of a machine's disk, if the world has disks.
pub(crate) fn disk(machine: usize) -> PathBuf {
    format!("disk {machine}").into()
}

/// Number of entries that a member may lack while clients write.
const FEW: u64 = 20;

pub(crate) fn is_near(matched: Option<u64>, last: u64) -> bool {
    matched.is_some_and(|matched| matched + FEW >= last)
}

const VOTER: batchkv_protocol::operator::MemberRole = batchkv_protocol::operator::MemberRole::Voter;
