//! A partition moves, and a server fails in each step of the move. The partition serves meanwhile and keeps all
//! acknowledged writes. The move ends, or is cancelled and made again.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Client, Outcome};
use batchkv_consensus::Status;
use batchkv_protocol::control::FEATURE_CLUSTER;
use batchkv_protocol::operator::OperatorRequest;
use batchkv_protocol::{
    Answer, AnswerFrame, Hello, ReceiveBuffer, Refusal, RequestWriter, Role, SendBuffer,
};
use batchkv_simulation::mutant::Mutant;
use batchkv_simulation::net::{self, Way};
use batchkv_store::Exportable;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::chosen;
use crate::clients::{self, connect, partition};
use crate::final_state::audit;
use crate::network::cut_off;
use crate::server::Connection;
use crate::sim_cluster::{PARTITIONS, SimCluster, is_near, join_all, run_as};

/// One more than there are replicas, so that the target of a move is known.
const MACHINES: u8 = 4;
/// Number of records in a partition before it moves. They fill several chunks of a snapshot.
const RECORDS: u32 = 12;
const VALUE_BYTES: usize = 100_000;
/// Time limit for a partition to serve after any fault.
const SERVES_WITHIN: Duration = Duration::from_secs(3);
/// How long a server is absent: long enough to be considered dead, or shorter.
const LONG: Duration = Duration::from_secs(4);
const SHORT: Duration = Duration::from_secs(1);

/// The progress of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// The target is a member without a vote.
    Added,
    HalfCopied,
    CaughtUp,
    /// The source has transferred its leadership of the partition to another server.
    HandedOver,
    /// Source and target are voters, until the change of membership is committed.
    BothVote,
    /// The source is no longer a member, and does not know it yet.
    Out,
    /// The source has ended its group, and deletes its records.
    Deleting,
}

const STEPS: [Step; 7] = [
    Step::Added,
    Step::HalfCopied,
    Step::CaughtUp,
    Step::HandedOver,
    Step::BothVote,
    Step::Out,
    Step::Deleting,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Source,
    Target,
    /// The leader of the partition's group. From [`Step::HandedOver`] on it is not the source.
    Leader,
    /// The leader of the directory's group.
    Director,
}

const VICTIMS: [Victim; 4] = [
    Victim::Source,
    Victim::Target,
    Victim::Leader,
    Victim::Director,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The process ends, and a new server replaces it.
    Killed,
    /// The machine loses its power, and returns with the data on its disk.
    Restarted,
    /// All messages are held for a while and then delivered. To the other servers the process seems suspended.
    Stalled,
    /// All messages are lost until the other servers consider it dead.
    CutOff,
}

/// A partition's move between two servers.
struct Move {
    partition: u32,
    source: u64,
    target: u64,
}

#[test]
fn a_killed_server_leaves_a_move_that_ends() {
    each_step_and_victim(Fault::Killed);
}

#[test]
fn a_server_that_comes_back_with_its_disk_leaves_a_move_that_ends() {
    each_step_and_victim(Fault::Restarted);
}

#[test]
fn a_stalled_server_leaves_a_move_that_ends() {
    each_step_and_victim(Fault::Stalled);
}

#[test]
fn a_server_that_is_cut_off_leaves_a_move_that_ends() {
    each_step_and_victim(Fault::CutOff);
}

#[test]
fn a_copy_that_is_deleted_before_the_new_one_is_there_is_caught() {
    let mut runs = runs(Fault::Killed, Some(Mutant::EarlyDeletion));
    let is_caught = |outcome: Result<(), String>| {
        outcome.is_err_and(|reason| reason.contains("does not serve"))
    };
    assert!(runs.any(|(_, outcome)| is_caught(outcome)));
}

#[test]
fn a_read_that_comes_too_late_for_its_copy_finds_nothing_missing() {
    let run = run_as(
        0,
        None,
        (Some(MACHINES), false),
        async |world: &Rc<SimCluster>| {
            let (moving, mut connection, request) = reader(world, 1).await?;
            connection.advance(request.pending());
            // The group has its read index, and waits for its connection's thread.
            connection.completed().await;
            moving.delete_source(world).await?;
            let answered = connection.advance(&[]);
            assert_eq!(answers(answered), [Some(Refusal::NoLeader)]);
            Ok(())
        },
    );
    assert_eq!(run.outcome, Ok(()));
}

