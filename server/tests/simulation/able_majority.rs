//! Whenever a majority of a partition can commit, its gets and deletes work.
//!
//! The disks have different sizes. A member is away while records fill the others' disks. It returns, and its snapshots may be slow,
//! or may not fit. Random faults follow. The test decides from the replicas' logs which members can commit, and asks no member for that.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Answers, Batch, Client, Outcome};
use batchkv_journal::SyncPolicy;
use batchkv_protocol::{PartitionMap, Partitioning};
use batchkv_simulation::below;
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_simulation::disk::Faulty;
use tokio::time::sleep;

use crate::clients::connect;
use crate::sim_cluster::{REPLICAS, Setup, SimCluster, disk, run_in};
use crate::{assert_kept, chosen};

const MACHINES: usize = 3;
const VALUE: [u8; 1000] = [7; 1000];
const BATCH_KEYS: usize = 4;
const RANDOM_STEPS: usize = 6;
/// The cluster gets this long to notice a fault, and to elect leaders.
const REACTION_TIME: Duration = Duration::from_secs(9);

fn disk_of(machine: usize) -> Faulty {
    Faulty::take(&disk(machine)).unwrap()
}

struct Scenario<'a> {
    world: &'a Rc<SimCluster>,
    partitioning: Partitioning,
    disk_bytes: [u64; MACHINES],
    /// The keys whose puts were acknowledged, and for which no delete was sent.
    stored: BTreeSet<u64>,
    next_key: u64,
    /// The machine whose process has ended.
    away: Option<usize>,
    /// The machine whose disk is filled by other programs, so that it cannot even log deletes.
    squeezed: Option<usize>,
    /// Two machines without a link between them.
    cut: Option<[usize; 2]>,
}

impl<'a> Scenario<'a> {
    async fn found(world: &'a Rc<SimCluster>) -> Result<Self, String> {
        let mut disk_bytes = [80 + below(200), 250 + below(150), 300 + below(400)];
        disk_bytes = disk_bytes.map(|kib| kib << 10);
        for (machine, bytes) in disk_bytes.into_iter().enumerate() {
            disk_of(machine).set_capacity(Some(bytes));
        }
        let is_slow = below(2) == 0;
        let copy_rate = is_slow.then(|| 5_000 + below(20_000));
        world.move_bytes_per_second.set(copy_rate);
        world.log(format!("disks: {disk_bytes:?}, copies: {copy_rate:?}"));
        world.found().await?;
        let map = PartitionMap::fixed(world.partitions.get(), 1).unwrap();
        Ok(Self {
            world,
            partitioning: map.partitioning(),
            disk_bytes,
            stored: BTreeSet::new(),
            next_key: 0,
            away: None,
            squeezed: None,
            cut: None,
        })
    }

    /// Puts new records until one is not stored.
    async fn fill(&mut self) {
        let client = connect(self.world).await;
        loop {
            let keys: Vec<u64> = (self.next_key..).take(BATCH_KEYS).collect();
            self.next_key += BATCH_KEYS as u64;
            let mut batch = Batch::new();
            for key in &keys {
                batch.put(&key.to_le_bytes(), &VALUE).unwrap();
            }
            let answers = client.execute(batch).await;
            let is_stored = |at: &usize| answers.get(*at) == Some(Outcome::Stored);
            self.stored
                .extend((0..BATCH_KEYS).filter(is_stored).map(|at| keys[at]));
            if let Some(at) = (0..BATCH_KEYS).find(|at| !is_stored(at)) {
                let (records, outcome) = (self.stored.len(), answers.get(at));
                return self.world.log(format!("{records} records: {outcome:?}"));
            }
        }
    }

    /// Deletes a random share of the records in the partitions that can commit.
    async fn delete_share(&mut self) -> Result<(), String> {
        let partitions = self.able_partitions();
        let percent = 10 + below(90);
        self.world.log(format!("deletes {percent} %"));
        let client = connect(self.world).await;
        let mut keys = Vec::from_iter(self.stored.iter().copied());
        keys.retain(|key| below(100) < percent && partitions.contains(&self.partition_of(*key)));
        for keys in keys.chunks(BATCH_KEYS) {
            self.delete(&client, keys).await?;
        }
        Ok(())
    }

    async fn leave_or_return(&mut self, machine: usize) -> Result<(), String> {
        if let Some(away) = self.away.take() {
            return self.world.join(away).await;
        }
        // A server does not start on a disk without any free space.
        if self.squeezed != Some(machine) && self.cut.is_none() {
            self.world.end_process(machine).await;
            self.away = Some(machine);
        }
        Ok(())
    }

    fn squeeze_or_free(&mut self, machine: usize) {
        if let Some(squeezed) = self.squeezed.take() {
            disk_of(squeezed).set_capacity(Some(self.disk_bytes[squeezed]));
        } else if self.away != Some(machine) {
            disk_of(machine).set_capacity(Some(0));
            self.squeezed = Some(machine);
        }
        self.world.log(format!("squeezed: {:?}", self.squeezed));
    }

    fn cut_or_mend(&mut self, machine: usize) {
        self.world.network.mend();
        if self.cut.take().is_none() && self.away.is_none() {
            let ends = [machine, (machine + 1) % MACHINES];
            let [one, other] = ends.map(|end| self.world.ids()[end]);
            self.world.network.set_cut(one, other, true);
            self.world.network.set_cut(other, one, true);
            self.cut = Some(ends);
        }
        self.world.log(format!("cut: {:?}", self.cut));
    }

    fn partition_of(&self, key: u64) -> u32 {
        self.partitioning.of(&key.to_le_bytes())
    }

