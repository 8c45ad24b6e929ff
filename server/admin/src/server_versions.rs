//! Asks servers for their versions and other details. A cluster's status does not have them, so each member is asked itself.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fmt, thread};

use batchkv_protocol::health::SILENT_MILLIS;
use batchkv_protocol::operator::ServerState;
use batchkv_protocol::{ClusterStatus, DetailedStatus};

use crate::admin_connection;

/// The time limit for all members together. It is short, because the operator's machine may not reach their own addresses.
const ANSWERS_TIME: Duration = Duration::from_millis(500);
/// With this variable no member is asked. The launcher sets it, so that a paused member delays no event.
const SKIP_VARIABLE: &str = "BATCHKV_STATUS_WITHOUT_VERSIONS";

/// The versions of a cluster's members, by their ids.
pub(crate) type ServerVersions = BTreeMap<u64, ServerVersion>;

/// The program that a server runs.
pub(crate) struct ServerVersion {
    pub(crate) version: String,
    pub(crate) commit: String,
}

impl fmt::Display for ServerVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({})", self.version, self.commit)
    }
}

/// The version of the server that has sent these details.
pub(crate) fn of_server(details: &DetailedStatus) -> ServerVersion {
    let mut settings: BTreeMap<_, _> = details.settings.iter().cloned().collect();
    ServerVersion {
        version: settings.remove("version").unwrap_or("unknown".into()),
        commit: settings.remove("commit").unwrap_or("unknown".into()),
    }
}

pub(crate) fn of_members(members: &BTreeMap<u64, DetailedStatus>) -> ServerVersions {
    members
        .iter()
        .map(|(id, details)| (*id, of_server(details)))
        .collect()
}

/// The details of the members that answer in time.
pub(crate) fn details_of_members(status: &ClusterStatus) -> BTreeMap<u64, DetailedStatus> {
    if std::env::var_os(SKIP_VARIABLE).is_some() {
        return BTreeMap::new();
    }
    let (sender, answers) = mpsc::channel();
    for server in &status.servers {
        let is_silent = server.heard_millis.is_none_or(|it| it >= SILENT_MILLIS);
        if is_silent || server.state == ServerState::Gone {
            continue;
        }
        let sender = sender.clone();
        let server = server.clone();
        // A thread that still waits ends with the program.
        thread::spawn(move || {
            let link = admin_connection::to(&server.address);
            let _late = sender.send((server.id, link.and_then(|mut link| link.details())));
        });
    }
    drop(sender);
    let end = Instant::now() + ANSWERS_TIME;
    let mut members = BTreeMap::new();
    while let Ok((id, answer)) = answers.recv_timeout(end.saturating_duration_since(Instant::now()))
    {
        // The output names each member without an answer.
        if let Ok(details) = answer {
            members.insert(id, details);
        }
    }
    members
}
