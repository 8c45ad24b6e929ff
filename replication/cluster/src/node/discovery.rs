//! Discovery: members find each other after their addresses have changed.
//!
//! A member is identified by its id, and its addresses may change at any start. So it reports its addresses to the
//! others and asks which servers are there. It contacts the addresses in the directory and its `--join` names. The
//! directory's leader records the new addresses, for clients and for `status`. If all servers have moved at once, the
//! directory's addresses are useless. Then the `--join` names connect the servers before the directory has a leader.
//!
//! 1. A member reports its addresses until the directory has them. It searches for other members as long as it does not
//!    hear them.
//! 2. A member that was replaced is told so, and joins as a new server. The same applies to a member that was declared
//!    gone but is still in groups. The condition is that no server can replace it, and that each group has a majority
//!    without it.
//! 3. A follower of the directory forwards new addresses to the leader. A member that was down while the leader moved
//!    does not know the leader's address.

use super::cluster_view::{ClusterView, KnownLeader};
use super::join::requests;
use super::join::survey::Survey;
use super::shared::NodeShared;
use crate::directory::{Command, ServerRecord};
use crate::placement::ServerState;
use crate::state_machines::ProposalContext;
use batchkv_consensus::{Role, Status};
use batchkv_journal::notice;
use batchkv_protocol::join::Membership;
use batchkv_protocol::{JoinAnswer, JoinRequest};
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::Exportable;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time between two rounds of the search; it doubles from the minimum to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Timeout for recording an address in the directory.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the task that finds other members and reports this one's addresses, as long as the node runs. `seeds` are
/// further names of other servers, besides the directory's addresses.
pub(super) fn start<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    seeds: Vec<String>,
    me: JoinRequest,
) {
    tokio::spawn(run(Arc::downgrade(shared), seeds, me));
}

async fn run<E: Exportable, P: ProposalContext>(
    shared: Weak<NodeShared<E, P>>,
    seeds: Vec<String>,
    me: JoinRequest,
) {
    let mut reported = BTreeSet::new();
    let mut pause = PAUSE_MIN;
    loop {
        sleep(pause).await;
        let Some(local) = shared.upgrade() else {
            return;
        };
        record(&local, local.id, &me).await;
        let names = names_to_ask(&local, &seeds, &me);
        let id = (local.directory().cluster().unwrap_or_default(), local.id);
        if names.is_empty() {
            local.other_clusters.lock().clear();
        }
        let access = local.access.clone();
        drop(local);
        if names.is_empty() {
            pause = PAUSE_MIN;
            continue;
        }
        let mut survey = Survey::new(id);
        requests::survey(&names, &me, &access, &mut survey, |_| false).await;
        let Some(local) = shared.upgrade() else {
            return;
        };
        for (server, address) in &survey.peers {
            // If consensus has ended, the server ends too.
            let _ended = local.consensus.learn(*server, address);
        }
        local
            .other_clusters
            .lock()
            .clone_from(&survey.other_clusters);
        for (name, cluster) in survey.other_clusters {
            if reported.insert((name.clone(), cluster)) {
                notice!(
                    ERROR,
                    local.notice,
                    "two clusters: {name} belongs to cluster {cluster:032x}, and this server to {:032x}. Stop the unwanted \
                     cluster, and start its servers with --join and addresses of the other",
                    id.0
                );
            }
        }
        if survey.is_replaced {
            return local.end_membership(local.replaced()).await;
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Names of the servers that should learn this server's addresses, or that are silent.
fn names_to_ask<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    seeds: &[String],
    me: &JoinRequest,
) -> BTreeSet<String> {
    let (directory, now) = (shared.directory(), shared.started.elapsed());
    let known = directory.server(shared.id);
    // A drained server ends by itself.
    let is_gone = known.is_some_and(|it| it.state == ServerState::Gone && !it.has_drained);
    let asks_all = is_gone || known.is_some_and(|it| !it.is_at(me));
    let peers = shared.peers.lock();
    let is_asked = |it: &&ServerRecord| {
        let is_missed = it.state != ServerState::Gone && !peers.is_alive(it.id, now);
        it.id != shared.id && (asks_all || is_missed)
    };
    let others = directory.servers().iter().filter(is_asked);
    let mut names: BTreeSet<String> = others.map(|it| it.arrival.address.clone()).collect();
    if !names.is_empty() {
        names.extend(seeds.iter().cloned());
    }
    names
}

/// Answers a member that reports its addresses.
pub(super) async fn answer<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    (its_cluster, server): (u128, u64),
    request: &JoinRequest,
) -> JoinAnswer {
    let cluster = shared.directory().cluster().unwrap_or_default();
    let membership = match its_cluster == cluster {
        true => shared.with_view(|cluster_view| cluster_view.membership(server)),
        false => Membership::Unknown,
    };
    if membership == Membership::Present && server != shared.id {
        // If consensus has ended, the server ends too.
        let _ended = shared.consensus.learn(server, &request.peer_address);
        record(shared, server, request).await;
        forward_to_leader(shared, server, request);
    }
    JoinAnswer::Member {
        cluster,
        server: shared.id,
        peer_address: shared.peer_address.clone(),
        membership,
    }
}

/// Records a server's addresses in the directory, if this server leads it.
async fn record<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    server: u64,
    now: &JoinRequest,
) {
    let group = shared.directory_group();
    if has_moved(shared, server, now) && group.status().role == Role::Leader {
        let command = Command::SetAddresses {
            server,
            address: now.address.clone(),
            peer_address: now.peer_address.clone(),
            machine: now.machine,
        };
        // The server reports its addresses again until the directory has them.
        let _recorded = timeout(RECORD_TIMEOUT, group.propose(command.encode().into(), ())).await;
    }
}

