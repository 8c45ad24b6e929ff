//! Stores the last gossip message of each other server, and derives which servers are alive.

pub use crate::gossip::SUSPECT_AFTER;

use crate::directory::Directory;
use crate::gossip::{GossipMessage, LeaderReport};
use crate::service_report::LeaderlessReport;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The last gossip message of each server in the directory. Times are those of this server's monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct PeerLiveness {
    servers: BTreeMap<u64, PeerContact>,
    /// The number of other servers that waited for this one to found the cluster; 0 unless it did so at this start.
    pub cofounders: usize,
    /// Set by the transport once a peer has turned out to have another version of the protocol between servers.
    pub has_met_other_version: Arc<AtomicBool>,
}

#[derive(Debug, Clone)]
struct PeerContact {
    /// `None` before the first message.
    message: Option<GossipMessage>,
    /// From the server's last service report.
    leaderless: Vec<LeaderlessReport>,
    /// When the last message arrived; before the first message, the time at which the server became known.
    at: Duration,
    /// The time at which the server became known.
    known_since: Duration,
}

impl PeerLiveness {
    /// Adds the directory's new servers and drops the removed ones. The silence of a new server counts from now.
    pub fn track_servers(&mut self, directory: &Directory, now: Duration) {
        self.servers.retain(|id, _| directory.server(*id).is_some());
        for server in directory.servers() {
            let contact = || PeerContact {
                message: None,
                leaderless: Vec::new(),
                at: now,
                known_since: now,
            };
            self.servers.entry(server.id).or_insert_with(contact);
        }
    }

    /// Stores a message of a server in the directory; messages of other servers are ignored.
    pub fn receive(&mut self, from: u64, message: GossipMessage, now: Duration) {
        if let Some(contact) = self.servers.get_mut(&from) {
            (contact.message, contact.at) = (Some(message), now);
        }
    }

    /// Stores what a server in the directory has of the partitions without a leader.
    pub(crate) fn receive_leaderless(&mut self, from: u64, reports: Vec<LeaderlessReport>) {
        if let Some(contact) = self.servers.get_mut(&from) {
            contact.leaderless = reports;
        }
    }

    /// A server's last report about a partition, if the partition had no leader in that server's view.
    pub(crate) fn leaderless(&self, server: u64, partition: u32) -> Option<&LeaderlessReport> {
        let reports = &self.servers.get(&server)?.leaderless;
        let place = reports.binary_search_by_key(&partition, |report| report.partition);
        reports.get(place.ok()?)
    }

    /// Handles a message that cannot be decoded: the sender is alive, and its last report remains valid.
    pub fn hear_noise(&mut self, from: u64, now: Duration) {
        if let Some(contact) = self.servers.get_mut(&from) {
            contact.message.get_or_insert_default();
            contact.at = now;
        }
    }

    /// This server was suspended for `pause` and could not receive anything, so the pause does not count as silence of
    /// others.
    pub(crate) fn ignore_pause(&mut self, pause: Duration) {
        for contact in self.servers.values_mut() {
            contact.at += pause;
            contact.known_since += pause;
        }
    }

    /// A server's last message.
    #[must_use]
    pub fn message(&self, server: u64) -> Option<&GossipMessage> {
        self.servers.get(&server)?.message.as_ref()
    }

    /// How long a server has been silent; `None` if it is unknown.
    #[must_use]
    pub fn silence(&self, server: u64, now: Duration) -> Option<Duration> {
        let contact = self.servers.get(&server)?;
        Some(now.saturating_sub(contact.at))
    }

    /// Whether `server` became known after the last message of `other`.
    #[must_use]
    pub(crate) fn came_after(&self, server: u64, other: u64) -> bool {
        let (server, other) = (self.servers.get(&server), self.servers.get(&other));
        let order = server.zip(other);
        order.is_some_and(|(server, other)| server.known_since > other.at)
    }

    /// Whether a server has sent a message recently.
    #[must_use]
    pub fn is_alive(&self, server: u64, now: Duration) -> bool {
        self.message(server).is_some()
            && self
                .silence(server, now)
                .is_some_and(|silence| silence <= SUSPECT_AFTER)
    }

    /// The groups that servers claim to lead, each with the server's id, however old the claim is.
    pub(crate) fn leader_reports(&self) -> impl Iterator<Item = (u64, &LeaderReport)> {
        let message = self
            .servers
            .iter()
            .filter_map(|(id, contact)| Some((*id, contact.message.as_ref()?)));
        message.flat_map(|(id, message)| message.leader_reports.iter().map(move |led| (id, led)))
    }
}
