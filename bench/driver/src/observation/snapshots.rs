//! Looks at the threads of the client and at the servers: before the load, at both ends of the window, and after it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use batchkv_client::Credentials;
use batchkv_protocol::{ClusterStatus, FullStatus};
use batchkv_report::formats::busiest_threads::BusiestThread;
use batchkv_report::formats::nodes::Role;
use batchkv_report::formats::server_report::ServerReport;
use batchkv_report::measurement::clock_offset::{Offset, Rate};
use batchkv_report::measurement::counts::Kinds;
use batchkv_report::verdict::Delays;
use batchkv_targets::{Contents, Target};
use batchkv_telemetry::{Container, ThreadTimes, machine};

use super::delay_samples::DelaySampler;
use super::native_contents::native_contents;
use super::status::{self, NoStatus, ServerStatus, StatusLines, busiest, is_own};
use crate::clock::unix_secs;
use crate::command::config::Config;
use crate::load::control::WORKER_NAME;
use crate::load::server_registry::ServerRegistry;

/// The looks of a run.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The id that this client sends on its connections.
    client_id: [u8; 16],
    credentials: Credentials,
    servers: Vec<ObservedServer>,
    looks: Vec<StatusSample>,
    delay_sampler: DelaySampler,
    /// After a lost connection the counters may be those of another server.
    has_reconnected: bool,
    /// The operations that the servers have counted during the whole run.
    pub(crate) executed: Option<Kinds>,
}

#[derive(Debug)]
struct ObservedServer {
    host: String,
    /// Present for another store.
    target: Option<Target>,
    /// Whether the address belongs to this machine.
    is_own: bool,
    lines: Result<StatusLines, NoStatus>,
    /// Set when the server answers on a new connection.
    may_be_new_process: bool,
}

#[derive(Debug)]
struct StatusSample {
    /// Whether it was at an end of the window. At the other times there are no requests, and clocks are compared.
    in_window: bool,
    /// By the client's clock.
    secs: f64,
    threads: ThreadTimes,
    /// What was used so far of the CPU time that a container allows, if it is limited.
    container_cpu_secs: Option<f64>,
    /// The status of each server.
    servers: Vec<Option<ServerStatus>>,
}

impl Snapshots {
    /// Opens the connections for status requests, as the client `client_id`. The servers are reachable, or were a moment ago.
    pub(crate) async fn connect(
        &mut self,
        config: &Config,
        registry: &ServerRegistry,
        client_id: [u8; 16],
    ) {
        self.client_id = client_id;
        self.credentials = config.credentials();
        for (place, mut host) in registry.addresses().into_iter().enumerate() {
            let target = config.targets.get(place);
            let mut lines = status::open(&host, target, client_id, &self.credentials).await;
            if let Ok(opened) = &lines
                && let Some(address) =
                    registry.corrected_address(place, opened.quick.hello().server_index)
            {
                host = address;
                lines = status::open(&host, target, client_id, &self.credentials).await;
            }
            self.servers.push(ObservedServer {
                target: target.cloned(),
                is_own: target.is_none() && is_own(&host).await,
                lines,
                host,
                may_be_new_process: false,
            });
        }
    }

    /// Looks at all threads and servers, and reconnects where a connection was lost.
    /// When `limit` ends, the servers that have not answered yet are left out of this sample and of all later ones.
    pub(crate) async fn look_until(&mut self, limit: impl Future<Output = ()>, in_window: bool) {
        self.delay_sampler.stop();
        let mut sample = StatusSample {
            in_window,
            secs: unix_secs(Instant::now()),
            threads: ThreadTimes::now(),
            container_cpu_secs: Container::here().cpu_secs(),
            servers: Vec::new(),
        };
        tokio::select! {
            () = self.ask_servers(&mut sample.servers) => {}
            () = limit => {}
        }
        for server in &mut self.servers[sample.servers.len()..] {
            server.lines = Err(NoStatus::Unreachable);
            sample.servers.push(None);
        }
        self.looks.push(sample);
    }

    /// Appends each server's status to `statuses` as it arrives, so a cancelled call keeps the earlier ones.
    async fn ask_servers(&mut self, statuses: &mut Vec<Option<ServerStatus>>) {
        for ObservedServer {
            host,
            target,
            lines,
            may_be_new_process,
            ..
        } in &mut self.servers
        {
            let mut said = None;
            if let Ok(asked) = lines {
                said = status::status(asked).await;
                if said.is_none() {
                    self.has_reconnected = true;
                    *lines = status::open(host, target.as_ref(), self.client_id, &self.credentials)
                        .await;
                    if let Ok(asked) = lines {
                        said = status::status(asked).await;
                        *may_be_new_process = true;
                    }
                }
            }
            statuses.push(said);
        }
    }

    /// Samples delays until the next look. Only client 0 samples the servers, so their work does not grow with the clients.
    pub(crate) fn start_delay_samples(&mut self, config: &Config) {
        let secs = config.measured_secs;
        self.delay_sampler.start("the client", None, secs);
        let servers = self.servers.iter().filter(|_| config.position.client == 0);
        for server in servers {
            if let Ok(lines) = &server.lines {
                self.delay_sampler
                    .start(&server.host, Some(Arc::clone(&lines.quick)), secs);
            }
        }
    }

