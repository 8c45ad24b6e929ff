//! Tests of single situations in a simulated cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use batchkv_simulation::mutant::Mutant;
use tokio::time::{Instant, sleep};

use super::operation_log::proposal;
use super::sim_cluster::{GROUP, SimCluster, TIMEOUT, in_cluster, short_log};
use crate::group::{KEEPS_ALL, LeaderCheck, Role};
use crate::transport::memory::Faults;
use crate::{ChangeError, Config, ProposeError, ReadError, SnapshotFailure, SnapshotRules};

/// Runs a case in a cluster of three voters that has a leader.
pub(super) fn with_three<F>(config: Config, case: F)
where
    F: AsyncFnOnce(&SimCluster) -> Result<(), String>,
{
    let outcome = in_cluster(1, None, config, async |cluster| {
        cluster.found(3).await?;
        cluster.write_one().await?;
        case(&cluster).await?;
        cluster.settle().await?;
        cluster.referee.borrow_mut().close()
    });
    outcome.expect("the case holds");
}

pub(super) fn followers(cluster: &SimCluster) -> Vec<u64> {
    let leader = cluster.leader().map(|member| member.id);
    let ids = cluster.ids().into_iter();
    ids.filter(|id| Some(*id) != leader).collect()
}

#[test]
fn one_founder_and_only_once() {
    with_three(Config::default(), async |cluster| {
        for member in cluster.all() {
            let voters = BTreeMap::from([(member.id, String::new())]);
            let again = member.handle.bootstrap(voters).await;
            assert!(
                matches!(again, Err(ChangeError::NotAllowed(_))),
                "{again:?}"
            );
        }
        Ok(())
    });
}

#[test]
fn a_silent_leader_is_replaced_after_its_lease_and_an_election_timeout() {
    with_three(Config::default(), async |cluster| {
        let old = cluster.leader().ok_or("no leader")?;
        cluster.network.set_held(old.id, true);
        let (began, config) = (Instant::now(), Config::default());
        let new = || cluster.leader().filter(|leader| leader.id != old.id);
        cluster.until("another leader", || new().is_some()).await?;
        let took = began.elapsed();
        // Each split vote takes another term, and another timeout.
        let terms = new().ok_or("gone")?.handle.status().term - old.handle.status().term;
        let longest = (1 + terms as u32) * config.election_max + config.heartbeat;
        assert!(took > config.election_max + config.heartbeat, "{took:?}");
        assert!(took < longest, "{took:?} for {terms} terms");
        cluster.network.mend();
        Ok(())
    });
}

#[test]
fn a_dead_leader_is_replaced_as_soon_as_its_lease_has_expired() {
    with_three(Config::default(), async |cluster| {
        let leader = cluster.leader().ok_or("no leader")?.id;
        cluster.kill(leader).await;
        let began = Instant::now();
        cluster.write_one().await?;
        let took = began.elapsed();
        let Config {
            heartbeat,
            election_max: lease,
            ..
        } = Config::default();
        assert!(took > lease - heartbeat, "{took:?}");
        assert!(took < lease + 2 * heartbeat, "{took:?}");
        let new = cluster.start(None).await?;
        cluster.admit(new).await?;
        let status = cluster.leader().ok_or("no leader")?.handle.status();
        let voters: BTreeSet<u64> = status.voters().collect();
        assert!(
            voters.contains(&new) && !voters.contains(&leader),
            "{voters:?}"
        );
        Ok(())
    });
}

#[test]
fn a_member_without_a_majority_refuses_and_recovers_without_a_hand() {
    with_three(Config::default(), async |cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        cluster.cut_off(leader.id);
        let point = leader.handle.read_point(LeaderCheck::Confirm).await;
        assert_eq!(point, Err(ReadError::NoQuorum));
        sleep(2 * Config::default().election_max).await;
        let lease = leader.handle.read_point(LeaderCheck::Lease).await;
        assert!(lease.is_err(), "a lease that ran out: {lease:?}");
        let operation = cluster.operation();
        let refused = leader.handle.propose(proposal(operation), None).await;
        assert!(
            matches!(refused, Err(ProposeError::NotLeader { .. })),
            "{refused:?}"
        );
        cluster.network.mend();
        cluster.write_one().await.map(|_| ())
    });
}

