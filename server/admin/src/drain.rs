//! Shows the progress of a server that is being drained.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::bail;
use batchkv_protocol::operator::{GroupStatus, MemberRole, ServerState, ServerStatus};
use batchkv_protocol::store_state::StoreState;
use batchkv_protocol::{ClusterStatus, DetailedStatus};

use crate::text_output::{counted, mebibytes};
use crate::{admin_connection, server_versions};

/// Time between two status requests.
const LOOK_TIME: Duration = Duration::from_millis(250);
/// Time between two questions about the members' free memory and disk space.
const DETAILS_TIME: Duration = Duration::from_secs(3);
/// How long the answering server may not yet know that the server drains.
const HEARSAY_TIME: Duration = Duration::from_secs(2);
/// The interval of progress lines where a line cannot be overwritten.
const LINE_TIME: Duration = Duration::from_secs(5);

/// Shows the progress of a drain until `server` is empty. Returns the closing message.
///
/// # Errors
/// When the drain is cancelled, or no server answers any more.
pub(crate) fn follow(hosts: &[String], server: u64) -> anyhow::Result<String> {
    let mut hosts = hosts.to_vec();
    let mut link = admin_connection::to_any(&hosts)?;
    let mut line = ProgressLine::default();
    let (mut drain, mut drained_at) = (None, Instant::now());
    loop {
        let status = match crate::status(&mut link) {
            Ok(status) => status,
            // The server that answered so far may be the drained one, which has ended.
            Err(_) => {
                link = admin_connection::to_any(&hosts)?;
                crate::status(&mut link)?
            }
        };
        hosts = others(&status, server);
        match state(&status, server) {
            ServerState::Gone => break,
            ServerState::Draining => drained_at = Instant::now(),
            ServerState::Joining | ServerState::Up if drained_at.elapsed() < HEARSAY_TIME => {}
            ServerState::Joining | ServerState::Up => {
                line.end();
                bail!("server {server} stays: its drain was cancelled");
            }
        }
        let drain = drain.get_or_insert_with(|| Drain::begin(&status, server));
        line.show(&drain.progress(&status));
        sleep(LOOK_TIME);
    }
    line.end();
    Ok(format!("server {server} is empty, and ends"))
}

/// The servers that can still answer after `server` has ended.
fn others(status: &ClusterStatus, server: u64) -> Vec<String> {
    let others = status.servers.iter().filter(|other| other.id != server);
    others.map(|other| other.address.clone()).collect()
}

/// The server's state; a server that the directory no longer lists is gone.
fn state(status: &ClusterStatus, server: u64) -> ServerState {
    let mut servers = status.servers.iter();
    let known = servers.find(|known| known.id == server);
    known.map_or(ServerState::Gone, |known| known.state)
}

/// The partitions and bytes that a server holds.
#[derive(Debug, Clone, Copy)]
struct ServerHoldings {
    partitions: u64,
    bytes: u64,
}

impl ServerHoldings {
    fn by(server: u64, status: &ClusterStatus) -> Self {
        let is_held = |group: &GroupStatus| group.members.iter().any(|member| member.id == server);
        let partitions = status.partitions.iter();
        let held = partitions.filter(|partition| is_held(&partition.group));
        held.fold(
            Self {
                partitions: 0,
                bytes: 0,
            },
            |sum, partition| Self {
                partitions: sum.partitions + 1,
                bytes: sum.bytes + partition.bytes,
            },
        )
    }
}

/// The progress of a drain since this program first saw it.
struct Drain {
    server: u64,
    began: Instant,
    whole: ServerHoldings,
    /// The members that have answered, and the time when they were asked.
    members: BTreeMap<u64, DetailedStatus>,
    asked: Instant,
}

impl Drain {
    fn begin(status: &ClusterStatus, server: u64) -> Self {
        Self {
            server,
            began: Instant::now(),
            whole: ServerHoldings::by(server, status),
            members: BTreeMap::new(),
            asked: Instant::now(),
        }
    }