#[test]
fn single_voter_reads_need_no_round_trip_and_end_with_leadership() {
    let run = run_as(
        0,
        None,
        (Some(MACHINES), false),
        async |world: &Rc<SimCluster>| {
            world.replicas.set(1);
            let (moving, mut connection, request) = reader(world, RECORDS).await?;
            let mut answered = answers(connection.advance(request.pending()));
            assert!(!answered.is_empty() && answered.iter().all(Option::is_none));
            // The client has not read the first answers yet, so the other gets are not executed.
            let before = answered.len();
            assert!(before < RECORDS as usize);
            moving.delete_source(world).await?;
            answered.extend(answers(connection.advance(&[])));
            assert_eq!(answered.len(), RECORDS as usize);
            let refused = Some(Refusal::NoLeader);
            assert!(answered[before..].iter().all(|answer| *answer == refused));
            Ok(())
        },
    );
    assert_eq!(run.outcome, Ok(()));
}

/// A partition that is about to move, a connection to its leader, and a request for `records` of its records.
async fn reader(
    world: &Rc<SimCluster>,
    records: u32,
) -> Result<(Move, Connection, SendBuffer), String> {
    world.found().await?;
    let client = connect(world).await;
    let moving = Move::choose(world).await?;
    fill(&client, moving.partition).await?;
    let (source, status) = world.leader(moving.partition).ok_or("nobody leads it")?;
    let mut out = SendBuffer::default();
    Hello::new(Role::Client { id: [1; 16] }, FEATURE_CLUSTER).write(&mut out);
    let mut request = RequestWriter::begin(&mut out, 1);
    // The partition is in its first incarnation, so its epoch is the term.
    let (partition, epoch) = (moving.partition, status.term);
    for number in 0..records {
        assert!(request.get(partition, epoch, &key(partition, number)[..]));
    }
    request.finish(true);
    Ok((moving, source.connection(), out))
}

/// The reason for the refusal of each answered get; `None` if it was not refused.
fn answers(mut frames: ReceiveBuffer) -> Vec<Option<Refusal>> {
    let mut answers = Vec::new();
    while let Some(body) = frames.body().unwrap() {
        if let Ok(mut frame) = AnswerFrame::parse(body) {
            while frame.next_piece().unwrap().is_some() {
                while let Some(answer) = frame.next_answer().unwrap() {
                    answers.push(match answer {
                        Answer::Refused(refusal) => Some(refusal),
                        _ => None,
                    });
                }
            }
        }
        frames.consume();
    }
    answers
}

fn each_step_and_victim(fault: Fault) {
    let failed = runs(fault, None).filter(|(_, outcome)| outcome.is_err());
    let failed: Vec<_> = failed.collect();
    assert!(failed.is_empty(), "{fault:?}: {failed:#?}");
}

/// The outcomes of the fault in each step, for each victim.
fn runs(
    fault: Fault,
    mutant: Option<Mutant>,
) -> impl Iterator<Item = (String, Result<(), String>)> {
    let cells = STEPS.into_iter().flat_map(|step| {
        let victims = VICTIMS.into_iter().map(move |victim| (step, victim));
        // Before that step the source is the leader.
        victims.filter(|(step, victim)| *victim != Victim::Leader || *step >= Step::HandedOver)
    });
    let cells: Vec<_> = (0..).zip(cells).collect();
    chosen(0..1).flat_map(move |seed| {
        cells
            .clone()
            .into_iter()
            .map(move |(cell, (step, victim))| {
                let world = (Some(MACHINES), fault == Fault::Restarted);
                let live = async |world: &Rc<SimCluster>| live(world, step, victim, fault).await;
                let run = run_as(seed << 8 | cell, mutant, world, live);
                let name = format!("seed {seed}, {step:?}, {victim:?}");
                (name, run.outcome)
            })
    })
}