#[test]
fn a_follower_cut_off_does_not_depose_the_leader_when_it_returns() {
    with_three(Config::default(), async |cluster| {
        let (leader, follower) = (cluster.leader().ok_or("no leader")?, followers(cluster)[0]);
        let term = leader.handle.status().term;
        cluster.cut_off(follower);
        sleep(Duration::from_secs(10)).await;
        cluster.network.mend();
        sleep(Duration::from_secs(2)).await;
        let status = leader.handle.status();
        assert_eq!((status.role, status.term), (Role::Leader, term));
        Ok(())
    });
}

#[test]
fn leadership_transfers_in_a_few_round_trips() {
    with_three(Config::default(), async |cluster| {
        let (leader, to) = (cluster.leader().ok_or("no leader")?, followers(cluster)[0]);
        let began = Instant::now();
        let handed = leader.handle.transfer(to, TIMEOUT).await;
        assert_eq!(handed, Ok(()));
        assert!(
            began.elapsed() < Duration::from_millis(50),
            "{:?}",
            began.elapsed()
        );
        let operation = cluster.operation();
        let refused = leader.handle.propose(proposal(operation), None).await;
        assert_eq!(refused, Err(ProposeError::NotLeader { leader: Some(to) }));
        let stranger = leader.handle.transfer(99, TIMEOUT).await;
        assert_eq!(stranger, Err(ChangeError::NotLeader { leader: Some(to) }));
        Ok(())
    });
}

#[test]
fn a_leader_goes_on_serving_instead_of_transferring_to_a_silent_member() {
    with_three(Config::default(), async |cluster| {
        let (leader, to) = (cluster.leader().ok_or("no leader")?, followers(cluster)[0]);
        let term = leader.handle.status().term;
        cluster.network.set_held(to, true);
        sleep(Config::default().election_max).await;
        let handed = leader.handle.transfer(to, TIMEOUT).await;
        assert_eq!(handed, Err(ChangeError::TimedOut));
        cluster.write_one().await?;
        let status = leader.handle.status();
        assert_eq!((status.role, status.term), (Role::Leader, term));
        Ok(())
    });
}

#[test]
fn the_group_serves_again_if_the_target_of_a_transfer_falls_silent() {
    with_three(Config::default(), async |cluster| {
        let (leader, to) = (cluster.leader().ok_or("no leader")?, followers(cluster)[0]);
        cluster.write_one().await?;
        let term = leader.handle.status().term;
        cluster.network.set_held(to, true);
        let handed = leader
            .handle
            .transfer(to, 3 * Config::default().election_max);
        assert_eq!(handed.await, Err(ChangeError::TimedOut));
        let next = cluster.leader().ok_or("no leader")?;
        assert!(next.handle.status().term > term);
        let proposed = next.handle.propose(proposal(cluster.operation()), None);
        assert!(proposed.await.is_ok());
        Ok(())
    });
}

#[test]
fn a_follower_publishes_its_counters_less_often_than_it_gets_entries() {
    const ENTRIES: u32 = 100;
    with_three(Config::default(), async |cluster| {
        let follower = cluster.member(followers(cluster)[0]).ok_or("no follower")?;
        let mut last = follower.handle.status().last;
        let mut publications = 0;
        for _ in 0..ENTRIES {
            cluster.write_one().await?;
            let now = follower.handle.status().last;
            publications += u32::from(now != last);
            last = now;
        }
        assert!((1..ENTRIES / 2).contains(&publications), "{publications}");
        Ok(())
    });
}

