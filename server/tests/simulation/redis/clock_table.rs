//! Each row of the table on clocks in docs/guarantees.md, and locks on an idle store.

use std::rc::Rc;
use std::time::Duration;

use batchkv_simulation::clock::set_offset;
use tokio::time::sleep;

use super::deployment::{Deployment, Features, true_time};
use super::job::{Command, ExpireFlag, Form, Job};
use super::wire::Reply;
use crate::clients::partition;
use crate::clocks::HOUR_MILLIS;
use crate::sim_cluster::SimCluster;

const KEY: &str = "key";
const MINUTE_MILLIS: i64 = 60_000;
/// Members follow a step of most clocks, and have balanced their leaders, after this time.
const SETTLE_MILLIS: i64 = 5000;
/// A request may wait this long for slow disks and threads.
const TOLERANCE_MILLIS: i64 = 500;
const FORMS: [Form; 3] = [Form::Alone, Form::Transaction, Form::Script];

fn holds(members: u8, scenario: impl AsyncFn(&Rc<Deployment>)) {
    let features = Features {
        members,
        has_disks: true,
        ..Features::default()
    };
    let run = Deployment::run(0, features, async |store| {
        pass(SETTLE_MILLIS).await;
        scenario(store).await;
        Ok(())
    });
    assert_eq!(run.outcome, Ok(()));
}

async fn pass(millis: i64) {
    sleep(Duration::from_millis(millis as u64)).await;
}

async fn ask(store: &Deployment, machine: usize, form: Form, command: Command) -> Reply {
    let job = Job {
        form,
        commands: vec![command],
    };
    match store
        .send(machine, &job.request(KEY), Duration::ZERO)
        .await
        .unwrap()
    {
        Reply::Array(mut replies) if form != Form::Alone => replies.remove(0),
        reply => reply,
    }
}

async fn takes_lock(store: &Deployment, ttl: i64) -> bool {
    let reply = ask(store, 0, Form::Alone, Command::Lock { token: 1, ttl }).await;
    assert!(matches!(reply, Reply::Nil | Reply::Text(_)), "{reply:?}");
    reply != Reply::Nil
}

/// Stores the record, and returns the true time at which it expires if no clock changes.
async fn store_for(store: &Deployment, ttl: i64) -> i64 {
    assert!(takes_lock(store, ttl).await);
    true_time() + ttl
}

/// Checks that the time to live, in every form, ends at the true time `end`.
async fn assert_announces(store: &Deployment, machine: usize, end: i64) {
    for form in FORMS {
        let reply = ask(store, machine, form, Command::Ttl).await;
        let expected = end - true_time();
        assert!(
            matches!(reply, Reply::Integer(ttl) if (ttl - expected).abs() < TOLERANCE_MILLIS),
            "{form:?}: {reply:?}, not {expected}"
        );
    }
}

async fn assert_expires(store: &Deployment, machine: usize, end: i64) {
    pass(end - TOLERANCE_MILLIS - true_time()).await;
    assert_eq!(
        ask(store, machine, Form::Alone, Command::Get).await,
        Reply::Text("1".to_owned())
    );
    pass(2 * TOLERANCE_MILLIS).await;
    assert_eq!(
        ask(store, machine, Form::Alone, Command::Get).await,
        Reply::Nil
    );
}

fn leader(world: &SimCluster) -> usize {
    let (server, _) = world.leader(partition(KEY.as_bytes())).unwrap();
    world.server(server.member.id()).unwrap().0
}

#[test]
fn a_renewed_lock_on_an_idle_store_keeps_its_holder() {
    for flag in [
        ExpireFlag::None,
        ExpireFlag::IfExpiring,
        ExpireFlag::IfLater,
    ] {
        for form in FORMS {
            holds(3, async |store| {
                assert!(takes_lock(store, 4000).await);
                pass(2500).await;
                let reply = ask(store, 0, form, Command::Expire { ttl: 4000, flag }).await;
                assert_eq!(reply, Reply::Integer(1), "{form:?}, {flag:?}");
                pass(2500).await;
                assert!(!takes_lock(store, 4000).await, "{form:?}, {flag:?}");
            });
        }
    }
}

