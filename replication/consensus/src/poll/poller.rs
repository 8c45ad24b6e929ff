//! Collects waiting reads into rounds, and polls the peers that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep};

use super::confirm::{Confirmation, PeerReport, ReadPoint, confirm};
use super::peer_choice::PeerChoice;
use super::report::Report;
use crate::rpc::Rpc;
use crate::transport::Lane;
use crate::wire::{Reply, Request};

/// A peer that is silent for this long counts as unavailable. Requests of Raft have the same timeout by default.
const POLL_TIMEOUT: Duration = Duration::from_millis(450);

/// The time between two checks for late peers. A peer is late if one poll is in flight at both.
const CHECK_TIME: Duration = Duration::from_millis(3);

/// Gets read indexes from any thread. All peers must know polls: others close their connection.
#[derive(Debug, Clone)]
pub struct ReadPoller(Arc<ReadQueue>);

#[derive(Debug)]
struct ReadQueue {
    /// `None` once the node has stopped.
    reads: Mutex<Option<Vec<WaitingRead>>>,
    notify: Notify,
    polls: AtomicU64,
}

#[derive(Debug)]
struct WaitingRead {
    groups: Vec<u32>,
    reply: oneshot::Sender<Vec<Option<ReadPoint>>>,
}

impl ReadPoller {
    pub(crate) fn new() -> Self {
        Self(Arc::new(ReadQueue {
            reads: Mutex::new(Some(Vec::new())),
            notify: Notify::new(),
            polls: AtomicU64::new(0),
        }))
    }

    /// A read index for each group; `None` if its leader cannot be confirmed at present.
    pub async fn read_points(&self, groups: Vec<u32>) -> Vec<Option<ReadPoint>> {
        let (count, (reply, points)) = (groups.len(), oneshot::channel());
        let read = WaitingRead { groups, reply };
        let _queued = self.reads().as_mut().map(|reads| reads.push(read));
        // The other tasks of this thread add their reads first.
        tokio::task::yield_now().await;
        if self.reads().as_ref().is_some_and(|reads| !reads.is_empty()) {
            self.0.notify.notify_one();
        }
        points.await.unwrap_or_else(|_stopped| vec![None; count])
    }

    /// Number of polls that this node has sent.
    pub fn polls(&self) -> u64 {
        self.0.polls.load(Ordering::Relaxed)
    }

    fn reads(&self) -> MutexGuard<'_, Option<Vec<WaitingRead>>> {
        self.0.reads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails all later reads.
    pub(crate) fn close(&self) {
        *self.reads() = None;
    }

    /// Serves reads on the consensus thread.
    pub(crate) async fn run(&self, node: u64, rpc: Rc<Rpc>) {
        let (mut rounds, mut in_flight) = (Rounds::default(), FuturesUnordered::new());
        // One timer for all polls: a timer for each would cost a system call.
        let mut check = std::pin::pin!(sleep(CHECK_TIME));
        loop {
            tokio::select! {
                biased;
                Some(answered) = in_flight.next() => rounds.receive(answered),
                () = &mut check, if !rounds.open.is_empty() => {
                    rounds.check_for_late_peers();
                    check.as_mut().reset(Instant::now() + CHECK_TIME);
                }
                () = self.0.notify.notified() => {}
            }
            rounds.begin(
                self.reads()
                    .as_mut()
                    .map(std::mem::take)
                    .unwrap_or_default(),
            );
            for (peer, groups) in rounds.advance(node, |group| rpc.report(group)) {
                self.0.polls.fetch_add(1, Ordering::Relaxed);
                in_flight.push(poll(&rpc, peer, groups.into_iter().collect()));
            }
        }
    }
}

/// A peer, and its report about each group of a poll.
type PollAnswer = (u64, Vec<(u32, Option<Report>)>);

async fn poll(rpc: &Rpc, peer: u64, groups: Vec<u32>) -> PollAnswer {
    let reply = rpc.call(
        peer,
        Lane::Urgent,
        0,
        Request::Poll(groups.clone()),
        POLL_TIMEOUT,
    );
    let mut reports = match reply.await {
        Ok(Reply::Reports(reports)) => reports,
        _ => Vec::new(),
    };
    reports.resize(groups.len(), None);
    (peer, groups.into_iter().zip(reports).collect())
}