#[test]
fn one_change_of_the_members_at_a_time() {
    with_three(Config::default(), async |cluster| {
        let (leader, follower) = (cluster.leader().ok_or("no leader")?, followers(cluster)[0]);
        let learner = cluster.start(None).await?;
        let time_limit = Duration::from_secs(1);
        let added = leader.handle.add_learner(learner, "", time_limit).await;
        assert_eq!(added, Ok(()));
        // The voters of the new set cannot be reached, so the change stays in progress.
        cluster.cut_off(follower);
        let other = followers(cluster)[1];
        cluster.cut_off(other);
        let first = leader
            .handle
            .set_voters(BTreeSet::from([leader.id, learner]), time_limit);
        assert_eq!(first.await, Err(ChangeError::TimedOut));
        assert!(leader.handle.status().changing);
        let second = leader.handle.remove_learner(learner, time_limit).await;
        assert!(
            matches!(
                second,
                Err(ChangeError::InProgress | ChangeError::NotLeader { .. })
            ),
            "{second:?}"
        );
        cluster.network.mend();
        cluster.admit(learner).await
    });
}

/// Kills a leader some time after it began to replace a voter by a learner.
async fn die_while_changing(cluster: &SimCluster, after: Duration) -> Result<(), String> {
    let (leader, other) = (cluster.leader().ok_or("no leader")?, followers(cluster)[0]);
    let learner = cluster.start(None).await?;
    let time_limit = Duration::from_secs(1);
    let added = leader.handle.add_learner(learner, "", time_limit).await;
    assert_eq!(added, Ok(()));
    let voters = BTreeSet::from([leader.id, other, learner]);
    let handle = leader.handle.clone();
    let changed = crate::task::spawn(async move { handle.set_voters(voters, time_limit).await });
    sleep(after).await;
    let id = leader.id;
    drop(leader);
    cluster.kill(id).await;
    let _unknown = changed.await;
    cluster.write_one().await?;
    cluster
        .until("voters of one set", || {
            let leader = cluster.leader();
            leader.is_some_and(|leader| !leader.handle.status().changing)
        })
        .await?;
    let status = cluster.leader().ok_or("no leader")?.handle.status();
    let is_out = |id: &u64| status.members.iter().all(|member| member.id != *id);
    // No member sends messages to a node that has left.
    for id in cluster.ids().into_iter().filter(is_out) {
        cluster.kill(id).await;
    }
    Ok(())
}

#[test]
fn a_change_of_the_voters_that_its_leader_did_not_finish_is_finished_by_the_next() {
    for millis in 0..8 {
        let after = Duration::from_millis(millis);
        with_three(Config::default(), async |cluster| {
            die_while_changing(cluster, after).await
        });
    }
}

/// Cuts off a follower until it lacks far more entries than the log has.
pub(super) async fn leave_behind(cluster: &SimCluster) -> Result<u64, String> {
    let follower = followers(cluster)[0];
    cluster.cut_off(follower);
    for _ in 0..600 {
        cluster.write_one().await?;
    }
    Ok(follower)
}

#[test]
#[ignore = "full tier"]
fn members_drop_entries_that_all_have_and_keep_those_that_one_lacks() {
    let config = Config {
        log_bytes_max: 256 << 10,
        log_bytes_keep: 64 << 10,
        ..Config::default()
    };
    with_three(config, async |cluster| {
        let log_bytes = |id| {
            cluster
                .member(id)
                .map_or(0, |it| it.handle.status().log_bytes)
        };
        let follower = leave_behind(cluster).await?;
        for id in cluster.ids().into_iter().filter(|id| *id != follower) {
            assert!(log_bytes(id) > 32 << 10, "{id}: {}", log_bytes(id));
        }
        cluster.settle().await?;
        assert_eq!(cluster.referee.borrow().installs, 0, "it came by entries");
        for _ in 0..600 {
            cluster.write_one().await?;
        }
        for id in cluster.ids() {
            assert!(log_bytes(id) < 8 << 10, "{id}: {}", log_bytes(id));
        }
        Ok(())
    });
}

#[test]
#[ignore = "full tier"]
fn a_lagging_member_gets_a_snapshot_over_a_bad_network() {
    with_three(short_log(), async |cluster| {
        let follower = leave_behind(cluster).await?;
        let status = cluster.leader().ok_or("no leader")?.handle.status();
        assert!(
            status.log_bytes < 20 << 10,
            "the log takes {} bytes",
            status.log_bytes
        );
        let faults = Faults {
            lost: 0.05,
            repeated: 0.1,
            delay_max: Duration::from_millis(10),
            ..Faults::default()
        };
        cluster.network.set_faults(faults);
        cluster.network.mend();
        let member = cluster.member(follower).ok_or("gone")?;
        cluster
            .until("the follower has the state", || {
                member.operations.borrow().len() > 600
            })
            .await?;
        assert!(cluster.referee.borrow().installs > 0, "it came by entries");
        Ok(())
    });
}