/// Sends a moved server's addresses to the directory's leader, unless this server or the moved one leads.
fn forward_to_leader<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    server: u64,
    request: &JoinRequest,
) {
    let directory = shared.directory();
    let leader = shared.directory_group().status().leader;
    let other_leader = leader.filter(|id| *id != shared.id && *id != server);
    let Some(leader) = other_leader.and_then(|id| directory.server(id)) else {
        return;
    };
    let now = shared.started.elapsed();
    if !has_moved(shared, server, request) || !shared.forward_limit.lock().admit(server, now) {
        return;
    }
    let names = BTreeSet::from([leader.arrival.address.clone()]);
    let request = request.clone();
    let access = shared.access.clone();
    let mut survey = Survey::new((directory.cluster().unwrap_or_default(), server));
    // The leader's answer is not needed: the moved server reports its addresses again until the directory has them.
    tokio::spawn(async move {
        requests::survey(&names, &request, &access, &mut survey, |_| false).await;
    });
}

fn has_moved<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    server: u64,
    request: &JoinRequest,
) -> bool {
    let directory = shared.directory();
    let known = directory.server(server);
    known.is_some_and(|it| !it.is_at(request))
}

impl ServerRecord {
    /// Whether the directory has the addresses that the server reports.
    fn is_at(&self, now: &JoinRequest) -> bool {
        let known = &self.arrival;
        (&known.address, &known.peer_address, known.machine)
            == (&now.address, &now.peer_address, now.machine)
    }
}

impl ClusterView<'_> {
    /// The membership of a returning server, as far as this server knows.
    fn membership(&self, server: u64) -> Membership {
        #[cfg(feature = "simulation")]
        if mutant::is(Mutant::DroppedInSilence) && self.directory.has_dropped(server) {
            return Membership::Unknown;
        }
        match self.directory.server(server) {
            None if self.directory.has_dropped(server) => Membership::Replaced,
            // The server joined after this copy of the directory.
            None => Membership::Unknown,
            Some(it) if it.state == ServerState::Gone && self.can_do_without(server) => {
                Membership::Replaced
            }
            Some(_) => Membership::Present,
        }
    }

    /// Whether a gone server that still has its data may discard it. That is so if no group has it as a member. It is
    /// also so if no server can replace it, and each group has a majority of other servers that stay.
    fn can_do_without(&self, server: u64) -> bool {
        let stays = |id: u64| id != server && !self.is_gone(id) && self.is_alive(id);
        let servers = self.directory.servers().iter();
        let up = servers.filter(|it| it.state == ServerState::Up && stays(it.id));
        let is_replaced_soon = up.count() >= self.directory.replicas() as usize;
        let is_led_without = |known: &KnownLeader| {
            let members = known.led.members.iter();
            let voters: Vec<u64> = members.filter(|it| it.votes).map(|it| it.server).collect();
            let leader = self.present_leader(known);
            leader.is_some_and(|leader| leader != server)
                && (known.led.is_without(server)
                    || !is_replaced_soon && is_majority(&voters, stays))
        };
        let mut known_leaders = self.known_leaders().into_iter();
        let voters: Vec<u64> = Status::voters(self.directory_group).collect();
        known_leaders.all(|known| known.as_ref().is_some_and(is_led_without))
            && (!voters.contains(&server) || is_majority(&voters, stays))
    }
}

fn is_majority(voters: &[u64], counts: impl Fn(u64) -> bool) -> bool {
    2 * voters.iter().filter(|id| counts(**id)).count() > voters.len()
}