/// The waiting reads and the reports for them, without I/O.
#[derive(Default)]
struct Rounds {
    /// The number of the latest round.
    latest: u64,
    /// The latest round before the last poll.
    last_polled: u64,
    open: Vec<Round>,
    /// The peers with a poll in flight, each with the latest round before that poll.
    polled: BTreeMap<u64, u64>,
    /// The peers whose poll was already in flight at the last check.
    checked: BTreeSet<u64>,
    choice: PeerChoice,
    /// By peer and group: the last report, with the latest round before its poll.
    reports: BTreeMap<(u64, u32), (u64, Option<Report>)>,
}

/// Reads that no poll separates.
#[derive(Default)]
struct Round {
    number: u64,
    reads: Vec<WaitingRead>,
    undecided: BTreeSet<u32>,
    points: BTreeMap<u32, ReadPoint>,
}

impl Rounds {
    fn begin(&mut self, reads: Vec<WaitingRead>) {
        if reads.is_empty() {
            return;
        }
        let unpolled = self.open.pop_if(|round| round.number > self.last_polled);
        let mut round = unpolled.unwrap_or_else(|| {
            self.latest += 1;
            Round {
                number: self.latest,
                ..Round::default()
            }
        });
        for group in reads.iter().flat_map(|read| &read.groups) {
            // An earlier decision may be older than this read.
            round.points.remove(group);
            round.undecided.insert(*group);
        }
        round.reads.extend(reads);
        self.open.push(round);
    }

    fn check_for_late_peers(&mut self) {
        let in_flight = self.polled.keys().copied().collect();
        let late = std::mem::replace(&mut self.checked, in_flight);
        self.choice.note_late(late);
    }

    fn receive(&mut self, (peer, reports): PollAnswer) {
        self.checked.remove(&peer);
        if reports.iter().all(|(_, report)| report.is_none()) {
            self.choice.note_late([peer]);
        }
        let round = self.polled.remove(&peer).unwrap_or(0);
        #[cfg(feature = "mutants")]
        let round = if mutant::is(Mutant::EarlierConfirmation) {
            self.latest
        } else {
            round
        };
        self.reports.extend(
            reports
                .into_iter()
                .map(|(group, report)| ((peer, group), (round, report))),
        );
    }

    /// Answers the reads whose groups are all decided. Returns the polls that the caller must send now.
    fn advance(
        &mut self,
        node: u64,
        own: impl Fn(u32) -> Option<Report>,
    ) -> BTreeMap<u64, BTreeSet<u32>> {
        let mut polls = BTreeMap::<u64, BTreeSet<u32>>::new();
        for round in &mut self.open {
            round.undecided.retain(|&group| {
                let peers = |peer| match self.reports.get(&(peer, group)) {
                    Some((after, report)) if *after >= round.number => report
                        .as_ref()
                        .map_or(PeerReport::Unavailable, PeerReport::Received),
                    _ => PeerReport::Awaited,
                };
                match own(group).map_or(Confirmation::Failed, |own| confirm(node, &own, peers)) {
                    Confirmation::Confirmed(point) => _ = round.points.insert(group, point),
                    Confirmation::Failed => {}
                    Confirmation::Needs(awaited) => {
                        for peer in self
                            .choice
                            .choose(node, awaited)
                            .into_iter()
                            .filter(|peer| !self.polled.contains_key(peer))
                        {
                            polls.entry(peer).or_default().insert(group);
                        }
                        return true;
                    }
                }
                false
            });
            let is_decided = |read: &mut WaitingRead| {
                !read
                    .groups
                    .iter()
                    .any(|group| round.undecided.contains(group))
            };
            for read in round.reads.extract_if(.., is_decided) {
                let points = read
                    .groups
                    .iter()
                    .map(|group| round.points.get(group).copied());
                let _caller_left = read.reply.send(points.collect());
            }
        }
        self.open.retain(|round| !round.reads.is_empty());
        if self.open.is_empty() {
            self.reports.clear();
        }
        if !polls.is_empty() {
            self.last_polled = self.latest;
        }
        self.polled
            .extend(polls.keys().map(|peer| (*peer, self.latest)));
        polls
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogId, Vote};