#[test]
fn a_new_member_gets_a_snapshot_and_not_the_old_log() {
    with_three(Config::default(), async |cluster| {
        for _ in 0..50 {
            cluster.write_one().await?;
        }
        let leader = cluster.leader().ok_or("no leader")?;
        let new = cluster.start(None).await?;
        let added = leader.handle.add_learner(new, "", TIMEOUT).await;
        assert_eq!(added, Ok(()));
        let member = cluster.member(new).ok_or("gone")?;
        cluster
            .until("the new member has the state", || {
                member.operations.borrow().len() >= 50
            })
            .await?;
        assert_eq!(cluster.referee.borrow().installs, 1);
        Ok(())
    });
}

#[test]
#[ignore = "full tier"]
fn a_damaged_snapshot_is_reported_and_retried_with_backoff() {
    with_three(short_log(), async |cluster| {
        let follower = leave_behind(cluster).await?;
        let failures = Arc::new(Mutex::new(Vec::new()));
        for member in cluster.all() {
            let failures = Arc::clone(&failures);
            member.groups.set_snapshot_rules(SnapshotRules {
                on_failure: Arc::new(move |failure| {
                    failures.lock().expect("no panic").push(failure);
                }),
                ..SnapshotRules::default()
            });
        }
        let damaged = 1.0;
        cluster.network.set_faults(Faults {
            damaged,
            ..Faults::default()
        });
        cluster.network.mend();
        cluster
            .until("three failures", || {
                failures.lock().expect("no panic").len() == 3
            })
            .await?;
        assert_eq!(cluster.referee.borrow().installs, 0);
        // The other members continue to serve.
        cluster.write_one().await?;
        cluster.network.set_faults(Faults::default());
        let member = cluster.member(follower).ok_or("gone")?;
        cluster
            .until("the follower has the state", || {
                member.operations.borrow().len() > 600
            })
            .await?;
        let failures = failures.lock().expect("no panic");
        let waits: Vec<_> = failures.iter().map(|it| it.again_in.as_secs()).collect();
        assert_eq!(waits, [1, 2, 4]);
        let SnapshotFailure {
            group, to, reason, ..
        } = &failures[0];
        assert_eq!((*group, *to), (GROUP, follower));
        assert_eq!(reason, "a chunk arrived damaged 3 times");
        Ok(())
    });
}

#[test]
#[ignore = "full tier"]
fn entries_written_during_a_snapshot_are_kept_for_its_receiver() {
    with_three(short_log(), async |cluster| {
        for _ in 0..600 {
            cluster.write_one().await?;
        }
        let slow = Duration::from_millis(10);
        cluster.network.set_faults(Faults {
            delay_min: slow,
            delay_max: slow,
            ..Faults::default()
        });
        let leader = cluster.leader().ok_or("no leader")?;
        let new = cluster.start(None).await?;
        let added = leader.handle.add_learner(new, "", TIMEOUT).await;
        assert_eq!(added, Ok(()));
        let member = cluster.member(new).ok_or("gone")?;
        // More than the log normally keeps, and less than it may hold during a transfer.
        for _ in 0..7 {
            let (operation, floor) = (cluster.operation(), cluster.referee.borrow().floor());
            let mut long = proposal(operation).to_vec();
            long.resize(1 << 10, 0);
            let answer = leader.handle.propose(long.into(), None).await;
            cluster
                .referee
                .borrow_mut()
                .proposed(operation, floor, &answer);
            assert!(member.operations.borrow().is_empty(), "it was copied soon");
        }
        cluster
            .until("the new member has it all", || {
                member.operations.borrow().len() > 607
            })
            .await?;
        assert_eq!(cluster.referee.borrow().installs, 1, "it was copied anew");
        Ok(())
    });
}

