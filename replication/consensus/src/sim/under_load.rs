//! Clients write and read at every member while the network is bad and one leader after the other is cut off.
//!
//! The servers' simulation cannot see what the referee checks here: terms and log times of entries, installed snapshots, and
//! that a refused proposal never takes effect.

use std::ops::Range;
use std::time::Duration;

use batchkv_simulation::mutant::Mutant;
use futures_util::future::{join_all, join3};
use tokio::time::{sleep, timeout};

use super::operation_log::proposal;
use super::sim_cluster::{SimCluster, SimMember, in_cluster, short_log};
use crate::transport::memory::Faults;
use crate::{Config, LeaderCheck};

const SEEDS: Range<u64> = 0..8;
/// The pause of a client before each operation.
const CLIENT_PAUSE: Duration = Duration::from_millis(3);
const BAD_NETWORK: Faults = Faults {
    lost: 0.02,
    repeated: 0.1,
    damaged: 0.05,
    delay_min: Duration::from_micros(200),
    delay_max: Duration::from_millis(5),
};

/// Returns the number of snapshots that members installed, or the first fault that the referee found.
fn run(seed: u64, mutant: Option<Mutant>) -> Result<u64, String> {
    in_cluster(seed, mutant, short_log(), async |cluster| {
        cluster.found(3).await?;
        cluster.network.set_faults(BAD_NETWORK);
        let members = cluster.all();
        let clients = members.iter().map(|member| {
            let read = |check| read(&cluster, member, check);
            let (confirmed, leased) = (read(LeaderCheck::Confirm), read(LeaderCheck::Lease));
            join3(write(&cluster, member), confirmed, leased)
        });
        tokio::select! {
            biased;
            outcome = cut_off_leaders(&cluster) => outcome?,
            _ = join_all(clients) => unreachable!("clients never end"),
        }
        cluster.settle().await?;
        let mut referee = cluster.referee.borrow_mut();
        referee.close().map(|()| referee.installs)
    })
}

async fn cut_off_leaders(cluster: &SimCluster) -> Result<(), String> {
    let lease = Config::default().election_max;
    for _ in 0..4 {
        cluster
            .until("a leader", || cluster.leader().is_some())
            .await?;
        cluster.cut_off(cluster.leader().ok_or("no leader")?.id);
        sleep(5 * lease).await;
        cluster.network.mend();
        sleep(2 * lease).await;
    }
    Ok(())
}

async fn write(cluster: &SimCluster, member: &SimMember) {
    loop {
        sleep(CLIENT_PAUSE).await;
        let (operation, floor) = (cluster.operation(), cluster.referee.borrow().floor());
        let answer = member.handle.propose(proposal(operation), None).await;
        cluster
            .referee
            .borrow_mut()
            .proposed(operation, floor, &answer);
    }
}

async fn read(cluster: &SimCluster, member: &SimMember, check: LeaderCheck) {
    loop {
        sleep(CLIENT_PAUSE).await;
        let floor = cluster.referee.borrow().floor();
        if let Ok(index) = member.handle.read_point(check).await
            && let applied = member.handle.wait_applied(index)
            && timeout(Duration::from_secs(1), applied).await == Ok(Ok(()))
        {
            let seen = member.operations.borrow().len();
            cluster.referee.borrow_mut().read(member.id, floor, seen);
        }
    }
}

#[test]
#[ignore = "full tier"]
fn deposed_leaders_break_no_promise() {
    let installs = |seed| run(seed, None).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
    let installs: u64 = SEEDS.map(installs).sum();
    assert!(installs > 0, "no member needed a snapshot");
}

fn assert_caught(mutant: Mutant, fault: &str) {
    let is_caught = |seed| run(seed, Some(mutant)).is_err_and(|found| found.contains(fault));
    assert!(SEEDS.into_iter().any(is_caught), "no seed caught it");
}

#[test]
#[ignore = "full tier"]
fn an_answer_before_the_commit_is_caught() {
    assert_caught(Mutant::EarlyAcknowledgement, "acknowledged and lost");
}

#[test]
#[ignore = "full tier"]
fn a_read_without_a_confirmed_point_is_caught() {
    assert_caught(Mutant::UnconfirmedRead, "operations where");
}