#[test]
fn a_member_whose_clock_lags_renews_by_the_leaders_clock() {
    holds(3, async |store| {
        let follower = (leader(&store.world) + 1) % 3;
        set_offset(follower as u64, -1900);
        store_for(store, 4000).await;
        pass(1400).await;
        let renewal = Command::Expire {
            ttl: 4000,
            flag: ExpireFlag::None,
        };
        assert_eq!(
            ask(store, follower, Form::Script, renewal).await,
            Reply::Integer(1)
        );
        assert_expires(store, leader(&store.world), true_time() + 4000).await;
    });
}

#[test]
fn times_to_live_count_down_on_an_idle_cluster_and_their_reads_write_nothing() {
    holds(4, async |store| {
        let last_entry = || {
            store
                .world
                .leader(partition(KEY.as_bytes()))
                .unwrap()
                .1
                .last
        };
        let end = store_for(store, MINUTE_MILLIS).await;
        pass(5000).await;
        let before = last_entry();
        for machine in 0..4 {
            assert_announces(store, machine, end).await;
        }
        pass(1000).await;
        assert_eq!(last_entry(), before);
    });
}

#[test]
fn a_single_servers_step_forward_or_back_moves_the_expiry_by_as_much() {
    for step in [20_000, -20_000] {
        holds(0, async |store| {
            let end = store_for(store, MINUTE_MILLIS).await - step;
            set_offset(0, step);
            assert_announces(store, 0, end).await;
            store.restart().await.unwrap();
            assert_expires(store, 0, end).await;
        });
    }
}

#[test]
fn a_new_leader_moves_the_expiry_by_the_difference_of_the_clocks() {
    holds(3, async |store| {
        let old = leader(&store.world);
        set_offset(old as u64, 1500);
        pass(SETTLE_MILLIS).await;
        let end = store_for(store, 20_000).await;
        assert_announces(store, old, end).await;
        store.world.kill(old).await;
        pass(SETTLE_MILLIS).await;
        let new = leader(&store.world);
        assert_announces(store, new, end + 1500).await;
        assert_expires(store, new, end + 1500).await;
    });
}

#[test]
fn a_member_that_is_far_off_uses_the_median_even_from_its_start() {
    for offset in [HOUR_MILLIS, -HOUR_MILLIS] {
        holds(3, async |store| {
            store.world.kill(0).await;
            set_offset(0, offset);
            store.world.join(0).await.unwrap();
            pass(SETTLE_MILLIS).await;
            for form in FORMS {
                let time = ask(store, 0, form, Command::Time).await;
                let secs = |time: i64| Reply::Text((time / 1000).to_string());
                let right = [secs(true_time()), secs(true_time() - TOLERANCE_MILLIS)];
                assert!(
                    matches!(&time, Reply::Array(parts) if right.contains(&parts[0])),
                    "{time:?}"
                );
                ask(store, 0, form, Command::Increment).await;
                let end = true_time() + 5000;
                ask(store, 0, form, Command::ExpireAt(end)).await;
                assert_announces(store, 0, end).await;
                assert_expires(store, 0, end).await;
            }
        });
    }
}

#[test]
fn a_step_forward_of_most_members_expires_records_early_by_as_much() {
    holds(3, async |store| {
        let end = store_for(store, MINUTE_MILLIS).await - 40_000;
        set_offset(1, 40_000);
        set_offset(2, 40_000);
        pass(SETTLE_MILLIS).await;
        assert_announces(store, 0, end).await;
        assert_expires(store, 0, end).await;
    });
}

#[test]
fn after_a_step_back_of_most_members_time_stands_until_they_have_caught_up() {
    holds(3, async |store| {
        let end = store_for(store, 8000).await + 20_000;
        set_offset(1, -20_000);
        set_offset(2, -20_000);
        pass(15_000).await;
        for form in FORMS {
            assert_eq!(
                ask(store, 0, form, Command::Ttl).await,
                Reply::Integer(8000)
            );
        }
        assert_expires(store, 0, end).await;
    });
}
