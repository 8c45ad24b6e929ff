//! Applications on the Redis port: those that check each reply, and one that fills the store.

use std::rc::Rc;
use std::time::Duration;

use batchkv_simulation::{below, random, up_to};
use batchkv_store::EvictionPolicy;
use tokio::time::sleep;

use super::deployment::{Deployment, true_time};
use super::job::{Command, ExpireFlag, Form, Job};
use super::model::{AnsweredJob, KeyModel, Removals};
use super::wire::{Reply, line};
use crate::redis_port::OUTPUT_BYTES;
use crate::sim_cluster::join_all;

const SILENCE_MAX: Duration = Duration::from_millis(3500);
const PAUSE_MAX: Duration = Duration::from_millis(300);
/// The texts of errors after which a write has certainly not taken effect.
const REFUSALS: [&str; 3] = ["not executed", "no leader", "is busy"];

/// A key that only one application uses, through several connections.
struct CheckedKey {
    name: String,
    model: KeyModel,
    /// The true time at which its last jobs were sent.
    used_at: i64,
}

enum Outcome {
    Answered(AnsweredJob),
    Refused,
    Unknown,
}

/// Works until the world has ended, and reads all its keys after each restart. Returns the number of answered jobs.
pub(super) async fn application(store: Rc<Deployment>) -> Result<usize, String> {
    let mut keys = vec![CheckedKey::new()];
    let mut restarts = 0;
    let mut answered = 0;
    loop {
        let has_ended = store.world.ended.get();
        if has_ended || restarts < store.restarts.get() {
            restarts = store.restarts.get();
            for key in &mut keys {
                let reads = [Command::Get, Command::Ttl].map(Job::alone);
                key.run(&store, &reads, false).await?;
            }
        }
        if has_ended {
            return Ok(answered);
        }
        let is_silent = store.features.has_silences && below(3) == 0;
        sleep(up_to(if is_silent { SILENCE_MAX } else { PAUSE_MAX })).await;
        if is_silent && below(4) == 0 {
            answered += hold_a_lock(&store).await?;
        }
        let is_slow = store.features.has_slow_readers && below(4) == 0;
        if is_slow && below(2) == 0 {
            // No later write hides the outcome of this one.
            let mut key = CheckedKey::new();
            answered += key
                .run(&store, &[Job::alone(Command::Set(1))], true)
                .await?;
            keys.push(key);
            continue;
        }
        let key = &mut keys[0];
        let connections = if store.features.has_lone_client {
            1
        } else {
            1 + below(4)
        };
        let jobs: Vec<_> = (0..connections)
            .map(|_| Job::draw(key.model.some_value()))
            .collect();
        answered += key.run(&store, &jobs, is_slow).await?;
    }
}

/// Takes a lock and renews it, with nothing between. Then another client tries to take it.
async fn hold_a_lock(store: &Rc<Deployment>) -> Result<usize, String> {
    let ttl = 1000 + below(3000) as i64;
    let lock = |token| Job::alone(Command::Lock { token, ttl });
    let renewal = Job {
        form: [Form::Transaction, Form::IfHolder(1)][below(2) as usize],
        commands: vec![Command::Expire {
            ttl,
            flag: ExpireFlag::None,
        }],
    };
    let mut key = CheckedKey::new();
    let mut answered = key.run(store, &[lock(1)], false).await?;
    for job in [renewal, lock(2)] {
        sleep(Duration::from_millis(ttl as u64 * 2 / 3)).await;
        answered += key.run(store, &[job], false).await?;
    }
    Ok(answered)
}

impl CheckedKey {
    fn new() -> Self {
        Self {
            name: format!("key{:x}", random()),
            model: KeyModel::absent(),
            used_at: true_time(),
        }
    }

