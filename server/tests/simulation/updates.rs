//! Clients that send updates: increments of shared counters, any update of a record of their own, and listings.
//!
//! A key is given up after an unknown outcome, and when its era ends. So the checks are exact.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{
    Answers, Batch, Client, OperationError, Outcome, Refusal, Update, UpdateStatus,
};
use batchkv_simulation::mutant::Mutant;
use batchkv_simulation::{below, clock, net, random, up_to};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::clients::{connect, partition};
use crate::clocks::SKEW_MILLIS;
use crate::operation_history::Span;
use crate::record_model::{RecordModel, Times, decimal};
use crate::sim_cluster::{SimCluster, join_all, run_as};

const PAUSE_TIME_MAX: Duration = Duration::from_millis(120);
const LISTED_KEYS: u32 = 10;

/// Starts the clients. They end when the world has ended.
pub(crate) fn start(world: &Rc<SimCluster>) -> Vec<JoinHandle<()>> {
    vec![
        repeat(world, count),
        repeat(world, change_record),
        repeat(world, list),
    ]
}

/// Runs `work` again and again, each time with a new key.
fn repeat(
    world: &Rc<SimCluster>,
    work: impl AsyncFn(&KeyUser<'_>) -> Option<()> + 'static,
) -> JoinHandle<()> {
    world.spawn(async move |world| {
        let client = connect(&world).await;
        while !world.ended.get() {
            work(&KeyUser::new(&world, &client)).await;
        }
    })
}

/// A client with a new key. Its methods return `None` when the key is given up.
pub(crate) struct KeyUser<'a> {
    world: &'a SimCluster,
    client: &'a Client,
    pub(crate) key: String,
    era: Option<usize>,
}

impl<'a> KeyUser<'a> {
    pub(crate) fn new(world: &'a SimCluster, client: &'a Client) -> Self {
        let (key, era) = (format!("{:016x}", random()), world.book.borrow().era());
        Self {
            world,
            client,
            key,
            era,
        }
    }

    fn in_era(&self) -> Option<()> {
        (self.era? == self.world.book.borrow().era()?).then_some(())
    }

    async fn pause(&self) -> Option<()> {
        sleep(up_to(PAUSE_TIME_MAX)).await;
        self.in_era().filter(|()| !self.world.ended.get())
    }

    fn fault<T>(&self, text: String) -> Option<T> {
        self.world
            .book
            .borrow_mut()
            .fault(format!("{}: {text}", self.key));
        None
    }

    /// Sends an update, or else a plain get, until it is executed.
    async fn send(&self, update: Option<Update<'_>>) -> Option<(Answers, Times)> {
        let (world, key, mut batch) = (self.world, self.key.as_bytes(), Batch::new());
        match update {
            Some(update) => batch.update(key, update).unwrap(),
            None => batch.get(key).unwrap(),
        };
        loop {
            let (sent, began) = (world.book.borrow_mut().moment(), clock::true_millis());
            let answers = self.client.execute(batch.clone()).await;
            let span = Span {
                sent,
                answered: world.book.borrow_mut().moment(),
            };
            let (outcome, answer) = (answers.get(0)?, answers.update(0));
            world.log(format!("{}: {update:?} -> {outcome:?} {span:?}", self.key));
            self.in_era()?;
            if let Some(stored) = answer.filter(|it| it.status == UpdateStatus::Stored) {
                world
                    .book
                    .borrow_mut()
                    .stored(partition(key), stored.meta.version, span);
            }
            if answer.is_some() || matches!(outcome, Outcome::Value(_) | Outcome::Missing) {
                let earliest = if world.may_expire_late.get() {
                    0
                } else {
                    began - SKEW_MILLIS
                };
                return Some((answers, earliest..=clock::true_millis() + SKEW_MILLIS));
            }
            match outcome {
                Outcome::Unknown if update.is_some_and(|it| it.is_write()) => return None,
                Outcome::Refused(reason) if !world.may_refuse(reason) => {
                    return self.fault(format!("{update:?} was refused: {reason}"));
                }
                _ => self.pause().await?,
            }
        }
    }

