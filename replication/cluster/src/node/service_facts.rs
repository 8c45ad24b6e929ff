//! The facts that a member and its Redis port exchange.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use batchkv_protocol::availability::{AvailabilityView, RedisAddresses, Responder};
use batchkv_protocol::interruptions::Interruptions;
use batchkv_store::Keyspace;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::questions::Questions;
use crate::mutex::Mutex;

/// Only a lost message takes this long, because a silent member is given up earlier.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
/// A member that has just started hears the others within a few heartbeats, unless they are down.
const CONTACT_TIME_MAX: Duration = Duration::from_secs(1);

/// Shared by the event loop and all connections.
#[derive(Default)]
pub struct ServiceFacts {
    pub(super) view: watch::Sender<AvailabilityView>,
    pub(super) interruptions: Arc<Interruptions>,
    pub(super) totals: Mutex<ClusterTotals>,
    pub(super) disk_shortages: Mutex<Vec<String>>,
    pub(super) waiting_snapshots: Mutex<Vec<String>>,
    pub(super) redis_addresses: OnceLock<RedisAddresses>,
    pub(super) has_failover_clients: AtomicBool,
    pub(super) evicted: AtomicU64,
    pub(super) questions: Mutex<Questions>,
    /// Wakes the event loop for a new question.
    pub(super) asked: Notify,
    /// Whether this member has ever had contact with all others at once, and had their reports.
    pub(super) has_met_all: watch::Sender<bool>,
    /// Until then a question waits for that contact. The first question sets it.
    contact_deadline: OnceLock<Instant>,
}

/// The whole cluster's figures, by its leaders' last reports. A count is `None` while this member lacks reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterTotals {
    /// The records.
    pub keyspace: Option<Keyspace>,
    /// The records that have expired. It never falls while this member runs.
    pub expired: Option<u64>,
    /// The same for evicted records.
    pub evicted: Option<u64>,
    /// The least number of followers that have a write when its leader acknowledges it.
    pub acknowledging_followers: u64,
}

impl ServiceFacts {
    /// Which members applications should use.
    #[must_use]
    pub fn availability(&self) -> watch::Receiver<AvailabilityView> {
        self.view.subscribe()
    }

    /// When this member last stood still or was isolated.
    #[must_use]
    pub fn interruptions(&self) -> Arc<Interruptions> {
        Arc::clone(&self.interruptions)
    }

    /// The latest figures.
    #[must_use]
    pub fn totals(&self) -> ClusterTotals {
        *self.totals.lock()
    }

    /// A sentence for each live member whose disk is full: what is free, what is needed, and the cure.
    #[must_use]
    pub fn disk_shortages(&self) -> Vec<String> {
        self.disk_shortages.lock().clone()
    }

    /// A sentence with the needed size and the cure for each member that has too little memory or disk space for a snapshot.
    #[must_use]
    pub fn waiting_snapshots(&self) -> Vec<String> {
        self.waiting_snapshots.lock().clone()
    }

    /// Tells the other members this one's Redis port. Only the first call counts.
    pub fn announce_redis(&self, addresses: RedisAddresses) {
        self.redis_addresses.get_or_init(|| addresses);
    }

    /// A client has asked for the primary. From now on a member that stops serving dismisses its clients.
    pub fn note_failover_client(&self) {
        self.has_failover_clients.store(true, Relaxed);
    }

    /// Asks the other members that this one reaches. Returns the first answer, or `None` if none has one in time.
    pub async fn ask_members(&self, question: Vec<u8>) -> Option<Vec<u8>> {
        // A member that has just started accepts clients before it has heard the others. Any one of them may have the answer.
        let deadline = self
            .contact_deadline
            .get_or_init(|| Instant::now() + CONTACT_TIME_MAX);
        let mut has_met_all = self.has_met_all.subscribe();
        let contact = has_met_all.wait_for(|it| *it);
        let _misses_a_member = timeout_at(*deadline, contact).await.is_err();
        let answer = self.questions.lock().ask(question);
        self.asked.notify_one();
        timeout(ANSWER_TIME_MAX, answer).await.ok()?.ok()
    }

    /// Sets the function that answers their questions.
    pub fn answer_members(&self, responder: Responder) {
        self.questions.lock().responder = Some(responder);
    }

    /// Counts records that this member has evicted as their leader.
    pub fn count_evicted(&self, records: u64) {
        self.evicted.fetch_add(records, Relaxed);
    }
}

impl std::fmt::Debug for ServiceFacts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.view.borrow().fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use batchkv_protocol::availability::Availability;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_first_question_also_goes_to_the_member_that_is_heard_last() {
        let facts = ServiceFacts::default();
        facts.view.send_modify(|it| it.own = Availability::Serving);
        facts.questions.lock().peers = [1].into();
        let event_loop = async {
            tokio::time::sleep(CONTACT_TIME_MAX / 2).await;
            facts.questions.lock().peers = [1, 2].into();
            facts.has_met_all.send_replace(true);
            facts.asked.notified().await;
            facts.questions.lock().take_messages(Duration::ZERO)
        };
        let (_, messages) = tokio::join!(facts.ask_members(vec![1]), event_loop);
        let receivers: Vec<u64> = messages.iter().map(|(peer, _)| *peer).collect();
        assert_eq!(receivers, [1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_misses_another_waits_for_contact_only_once() {
        let facts = ServiceFacts::default();
        for expected_wait in [CONTACT_TIME_MAX, Duration::ZERO] {
            let began = Instant::now();
            let event_loop = async {
                facts.asked.notified().await;
                facts.questions.lock().take_messages(Duration::ZERO);
            };
            let (answer, ()) = tokio::join!(facts.ask_members(vec![1]), event_loop);
            assert_eq!(answer, None);
            assert_eq!(began.elapsed().as_secs(), expected_wait.as_secs());
        }
    }
}