#[test]
fn a_leader_knows_when_an_entry_is_in_its_log_before_anybody_else_has_it() {
    with_three(Config::default(), async |cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        cluster.cut_off(leader.id);
        let before = leader.handle.applied();
        let is_appended = Arc::new(AtomicBool::new(false));
        let context = Some(Arc::clone(&is_appended));
        let answer = leader
            .handle
            .propose(proposal(cluster.operation()), context);
        cluster
            .until("it is appended", || is_appended.load(Ordering::Relaxed))
            .await?;
        assert_eq!(leader.handle.applied(), before);
        // The other members elect a leader that never received the proposal.
        sleep(3 * Config::default().election_max).await;
        cluster.network.mend();
        cluster.write_one().await?;
        let lost = answer.await;
        assert!(lost.is_err(), "{lost:?}");
        Ok(())
    });
}

#[test]
fn full_replication_waits_for_the_missing_voter() {
    with_three(Config::default(), async |cluster| {
        let (leader, follower) = (cluster.leader().ok_or("no leader")?, followers(cluster)[0]);
        cluster.cut_off(follower);
        cluster.write_one().await?;
        let index = leader.handle.applied();
        let held = leader.handle.wait_held(index);
        let early = tokio::time::timeout(Duration::from_secs(30), held).await;
        assert!(early.is_err(), "a majority is not all: {early:?}");
        cluster.network.mend();
        let held = tokio::time::timeout(TIMEOUT, leader.handle.wait_held(index)).await;
        assert_eq!(held, Ok(Ok(())));
        let other = cluster.member(follower).ok_or("gone")?;
        let refused = other.handle.wait_held(index).await;
        let leader = Some(leader.id);
        assert_eq!(refused, Err(ReadError::NotLeader { leader }));
        Ok(())
    });
}

#[test]
fn log_time_stands_still_without_a_leader_and_never_goes_back() {
    with_three(Config::default(), async |cluster| {
        let before = cluster.referee.borrow().last_time();
        sleep(Duration::from_secs(3)).await;
        cluster.write_one().await?;
        let after = cluster.referee.borrow().last_time();
        assert!(
            (after - before).abs_diff(3_000) < 100,
            "{before} to {after}"
        );
        Ok(())
    });
}

#[test]
fn a_group_of_one_serves_and_grows() {
    let outcome = in_cluster(3, None, Config::default(), async |cluster| {
        cluster.found(1).await?;
        cluster.write_one().await?;
        for _ in 0..2 {
            let new = cluster.start(None).await?;
            cluster.admit(new).await?;
        }
        cluster.settle().await?;
        cluster.referee.borrow_mut().close()
    });
    outcome.expect("one member is a majority of one");
}

/// Moves a group from its first node to another one and back.
fn move_and_return(mutant: Option<Mutant>) -> Result<(), String> {
    in_cluster(4, mutant, Config::default(), async |cluster| {
        cluster.found(1).await?;
        for _ in 0..600 {
            cluster.write_one().await?;
        }
        let other = cluster.start(None).await?;
        cluster.admit(other).await?;
        cluster.leave_and_return(1).await?;
        // The member leaves and returns once more, before it has any entries again.
        cluster.leave_and_return(1).await?;
        let leader = cluster.member(other).ok_or("gone")?;
        let term = leader.handle.status().term;
        // The member receives the entries in parts, and the leader is silent after the first one.
        let slow = Duration::from_millis(60);
        cluster.network.set_faults(Faults {
            delay_min: slow,
            delay_max: slow,
            ..Faults::default()
        });
        let silence = async {
            let has_entries = || {
                cluster
                    .member(1)
                    .is_some_and(|it| it.handle.status().last > 0)
            };
            cluster.until("the first entries", has_entries).await?;
            cluster.network.set_held(other, true);
            sleep(2 * Config::default().election_max).await;
            cluster.network.set_held(other, false);
            Ok(())
        };
        tokio::try_join!(cluster.admit(1), silence)?;
        let status = leader.handle.status();
        assert_eq!((status.role, status.term), (Role::Leader, term));
        // The member now takes part in elections again.
        cluster.network.set_faults(Faults::default());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(leader.handle.transfer(1, TIMEOUT).await, Ok(()));
        cluster.settle().await?;
        cluster.referee.borrow_mut().close()
    })
}

