//! Messages for the operator about the cluster: servers that join, fall silent, are replaced or leave, and elections
//! that this server won. Each event is reported once.

use super::cluster_view::ClusterView;
use crate::placement::ServerState;
use batchkv_consensus::Role;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long elections are collected into one message, because many partitions often change their leader at the same
/// time.
const GATHER_TIME: Duration = Duration::from_secs(1);

/// The last reported state of another server.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReportedServer {
    address: String,
    state: ServerState,
    is_silent: bool,
}

/// One message.
pub(super) struct Event {
    pub(super) text: String,
    pub(super) is_fault: bool,
}

impl Event {
    fn change(text: String) -> Self {
        Self {
            text,
            is_fault: false,
        }
    }

    fn fault(text: String) -> Self {
        Self {
            text,
            is_fault: true,
        }
    }
}

/// The state reported so far.
#[derive(Debug, Default)]
pub struct Events {
    /// `None` before the first call: the initial state is not an event.
    servers: Option<BTreeMap<u64, ReportedServer>>,
    /// The last term in which this server led each partition.
    led: BTreeMap<u32, u64>,
    elected: BTreeSet<u32>,
    elected_since: Duration,
}

impl Events {
    /// The events since the last call, as sentences.
    pub fn look(&mut self, cluster_view: &ClusterView<'_>) -> Vec<String> {
        let events = self.since_last_look(cluster_view);
        events.into_iter().map(|event| event.text).collect()
    }

    pub(super) fn since_last_look(&mut self, cluster_view: &ClusterView<'_>) -> Vec<Event> {
        let mut messages = self.servers(cluster_view);
        messages.extend(self.elections(cluster_view).map(Event::change));
        messages
    }

    fn servers(&mut self, cluster_view: &ClusterView<'_>) -> Vec<Event> {
        let present = cluster_view.directory.servers().iter().map(|server| {
            let known = ReportedServer {
                address: server.arrival.address.clone(),
                state: server.state,
                is_silent: cluster_view.peers.message(server.id).is_some()
                    && !cluster_view.is_alive(server.id),
            };
            (server.id, known)
        });
        let present: BTreeMap<u64, ReportedServer> = present.collect();
        let Some(before) = self.servers.replace(present.clone()) else {
            return Vec::new();
        };
        let name = |id: &u64, known: &ReportedServer| match *id == cluster_view.me {
            true => format!("this server, {id} ({}),", known.address),
            false => format!("server {id} ({})", known.address),
        };
        let mut messages = Vec::new();
        for (id, now) in &present {
            let before = before.get(id);
            let was = before.map(|before| before.state);
            let was_silent = before.is_some_and(|before| before.is_silent);
            let name = name(id, now);
            messages.extend(match (was, now.state) {
                (None | Some(ServerState::Joining), ServerState::Up) => {
                    Some(Event::change(format!("{name} has joined the cluster")))
                }
                (Some(ServerState::Gone), ServerState::Up) => Some(Event::change(format!(
                    "{name} was declared dead, and is back"
                ))),
                (Some(ServerState::Up), ServerState::Draining) => {
                    Some(Event::change(format!("{name} is being drained")))
                }
                (Some(ServerState::Up), ServerState::Gone) => Some(Event::fault(format!(
                    "{name} is declared dead: other servers replace it"
                ))),
                _ => None,
            });
            match (was_silent, now.is_silent) {
                (false, true) => messages.push(Event::fault(format!("{name} does not answer"))),
                (true, false) => messages.push(Event::change(format!("{name} answers again"))),
                _ => {}
            }
        }
        let left = before.iter().filter(|(id, _)| !present.contains_key(id));
        messages.extend(
            left.map(|(id, known)| {
                Event::change(format!("{} has left the cluster", name(id, known)))
            }),
        );
        messages
    }

    /// Partitions that this server was newly elected for, reported once the collection time has passed.
    fn elections(&mut self, cluster_view: &ClusterView<'_>) -> Option<String> {
        let groups = cluster_view.groups.iter();
        for (partition, local) in groups.filter(|(_, local)| local.status.role == Role::Leader) {
            let term = local.status.term;
            if self.led.insert(*partition, term) != Some(term) {
                if self.elected.is_empty() {
                    self.elected_since = cluster_view.now;
                }
                self.elected.insert(*partition);
            }
        }
        let is_due = cluster_view.now >= self.elected_since + GATHER_TIME;
        if self.elected.is_empty() || !is_due {
            return None;
        }
        let elected = std::mem::take(&mut self.elected);
        let numbers: Vec<String> = elected.iter().map(u32::to_string).collect();
        let of = if numbers.len() == 1 {
            "partition"
        } else {
            "partitions"
        };
        Some(format!(
            "this server was elected leader of {of} {}",
            numbers.join(", ")
        ))
    }
}