    /// The sampled delays of the window, by program; the client's come first.
    pub(crate) fn delays(&self) -> Vec<(String, Delays)> {
        let mut delays = self.delay_sampler.delays();
        for (name, delays) in &mut delays {
            let server = self.servers.iter().position(|it| it.host == *name);
            let window = server.and_then(|server| self.window_of(server));
            delays.busy = window.and_then(|(before, after)| after.busiest_serving_since(before));
        }
        delays
    }

    /// Asks another store for its counters after the last operation.
    pub(crate) async fn look_at_totals(&mut self) {
        if !self.has_reconnected {
            self.executed = self.totals().await;
        }
    }

    /// `None` unless each server counts.
    async fn totals(&self) -> Option<Kinds> {
        let mut sum = Kinds::default();
        for (server, first) in self.servers.iter().zip(&self.looks.first()?.servers) {
            let last = status::status(server.lines.as_ref().ok()?).await?;
            sum.add(&last.executed_since(first.as_ref()?)?);
        }
        Some(sum)
    }

    /// The first and the last look of one kind, if there are two.
    fn ends(&self, in_window: bool) -> Option<(&StatusSample, &StatusSample)> {
        let mut looks = { self.looks.iter() }.filter(|look| look.in_window == in_window);
        Some((looks.next()?, looks.next_back()?))
    }

    /// The part of the window, 0 to 1, in which the busiest worker was busy; `None` without two looks at the same threads.
    pub(crate) fn busiest_worker(&self) -> Option<f64> {
        let (before, after) = self.ends(true)?;
        let secs = after.secs - before.secs;
        busiest(
            &before.threads.cpu_secs(WORKER_NAME),
            &after.threads.cpu_secs(WORKER_NAME),
            secs,
        )
    }

    /// A server's status at both ends of the window.
    fn window_of(&self, server: usize) -> Option<(&ServerStatus, &ServerStatus)> {
        let (before, after) = self.ends(true)?;
        before
            .servers
            .get(server)?
            .as_ref()
            .zip(after.servers.get(server)?.as_ref())
    }

    /// The busiest thread of each server that names its threads, and of this client, which has the number `client`.
    pub(crate) fn busiest_threads(&self, client: usize) -> Vec<BusiestThread> {
        let of_server = |server| {
            let (before, after) = self.window_of(server)?;
            let (name, busy) = after.busiest_since(before)?;
            Some(BusiestThread::new(Role::Server, server, name, busy))
        };
        let own = self.ends(true).and_then(|(before, after)| {
            let (name, cpu_secs) = after.threads.busiest_since(&before.threads)?;
            Some(BusiestThread::new(
                Role::Client,
                client,
                name,
                cpu_secs / (after.secs - before.secs),
            ))
        });
        (0..self.servers.len())
            .filter_map(of_server)
            .chain(own)
            .collect()
    }

    /// False if a step of the wall clock can change the server's times. Another store reports its wall clock, and a restarted
    /// server of batchkv sets its steady clock by the wall clock. True for an unobserved server, so `clock-rates` names that server.
    pub(crate) fn has_steady_clock(&self, server: usize) -> bool {
        let server = self.servers.get(server);
        server.is_none_or(|it| it.target.is_none() && !it.may_be_new_process)
    }

    /// The report of server `server`. `offset` is from this client's clock to client 0's. The report remains available when the
    /// server no longer answers.
    pub(crate) fn report_of(&self, server: usize, offset: Offset) -> Option<ServerReport> {
        let said = |look: &StatusSample| look.servers.get(server).cloned().flatten();
        let any = self.looks.iter().find_map(said)?;
        let whole_run = self.ends(false).and_then(|(before, after)| {
            Some((said(before)?, said(after)?, after.secs - before.secs))
        });
        let machine_told = any.told.full.status.machine;
        let is_here = machine_told == machine();
        // An address of this machine can lead to another one through a tunnel, or the server's report can be wrong.
        let doubtful = !is_here && self.servers[server].is_own;
        let known = machine_told != 0 && machine() != 0 && !doubtful;
        let has_steady_clock = self.has_steady_clock(server);
        // Another store that was restarted counts from zero.
        let may_have_restarted = self.has_reconnected && self.servers[server].target.is_some();
        let window = self.window_of(server).filter(|_| !may_have_restarted);
        // Some stores do not tell their clock.
        let clocks = whole_run.filter(|(first, ..)| first.told.full.status.unix_nanos > 0);
        let clocks = clocks.map(|(first, last, secs)| (first.clock, last.clock, secs));
        let clock = clocks.map_or(any.clock, |(first, last, _)| first.covering(last));
        Some(ServerReport {
            on_client_machine: known.then_some(is_here),
            busiest_thread: window.and_then(|(before, after)| {
                let of_all = after.busiest_since(before).map(|(_, busy)| busy);
                of_all.or_else(|| after.busiest_serving_since(before))
            }),
            served_per_sec: window
                .and_then(|(before, after)| after.served_since(before, has_steady_clock)),
            clock: clock.back_to(offset),
            clock_rate: clocks.and_then(|(first, last, secs)| Rate::between(first, last, secs)),
        })
    }