    /// Of three voters, node `group % 3` leads.
    fn report(node: u64, group: u32) -> Option<Report> {
        let leader = u64::from(group % 3);
        Some(Report {
            vote: Vote::new_committed(1, leader),
            committed: Some(LogId::new_term_index(1, 9)),
            is_current_leader: node == leader,
            voters: [[0, 1, 2].into()].into(),
        })
    }

    #[test]
    fn a_leader_polls_one_follower_and_changes_to_the_other_if_it_is_late() {
        let mut rounds = Rounds::default();
        let read = |rounds: &mut Rounds| {
            let (reply, points) = oneshot::channel();
            let groups = vec![0];
            rounds.begin(vec![WaitingRead { groups, reply }]);
            points
        };
        let polled = |rounds: &mut Rounds| {
            let polls = rounds.advance(0, |group| report(0, group));
            Vec::from_iter(polls.into_keys())
        };
        let mut first = read(&mut rounds);
        assert_eq!(polled(&mut rounds), [1]);
        rounds.check_for_late_peers();
        assert_eq!(polled(&mut rounds), []);
        rounds.check_for_late_peers();
        assert_eq!(polled(&mut rounds), [2]);
        rounds.receive((2, vec![(0, report(2, 0))]));
        rounds.receive((1, vec![(0, report(1, 0))]));
        assert_eq!(polled(&mut rounds), []);
        assert!(first.try_recv().unwrap()[0].is_some());

        let mut second = read(&mut rounds);
        assert_eq!(polled(&mut rounds), [2]);
        rounds.receive((2, vec![(0, None)]));
        assert_eq!(polled(&mut rounds), [1]);
        rounds.receive((1, vec![(0, report(1, 0))]));
        assert_eq!(polled(&mut rounds), []);
        assert!(second.try_recv().unwrap()[0].is_some());
        let _third = read(&mut rounds);
        assert_eq!(polled(&mut rounds), [1]);
    }

    #[test]
    fn a_read_that_joins_a_round_gets_no_earlier_read_index() {
        let mut rounds = Rounds::default();
        let read = |rounds: &mut Rounds, groups| {
            let (reply, points) = oneshot::channel();
            rounds.begin(vec![WaitingRead { groups, reply }]);
            points
        };
        // Group 0 has one voter, so it needs no poll. The poll for group 1 is in flight.
        let own = |group| {
            let mut own = report(0, group)?;
            if group == 0 {
                own.voters = [[0].into()].into();
            }
            Some(own)
        };
        let _first = read(&mut rounds, vec![1]);
        assert_eq!(rounds.advance(0, own).len(), 1);
        let _second = read(&mut rounds, vec![0, 1]);
        assert!(rounds.advance(0, own).is_empty());
        let mut third = read(&mut rounds, vec![0]);
        rounds.advance(0, |group| own(group).filter(|_| group != 0));
        assert_eq!(third.try_recv().unwrap(), [None]);
    }

    #[test]
    fn reads_share_a_later_poll_and_wait_only_for_their_own_leaders() {
        let mut rounds = Rounds::default();
        let read = |rounds: &mut Rounds, groups| {
            let (reply, points) = oneshot::channel();
            rounds.begin(vec![WaitingRead { groups, reply }]);
            points
        };
        let advance = |rounds: &mut Rounds| rounds.advance(0, |group| report(0, group));
        let answer =
            |groups: &BTreeSet<u32>| (1, groups.iter().map(|&it| (it, report(1, it))).collect());
        let (mut all, mut early) = (
            read(&mut rounds, (0..16).collect()),
            read(&mut rounds, vec![0, 1]),
        );
        let first = advance(&mut rounds);
        assert_eq!(first.len(), 2);
        let mut late = read(&mut rounds, vec![0, 1]);
        assert!(advance(&mut rounds).is_empty());
        let _later = read(&mut rounds, vec![1]);
        assert_eq!(rounds.open.len(), 2);

        rounds.receive(answer(&first[&1]));
        let second = advance(&mut rounds);
        assert!(early.try_recv().unwrap().iter().all(Option::is_some));
        assert!(late.try_recv().is_err());
        rounds.receive(answer(&second[&1]));
        assert!(advance(&mut rounds).is_empty());
        assert!(late.try_recv().is_ok() && all.try_recv().is_err());
    }
}
