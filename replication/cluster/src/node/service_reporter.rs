//! Makes this member's service report, and derives its [`ServiceFacts`](super::ServiceFacts) from the reports of all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use batchkv_consensus::Role;
use batchkv_protocol::availability::Availability;
use batchkv_store::{Exportable, Keyspace};

use super::availability::{AvailabilityTracker, Contacts, PeerState, SILENCE_MAX};
use super::cluster_view::ClusterView;
use super::service_facts::ClusterTotals;
use super::shared::NodeShared;
use crate::gossip::{LeaderReport, is_alone};
use crate::placement::ServerState;
use crate::service_report::ServiceReport;
use crate::state_machines::ProposalContext;

/// While leaders change, the last complete count of records stands for this long.
const KEYSPACE_AGE_MAX: Duration = Duration::from_secs(2);

/// A part of the event loop.
pub(super) struct ServiceReporter<E: Exportable, P: ProposalContext> {
    shared: Arc<NodeShared<E, P>>,
    pub(super) own: ServiceReport,
    /// The last report of each other server.
    reports: BTreeMap<u64, ServiceReport>,
    availability: AvailabilityTracker,
    /// By slot: the engine's count of expired records at the last look.
    slot_expiries: BTreeMap<u32, u64>,
    /// The sums of all increases that others have reported.
    expired_elsewhere: u64,
    evicted_elsewhere: u64,
    /// The last complete count, with its time.
    keyspace: Option<(Keyspace, Duration)>,
}

impl<E: Exportable, P: ProposalContext> ServiceReporter<E, P> {
    pub(super) fn new(shared: Arc<NodeShared<E, P>>) -> Self {
        Self {
            shared,
            own: ServiceReport::default(),
            reports: BTreeMap::new(),
            availability: AvailabilityTracker::default(),
            slot_expiries: BTreeMap::new(),
            expired_elsewhere: 0,
            evicted_elsewhere: 0,
            keyspace: None,
        }
    }

    /// `None` if the server's announcement had no report.
    pub(super) fn receive(&mut self, from: u64, report: Option<ServiceReport>) {
        let before = self.reports.remove(&from).unwrap_or_default();
        let Some(mut report) = report else {
            return;
        };
        let leaderless = std::mem::take(&mut report.leaderless);
        self.shared
            .peers
            .lock()
            .receive_leaderless(from, leaderless);
        if self.shared.directory().server(from).is_none() {
            return;
        }
        // A count falls only when its server restarts.
        let increase = |old: u64, new: u64| new.checked_sub(old).unwrap_or(new);
        self.expired_elsewhere += increase(before.expired, report.expired);
        self.evicted_elsewhere += increase(before.evicted, report.evicted);
        self.reports.insert(from, report);
    }

    pub(super) fn update(&mut self, view: &ClusterView<'_>) {
        self.reports
            .retain(|id, _| view.directory.server(*id).is_some());
        self.count_own_records(view);
        self.decide_availability(view);
        self.add_up(view);
        self.collect_shortages(view);
        self.own.leaderless = view.leaderless_reports();
    }

    fn collect_shortages(&mut self, view: &ClusterView<'_>) {
        self.own.disk_shortage = self.shared.disks.shortage();
        let live = self.reports.iter().filter(|(id, _)| view.is_alive(**id));
        let reports: BTreeMap<_, _> = live.chain([(&view.me, &self.own)]).collect();
        let sentences = |field: fn(&ServiceReport) -> &Option<String>| {
            let sentence = |(id, report): (&&u64, &&ServiceReport)| {
                Some(format!("server {id}: {}", field(report).as_ref()?))
            };
            reports.iter().filter_map(sentence).collect()
        };
        *self.shared.service.disk_shortages.lock() = sentences(|it| &it.disk_shortage);
        *self.shared.service.waiting_snapshots.lock() = sentences(|it| &it.waiting_snapshot);
    }

    fn count_own_records(&mut self, view: &ClusterView<'_>) {
        let engine = &self.shared.engine;
        let mut keyspace = Keyspace::default();
        self.own.led.clear();
        for (partition, local) in view.groups {
            let slot = self.shared.slots.of(*partition);
            let expiries = engine.keyspace_counter().map_or(0, |it| it.expired(slot));
            let before = self
                .slot_expiries
                .insert(slot, expiries)
                .unwrap_or(expiries);
            // Every replica counts each expiry.
            if local.status.role == Role::Leader
                && !is_alone(&local.status)
                && let Some(counts) = engine.keyspace(slot)
            {
                self.own.led.push(*partition);
                self.own.expired += expiries - before;
                keyspace += &counts;
            }
        }
        self.own.set_keyspace(&keyspace);
        self.own.evicted = self.shared.service.evicted.load(Relaxed);
    }

