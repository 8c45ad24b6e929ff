//! Decides whether applications should use this member, and which others they could use. This module has no I/O.
//!
//! Any member answers for all keys, so several serve at once. A wrong decision costs time, and never data.
//!
//! 1. Two members have contact if each hears the other.
//! 2. A member is isolated if it has contact neither with a majority of the servers, nor with all leaders.
//! 3. It is also isolated if it misses a leader, while another member hears that leader and all that it hears itself.
//!    The best connected member thus always stays.
//! 4. It is cut off once it has been isolated for a while, and from its start until it is not isolated.
//!
//! The members' addresses, whom they hear, and their counts for `INFO` travel at the end of their announcements.

use std::collections::BTreeSet;
use std::time::Duration;

use batchkv_protocol::availability::{Availability, AvailabilityView, RedisAddresses};
use batchkv_protocol::interruptions::STANDSTILL_MIN;

use crate::service_report::ServiceReport;

/// A member that is silent for longer has failed, for applications. By then its partitions have new leaders.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(700);
/// A member judges others only while it has heard a majority this recently. Otherwise it may be the one that is cut off.
const RECENT: Duration = Duration::from_millis(350);
/// Members notice a failure at slightly different times. Their reports settle within this time.
const ISOLATION_TIME: Duration = Duration::from_millis(800);

/// Another server that has not left the cluster.
pub(super) struct PeerState<'a> {
    pub(super) id: u64,
    /// `None` if it was never heard.
    pub(super) silence: Option<Duration>,
    /// `None` between the peer's first gossip and its first report.
    pub(super) report: Option<&'a ServiceReport>,
}

impl PeerState<'_> {
    fn addresses(&self) -> Option<(u64, RedisAddresses)> {
        let report = self.report?;
        let (internal, external) = report.redis_addresses.clone()?;
        let mut addresses = RedisAddresses::new(internal, external);
        addresses.sentinel.clone_from(&report.sentinel_addresses);
        Some((self.id, addresses))
    }
}

/// One look at the cluster.
pub(super) struct Contacts<'a> {
    pub(super) me: u64,
    pub(super) peers: Vec<PeerState<'a>>,
    /// For each partition, its leader if that has a majority, as far as this member knows.
    pub(super) leaders: Vec<Option<u64>>,
    pub(super) is_draining: bool,
    /// Whether a client has asked any member for the primary.
    pub(super) has_failover_clients: bool,
}

impl Contacts<'_> {
    /// The peers with contact within `time`.
    fn reached(&self, time: Duration) -> impl Iterator<Item = &PeerState<'_>> {
        self.peers.iter().filter(move |peer| {
            let hears_me = peer.report.is_none_or(|it| !it.silent.contains(&self.me));
            hears_me && peer.silence.is_some_and(|silence| silence <= time)
        })
    }

    fn has_majority(&self, time: Duration) -> bool {
        2 * (1 + self.reached(time).count()) > 1 + self.peers.len()
    }

    fn is_isolated(&self) -> bool {
        let reached = self.reached(SILENCE_MAX).map(|peer| peer.id);
        let reached: BTreeSet<u64> = reached.chain([self.me]).collect();
        let is_reached = |leader: &Option<u64>| leader.is_some_and(|id| reached.contains(&id));
        if self.leaders.iter().all(is_reached) {
            return false;
        }
        let is_missed =
            |id: &u64| !reached.contains(id) && self.peers.iter().any(|it| it.id == *id);
        let is_better = |report: &ServiceReport| {
            let hears = |id: &u64| !report.silent.contains(id);
            let mut missed = self.leaders.iter().flatten().filter(|id| is_missed(id));
            report.is_serving && reached.iter().all(hears) && missed.any(hears)
        };
        let mut reports = self.reached(SILENCE_MAX).filter_map(|peer| peer.report);
        !self.has_majority(SILENCE_MAX) || reports.any(is_better)
    }

    /// Whether the last known leader of some partition stands still or is unreachable.
    pub(super) fn has_silent_leader(&self) -> bool {
        self.peers.iter().any(|peer| {
            peer.silence.is_some_and(|silence| silence > STANDSTILL_MIN)
                && self.leaders.contains(&Some(peer.id))
        })
    }

    fn serving_peers(&self) -> Vec<(u64, RedisAddresses)> {
        let serves = |peer: &&PeerState<'_>| peer.report.is_some_and(|it| it.is_serving);
        self.reached(SILENCE_MAX)
            .filter(serves)
            .filter_map(PeerState::addresses)
            .collect()
    }

    /// Whether this member has contact with all others, and knows which of them answer questions.
    pub(super) fn are_complete(&self) -> bool {
        let reports = self.reached(SILENCE_MAX).filter_map(|peer| peer.report);
        reports.count() == self.peers.len()
    }

    pub(super) fn answering_peers(&self) -> BTreeSet<u64> {
        let answers = |peer: &&PeerState<'_>| peer.report.is_some_and(|it| it.answers_questions);
        self.reached(SILENCE_MAX)
            .filter(answers)
            .map(|peer| peer.id)
            .collect()
    }
}

