//! The first stage of a run: workers start and connect, and the load is fitted to the servers that they find.

use std::future::pending;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, bail};
use batchkv_workload::{Kind, Presence};
use tokio::sync::mpsc::unbounded_channel;

use super::interval_aggregator::IntervalAggregator;
use super::progress::Progress;
use super::{Run, memory_estimate};
use crate::command::config::Config;
use crate::command::load_size::{LoadOrigin, spaced_window, tasks_for_logging_servers};
use crate::command::one_cluster;
use crate::load::control::{self, Command};
use crate::load::server_registry::ServerRegistry;
use crate::terminal::{counted, say};

impl Run {
    /// Starts new workers for `config`. Earlier ones end.
    fn start_workers(&mut self, config: Arc<Config>) -> anyhow::Result<()> {
        let (report, reports) = unbounded_channel();
        let presence = presence(&config).map(Arc::new);
        let roster = Arc::new(ServerRegistry::new(&config.hosts));
        let start = |index| {
            let config = Arc::clone(&config);
            let shared = (presence.clone(), Arc::clone(&roster));
            control::start(config, self.outcome.run, index, shared, report.clone())
        };
        let workers = (0..config.threads).map(start).collect::<Result<_, _>>();
        self.workers = workers.context("a worker's thread cannot be started")?;
        self.reports = reports;
        self.no_workers = None;
        self.intervals = IntervalAggregator::of(&config);
        self.exposition().connections = 0;
        self.done = 0;
        self.progress = Progress::new(Instant::now());
        self.outcome.roster = roster;
        self.config = config;
        Ok(())
    }

    async fn wait_for_connections(&mut self) -> anyhow::Result<()> {
        self.all_done(None).await;
        if let Some(error) = self.wrong_flag.take() {
            bail!(error);
        }
        if let Some(failure) = self.outcome.failures.first() {
            bail!("{failure}");
        }
        if self.outcome.interrupted {
            bail!("interrupted before the run began");
        }
        Ok(())
    }

    /// Only the servers tell their threads, and whether they are a cluster. If the load then differs, new workers connect again.
    pub(super) async fn connect(&mut self) -> anyhow::Result<()> {
        self.start_workers(Arc::clone(&self.config))?;
        let connected = self.wait_for_connections().await;
        // Servers of two clusters may also be the cause of a failure.
        if !self.config.has_targets() {
            one_cluster::check(&self.config.hosts, &self.config.credentials()).await?;
        }
        connected?;
        if let Some(config) = self.fitted_config() {
            self.start_workers(Arc::new(config))?;
            self.wait_for_connections().await?;
        }
        let connections = self.exposition().connections as usize;
        let addresses = self.outcome.roster.addresses();
        say(format_args!(
            "connected to {}: {}, {}",
            addresses.join(", "),
            counted(connections, "connection"),
            counted(self.config.threads, "worker thread"),
        ));
        let snapshots = &mut self.outcome.snapshots;
        let id = self.config.position.client_id(self.outcome.run);
        snapshots
            .connect(&self.config, &self.outcome.roster, id)
            .await;
        snapshots.look_until(pending(), false).await;
        Ok(())
    }

    /// # Errors
    /// When the records cannot fit the servers' memory. Another store that may use a disk only gets a warning.
    pub(super) fn check_memory(&self) -> anyhow::Result<()> {
        let snapshots = &self.outcome.snapshots;
        if !self.config.has_targets() {
            return match memory_estimate::hopeless(&self.config, snapshots.first_told().as_deref())
            {
                Some(reason) => bail!("{reason}"),
                None => Ok(()),
            };
        }
        let Some(reason) = memory_estimate::beyond_store_memory(&self.config) else {
            return Ok(());
        };
        if memory_estimate::is_in_memory(&snapshots.settings(0)) {
            bail!("{reason}");
        }
        say(format_args!(
            "warning: unless the store keeps its records on a disk, the load cannot succeed: {reason}"
        ));
        Ok(())
    }

    /// `None` if the load already suits the servers.
    fn fitted_config(&self) -> Option<Config> {
        if self.outcome.roster.is_of_cluster() {
            return self.config.for_cluster();
        }
        // A task uses one connection to each server, so fewer tasks would leave threads of a server idle.
        let connections = self.exposition().connections as usize / self.config.hosts.len();
        let tasks = connections.min(self.config.in_flight.unwrap_or(usize::MAX)) as u32;
        if self.config.load_origin != LoadOrigin::Rate || tasks <= self.config.tasks {
            return None;
        }
        let mut config = Config::clone(&self.config);
        config.tasks = tasks;
        config.window = spaced_window(tasks);
        config.partial_window = config.window;
        Some(config)
    }

    /// Deepens the default load if the servers have turned out to write a log.
    pub(super) fn fit_default_load(&mut self) {
        let is_durable = self.outcome.snapshots.settings(0).contains_key("sync");
        let has_log = is_durable || self.outcome.roster.is_of_cluster();
        if !has_log || self.config.load_origin != LoadOrigin::Default {
            return;
        }
        let tasks = tasks_for_logging_servers(self.config.threads).max(self.config.tasks);
        Arc::make_mut(&mut self.config).tasks = tasks;
        self.broadcast(Command::SetTasks(tasks));
    }
}

/// Tracks which records exist in a workload with deletes; `None` where other clients may delete, too.
fn presence(config: &Config) -> Option<Presence> {
    let deletes = config.spec.mix().share(Kind::Delete) > 0.0;
    let alone = deletes && config.position.clients == 1 && config.levels.is_linearizable();
    alone
        .then(|| Presence::new(config.spec.records(), config.load))
        .flatten()
}