    /// The partitions in which two linked members have all committed entries, and have their disks to themselves.
    fn able_partitions(&self) -> Vec<u32> {
        let can_commit = |partition: &u32| {
            let replicas = self.world.servers().into_iter();
            let replicas: Vec<_> = replicas
                .filter_map(|(machine, server)| {
                    Some((machine, server.member.groups().of(*partition)?.status()))
                })
                .collect();
            let committed = replicas.iter().map(|(_, status)| status.committed).max();
            let able: Vec<usize> = replicas
                .iter()
                .filter(|(_, status)| Some(status.applied) == committed)
                .map(|(machine, _)| *machine)
                .filter(|machine| self.squeezed != Some(*machine))
                .collect();
            let is_split = |ends: [usize; 2]| able.iter().all(|machine| ends.contains(machine));
            able.len() > MACHINES / 2 && !self.cut.is_some_and(is_split)
        };
        (0..self.world.partitions.get())
            .filter(can_commit)
            .collect()
    }

    /// Sends the batch once: by the library, or as a Redis client of any member would.
    async fn execute(&self, client: &Client, batch: Batch) -> Answers {
        let servers = self.world.servers();
        let relay = servers.get(below(2 * servers.len() as u64) as usize);
        let answers = match relay {
            Some((_, server)) => server.dispatch(batch).await.unwrap(),
            None => client.execute(batch).await,
        };
        if let Some(cause) = answers.unanswered_because(0) {
            let machine = relay.map(|(machine, _)| machine);
            self.world
                .log(format!("through machine {machine:?}: {cause}"));
        }
        answers
    }

    async fn delete(&mut self, client: &Client, keys: &[u64]) -> Result<(), String> {
        let mut batch = Batch::new();
        for key in keys {
            batch.delete(&key.to_le_bytes()).unwrap();
        }
        let answers = self.execute(client, batch).await;
        for (at, key) in keys.iter().enumerate() {
            let existed = self.stored.remove(key);
            let outcome = answers.get(at);
            if outcome != Some(Outcome::Deleted { existed }) {
                return Err(self.fault("delete", *key, outcome));
            }
        }
        Ok(())
    }

    fn fault(&self, operation: &str, key: u64, outcome: Option<Outcome<'_>>) -> String {
        let partition = self.partition_of(key);
        let mut text = format!(
            "a majority of partition {partition} can commit, but a {operation} got {outcome:?}"
        );
        for (machine, server) in self.world.servers() {
            let member = &server.member;
            let status = member.groups().of(partition).map(|group| group.status());
            let log = status.map(|it| (it.role, it.term, it.last, it.committed, it.applied));
            let (id, full) = (member.id(), member.full_disks());
            text += &format!("\nmachine {machine}, server {id}: {log:?}; full disks: {full:?}");
        }
        text
    }

    /// Gets and deletes a record in each partition that can commit. Returns the number of these partitions.
    async fn check(&mut self) -> Result<usize, String> {
        sleep(REACTION_TIME).await;
        let partitions = self.able_partitions();
        self.world.log(format!("able: {partitions:?}"));
        let client = connect(self.world).await;
        for &partition in &partitions {
            let mut keys = self.stored.iter().copied().chain(1 << 32..);
            let key = keys.find(|key| self.partition_of(*key) == partition);
            let key = key.unwrap();
            let mut batch = Batch::new();
            batch.get(&key.to_le_bytes()).unwrap();
            let answers = self.execute(&client, batch).await;
            let expected = if self.stored.contains(&key) {
                Outcome::Value(&VALUE)
            } else {
                Outcome::Missing
            };
            if answers.get(0) != Some(expected) {
                return Err(self.fault("get", key, answers.get(0)));
            }
            self.delete(&client, &[key]).await?;
        }
        Ok(partitions.len())
    }
}

async fn live(world: &Rc<SimCluster>) -> Result<(), String> {
    let mut scenario = Scenario::found(world).await?;
    scenario.leave_or_return(0).await?;
    // A checkpoint frees space for further puts.
    for _ in 0..3 {
        scenario.fill().await;
        sleep(Duration::from_millis(300)).await;
    }
    scenario.leave_or_return(0).await?;
    // The two members that stayed have all entries, so an empty check would show a fault of the test.
    assert_eq!(scenario.check().await?, world.partitions.get() as usize);
    for _ in 0..RANDOM_STEPS {
        let machine = below(MACHINES as u64) as usize;
        match below(8) {
            0..3 => scenario.fill().await,
            3 => scenario.delete_share().await?,
            4 | 5 => scenario.leave_or_return(machine).await?,
            6 => scenario.squeeze_or_free(machine),
            _ => scenario.cut_or_mend(machine),
        }
        scenario.check().await?;
    }
    Ok(())
}

fn run(partitions: u32, seeds: std::ops::Range<u64>, mutant: Option<BudgetMutant>) {
    for seed in chosen(seeds) {
        let setup = Setup {
            machines: Some(MACHINES as u8),
            sync: Some([SyncPolicy::Always, SyncPolicy::None][seed as usize % 2]),
            replicas: REPLICAS,
            has_memory_limits: false,
        };
        let run = run_in(seed, None, setup, async |world| {
            budget_mutant::choose(mutant);
            world.partitions.set(partitions);
            live(world).await
        });
        assert_kept(seed, run);
    }
}

#[test]
fn gets_and_deletes_work_with_one_partition() {
    run(1, 0..4, None);
}

#[test]
fn gets_and_deletes_work_with_4_partitions() {
    run(4, 0..3, None);
}

#[test]
fn gets_and_deletes_work_with_16_partitions() {
    run(16, 0..1, None);
}

#[test]
#[should_panic(expected = "can commit, but")]
fn a_full_member_that_relies_on_a_lagging_voter_is_caught() {
    run(1, 0..10, Some(BudgetMutant::LaggingVoterCounts));
}