async fn live(
    world: &Rc<SimCluster>,
    step: Step,
    victim: Victim,
    fault: Fault,
) -> Result<(), String> {
    world.found().await?;
    let client = connect(world).await;
    let moving = loop {
        let moving = Move::choose(world).await?;
        fill(&client, moving.partition).await?;
        // The server that joined last may have got its share of the partitions meanwhile.
        if moving.is_ahead(world) {
            break moving;
        }
    };
    let clients = clients::start(world);
    let server = moving.source;
    if !world.order(OperatorRequest::Drain { server }).await {
        return Err("nobody takes the order".to_owned());
    }
    moving.reach(world, step).await?;
    let victim = moving.find(world, victim).await?;
    world.log(format!("{step:?}: {fault:?} befalls server {victim}"));
    strike(world, &client, (victim, fault), moving.partition).await?;
    // The source was drained, or it died and was replaced.
    let is_over =
        async |world: &SimCluster| world.server(moving.source).is_none() && world.is_whole().await;
    world.until("the end of the move", is_over).await?;
    world.ended.set(true);
    join_all(clients).await?;
    audit(world).await?;
    world.book.borrow_mut().close()
}

/// Injects a fault into a server, and ends the fault after the partition has served without that server.
async fn strike(
    world: &SimCluster,
    client: &Client,
    (victim, fault): (u64, Fault),
    partition: u32,
) -> Result<(), String> {
    let (number, _) = world.server(victim).ok_or("the victim has ended")?;
    let address = world.machines[number].address.get();
    let cut_clients = |is_cut| {
        net::set_cut(address, Way::In, is_cut);
        net::set_cut(address, Way::Out, is_cut);
    };
    match fault {
        Fault::Killed | Fault::Restarted => {
            world.kill(number).await;
            serves(client, partition).await?;
            world.join(number).await?;
        }
        Fault::Stalled => {
            world.network.set_held(victim, true);
            cut_clients(true);
            serves(client, partition).await?;
            sleep(SHORT).await;
        }
        Fault::CutOff => {
            cut_off(world, victim);
            cut_clients(true);
            serves(client, partition).await?;
            sleep(LONG).await;
        }
    }
    world.mend();
    Ok(())
}

/// Checks that a write to the partition is acknowledged in time.
async fn serves(client: &Client, partition: u32) -> Result<(), String> {
    let put = put(client, (partition, RECORDS), b"served");
    let done = timeout(SERVES_WITHIN, put).await;
    let late = |_| format!("partition {partition} does not serve within {SERVES_WITHIN:?}");
    done.map_err(late)?
}

async fn fill(client: &Client, partition: u32) -> Result<(), String> {
    for number in 0..RECORDS {
        put(client, (partition, number), &[7; VALUE_BYTES]).await?;
    }
    Ok(())
}

/// The key with this number in the partition `of`.
fn key(of: u32, number: u32) -> Vec<u8> {
    let mut names = (0..).map(|name: u32| format!("moved {number} {name}").into_bytes());
    names.find(|key| partition(key) == of).unwrap_or_default()
}

/// Puts the key with the number `key_number` in the partition `number`.
async fn put(
    client: &Client,
    (number, key_number): (u32, u32),
    value: &[u8],
) -> Result<(), String> {
    let key = key(number, key_number);
    let mut batch = Batch::new();
    { batch.put(&key, value) }.map_err(|error| error.to_string())?;
    let answers = client.execute(batch).await;
    let outcome = answers.get(0).unwrap_or(Outcome::NotSent);
    match outcome {
        Outcome::Stored => Ok(()),
        other => Err(format!("a put was answered {other:?}")),
    }
}

impl Move {
    /// Chooses a partition and makes the source, which will be drained, its leader. Neither the source nor the target
    /// leads the directory.
    async fn choose(world: &SimCluster) -> Result<Self, String> {
        // With a single replica, the directory's leader may have all partitions at first.
        let what = "a partition that is elsewhere than the directory's leader";
        let is_possible =
            async |world: &SimCluster| matches!(Self::possible(world).await, Ok(Some(_)));
        world.until(what, is_possible).await?;
        let moving = Self::possible(world).await?.ok_or(what)?;
        let (partition, source) = (moving.partition, moving.source);
        let (leader, _) = world.leader(partition).ok_or("nobody leads it")?;
        if leader.member.id() != source {
            let to = source;
            let request = OperatorRequest::Transfer { partition, to };
            leader.member.operate(request).await;
            let leads = async |world: &SimCluster| leader_of(world, partition) == Ok(source);
            world.until("the source's lead", leads).await?;
        }
        Ok(moving)
    }