#[test]
fn a_returning_first_member_does_not_lead_with_old_entries() {
    KEEPS_ALL.set(true);
    assert_eq!(move_and_return(None), Ok(()));
    // A member that lost its state believes that it is the only voter, and repeatedly deposes the leader.
    let forgot = move_and_return(Some(Mutant::OldNameOfMember));
    KEEPS_ALL.set(false);
    assert!(forgot.is_err_and(|reason| reason.contains("node 1 was not admitted")));
}

#[test]
fn too_long_a_proposal_and_too_many_are_refused() {
    with_three(Config::default(), async |cluster| {
        let leader = cluster.leader().ok_or("no leader")?;
        let long = bytes::Bytes::from(vec![0; crate::limits::PROPOSAL_BYTES_MAX + 1]);
        let refused = leader.handle.propose(long.clone(), None).await;
        assert_eq!(refused, Err(ProposeError::TooLong { bytes: long.len() }));
        let longest = || {
            let mut bytes = proposal(cluster.operation()).to_vec();
            bytes.resize(crate::limits::PROPOSAL_BYTES_MAX, 0);
            bytes.into()
        };
        let waiting: Vec<_> = (0..20)
            .map(|_| leader.handle.propose(longest(), None))
            .collect();
        let mut busy = 0;
        for answer in waiting {
            busy += usize::from(answer.await == Err(ProposeError::Busy));
        }
        assert_eq!(busy, 20 - 7, "of 16 MiB seven of 2 MiB and some fit");
        Ok(())
    });
}

#[test]
fn a_node_that_votes_after_losing_its_state_is_caught() {
    let outcome = in_cluster(1, None, Config::default(), async |cluster| {
        cluster.found(3).await?;
        cluster.write_one().await?;
        let leader = cluster.leader().ok_or("no leader")?.id;
        let [behind, forgetful] = followers(&cluster)[..] else {
            return Err("no two followers".to_owned());
        };
        cluster.cut_off(behind);
        cluster.write_one().await?;
        cluster.kill(leader).await;
        cluster.kill(forgetful).await;
        cluster.start(Some(forgetful)).await?;
        cluster.network.mend();
        // The node elects the member that lacks the acknowledged write.
        cluster.write_one().await?;
        Ok(cluster.referee.borrow_mut().close())
    });
    assert!(matches!(outcome, Ok(Err(_))), "{outcome:?}");
}

#[test]
fn a_single_voter_reports_it_until_there_is_another() {
    let outcome = in_cluster(4, None, Config::default(), async |cluster| {
        cluster.found(1).await?;
        cluster.write_one().await?;
        let first = cluster.all().remove(0);
        let led = first.handle.status().term;
        assert_eq!(first.handle.single_voter_term(), Some(led));
        // From now on an entry may only be acknowledged while no other member can decide alone.
        let second = cluster.start(None).await?;
        let step = Duration::from_secs(2);
        let changed = |changed: Result<(), ChangeError>| changed.map_err(|error| error.to_string());
        changed(first.handle.add_learner(second, "", step).await)?;
        assert_eq!(
            first.handle.single_voter_term(),
            Some(led),
            "a learner decides nothing"
        );
        changed(
            first
                .handle
                .set_voters(BTreeSet::from([1, second]), step)
                .await,
        )?;
        assert_eq!(first.handle.single_voter_term(), None);
        changed(first.handle.transfer(second, step).await)?;
        cluster.write_one().await?;
        let second = cluster.member(second).ok_or("the second is there")?;
        changed(
            second
                .handle
                .set_voters(BTreeSet::from([second.id]), step)
                .await,
        )?;
        cluster.write_one().await?;
        let led = second.handle.status().term;
        assert_eq!(
            (
                first.handle.single_voter_term(),
                second.handle.single_voter_term()
            ),
            (None, Some(led))
        );
        cluster.kill(first.id).await;
        cluster.settle().await?;
        cluster.referee.borrow_mut().close()
    });
    outcome.expect("the case holds");
}
