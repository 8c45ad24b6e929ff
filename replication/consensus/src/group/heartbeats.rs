//! Sends a leader's heartbeats at times that all groups share. Openraft's own timer would give each group other times.
//!
//! 1. The next heartbeat waits until a majority has answered the last one, or that one counts as lost. Openraft has one in flight per
//!    member, and dates a queued one from its trigger. With a long round trip, its answer would come too late to renew the lease.
//! 2. A leader that reaches only a minority keeps those members from following another leader. So it pauses again and again, long enough
//!    for an election. Openraft's own pauses begin as soon as the lease expires, and would cancel every snapshot between
//!    [distant members](super::lease_renewal).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use super::status::{Role, Status};
use crate::config::Config;
use crate::runtime::sleep_until_heartbeat;
use crate::state_machine_adapter::Raft;

/// A leader's first pause begins after this many leases without a majority.
const PATIENCE_LEASES: u32 = 2;
/// A pause lasts this many leases, and so does the time between two pauses.
const PAUSE_LEASES: u32 = 3;

/// Runs until the group stops. It sets `is_paused` for the group's network clients.
pub(super) async fn run(
    group: u32,
    raft: Raft,
    mut status: watch::Receiver<Status>,
    config: Config,
    is_paused: Rc<Cell<bool>>,
) {
    let leads = |status: &Status| status.role == Role::Leader;
    while let Ok(term) = status.wait_for(leads).await.map(|it| it.term) {
        let elected = Instant::now();
        let mut triggered: Option<Instant> = None;
        while leads(&status.borrow()) && status.borrow().term == term {
            let acked = raft.metrics().borrow_watched().last_quorum_acked;
            let silence = acked.map_or(elected.elapsed(), |acked| acked.elapsed());
            is_paused.set(must_pause(silence, config.election_max));
            // Openraft sends no heartbeat to a member that has just answered another request, so such an answer counts, too.
            let is_due = triggered
                .map(|at| at.elapsed())
                .is_none_or(|age| age >= config.election_max || silence <= age + config.heartbeat);
            if is_due && !is_paused.get() {
                triggered = Some(Instant::now());
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
            sleep_until_heartbeat(group, config.heartbeat).await;
        }
        is_paused.set(false);
    }
}

/// `silence` is the age of the newest request that a majority has answered.
fn must_pause(silence: Duration, lease: Duration) -> bool {
    #[cfg(feature = "mutants")]
    if batchkv_simulation::mutant::is(batchkv_simulation::mutant::Mutant::LoneLeader) {
        return false;
    }
    let Some(overdue) = silence.checked_sub(PATIENCE_LEASES * lease) else {
        return false;
    };
    let period = overdue.as_millis() / (PAUSE_LEASES * lease).as_millis();
    period.is_multiple_of(2)
}
