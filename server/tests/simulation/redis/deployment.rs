//! A single server or a cluster with the features of a seed, and its faults.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use batchkv_journal::SyncPolicy;
use batchkv_simulation::disk::Faulty;
use batchkv_simulation::{below, clock, up_to};
use batchkv_store::EvictionPolicy;
use tokio::time::sleep;

use super::model::Interval;
use super::wire::{self, Reply};
use crate::clocks::HOUR_MILLIS;
use crate::processes;
use crate::sim_cluster::{REPLICAS, Run, Setup, SimCluster, disk, run_in};
use crate::single_server::{LIMIT_BYTES, SingleServer};

/// Clocks are read in whole milliseconds, and a member adds two such readings.
const ROUNDING_MILLIS: i64 = 2;
/// The largest error of a member's clock that is not outvoted.
const OFFSET_MILLIS_MAX: i64 = 300;
/// A member knows the others' clocks only by delayed messages.
const DELAY_MILLIS: i64 = 50;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Features {
    /// 0 stands for a single server. Of four members, one lacks each partition.
    pub(super) members: u8,
    pub(super) has_disks: bool,
    pub(super) has_silences: bool,
    pub(super) has_lone_client: bool,
    pub(super) has_slow_readers: bool,
    pub(super) has_memory_limits: bool,
    pub(super) eviction: Option<EvictionPolicy>,
    pub(super) has_restarts: bool,
    pub(super) has_clock_steps: bool,
}

impl Features {
    pub(super) fn of(seed: u64) -> Self {
        batchkv_simulation::begin(seed, None);
        let coin = || below(2) == 0;
        let members = [0, 3, 0, 4][seed as usize % 4];
        let has_disks = below(3) > 0;
        let has_memory_limits = below(3) > 0;
        let policies = [
            None,
            None,
            Some(EvictionPolicy::Expiring),
            Some(EvictionPolicy::Any),
        ];
        Self {
            members,
            has_disks,
            has_silences: coin(),
            has_lone_client: coin(),
            has_slow_readers: coin(),
            has_memory_limits,
            eviction: policies[below(4) as usize].filter(|_| has_memory_limits),
            has_restarts: coin() && (has_disks || members > 0),
            has_clock_steps: coin(),
        }
    }
}

pub(super) struct Deployment {
    pub(super) world: Rc<SimCluster>,
    pub(super) features: Features,
    pub(super) restarts: Cell<u64>,
    single: RefCell<Option<SingleServer>>,
    /// The steps of a single server's clock: the true time, and the offset before it.
    steps: RefCell<Vec<(i64, i64)>>,
}

pub(super) fn true_time() -> i64 {
    clock::true_millis() as i64
}

fn first_offset() -> i64 {
    clock::millis(0) as i64 - true_time()
}

impl Deployment {
    /// Starts the servers, and runs `scenario`.
    pub(super) fn run(
        seed: u64,
        features: Features,
        scenario: impl AsyncFnOnce(&Rc<Self>) -> Result<(), String>,
    ) -> Run {
        let setup = Setup {
            machines: Some(features.members),
            sync: features.has_disks.then_some(SyncPolicy::Always),
            replicas: REPLICAS,
            has_memory_limits: features.has_memory_limits,
        };
        run_in(seed, None, setup, async |world| {
            world.eviction.set(features.eviction);
            world.limit_bytes.set(|_| LIMIT_BYTES);
            let single = (features.members == 0).then(|| SingleServer::start(world));
            if single.is_none() {
                world.found().await?;
            }
            let deployment = Rc::new(Self {
                world: Rc::clone(world),
                features,
                restarts: Cell::new(0),
                single: RefCell::new(single),
                steps: RefCell::default(),
            });
            scenario(&deployment).await
        })
    }

    pub(super) fn any_machine(&self) -> usize {
        below(self.features.members.max(1).into()) as usize
    }

    /// The last reply to a pipeline; `None` if the connection was lost. A client waits for a server that is down.
    pub(super) async fn send(
        &self,
        machine: usize,
        request: &str,
        pause: Duration,
    ) -> Option<Reply> {
        let request = request.as_bytes();
        let replies = loop {
            if let Some(server) = &*self.single.borrow() {
                break server.send(request, pause);
            }
            if let Some(machine) = self.world.machines.get(machine)
                && let Some(server) = &*machine.server.borrow()
            {
                break server.redis.send(request, pause);
            }
            sleep(Duration::from_millis(100)).await;
        };
        wire::replies(&replies.await.ok()?).pop()
    }

    /// Bounds on the store's time, from the true time `since` until now.
    pub(super) fn time_since(&self, since: i64) -> Interval {
        let offsets = if self.features.members == 0 {
            let steps = self.steps.borrow();
            let recent = steps.iter().filter(|(at, _)| *at >= since);
            recent
                .map(|(_, offset)| *offset)
                .chain([first_offset()])
                .collect()
        } else if self.features.has_clock_steps {
            vec![-OFFSET_MILLIS_MAX - DELAY_MILLIS, OFFSET_MILLIS_MAX]
        } else {
            vec![0]
        };
        Interval {
            earliest: since + offsets.iter().min().unwrap() - ROUNDING_MILLIS,
            latest: true_time() + offsets.iter().max().unwrap() + ROUNDING_MILLIS,
        }
    }

    /// A single server's clock takes any step. In a cluster only the first machine's clock may be far off.
    pub(super) fn step_a_clock(&self) {
        let machine = self.any_machine();
        let offset = match (self.features.members, machine, below(5)) {
            (0, _, 0) => -HOUR_MILLIS,
            (0, _, 1 | 2) => below(6000) as i64 - 3000,
            (_, 0, ..4) => HOUR_MILLIS,
            _ => below(2 * OFFSET_MILLIS_MAX as u64) as i64 - OFFSET_MILLIS_MAX,
        };
        self.world.log(format!(
            "machine {machine}: its clock is off by {offset} ms"
        ));
        self.steps.borrow_mut().push((true_time(), first_offset()));
        clock::set_offset(machine as u64, offset);
    }

    /// Kills and starts one server, or with disks sometimes all.
    pub(super) async fn restart(&self) -> Result<(), String> {
        if self.features.members == 0 {
            self.world.log("the server is killed".to_owned());
            self.single.take();
            Faulty::end(&disk(0), below(2) == 0);
            sleep(up_to(Duration::from_secs(1))).await;
            self.single.replace(Some(SingleServer::start(&self.world)));
        } else {
            processes::befall(&self.world, self.any_machine()).await?;
            self.world
                .until("a whole cluster", SimCluster::is_whole)
                .await?;
        }
        self.restarts.set(self.restarts.get() + 1);
        Ok(())
    }
}