    async fn possible(world: &SimCluster) -> Result<Option<Self>, String> {
        let director = director(world).await?;
        for partition in 0..PARTITIONS {
            let (_, status) = world.leader(partition).ok_or("nobody leads it")?;
            if status.changing || status.members.len() != world.replicas.get() as usize {
                continue;
            }
            let mut others = { world.ids().into_iter() }
                .filter(|id| *id != director && !status.voters().any(|it| it == *id));
            let source = status.voters().find(|id| *id != director);
            if let (Some(target), Some(source)) = (others.next(), source) {
                return Ok(Some(Self {
                    partition,
                    source,
                    target,
                }));
            }
        }
        Ok(None)
    }

    /// Whether neither this move nor another move of the partition has begun.
    fn is_ahead(&self, world: &SimCluster) -> bool {
        world
            .leader(self.partition)
            .is_some_and(|(leader, status)| {
                let mut members = status.members.iter();
                let is_at_rest = members.all(|it| it.voter && it.id != self.target);
                is_at_rest && !status.changing && leader.member.id() == self.source
            })
    }

    /// Returns as soon as the move has reached `step`.
    async fn reach(&self, world: &SimCluster, step: Step) -> Result<(), String> {
        let deadline = Instant::now() + Duration::from_secs(20);
        while Instant::now() < deadline {
            // Some steps take no simulated time, only polls of tasks.
            for _ in 0..32 {
                if self.is_at(world, step) {
                    return Ok(());
                }
                yield_now().await;
            }
            sleep(Duration::from_millis(1)).await;
        }
        Err(format!("it never came to {step:?}"))
    }

    fn is_at(&self, world: &SimCluster, step: Step) -> bool {
        let Some((leader, status)) = world.leader(self.partition) else {
            return false;
        };
        let votes = |status: &Status, server| {
            let mut members = status.members.iter();
            members.find(|it| it.id == server).map(|it| it.voter)
        };
        let (source, target) = (votes(&status, self.source), votes(&status, self.target));
        let is_copied_to = target == Some(false);
        match step {
            Step::Added => is_copied_to,
            Step::HalfCopied => {
                is_copied_to && self.records(world, self.target) >= u64::from(RECORDS / 2)
            }
            Step::CaughtUp => {
                let mut members = status.members.iter();
                let target = members.find(|it| it.id == self.target);
                is_copied_to && target.is_some_and(|it| is_near(it.matched, status.last))
            }
            Step::HandedOver => is_copied_to && leader.member.id() != self.source,
            Step::BothVote => source.is_some() && target == Some(true) && status.changing,
            Step::Out => source.is_none() && !status.changing && self.runs_at_source(world),
            Step::Deleting => !self.runs_at_source(world) && self.records(world, self.source) > 0,
        }
    }

    /// Number of the partition's records on a server.
    fn records(&self, world: &SimCluster, server: u64) -> u64 {
        world.server(server).map_or(0, |(_, server)| {
            let engine = server.member.engine();
            engine.records(self.partition) + engine.records(self.partition + PARTITIONS)
        })
    }

    /// Drains the source, and waits until its copy of the partition is deleted.
    async fn delete_source(&self, world: &SimCluster) -> Result<(), String> {
        let server = self.source;
        world.order(OperatorRequest::Drain { server }).await;
        let is_deleted = async |world: &SimCluster| {
            !self.runs_at_source(world) && self.records(world, server) == 0
        };
        world
            .until("the end of the source's copy", is_deleted)
            .await
    }

    fn runs_at_source(&self, world: &SimCluster) -> bool {
        let source = world.server(self.source);
        source.is_some_and(|(_, source)| source.member.groups().of(self.partition).is_some())
    }

    async fn find(&self, world: &SimCluster, victim: Victim) -> Result<u64, String> {
        match victim {
            Victim::Source => Ok(self.source),
            Victim::Target => Ok(self.target),
            Victim::Leader => leader_of(world, self.partition),
            Victim::Director => director(world).await,
        }
    }
}

fn leader_of(world: &SimCluster, partition: u32) -> Result<u64, String> {
    let leader = world.leader(partition);
    let leader = leader.map(|(server, _)| server.member.id());
    leader.ok_or_else(|| format!("nobody leads partition {partition}"))
}

async fn director(world: &SimCluster) -> Result<u64, String> {
    let status = world.directory().await;
    let leader = status.and_then(|status| status.directory.leader);
    leader.ok_or_else(|| "nobody leads the directory".to_owned())
}