    /// Sends each job on a connection of its own, and checks the replies. Returns the number of checked jobs.
    async fn run(
        &mut self,
        store: &Rc<Deployment>,
        jobs: &[Job],
        is_slow: bool,
    ) -> Result<usize, String> {
        let previous_use = std::mem::replace(&mut self.used_at, true_time());
        // Jobs share a write only on one server, and conflict only on several.
        let common = (below(2) == 0).then(|| store.any_machine());
        let start = |job: &Job| {
            let machine = common.unwrap_or_else(|| store.any_machine());
            let sent = send(
                Rc::clone(store),
                machine,
                self.name.clone(),
                job.clone(),
                is_slow,
            );
            tokio::task::spawn_local(sent)
        };
        let mut answered = Vec::new();
        for outcome in join_all(jobs.iter().map(start).collect()).await? {
            match outcome? {
                Outcome::Answered(job) => answered.push(job),
                Outcome::Refused => {}
                // The job may take effect at any later time.
                Outcome::Unknown => {
                    *self = Self::new();
                    return Ok(0);
                }
            }
        }
        let removals = Removals {
            highest_time: store.time_since(previous_use).latest,
            evicts_expiring: store.features.eviction.is_some(),
            evicts_any: store.features.eviction == Some(EvictionPolicy::Any),
        };
        let Some(model) = self.model.after(&answered, removals) else {
            return Err(format!(
                "impossible replies for {} in {:?}: {answered:?}",
                self.name, self.model
            ));
        };
        self.model = model;
        Ok(answered.len())
    }
}

async fn send(
    store: Rc<Deployment>,
    machine: usize,
    key: String,
    job: Job,
    is_slow: bool,
) -> Result<Outcome, String> {
    let unread = line("GET big").repeat(if is_slow { 8 } else { 0 });
    let request = unread + &job.request(&key);
    let sent = true_time();
    let reply = store.send(machine, &request, up_to(PAUSE_MAX)).await;
    let text = format!("machine {machine}, {key}: {job:?} -> {reply:?}");
    store.world.log(text.clone());
    let features = store.features;
    let replies = match reply {
        Some(Reply::Array(replies)) if job.form != Form::Alone => replies,
        Some(reply) => vec![reply],
        None => return Ok(Outcome::Unknown),
    };
    let may_fail = features.members > 0 && features.has_restarts;
    match &replies[..] {
        [Reply::Error(error)] if error.starts_with("OOM") => {
            if features.has_memory_limits && job.stores_a_value() {
                return Ok(Outcome::Refused);
            }
            Err(format!("a job that needs no memory is refused: {text}"))
        }
        [Reply::Error(error)] if may_fail && error.contains("may take effect") => {
            Ok(Outcome::Unknown)
        }
        [Reply::Error(error)] if may_fail && REFUSALS.iter().any(|it| error.contains(it)) => {
            Ok(Outcome::Refused)
        }
        _ => {
            let time = store.time_since(sent);
            let mut answered = AnsweredJob { job, replies, time };
            if may_fail && answered.job.form == Form::Transaction {
                drop_refused_times(&mut answered);
            }
            Ok(Outcome::Answered(answered))
        }
    }
}

/// A member that has just started refuses `TIME`. As in Redis, one command's error does not end its transaction.
fn drop_refused_times(answered: &mut AnsweredJob) {
    for place in (0..answered.replies.len()).rev() {
        if let Some(Command::Time) = answered.job.commands.get(place)
            && let Reply::Error(error) = &answered.replies[place]
            && error.contains("has not compared its clock")
        {
            answered.job.commands.remove(place);
            answered.replies.remove(place);
        }
    }
}

/// Stores the value whose copies fill a slow reader's connection.
pub(super) async fn store_big_value(store: &Deployment) {
    let request = line(&format!("SET big {}", "b".repeat(OUTPUT_BYTES)));
    let reply = store.send(0, &request, Duration::ZERO).await;
    assert_eq!(reply, Some(Reply::Text("OK".to_owned())));
}

/// Fills the store to the last byte and frees some of it, until the world has ended.
pub(super) async fn filler(store: Rc<Deployment>) {
    /// More values of the greatest length than a server holds.
    const PUTS_MAX: usize = 16;
    let send = async |text: String| {
        store
            .send(store.any_machine(), &line(&text), Duration::ZERO)
            .await
    };
    let mut keys = Vec::new();
    while !store.world.ended.get() {
        for bytes in [4000, 500, 1] {
            for _ in 0..PUTS_MAX {
                let key = format!("f{}", keys.len());
                let expiry = ["", " EX 600"][below(2) as usize];
                let reply = send(format!("SET {key} {}{expiry}", "f".repeat(bytes))).await;
                if !matches!(reply, Some(Reply::Text(_))) {
                    break;
                }
                keys.push(key);
            }
        }
        sleep(up_to(SILENCE_MAX)).await;
        let freed = keys.split_off(keys.len() / 3);
        send(format!("DEL none {}", freed.join(" "))).await;
        sleep(up_to(SILENCE_MAX)).await;
    }
}
