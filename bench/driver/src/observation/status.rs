//! Requests the status of servers over separate connections: their clocks, their machines, and the load of their threads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use batchkv_client::Credentials;
use batchkv_client::internal::connect::{ConnectOptions, Greeting, greet, greet_over_pipe};
use batchkv_client::internal::connection::Connection;
use batchkv_client::internal::pipelined_request::NoRequest;
use batchkv_protocol::DetailedStatus;
use batchkv_protocol::control::{FEATURE_STATUS, FEATURE_THREAD_TIMES, THREAD_TIMES_SETTING};
use batchkv_protocol::store_state::{STORE_STATE_SETTING, StoreState};
use batchkv_report::measurement::clock_offset::{Offset, READINGS};
use batchkv_report::measurement::counts::Kinds;
use batchkv_targets::Target;
use batchkv_telemetry::ThreadTimes;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::clock::unix_secs;

/// The time limit for all answers of one server.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// A slow store gets fewer readings of its clock, so that a run does not wait long for them.
const READINGS_TIME: Duration = Duration::from_secs(1);

/// A connection for status requests to one server.
pub(super) type StatusLine = Connection<NoRequest>;

/// The connections to one server.
#[derive(Debug)]
pub(super) struct StatusLines {
    /// For samples of delays and readings of the clock, whose answers must be quick.
    pub(super) quick: Arc<StatusLine>,
    /// For statuses with the CPU time of each thread. `None` if `quick` is the only connection.
    threads: Option<StatusLine>,
}

/// A server's status.
#[derive(Debug, Clone, Default)]
pub(super) struct ServerStatus {
    /// The server's clock compared with the client's.
    pub(super) clock: Offset,
    /// When it was requested, by the client's clock.
    asked_secs: f64,
    pub(super) told: DetailedStatus,
    /// Whether the server has answered the request for its thread times and its store's state.
    pub(super) has_details: bool,
    /// `None` if the server does not name its threads.
    threads: Option<ThreadTimes>,
    /// Only batchkv's own protocol tells it.
    pub(super) store_state: Option<StoreState>,
}

/// Whether an address belongs to this machine, independently of the process that listens on it.
pub(super) async fn is_own(address: &str) -> bool {
    for any in ["0.0.0.0:0", "[::]:0"] {
        let Ok(socket) = UdpSocket::bind(any).await else {
            continue;
        };
        // Connecting a UDP socket sends nothing, but selects the route.
        if socket.connect(address).await.is_ok() {
            let ends = (socket.local_addr(), socket.peer_addr());
            return matches!(ends, (Ok(near), Ok(far)) if near.ip() == far.ip());
        }
    }
    false
}

/// Why there is no connection for status requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoStatus {
    /// The server does not support status requests, which is no fault.
    Unsupported,
    /// The connection has failed, or the server has not answered in time.
    Unreachable,
}

/// Connects as client `client_id`.
pub(super) async fn open(
    address: &str,
    target: Option<&Target>,
    client_id: [u8; 16],
    credentials: &Credentials,
) -> Result<StatusLines, NoStatus> {
    let options = ConnectOptions {
        connect_time: ANSWER_TIME,
        client_id: Some(client_id),
        status: true,
        credentials: credentials.clone(),
        ..ConnectOptions::default()
    };
    let first = match target {
        Some(target) => {
            let (pipe, _member) = target.connect(client_id);
            greet_over_pipe(pipe, address, &options).await
        }
        None => {
            let with_thread_times = ConnectOptions {
                thread_times: true,
                ..options.clone()
            };
            greet(address, &with_thread_times).await
        }
    };
    let first = first.or(Err(NoStatus::Unreachable))?;
    let features = first.hello().features;
    if features & FEATURE_STATUS == 0 {
        return Err(NoStatus::Unsupported);
    }
    // The first connection serves for both if a full server refuses the second, or a load balancer leads it to another server.
    if features & FEATURE_THREAD_TIMES != 0
        && let Ok(second) = greet(address, &options).await
        && second.hello().server_index == first.hello().server_index
    {
        return Ok(StatusLines {
            quick: Arc::new(start(second)),
            threads: Some(start(first)),
        });
    }
    Ok(StatusLines {
        quick: Arc::new(start(first)),
        threads: None,
    })
}

fn start(greeting: Greeting) -> StatusLine {
    let (connection, io_task) = greeting.into_connection();
    tokio::spawn(io_task);
    connection
}

