//! Shortens the time without a leader after the leader's process has ended.
//!
//! A follower normally waits for the leader's lease, and then for an election timeout, because a silent leader may only be
//! slow. If the connection to the leader is closed too, the follower stands for election as soon as the lease has expired.
//!
//! Safety does not depend on this module: the election begins with a pre-vote, and no member votes during a lease. If the
//! attempts fail, the normal election follows.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use super::eligibility::PeerQuery;
use super::rpc_handler::GroupRpcHandler;
use crate::runtime::sleep_aligned;

/// Followers stand one after the other, each for this time, so that they do not split the votes. It is longer than a
/// step of the aligned timers, by which the first time slot may be late.
const SLOT_TIME: Duration = Duration::from_millis(50);
/// Time slots of each follower. It needs several, because the leases of other followers may expire later than its own.
const ATTEMPTS: u32 = 3;

/// Watches the leader of a member that may stand for election, until the group stops.
pub(super) async fn run(member: &GroupRpcHandler, query: &PeerQuery) {
    loop {
        let is_in_time = member.last_contact.since() < query.lease + 2 * SLOT_TIME;
        if is_in_time && election_order(member, query).is_some() {
            campaign(member, query).await;
        }
        let lease_left = query.lease.checked_sub(member.last_contact.since());
        let pause = lease_left.unwrap_or(query.lease);
        sleep_aligned(pause.max(Duration::from_millis(1))).await;
    }
}

/// Stands for election in this member's time slots, as long as the leader is gone. The slots count from the end of the lease, which is
/// nearly the same moment for all followers.
async fn campaign(member: &GroupRpcHandler, query: &PeerQuery) {
    for attempt in 0..ATTEMPTS {
        let Some((before, followers)) = election_order(member, query) else {
            return;
        };
        let due = query.lease + (attempt * followers + before) * SLOT_TIME;
        sleep(due.saturating_sub(member.last_contact.since())).await;
        if election_order(member, query).is_some() {
            let _stopped = member.raft.trigger().elect(true).await;
        }
    }
}

/// Returns how many followers stand before this one, and the number of all. `None` unless the member follows a leader that it
/// has no connection with.
fn election_order(member: &GroupRpcHandler, query: &PeerQuery) -> Option<(u32, u32)> {
    let metrics = member.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let is_gone = |leader: &u64| *leader != query.node && !query.rpc.is_connected(*leader);
    let leader = metrics.current_leader.filter(is_gone)?;
    let voters = metrics.membership_config.membership().voter_ids();
    let followers: Vec<u64> = voters.filter(|id| *id != leader).collect();
    let rank = followers.iter().position(|id| *id == query.node)?;
    // The order differs between groups, so that the groups of a dead server get different leaders.
    let before = (rank + query.group as usize) % followers.len();
    Some((before as u32, followers.len() as u32))
}
