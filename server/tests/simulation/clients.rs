//! Clients of the library. They send small batches on shared keys, and on keys of their own.

use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Client, Options, Outcome};
use batchkv_protocol::group_options::ANY_VERSION;
use batchkv_protocol::{PartitionMap, Refusal};
use batchkv_simulation::{below, random, up_to};
use batchkv_workload::history::Action;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::operation_history::{SHARED_KEYS, Span};
use crate::sim_cluster::{PARTITIONS, SimCluster};
use crate::single_writer_keys::{self, SingleWriterKeys};

pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);
const CLIENTS: u64 = 3;
const OPERATIONS_MAX: u64 = 5;
const PAUSE_TIME_MAX: Duration = Duration::from_millis(40);
/// Number of its own keys that a client uses at a time.
const OWNED_KEYS: usize = 2;

/// Starts all clients. They end when the world has ended.
pub(crate) fn start(world: &Rc<SimCluster>) -> Vec<JoinHandle<()>> {
    let client = |number| world.spawn(async move |world| Worker::new(number).run(&world).await);
    (1..=CLIENTS)
        .map(client)
        .chain(crate::updates::start(world))
        .chain(crate::member_clients::start(world))
        .collect()
}

/// Tries to connect until it succeeds.
pub(crate) async fn connect(world: &SimCluster) -> Client {
    loop {
        let mut options = Options {
            connections_per_server: NonZeroUsize::MIN,
            deadline: CLIENT_TIMEOUT,
            ..Options::default()
        };
        options.connect.connect_time = Duration::from_secs(1);
        options.connect.silence_time = Duration::from_secs(2);
        match Client::connect(&world.seeds(), options).await {
            Ok(client) => return client,
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

pub(crate) fn shared_key(index: u64) -> Vec<u8> {
    format!("shared {index}").into_bytes()
}

/// The partition of a key.
pub(crate) fn partition(key: &[u8]) -> u32 {
    let map = PartitionMap::fixed(PARTITIONS, 1).unwrap();
    map.partitioning().of(key)
}

/// A value of eight bytes.
pub(crate) fn number(value: &[u8]) -> u64 {
    u64::from_le_bytes(value.try_into().unwrap())
}

/// An operation on a shared key.
#[derive(Debug, Clone, Copy)]
enum Shared {
    Get { versioned: bool },
    Put { value: u64 },
    PutIf { value: u64, version: u64 },
}

enum Ask {
    Shared(u64, Shared),
    /// An operation on the owned key with this index.
    Owned(usize, single_writer_keys::Ask),
}

struct Worker {
    number: u64,
    values: u64,
    owned: Vec<SingleWriterKeys>,
    /// Keys with an unknown outcome.
    retired: Vec<SingleWriterKeys>,
    /// The last version that the client saw of each shared key.
    seen: [u64; SHARED_KEYS as usize],
    /// The era in which the states of the owned keys were read: see
    /// [`Book::era`](crate::operation_history::OperationHistory::era).
    era: Option<usize>,
}

impl Worker {
    fn new(number: u64) -> Self {
        let mut worker = Self {
            number,
            values: 0,
            owned: Vec::new(),
            retired: Vec::new(),
            seen: [0; SHARED_KEYS as usize],
            era: Some(0),
        };
        worker.renew();
        worker
    }

    async fn run(mut self, world: &SimCluster) {
        let client = connect(world).await;
        while !world.ended.get() {
            sleep(up_to(PAUSE_TIME_MAX)).await;
            let era = world.book.borrow().era();
            if era != self.era && era.is_some() {
                self.find_all(world, &client).await;
            } else {
                self.batch(world, &client).await;
            }
        }
        if world.book.borrow().era() != self.era {
            return;
        }
        world.log(format!("client {}: {:?}", self.number, client.retries()));
        let mut book = world.book.borrow_mut();
        book.owned.extend(self.owned);
        book.owned.extend(self.retired);
    }

    /// Reads the owned keys after a power loss. Another power loss may follow meanwhile.
    async fn find_all(&mut self, world: &SimCluster, client: &Client) {
        let (era, lost_since) = {
            let book = world.book.borrow();
            // The client may have missed whole eras: the first loss since it knew its keys counts.
            (
                book.era(),
                self.era.and_then(|known| book.lost_since(known)),
            )
        };
        self.retired.clear();
        self.owned.retain(|owned| owned.doubts.is_empty());
        for owned in &mut self.owned {
            let mut batch = Batch::new();
            batch.get(&owned.key).unwrap();
            let answers = client.execute(batch).await;
            let found = answers.get(0).unwrap_or(Outcome::NotSent);
            if !matches!(found, Outcome::Value(_) | Outcome::Missing)
                || world.book.borrow().era() != era
            {
                return;
            }
            let name = String::from_utf8_lossy(&owned.key);
            world.log(format!("{name}, after a loss: {found:?}"));
            let since = lost_since.unwrap_or_else(Instant::now);
            if let Err(fault) = owned.find(found, since) {
                world.book.borrow_mut().fault(fault);
            }
        }
        self.renew();
        self.era = era;
    }

    /// Replaces each key whose state is uncertain by a new one.
    fn renew(&mut self) {
        let (doubtful, sure) = { self.owned.drain(..) }.partition(|owned| !owned.doubts.is_empty());
        self.owned = sure;
        let doubtful: Vec<SingleWriterKeys> = doubtful;
        self.retired.extend(doubtful);
        while self.owned.len() < OWNED_KEYS {
            let name = format!("own {} {}", self.number, random() % 1_000_000);
            self.owned.push(SingleWriterKeys::new(name));
        }
    }

    fn value(&mut self) -> u64 {
        self.values += 1;
        self.number << 32 | self.values
    }

    fn draw(&mut self, batch: &mut Batch) -> Ask {
        let value = self.value();
        if below(2) == 0 {
            let place = below(OWNED_KEYS as u64) as usize;
            let ask = self.owned[place].draw(value);
            self.owned[place].add(ask, batch);
            return Ask::Owned(place, ask);
        }
        let index = below(SHARED_KEYS);
        let (key, bytes) = (shared_key(index), value.to_le_bytes());
        let seen = self.seen[index as usize];
        let ask = match below(8) {
            0..3 => Shared::Get { versioned: false },
            3 | 4 => Shared::Get { versioned: true },
            5 => Shared::Put { value },
            6 => Shared::PutIf {
                value,
                version: ANY_VERSION,
            },
            _ => Shared::PutIf {
                value,
                version: seen,
            },
        };
        match ask {
            Shared::Get { versioned: false } => batch.get(&key).unwrap(),
            Shared::Get { versioned: true } => batch.get_with_version(&key).unwrap(),
            Shared::Put { .. } => batch.put(&key, &bytes).unwrap(),
            Shared::PutIf { version, .. } => batch.put_if(&key, &bytes, version).unwrap(),
        };
        Ask::Shared(index, ask)
    }

    async fn batch(&mut self, world: &SimCluster, client: &Client) {
        let mut batch = Batch::new();
        let count = 1 + below(OPERATIONS_MAX);
        let asked: Vec<Ask> = (0..count).map(|_| self.draw(&mut batch)).collect();
        let sent = world.book.borrow_mut().moment();
        let answers = client.execute(batch).await;
        let answered = world.book.borrow_mut().moment();
        let span = Span { sent, answered };
        // In any other case acknowledged writes may already be lost.
        let is_judged = self.era.is_some() && world.book.borrow().era() == self.era;
        for (ask, outcome) in asked.into_iter().zip(answers.iter()) {
            match ask {
                Ask::Shared(index, ask) => self.shared(world, (index, ask), outcome, span),
                Ask::Owned(place, ask) if is_judged => {
                    self.own(world, (place, ask), outcome, span);
                }
                Ask::Owned(place, ask) => {
                    let name = String::from_utf8_lossy(&self.owned[place].key);
                    world.log(format!("{name}, not judged: {ask:?} -> {outcome:?}"));
                    note(world, partition(&self.owned[place].key), outcome, span);
                    self.owned[place].note(ask, outcome);
                }
            }
        }
        self.renew();
    }

    fn own(
        &mut self,
        world: &SimCluster,
        (place, ask): (usize, single_writer_keys::Ask),
        outcome: Outcome<'_>,
        span: Span,
    ) {
        let owned = &mut self.owned[place];
        let name = String::from_utf8_lossy(&owned.key).into_owned();
        world.log(format!("{name}: {ask:?} -> {outcome:?} {span:?}"));
        let is_write = !matches!(ask, single_writer_keys::Ask::Get { .. });
        if is_write {
            note(world, partition(&owned.key), outcome, span);
        }
        if let Err(fault) = owned.take(ask, outcome) {
            world
                .book
                .borrow_mut()
                .fault(format!("{name}: {fault} {span:?}"));
        }
    }

    fn shared(
        &mut self,
        world: &SimCluster,
        (index, ask): (u64, Shared),
        outcome: Outcome<'_>,
        span: Span,
    ) {
        let name = format!("client {} shared {index}", self.number);
        world.log(format!("{name}: {ask:?} -> {outcome:?} {span:?}"));
        if !matches!(ask, Shared::Get { .. }) {
            note(world, partition(&shared_key(index)), outcome, span);
        }
        let event = |action, is_answered| {
            let mut book = world.book.borrow_mut();
            book.event(index, action, span, is_answered);
        };
        match (ask, outcome) {
            (Shared::Get { .. }, Outcome::Value(value)) => {
                event(Action::Read(Some(number(value))), true);
            }
            (Shared::Get { .. }, Outcome::Versioned { value, version }) => {
                self.seen[index as usize] = version;
                event(Action::Read(Some(number(value))), true);
            }
            (Shared::Get { .. }, Outcome::Missing) => event(Action::Read(None), true),
            (Shared::Put { value }, Outcome::Stored)
            | (Shared::PutIf { value, .. }, Outcome::StoredAs { .. }) => {
                event(Action::Write(value), true);
            }
            (Shared::Put { value } | Shared::PutIf { value, .. }, Outcome::Unknown) => {
                event(Action::Write(value), false);
            }
            (Shared::Get { .. }, Outcome::Unknown)
            | (_, Outcome::NotSent | Outcome::WrongOwner(_)) => {}
            (
                Shared::PutIf { version, .. },
                Outcome::Refused(Refusal::VersionMismatch { found }),
            ) if version != ANY_VERSION && found != version => {}
            (Shared::Get { .. }, Outcome::Refused(reason))
                if reason != Refusal::OutOfMemory && world.may_refuse(reason) => {}
            (Shared::Put { .. } | Shared::PutIf { .. }, Outcome::Refused(reason))
                if world.may_refuse(reason) => {}
            _ => {
                let fault = format!("{name}: {ask:?} was answered {outcome:?}");
                world.book.borrow_mut().fault(fault);
            }
        }
    }
}

/// Records the version of a put, if its answer has one.
fn note(world: &SimCluster, partition: u32, outcome: Outcome<'_>, span: Span) {
    if let Outcome::StoredAs { version } = outcome {
        world.book.borrow_mut().stored(partition, version, span);
    }
}

/// Number of attempts while a cluster has no leader.
const TRIES: usize = 600;

/// Repeats a put until it is acknowledged.
pub(crate) async fn put_until(client: &Client, key: &[u8], value: u64) -> Result<(), String> {
    for _ in 0..TRIES {
        let mut batch = Batch::new();
        batch.put(key, &value.to_le_bytes()).unwrap();
        let answers = client.execute(batch).await;
        let outcome = answers.get(0).unwrap_or(Outcome::NotSent);
        match outcome {
            Outcome::Stored => return Ok(()),
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
    Err(format!("{value} was never acknowledged"))
}

/// Repeats a read until it is answered.
pub(crate) async fn read_until(client: &Client, key: &[u8]) -> Result<Option<u64>, String> {
    for _ in 0..TRIES {
        let mut batch = Batch::new();
        batch.get(key).unwrap();
        let answers = client.execute(batch).await;
        match answers.get(0) {
            Some(Outcome::Value(value)) => return Ok(Some(number(value))),
            Some(Outcome::Missing) => return Ok(None),
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
    Err("nobody answers a read".to_owned())
}
