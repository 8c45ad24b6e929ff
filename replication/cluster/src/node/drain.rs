//! Shutdown of a server. It waits while its end would cost a group its majority, drains if requested, and transfers its
//! leaderships.

use super::Node;
use super::cluster_view::ClusterView;
use super::join::requests;
use super::leader_transfer::{self, TRANSFER_TIMEOUT};
use super::shared::EndReason;
use crate::placement::ServerState;
use crate::state_machines::ProposalContext;
use batchkv_journal::notice;
use batchkv_protocol::operator::{OperatorAnswer, OperatorRequest};
use batchkv_store::Exportable;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Number of attempts to reach the directory, which may have no leader at the moment, and the time between two
/// attempts.
const TRIES: u32 = 20;
const TRY_TIME: Duration = Duration::from_millis(200);
/// Timeout for the request to keep a server whose drain was aborted; the server ends in any case.
const STAY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping server waits for others, if its end would leave a group without a majority. Together with the
/// leadership transfer, this is less than the ten seconds that `docker stop` allows.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two checks.
const POLL_TIME: Duration = Duration::from_millis(50);

impl ClusterView<'_> {
    /// The partition, or the directory, that would lose its majority if this server ended now, but not once absent or
    /// still copying members are ready. `None` if waiting does not help.
    #[must_use]
    pub fn is_needed_for(&self) -> Option<String> {
        let known = self.known_leaders();
        let partitions = (0..).zip(self.directory.partitions()).zip(&known);
        let mut needed = partitions.filter_map(|((number, wanted), known)| {
            let led = &known.as_ref()?.led;
            let voters = led.members.iter().filter(|member| member.votes);
            let voters: BTreeSet<u64> = voters.map(|voter| voter.server).collect();
            let has_log = |id| led.member(id).is_some_and(|it| it.is_caught_up());
            let wanted = wanted.replicas.iter().copied().collect();
            self.is_needed_by(&voters, &wanted, has_log)
                .then(|| format!("partition {number}"))
        });
        let voters = self.directory_group.voters().collect();
        let by_directory = || self.is_needed_by(&voters, &voters, |_| true);
        needed
            .next()
            .or_else(|| by_directory().then(|| "the directory".to_owned()))
    }

    /// The same check for one group with these voters; `wanted` are its future voters.
    fn is_needed_by(
        &self,
        voters: &BTreeSet<u64>,
        wanted: &BTreeSet<u64>,
        has_log: impl Fn(u64) -> bool,
    ) -> bool {
        let is_majority = |count: usize, of: usize| 2 * count > of;
        let others = |ids: &BTreeSet<u64>| ids.iter().filter(|id| **id != self.me).count();
        let stay = voters
            .iter()
            .filter(|id| **id != self.me && self.is_fit(**id));
        let stay: Vec<u64> = stay.copied().collect();
        let count = stay.iter().filter(|id| has_log(**id)).count();
        // If all others are about to end, the whole cluster is stopping.
        voters.contains(&self.me)
            && !stay.is_empty()
            && is_majority(stay.len() + 1, voters.len())
            && !is_majority(count, voters.len())
            && is_majority(others(wanted), wanted.len())
    }
}

impl<E: Exportable, P: ProposalContext> Node<E, P> {
    /// Moves all data of this server to others, like an operator's drain, for at most `time_limit`. Returns why the
    /// server is no longer a member. If the drain does not complete, it reports the reason, transfers this server's
    /// leaderships, and returns `None`.
    pub async fn leave(&self, time_limit: Duration) -> Option<EndReason> {
        let until = Instant::now() + time_limit;
        let reason = match timeout_at(until, self.drain()).await {
            Ok(Ok(ended)) => return Some(ended),
            Ok(Err(reason)) => reason,
            Err(_late) => format!("it was not empty after {} s", time_limit.as_secs_f64()),
        };
        notice!(
            WARN,
            self.shared.notice,
            "this server ends and is not drained, so each of its partitions loses a replica: {reason}"
        );
        let server = self.shared.id;
        let stay = self.order(OperatorRequest::Undrain { server });
        // Without this, the server would continue to drain after a restart.
        let _best_effort = timeout(STAY_TIMEOUT, stay).await;
        self.end_by(until).await;
        None
    }

    /// Waits briefly if this server's end would cost a group a majority that waiting preserves. Then it transfers all
    /// leaderships of this server, as far as other servers can take them. Returns when that is done or has timed out.
    pub async fn transfer_leaderships(&self) {
        self.end_by(Instant::now() + MAJORITY_TIMEOUT).await;
    }

    async fn end_by(&self, until: Instant) {
        let shared = &self.shared;
        // From now on no server transfers a leadership to this one.
        shared.is_ending.store(true, Ordering::Relaxed);
        shared.wake.notify_one();
        let mut is_reported = false;
        while Instant::now() < until
            && let Some(what) = shared.with_view(|cluster_view| cluster_view.is_needed_for())
        {
            if !std::mem::replace(&mut is_reported, true) {
                let time = until.duration_since(Instant::now()).as_secs_f64();
                notice!(
                    WARN,
                    shared.notice,
                    "this server waits for up to {time:.0} s before it ends: {what} would lose its majority, and another \
                     server is down or still receives a snapshot"
                );
            }
            sleep(POLL_TIME).await;
        }
        shared.is_leaving.store(true, Ordering::Relaxed);
        shared.wake.notify_one();
        leader_transfer::transfer_leaderships(shared, TRANSFER_TIMEOUT).await;
    }

    async fn drain(&self) -> Result<EndReason, String> {
        let server = self.shared.id;
        let order = OperatorRequest::Drain { server };
        let mut ordered = self.order(order).await;
        for _ in 1..TRIES {
            if ordered.is_ok() {
                break;
            }
            sleep(TRY_TIME).await;
            ordered = self.order(order).await;
        }
        ordered?;
        tokio::select! {
            ended = self.ended() => Ok(ended),
            () = self.are_too_few() => Err("too few other servers are left to take its replicas".to_owned()),
        }
    }

    /// Completes when fewer other servers stay than replicas are wanted: the others may be stopping, too.
    async fn are_too_few(&self) {
        let mut directory = self.shared.directory.clone();
        let is_short = |directory: &std::sync::Arc<crate::directory::Directory>| {
            let others = directory.servers().iter();
            let stay = others.filter(|it| it.id != self.shared.id && it.state == ServerState::Up);
            stay.count() < directory.replicas() as usize
        };
        if directory.wait_for(is_short).await.is_err() {
            // The directory's group has ended, which the node reports by itself.
            std::future::pending().await
        }
    }

    /// Sends an order to this server, and to the servers that the answers name.
    async fn order(&self, order: OperatorRequest) -> Result<(), String> {
        let mut answer = self.operate(order).await;
        for _ in 0..requests::HOPS_MAX {
            answer = match answer {
                OperatorAnswer::NotHere { address } => {
                    let answered = requests::order(&address, order, &self.shared.access).await;
                    answered.map_err(|error| format!("{address}: {error}"))?
                }
                OperatorAnswer::Refused { reason } => return Err(reason),
                _ => return Ok(()),
            };
        }
        Err("the directory's leader is changing".to_owned())
    }
}