    fn progress(&mut self, status: &ClusterStatus) -> String {
        if self.asked.elapsed() > DETAILS_TIME {
            self.members = server_versions::details_of_members(status);
            self.asked = Instant::now();
        }
        let (server, left) = (self.server, ServerHoldings::by(self.server, status));
        let moved_bytes = self.whole.bytes.saturating_sub(left.bytes);
        let rate = moved_bytes as f64 / self.began.elapsed().as_secs_f64().max(0.001);
        let time_left = match (moved_bytes, self.obstacle(status)) {
            _ if left.partitions == 0 => "nothing is left on it".to_owned(),
            (_, Some(obstacle)) => obstacle,
            (0, None) => "the drain continues if you interrupt this command".to_owned(),
            _ => format!(
                "{} MiB/s, {:.0} s left",
                mebibytes(rate as u64),
                left.bytes as f64 / rate
            ),
        };
        format!(
            "server {server}: {} to move, {} of {} MiB; {time_left}",
            counted(left.partitions, "partition"),
            mebibytes(left.bytes),
            mebibytes(self.whole.bytes),
        )
    }

    /// The reason that partitions do not move, if there is one.
    fn obstacle(&self, status: &ClusterStatus) -> Option<String> {
        if status.moves_paused {
            return Some("moves are paused: run `resume-moves` to continue".to_owned());
        }
        let up = |it: &&ServerStatus| it.state == ServerState::Up;
        let others = status.servers.iter().filter(up).count() as u64;
        let missing = u64::from(status.replicas).saturating_sub(others);
        let servers = counted(missing, "further server");
        if missing > 0 {
            return Some(format!("it waits for {servers}"));
        }
        let may_be_target = |target: &&ServerStatus| {
            status.partitions.iter().any(|partition| {
                let members = &partition.group.members;
                let votes = |id| {
                    members
                        .iter()
                        .any(|it| it.id == id && it.role == MemberRole::Voter)
                };
                votes(self.server) && !votes(target.id)
            })
        };
        let mut targets = status.servers.iter().filter(up).filter(may_be_target);
        targets
            .find_map(|target| resource_shortage(status, target.id, self.members.get(&target.id)?))
    }
}

/// The reason why `server` cannot take the partitions that are being copied to it, if there is one.
fn resource_shortage(
    status: &ClusterStatus,
    server: u64,
    details: &DetailedStatus,
) -> Option<String> {
    if StoreState::of(details).is_some_and(|store| store.is_disk_full) {
        return Some(format!(
            "the disk of server {server} is full: free some space there"
        ));
    }
    let max_bytes = details.full.max_memory_bytes?;
    let needed_bytes = ServerHoldings::by(server, status).bytes;
    (needed_bytes > max_bytes).then(|| {
        format!(
            "server {server} needs about {} MiB, and may use {} MiB: raise its --max-memory, add a server, or delete records",
            mebibytes(needed_bytes),
            mebibytes(max_bytes)
        )
    })
}

/// A progress line: overwritten on a terminal, printed again at intervals elsewhere.
#[derive(Default)]
struct ProgressLine {
    shown: Option<Instant>,
}

impl ProgressLine {
    fn show(&mut self, text: &str) {
        let is_terminal = stderr().is_terminal();
        let is_due = self.shown.is_none_or(|shown| shown.elapsed() >= LINE_TIME);
        // The drain continues even if nobody reads the output any more.
        let _unread = match is_terminal {
            true => write!(stderr(), "\r{text}\x1b[K"),
            false if is_due => writeln!(stderr(), "{text}"),
            false => return,
        };
        self.shown = Some(Instant::now());
    }

    fn end(&self) {
        if self.shown.is_some() && stderr().is_terminal() {
            let _unread = writeln!(stderr());
        }
    }
}