/// Requests the status several times, to compare the clocks. The other fields are from the last answer.
pub(super) async fn status(lines: &StatusLines) -> Option<ServerStatus> {
    let readings = async {
        let mut offsets = Vec::with_capacity(READINGS);
        let mut last = ServerStatus::default();
        let began = Instant::now();
        while offsets.is_empty() || (offsets.len() < READINGS && began.elapsed() < READINGS_TIME) {
            last.asked_secs = unix_secs(Instant::now());
            last.told = lines.quick.detailed_status().await.ok()??;
            let said_secs = last.told.full.status.unix_nanos as f64 / 1e9;
            let answered_secs = unix_secs(Instant::now());
            offsets.push(Offset::reading(last.asked_secs, said_secs, answered_secs));
        }
        // A store that does not tell its clock is taken to have the client's.
        if last.told.full.status.unix_nanos > 0 {
            last.clock = Offset::best(offsets)?;
        }
        Some(last)
    };
    let mut last = timeout(ANSWER_TIME, readings).await.ok().flatten()?;
    let details = match &lines.threads {
        Some(line) => ask_details(line).await,
        None => Some(last.told.clone()),
    };
    last.has_details = details.is_some();
    let details = details.unwrap_or_default();
    let mut settings = details.settings.iter();
    let thread_times = settings.find(|(name, _)| name == THREAD_TIMES_SETTING);
    last.threads = thread_times.map(|(_, text)| ThreadTimes::from_text(text));
    last.store_state = StoreState::of(&details);
    let is_figure = |name: &str| [THREAD_TIMES_SETTING, STORE_STATE_SETTING].contains(&name);
    last.told.settings.retain(|(name, _)| !is_figure(name));
    Some(last)
}

/// `None` if the connection is lost: a proxy may close it while it is idle. The run then names no thread of this server.
async fn ask_details(line: &StatusLine) -> Option<DetailedStatus> {
    timeout(ANSWER_TIME, line.detailed_status())
        .await
        .ok()?
        .ok()?
}

impl ServerStatus {
    /// The name of the busiest of all threads, and the part of the time since `before`, 0 to 1, in which it was busy.
    pub(super) fn busiest_since(&self, before: &Self) -> Option<(&str, f64)> {
        let (name, cpu_secs) = self
            .threads
            .as_ref()?
            .busiest_since(before.threads.as_ref()?)?;
        Some((name, cpu_secs / (self.asked_secs - before.asked_secs)))
    }

    /// That part for the threads that serve connections, which more servers report.
    pub(super) fn busiest_serving_since(&self, before: &Self) -> Option<f64> {
        let cpu_secs = |status: &Self| {
            let micros = status.told.full.status.threads_cpu_micros.iter();
            micros
                .map(|micros| *micros as f64 / 1e6)
                .collect::<Vec<_>>()
        };
        let secs = self.asked_secs - before.asked_secs;
        busiest(&cpu_secs(before), &cpu_secs(self), secs)
    }

    /// The operations that the server has counted since `before`; `None` if it counts none, or has reset its counters.
    pub(super) fn executed_since(&self, before: &Self) -> Option<Kinds> {
        let (now, before) = (self.told.counters, before.told.counters);
        let executed = Kinds {
            gets: now.gets.checked_sub(before.gets)?,
            hits: now.hits.checked_sub(before.hits)?,
            puts: now.puts.checked_sub(before.puts)?,
            deletes: now.deletes.checked_sub(before.deletes)?,
        };
        (now.executed() > 0).then_some(executed)
    }

    /// The server's operations per second since `before`; `None` if it reports no counts.
    /// The server's clock measures the interval if it is steady. Otherwise the client's clock does.
    pub(super) fn served_since(&self, before: &Self, has_steady_clock: bool) -> Option<f64> {
        let executed = |status: &Self| status.told.counters.executed() as f64;
        let secs = |status: &Self| match status.told.full.status.unix_nanos {
            nanos @ 1.. if has_steady_clock => nanos as f64 / 1e9,
            _ => status.asked_secs,
        };
        // Some stores tell their settings, but do not count their operations.
        let is_told = !self.told.settings.is_empty() && executed(self) > 0.0;
        is_told.then(|| (executed(self) - executed(before)) / (secs(self) - secs(before)))
    }
}

/// The part of `secs` in which the busiest thread was busy, among those that are in both snapshots.
pub(super) fn busiest(before: &[f64], after: &[f64], secs: f64) -> Option<f64> {
    let same = !after.is_empty() && before.len() == after.len() && secs > 0.0;
    let grown = { before.iter().zip(after) }.map(|(before, after)| after - before);
    same.then(|| grown.fold(0.0, f64::max) / secs)
}

#[cfg(test)]
mod tests {
    use super::{busiest, is_own};

    #[tokio::test(flavor = "current_thread")]
    async fn an_address_of_this_machine_is_known() {
        assert!(is_own("127.0.0.1:1").await && is_own("localhost:1").await);
        // This address is reserved for documentation, so no machine has it.
        assert!(!is_own("192.0.2.1:1").await);
    }

    #[test]
    fn the_busiest_thread_counts() {
        assert_eq!(busiest(&[1.0, 2.0], &[1.5, 3.5], 2.0), Some(0.75));
        assert_eq!(busiest(&[1.0], &[1.5, 3.5], 2.0), None);
        assert_eq!(busiest(&[], &[], 2.0), None);
    }
}