/// A member's decisions so far.
#[derive(Debug, Default)]
pub(super) struct AvailabilityTracker {
    pub(super) view: AvailabilityView,
    isolated_since: Option<Duration>,
}

impl AvailabilityTracker {
    pub(super) fn is_isolated(&self) -> bool {
        self.isolated_since.is_some()
    }

    /// Updates the view at the member's monotonic time `now`.
    pub(super) fn update(&mut self, contacts: &Contacts<'_>, now: Duration) {
        let before = self.view.own;
        self.isolated_since = contacts
            .is_isolated()
            .then(|| self.isolated_since.unwrap_or(now));
        let is_final = |since| before == Availability::CutOff || now >= since + ISOLATION_TIME;
        self.view.id = contacts.me;
        self.view.own = if self.isolated_since.is_some_and(is_final) {
            Availability::CutOff
        } else if contacts.is_draining {
            Availability::Draining
        } else {
            Availability::Serving
        };
        let has_stopped = before == Availability::Serving && self.view.own != before;
        // A client that knows one address gains nothing from a new connection.
        if has_stopped && contacts.has_failover_clients {
            self.view.dismissals += 1;
        }
        if self.view.own == Availability::CutOff {
            self.view.others.clear();
        } else if contacts.has_majority(RECENT) {
            self.view.others = contacts.serving_peers();
        }
        let known = contacts.peers.iter().filter_map(PeerState::addresses);
        self.view.absent = known.filter(|it| !self.view.others.contains(it)).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Availability::{CutOff, Draining, Serving};

    const TICK: Duration = Duration::from_millis(100);

    /// Members that exchange reports at each tick. Each leads one partition.
    struct Cluster {
        now: Duration,
        trackers: Vec<AvailabilityTracker>,
        /// By receiver and sender: the last report, with its time.
        heard: Vec<Vec<(Duration, ServiceReport)>>,
        draining: Option<usize>,
        has_failover_clients: bool,
    }

    impl Cluster {
        fn new(members: usize) -> Self {
            let mut cluster = Self {
                now: Duration::ZERO,
                trackers: (0..members)
                    .map(|_| AvailabilityTracker::default())
                    .collect(),
                heard: vec![vec![Default::default(); members]; members],
                draining: None,
                has_failover_clients: true,
            };
            cluster.run(5, |_, _| true);
            cluster
        }

        fn run(&mut self, ticks: u32, arrives: impl Fn(usize, usize) -> bool) {
            for _ in 0..ticks {
                self.now += TICK;
                for me in 0..self.trackers.len() {
                    let report = self.look(me);
                    for to in (0..self.trackers.len()).filter(|to| arrives(me, *to)) {
                        self.heard[to][me] = (self.now, report.clone());
                    }
                }
            }
        }

        fn look(&mut self, me: usize) -> ServiceReport {
            let others = (0..)
                .zip(&self.heard[me])
                .filter(|(id, _)| *id != me as u64);
            let peers = others.map(|(id, (at, report))| PeerState {
                id,
                silence: Some(self.now - *at),
                report: Some(report),
            });
            let contacts = Contacts {
                me: me as u64,
                peers: peers.collect(),
                leaders: (0..self.trackers.len() as u64).map(Some).collect(),
                is_draining: self.draining == Some(me),
                has_failover_clients: self.has_failover_clients,
            };
            self.trackers[me].update(&contacts, self.now);
            let silent = contacts
                .peers
                .iter()
                .filter(|it| it.silence > Some(SILENCE_MAX));
            ServiceReport {
                is_serving: self.trackers[me].view.own == Serving,
                silent: silent.map(|peer| peer.id).collect(),
                redis_addresses: Some(Default::default()),
                ..ServiceReport::default()
            }
        }

        /// For each member: its state, its dismissals, and the number of others that serve.
        fn views(&self) -> Vec<(Availability, u64, usize)> {
            let views = self.trackers.iter().map(|tracker| &tracker.view);
            views
                .map(|it| (it.own, it.dismissals, it.others.len()))
                .collect()
        }
    }

    #[test]
    fn only_the_member_that_is_cut_off_stops_and_it_judges_nobody() {
        let mut cluster = Cluster::new(3);
        let is_beside = |from, to| from != 0 && to != 0;
        cluster.run(10, is_beside);
        assert_eq!(
            cluster.views(),
            [(Serving, 0, 2), (Serving, 0, 1), (Serving, 0, 1)]
        );
        cluster.run(10, is_beside);
        assert_eq!(
            cluster.views(),
            [(CutOff, 1, 0), (Serving, 0, 1), (Serving, 0, 1)]
        );
        cluster.run(5, |_, _| true);
        assert_eq!(
            cluster.views(),
            [(Serving, 1, 2), (Serving, 0, 2), (Serving, 0, 2)]
        );
    }

    #[test]
    fn contacts_are_complete_only_when_a_question_would_go_to_all() {
        let report = ServiceReport {
            answers_questions: true,
            ..ServiceReport::default()
        };
        let unheard = (None, None);
        let only_gossip = (Some(Duration::ZERO), None);
        let reported = (Some(Duration::ZERO), Some(&report));
        for (last, are_complete) in [(unheard, false), (only_gossip, false), (reported, true)] {
            let states = [reported, last];
            let peers = (1..).zip(states).map(|(id, (silence, report))| PeerState {
                id,
                silence,
                report,
            });
            let contacts = Contacts {
                me: 0,
                peers: peers.collect(),
                leaders: vec![Some(0)],
                is_draining: false,
                has_failover_clients: false,
            };
            assert!(!contacts.is_isolated());
            assert_eq!(contacts.are_complete(), are_complete);
            assert_eq!(contacts.answering_peers().len() == 2, are_complete);
        }
    }

    #[test]
    fn a_member_that_nobody_hears_stops() {
        let mut cluster = Cluster::new(3);
        cluster.run(20, |from, _| from != 0);
        assert_eq!(
            cluster.views(),
            [(CutOff, 1, 0), (Serving, 0, 1), (Serving, 0, 1)]
        );
    }

    #[test]
    fn after_a_cut_between_two_the_third_serves() {
        let mut cluster = Cluster::new(3);
        cluster.run(30, |from, to| from == 2 || to == 2);
        assert_eq!(
            cluster.views(),
            [(CutOff, 1, 0), (CutOff, 1, 0), (Serving, 0, 0)]
        );
    }

    #[test]
    fn after_any_cuts_a_member_with_a_majority_leaves_somebody_serving() {
        for links in 0..1_u32 << 10 {
            let link = |low: usize, high: usize| links >> (high * (high - 1) / 2 + low) & 1 == 1;
            let arrives = |from: usize, to: usize| from == to || link(from.min(to), from.max(to));
            let mut cluster = Cluster::new(5);
            cluster.run(40, arrives);
            let has_majority =
                (0..5).any(|from| (0..5).filter(|to| arrives(from, *to)).count() >= 3);
            let serves = cluster.views().iter().any(|(own, ..)| *own == Serving);
            assert_eq!(serves, has_majority, "{links:b}");
        }
    }

    #[test]
    fn a_draining_member_knows_the_others_and_keeps_clients_that_cannot_fail_over() {
        for has_failover_clients in [false, true] {
            let mut cluster = Cluster::new(3);
            cluster.draining = Some(0);
            cluster.has_failover_clients = has_failover_clients;
            cluster.run(2, |_, _| true);
            let draining = (Draining, u64::from(has_failover_clients), 2);
            assert_eq!(
                cluster.views(),
                [draining, (Serving, 0, 1), (Serving, 0, 1)]
            );
        }
    }
}
