//! Clients of the Redis port, on members and on single servers.
//!
//! A seed draws [`Features`] in combination. [`clients`] send the commands, transactions and scripts of [`job`], and [`model`]
//! checks every reply, each time to live included. After a restart, refused writes must be absent and acknowledged ones present.

mod clients;
mod clock_table;
mod deployment;
mod job;
mod lost_partition;
mod model;
mod wire;

use std::rc::Rc;
use std::time::Duration;

use batchkv_simulation::answer_mutant::{self, AnswerMutant};
use batchkv_simulation::{below, up_to};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::sim_cluster::{Run, join_all};
use crate::{SEEDS, assert_kept, chosen};
use deployment::{Deployment, Features};

const STEPS: u32 = 10;
const STEP_TIME: Duration = Duration::from_secs(2);

async fn live(store: &Rc<Deployment>) -> Result<(), String> {
    let features = store.features;
    store.world.log(format!("{features:?}"));
    clients::store_big_value(store).await;
    let count = if features.has_lone_client { 1 } else { 3 };
    let start = |_| spawn_local(clients::application(Rc::clone(store)));
    let applications = (0..count).map(start).collect();
    if features.has_memory_limits {
        spawn_local(clients::filler(Rc::clone(store)));
    }
    for step in 1..=STEPS {
        sleep(STEP_TIME + up_to(STEP_TIME)).await;
        if features.has_clock_steps {
            store.step_a_clock();
        }
        if features.has_restarts && (step == STEPS || below(4) == 0) {
            store.restart().await?;
        }
    }
    store.world.ended.set(true);
    for answered in join_all(applications).await? {
        if answered? < 5 {
            return Err("an application got almost no answers".to_owned());
        }
    }
    Ok(())
}

fn run(seed: u64, mutant: Option<AnswerMutant>) -> Run {
    Deployment::run(seed, Features::of(seed), async |store| {
        answer_mutant::choose(mutant);
        live(store).await
    })
}

#[test]
fn seeds_keep_every_promise() {
    for seed in chosen(SEEDS) {
        assert_kept(seed, run(seed, None));
    }
}

#[test]
fn each_untrue_answer_is_caught() {
    for (mutant, finding) in [
        (AnswerMutant::StaleTimeToLive, "impossible replies"),
        (AnswerMutant::RenewalDropped, "impossible replies"),
        (AnswerMutant::UnexecutedWriteLogged, "impossible replies"),
        (AnswerMutant::SharedRefusal, "needs no memory"),
    ] {
        let finds = |seed: &u64| {
            run(*seed, Some(mutant))
                .outcome
                .is_err_and(|it| it.contains(finding))
        };
        let honest = SEEDS
            .clone()
            .find(finds)
            .map(|seed| run(seed, None).outcome);
        assert_eq!(honest, Some(Ok(())), "{mutant:?}");
    }
}