    fn decide_availability(&mut self, view: &ClusterView<'_>) {
        let facts = &self.shared.service;
        // A member that was asked may restart, and its clients may never ask the one that it has named.
        if self.reports.values().any(|it| it.has_failover_clients) {
            facts.has_failover_clients.store(true, Relaxed);
        }
        self.own.has_failover_clients = facts.has_failover_clients.load(Relaxed);
        let ids = view.directory.servers().iter().map(|server| server.id);
        let peer = |id| PeerState {
            id,
            silence: view.peers.message(id).and(view.peers.silence(id, view.now)),
            report: self.reports.get(&id),
        };
        let leaders = view.known_leaders().into_iter();
        let leaders = leaders.map(|known| known.filter(|it| !it.led.is_alone).map(|it| it.leader));
        let state = view.directory.server(view.me).map(|me| me.state);
        let stays = matches!(state, Some(ServerState::Up | ServerState::Joining));
        let contacts = Contacts {
            me: view.me,
            peers: { ids.clone() }
                .filter(|id| *id != view.me && !view.is_gone(*id))
                .map(peer)
                .collect(),
            leaders: leaders.collect(),
            is_draining: !stays || self.shared.declines_clients(),
            has_failover_clients: self.own.has_failover_clients,
        };
        self.availability.update(&contacts, view.now);
        let now = tokio::time::Instant::now().into_std();
        facts
            .interruptions
            .record_heartbeat(now, self.availability.is_isolated());
        if contacts.has_silent_leader() {
            facts.interruptions.record_silent_leader();
        }
        let decided = &self.availability.view;
        let is_silent =
            |id: &u64| *id != view.me && peer(*id).silence.is_none_or(|it| it > SILENCE_MAX);
        self.own.silent = ids.filter(is_silent).collect();
        self.own.is_serving = decided.own == Availability::Serving;
        let addresses = facts.redis_addresses.get();
        self.own.redis_addresses = addresses.map(|it| (it.internal.clone(), it.external.clone()));
        self.own.sentinel_addresses = addresses.and_then(|it| it.sentinel.clone());
        self.own.answers_questions = addresses.is_some();
        facts.questions.lock().peers = contacts.answering_peers();
        // A directory that lacks this member may lack others, too.
        if state.is_some() && contacts.are_complete() {
            facts.has_met_all.send_replace(true);
        }
        if *facts.view.borrow() != *decided {
            facts.view.send_replace(decided.clone());
        }
    }

    fn add_up(&mut self, view: &ClusterView<'_>) {
        let is_heard = |id| {
            view.peers
                .silence(id, view.now)
                .is_some_and(|it| it <= SILENCE_MAX)
        };
        let heard = self.reports.iter().filter(|(id, _)| is_heard(**id));
        let reports = heard.map(|(_, report)| report).chain([&self.own]);
        if let Some(keyspace) = whole_keyspace(reports, view.directory.partitions().len() as u32) {
            self.keyspace = Some((keyspace, view.now));
        }
        self.keyspace
            .take_if(|(_, at)| view.now > *at + KEYSPACE_AGE_MAX);
        let mut others = view
            .directory
            .servers()
            .iter()
            .filter(|it| it.id != view.me);
        let do_all_report =
            others.all(|it| self.reports.contains_key(&it.id) || !view.is_alive(it.id));
        let leaders = view.known_leaders().into_iter();
        let followers = leaders.map(|known| known.map(|it| acknowledging_followers(&it.led)));
        let mut totals = self.shared.service.totals.lock();
        *totals = ClusterTotals {
            // While a partition has no leader, the last number stands.
            acknowledging_followers: followers
                .map(|it| it.unwrap_or(totals.acknowledging_followers))
                .min()
                .unwrap_or(0),
            keyspace: self.keyspace.map(|(keyspace, _)| keyspace),
            expired: do_all_report.then_some(self.own.expired + self.expired_elsewhere),
            evicted: do_all_report.then_some(self.own.evicted + self.evicted_elsewhere),
        };
    }
}

/// A majority of the voters, less the leader. During a change of membership the smaller configuration counts.
fn acknowledging_followers(report: &LeaderReport) -> u64 {
    let voters = report.members.iter().filter(|it| it.votes).count() as u64;
    voters.saturating_sub(report.changing.into()) / 2
}

/// The sum of the reports, if they cover each partition exactly once.
fn whole_keyspace<'a>(
    reports: impl Iterator<Item = &'a ServiceReport>,
    partitions: u32,
) -> Option<Keyspace> {
    let mut keyspace = Keyspace::default();
    let mut covered = Vec::new();
    for report in reports {
        keyspace += &report.keyspace();
        covered.extend_from_slice(&report.led);
    }
    covered.sort_unstable();
    covered.into_iter().eq(0..partitions).then_some(keyspace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::MemberProgress;

    #[test]
    fn only_the_smallest_majority_counts_as_acknowledging() {
        for (voters, changing, followers) in [
            (1, false, 0),
            (2, true, 0),
            (2, false, 1),
            (3, true, 1),
            (4, true, 1),
            (5, false, 2),
        ] {
            let member = |server| MemberProgress {
                server,
                votes: server < voters,
                behind: Some(0),
            };
            let report = LeaderReport {
                changing,
                members: (0..7).map(member).collect(),
                ..LeaderReport::default()
            };
            assert_eq!(acknowledging_followers(&report), followers, "{report:?}");
        }
    }
}