    /// The settings of server `server`, each by its name; empty if it does not tell them.
    pub(crate) fn settings(&self, server: usize) -> BTreeMap<String, String> {
        let said =
            |look: &StatusSample| Some(look.servers.get(server)?.as_ref()?.told.settings.clone());
        let settings = self.looks.iter().find_map(said);
        settings.into_iter().flatten().collect()
    }

    /// The state of the servers' cluster when the window began and when it ended, as far as a member has told it.
    pub(crate) fn cluster(&self) -> [Option<&ClusterStatus>; 2] {
        let ends = self.ends(true);
        let ends = [ends.map(|(begin, _)| begin), ends.map(|(_, end)| end)];
        ends.map(|look| {
            let mut said = look?.servers.iter().flatten();
            said.find_map(|status| status.told.cluster.as_ref())
        })
    }

    /// The cores that a container allows this program, and those that were used of them in the window, if there is a limit.
    pub(crate) fn container(&self) -> Option<(f64, f64)> {
        let (before, after) = self.ends(true)?;
        let allowed = Container::here().cores()?;
        // Some systems count the time of a container elsewhere. The workers use nearly all of this program's.
        let workers_secs =
            |look: &StatusSample| look.threads.cpu_secs(WORKER_NAME).iter().sum::<f64>();
        let used_secs = |look: &StatusSample| {
            look.container_cpu_secs
                .unwrap_or_else(|| workers_secs(look))
        };
        let secs = after.secs - before.secs;
        Some((allowed, (used_secs(after) - used_secs(before)) / secs))
    }

    /// What batchkv's servers held at the first look.
    ///
    /// # Errors
    /// Returns a silent server's address if too few servers have answered. Outside a cluster, all must answer.
    /// A cluster needs one answer. An evicting cluster needs fewer silent members than replicas, so that each record is counted.
    pub(crate) fn first_contents(&self) -> Result<Contents, &str> {
        let Some(look) = self.looks.first() else {
            return Ok(Contents::default());
        };
        let mut silent = Vec::new();
        let mut replicas = None;
        for (server, status) in self.servers.iter().zip(&look.servers) {
            if let Some(status) = status.as_ref().filter(|it| it.has_details) {
                replicas = replicas.or(status.told.cluster.as_ref().map(|it| it.replicas as usize));
            } else if !matches!(server.lines, Err(NoStatus::Unsupported)) {
                silent.push(server.host.as_str());
            }
        }
        let contents = native_contents(&look.servers);
        let is_enough = replicas.is_some_and(|it| contents.cache.is_none() || silent.len() < it);
        match silent.first() {
            Some(host) if !is_enough => Err(host),
            _ => Ok(contents),
        }
    }

    /// The first report of each server; `None` unless all servers answered.
    pub(crate) fn first_told(&self) -> Option<Vec<&FullStatus>> {
        let servers = self.looks.first()?.servers.iter();
        servers
            .map(|said| Some(&said.as_ref()?.told.full))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::copy_bidirectional;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::JoinSet;

    use super::*;
    use crate::load::test_server;

    async fn observed(host: &str) -> ObservedServer {
        let lines = status::open(host, None, [0; 16], &Credentials::default()).await;
        assert!(lines.is_ok());
        ObservedServer {
            host: host.to_owned(),
            target: None,
            is_own: true,
            lines,
            may_be_new_process: false,
        }
    }

    /// Connects to `server` through a relay at `listener`, and cuts the relay. The next sample must then connect to `listener` again.
    async fn disconnected(listener: &TcpListener, server: &str) -> ObservedServer {
        let host = listener.local_addr().unwrap().to_string();
        let mut relays = JoinSet::new();
        let accepting = async {
            loop {
                let (mut near, _) = listener.accept().await.unwrap();
                let mut far = TcpStream::connect(server).await.unwrap();
                relays.spawn(async move { copy_bidirectional(&mut near, &mut far).await });
            }
        };
        let observed = tokio::select! {
            observed = observed(&host) => observed,
            () = accepting => unreachable!(),
        };
        relays.shutdown().await;
        observed
    }

    #[tokio::test]
    async fn a_sample_that_is_cut_short_keeps_the_statuses_that_have_arrived() {
        let healthy = test_server::start(0, 1);
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut snapshots = Snapshots {
            servers: vec![
                observed(&healthy).await,
                disconnected(&silent, &healthy).await,
            ],
            ..Snapshots::default()
        };
        let mut reconnection = None;
        let limit = async {
            reconnection = Some(silent.accept().await.unwrap());
        };
        snapshots.look_until(limit, true).await;
        assert!(reconnection.is_some());
        let has_status = snapshots.looks[0].servers.iter().map(Option::is_some);
        assert_eq!(Vec::from_iter(has_status), [true, false]);
        let is_asked_again = snapshots.servers.iter().map(|it| it.lines.is_ok());
        assert_eq!(Vec::from_iter(is_asked_again), [true, false]);
    }
}