    /// Executes an update that returns the old value, or else a plain get, and checks the answer. Returns whether it found a record.
    pub(crate) async fn check(
        &self,
        model: &mut RecordModel,
        update: Option<Update<'_>>,
    ) -> Option<bool> {
        let ((answers, times), before) = (self.send(update).await?, model.clone());
        let (answer, outcome) = (answers.update(0), answers.get(0)?);
        let checked = match (update.zip(answer), outcome) {
            (Some((update, answer)), _) => model
                .update(update, answer, &times)
                .map(|()| answer.existed),
            (None, Outcome::Value(value)) => model.read(Some(value), &times).map(|()| true),
            (None, _) => model.read(None, &times).map(|()| false),
        };
        checked.map_or_else(
            |fault| {
                self.fault(format!(
                    "{fault}: {before:?}, {update:?} -> {outcome:?}, {answer:?} at {times:?}"
                ))
            },
            Some,
        )
    }
}

async fn change_record(user: &KeyUser<'_>) -> Option<()> {
    let mut model = RecordModel::default();
    loop {
        user.pause().await?;
        let update = (below(3) > 0).then(|| model.draw());
        user.check(&mut model, update).await?;
    }
}

/// Two clients increment one counter. Each sum is new, above all that were answered before, and at most the number of increments.
async fn count(user: &KeyUser<'_>) -> Option<()> {
    let (begun, sums) = (Cell::new(0), RefCell::new(BTreeSet::new()));
    let increment = async |client: &Client| -> Option<()> {
        let user = KeyUser {
            client,
            key: user.key.clone(),
            ..*user
        };
        loop {
            user.pause().await?;
            let floor = sums.borrow().last().copied().unwrap_or(0);
            begun.set(begun.get() + 1);
            let (answers, _) = user.send(Some(Update::increment(1))).await?;
            let (sum, begun) = (answers.update(0)?.value.map_or(0, decimal), begun.get());
            if sum <= floor || sum > begun || !sums.borrow_mut().insert(sum) {
                return user.fault(format!(
                    "a counter answers {sum} after {floor}, with {begun} increments"
                ));
            }
        }
    };
    user.pause().await?;
    let other = connect(user.world).await;
    tokio::select! {
        ended = increment(user.client) => ended,
        ended = increment(&other) => ended,
    }
}

/// Lists keys so slowly that leaders change meanwhile. Their order follows a secret hash, so it must not affect the run.
async fn list(user: &KeyUser<'_>) -> Option<()> {
    let mut keys = BTreeSet::new();
    for number in 0..LISTED_KEYS {
        let user = KeyUser {
            key: format!("{} {number}", user.key),
            ..*user
        };
        user.pause().await?;
        user.send(Some(Update::put(b""))).await?;
        keys.insert(user.key.into_bytes());
    }
    let (mut cursor, mut listed) = (None::<String>, BTreeSet::new());
    loop {
        user.pause().await?;
        let page = match user.client.keys(&user.key, cursor.as_deref(), 2).await {
            Ok(page) => page,
            Err(OperationError::Refused(Refusal::InvalidCursor)) => {
                return user.fault("its cursor is refused".to_owned());
            }
            Err(_) => continue,
        };
        user.in_era()?;
        listed.extend(page.keys.iter().map(|key| key.to_vec()));
        cursor = page.cursor;
        if cursor.is_none() {
            user.world
                .log(format!("{}: {} keys are listed", user.key, listed.len()));
            if std::mem::take(&mut listed) != keys {
                return user.fault("a listing has other keys than were stored".to_owned());
            }
        }
    }
}

/// Leaders change and connections break all the time, so that many answers are lost.
async fn with_resends(world: &Rc<SimCluster>) -> Result<(), String> {
    world.found().await?;
    net::set_delay(Duration::from_millis(20));
    let clients = start(world);
    for machine in (0..3).cycle().take(24) {
        sleep(up_to(Duration::from_millis(400))).await;
        net::break_all(world.machines[machine].address.get());
        crate::membership::befall(world, machine).await;
    }
    world.ended.set(true);
    join_all(clients).await?;
    world.book.borrow_mut().close()
}

#[test]
fn resent_updates_count_once_and_listings_survive_new_leaders() {
    let runs = [0, 1, 2].map(|seed| run_as(seed, None, (Some(3), false), with_resends));
    for run in &runs {
        assert_eq!(run.outcome, Ok(()));
    }
    assert!(
        runs.iter()
            .flat_map(|run| &run.log)
            .any(|line| line.contains("keys are listed"))
    );
}

#[test]
fn an_increment_that_is_applied_twice_is_caught() {
    let run = |seed| {
        run_as(
            seed,
            Some(Mutant::IncrementAppliedTwice),
            (Some(3), false),
            with_resends,
        )
    };
    assert!((0..10).any(|seed| {
        run(seed)
            .outcome
            .is_err_and(|it| it.contains("a counter answers"))
    }));
}
