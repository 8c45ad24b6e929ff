//! Carries out the [`Candidate`]'s decisions with requests and timers, and then waits for the directory.

use super::candidate::{Candidate, Decision};
use super::prejoin_listener::PrejoinListener;
use super::requests;
use super::round::{JoinedCluster, Round};
use super::survey::Survey;
use crate::directory::{Command, Directory, ServerDescription};
use crate::node::identity::Identity;
use crate::node::member_logins;
use crate::node::restore::{EngineFactory, RestoredServer};
use crate::node::settings::{JoinMode, NodeSettings, Notice};
use crate::node::start_error::StartError;
use crate::node::system;
use crate::placement::ServerState;
use crate::state_machines::DirectoryMachine;
use batchkv_consensus::{GroupHandle, ProposeError, Role};
use batchkv_journal::notice;
use batchkv_protocol::JoinRequest;
use batchkv_protocol::join::Intent;
use batchkv_security::AccessControl;
use batchkv_store::Exportable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How long a returning server waits for a server that knows whether it was replaced.
const RETURN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two rounds of requests.
const ROUND_TIME: Duration = Duration::from_millis(200);
/// How long a new member waits for the directory before it checks whether the cluster still exists.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// The id of a cluster's first server.
const FIRST_SERVER: u64 = 1;

/// A server that is becoming a member.
pub(in crate::node) struct Joiner {
    pub(in crate::node) joined: JoinedCluster,
    /// Peer addresses of other servers, by id, as these servers reported them.
    pub(in crate::node) peers: BTreeMap<u64, String>,
    /// Names that resolve to other servers.
    pub(in crate::node) seeds: Vec<String>,
    /// The number of other servers that wait for this one to found the cluster.
    pub(in crate::node) cofounders: usize,
    arrival: ServerDescription,
    /// This server's request to join. Its other requests differ only in their intent.
    join_request: JoinRequest,
    /// The cluster that this server creates, if any.
    new_cluster: Option<NewCluster>,
    access: AccessControl,
    notice: Notice,
    /// Answers connections until the server itself does.
    listener: PrejoinListener,
}

/// A cluster to be created.
struct NewCluster {
    partitions: u32,
    replicas: u32,
    /// Tells the operator how this server returns to the cluster.
    advice: &'static str,
}

impl Joiner {
    /// Determines the server's identity: its previous one if no other server has replaced it, otherwise a new one.
    pub(in crate::node) async fn run<E: Exportable, F: EngineFactory<E>>(
        settings: &NodeSettings,
        restored: &mut RestoredServer<E, F>,
    ) -> Result<Self, StartError> {
        let arrival = ServerDescription {
            token: random_id(),
            address: settings.address.clone(),
            peer_address: settings.peer_address.clone(),
            machine: settings.machine,
        };
        let join_request = JoinRequest {
            token: arrival.token,
            address: arrival.address.clone(),
            peer_address: arrival.peer_address.clone(),
            machine: arrival.machine,
            intent: Intent::Join,
            durability: Some(settings.durability_level()),
            logins: member_logins::policy(&settings.access),
            eviction: settings.eviction_scope(),
        };
        let candidate = Candidate::new(join_request.clone());
        let mut joiner = Self {
            joined: JoinedCluster::default(),
            peers: BTreeMap::new(),
            seeds: settings.entry.seeds().to_vec(),
            cofounders: 0,
            arrival,
            join_request,
            new_cluster: None,
            access: settings.access.clone(),
            notice: Arc::clone(&settings.notice),
            listener: PrejoinListener::open(settings, candidate)?,
        };
        if let Some(identity) = &restored.identity {
            if joiner
                .rejoin(identity, &restored.directory, settings)
                .await?
            {
                return Ok(joiner);
            }
            restored.discard();
        }
        let new_cluster = match restored.replaced.take() {
            Some(replaced) => {
                notice!(
                    WARN,
                    settings.notice,
                    "server {} of cluster {:032x} was replaced while it was down: it joins as a new server",
                    replaced.server,
                    replaced.cluster
                );
                joiner.seeds.extend(replaced.others);
                None
            }
            None => NewCluster::of(settings)?,
        };
        joiner.joined = joiner.search(new_cluster).await?;
        Ok(joiner)
    }

    /// Asks whether the server is still a member. If no answer says otherwise before the timeout, it is.
    async fn rejoin(
        &mut self,
        identity: &Identity,
        directory: &Directory,
        settings: &NodeSettings,
    ) -> Result<bool, StartError> {
        let (cluster, server) = (identity.cluster, identity.server);
        (self.joined.cluster, self.joined.server) = (cluster, server);
        let copy = Arc::new(directory.clone());
        self.listener.candidate().return_as(cluster, server, copy);
        let others = directory.servers().iter();
        let others = others.filter(|it| it.id != server && it.state != ServerState::Gone);
        let names = others.map(|it| &it.arrival.address).chain(&self.seeds);
        let (names, request) = (names.cloned().collect(), self.return_request());
        let mut survey = Survey::new((cluster, server));
        // A server with TLS waits for every member, because any of them may refuse its login policy.
        // Without TLS there are no users, so the first answer that knows the server's membership is enough.
        let until: fn(&Survey) -> bool = if self.access.certificate_end().is_some() {
            |_| false
        } else {
            Survey::knows_membership
        };
        let asking = requests::survey(&names, &request, &self.access, &mut survey, until);
        let _some_are_silent = timeout(RETURN_TIMEOUT, asking).await;
        if let Some((seed, reason)) = survey.refusal {
            return Err(StartError::Refused { seed, reason });
        }
        if survey.is_replaced {
            return Ok(false);
        }
        if let Some((name, other)) = survey.foreign_seed(&self.seeds) {
            let path = settings.durability.iter().map(|it| &it.directory).collect();
            let reason = format!(
                "it is server {server} of cluster {cluster:032x}, and {name} belongs to cluster {other:032x}: name servers of \
                 its own cluster in --join, or use an empty --data-dir to join the other cluster"
            );
            return Err(StartError::Another { path, reason });
        }
        if let JoinMode::Bootstrap { .. } = settings.entry {
            notice!(
                INFO,
                self.notice,
                "--bootstrap is ignored: --data-dir belongs to server {server} of cluster {cluster:032x}, which rejoins"
            );
        }
        self.peers = survey.peers;
        Ok(true)
    }

    /// Asks the seeds in rounds, until one of them adds this server, or it may create `new_cluster`.
    async fn search(
        &mut self,
        new_cluster: Option<NewCluster>,
    ) -> Result<JoinedCluster, StartError> {
        let may_bootstrap = new_cluster.is_some();
        let mut decision = self.listener.candidate().search(&self.seeds, may_bootstrap);
        loop {
            let intent = match decision {
                Decision::Ask(intent) => intent,
                Decision::Retry(messages) => {
                    for message in messages {
                        notice!(WARN, self.notice, "{message}");
                    }
                    sleep(ROUND_TIME).await;
                    Intent::Join
                }
                Decision::Join(joined) => return Ok(joined),
                Decision::Found { cofounders } => {
                    (self.new_cluster, self.cofounders) = (new_cluster, cofounders);
                    return Ok(JoinedCluster {
                        cluster: random_id(),
                        server: FIRST_SERVER,
                        directory: 0,
                    });
                }
            };
            let round = self.ask_seeds(intent).await;
            decision = self.listener.candidate().end_round(round, Instant::now())?;
        }
    }

    async fn ask_seeds(&self, intent: Intent) -> Round {
        requests::ask_seeds(&self.seeds, &self.request(intent), &self.access).await
    }

    fn request(&self, intent: Intent) -> JoinRequest {
        JoinRequest {
            intent,
            ..self.join_request.clone()
        }
    }

    /// The identity that the server stores: the `previous` one if it has returned, with its present addresses.
    pub(in crate::node) fn identity(&self, previous: Option<Identity>) -> Identity {
        let new = || Identity::new(self.joined.cluster, self.joined.server);
        Identity {
            address: self.arrival.address.clone(),
            peer_address: self.arrival.peer_address.clone(),
            ..previous.unwrap_or_else(new)
        }
    }

    /// The request with which this member reports its addresses to the others.
    pub(in crate::node) fn return_request(&self) -> JoinRequest {
        let (cluster, server) = (self.joined.cluster, self.joined.server);
        self.request(Intent::Return { cluster, server })
    }

    /// Bootstraps the directory's group and the cluster, if this server is to create one.
    pub(in crate::node) async fn bootstrap(
        &self,
        group: &GroupHandle<DirectoryMachine>,
    ) -> Result<(), StartError> {
        let Some(new_cluster) = &self.new_cluster else {
            return Ok(());
        };
        let broken = |error: &dyn std::fmt::Display| StartError::Directory(error.to_string());
        let voters = BTreeMap::from([(self.joined.server, self.arrival.peer_address.clone())]);
        group.bootstrap(voters).await.map_err(|it| broken(&it))?;
        let cluster = self.joined.cluster;
        let command = Command::Bootstrap {
            cluster,
            partitions: new_cluster.partitions,
            replicas: new_cluster.replicas,
            server: self.arrival.clone(),
        };
        loop {
            match group.propose(command.encode().into(), ()).await {
                Ok(Ok(_)) => {
                    // No other server can have joined yet.
                    let enable = Command::EnableReturnLimits { version: 1 }.encode();
                    let enabled = group.propose(enable.into(), ()).await;
                    enabled
                        .map_err(|it| broken(&it))?
                        .map_err(StartError::Founding)?;
                    let advice = new_cluster.advice;
                    notice!(
                        INFO,
                        self.notice,
                        "founded cluster {cluster:032x}: {advice}"
                    );
                    return Ok(());
                }
                Ok(Err(refusal)) => return Err(StartError::Founding(refusal)),
                // The only voter is about to elect itself.
                Err(ProposeError::NotLeader { .. }) => {
                    let mut status = group.watch();
                    let elected = status.wait_for(|status| status.role == Role::Leader);
                    elected.await.map(|_| ()).map_err(|it| broken(&it))?;
                }
                Err(error) => return Err(broken(&error)),
            }
        }
    }

    /// Returns the number of the cluster's partitions once the directory contains this server, or has dropped it. In the second
    /// case the server ends by itself.
    pub(in crate::node) async fn wait_for_directory(
        &self,
        directory: &mut watch::Receiver<Arc<Directory>>,
    ) -> Result<usize, StartError> {
        let id = self.joined.server;
        let is_decided = |it: &Arc<Directory>| it.server(id).is_some() || it.has_dropped(id);
        loop {
            if let Ok(decided) = timeout(DIRECTORY_TIMEOUT, directory.wait_for(is_decided)).await {
                let stopped = |_| StartError::Directory("its group has stopped".to_owned());
                return Ok(decided.map_err(stopped)?.partitions().len());
            }
            notice!(
                WARN,
                self.notice,
                "this server has joined as server {id}, but still waits for the cluster's directory: check that the others run, and \
                 reach {}",
                self.arrival.peer_address
            );
            if self.new_cluster.is_none() {
                let round = self.ask_seeds(Intent::Join).await;
                self.joined.confirm(round, &self.arrival.peer_address)?;
            }
        }
    }
}

fn random_id() -> u128 {
    u128::from(system::random()) << 64 | u128::from(system::random())
}

impl NewCluster {
    fn of(settings: &NodeSettings) -> Result<Option<Self>, StartError> {
        let (partitions, replicas) = match &settings.entry {
            JoinMode::Join { .. } => return Ok(None),
            JoinMode::Rejoin => return Err(StartError::Newcomer),
            JoinMode::Bootstrap {
                partitions,
                replicas,
            }
            | JoinMode::BootstrapOrJoin {
                partitions,
                replicas,
                ..
            } => (*partitions, *replicas),
        };
        let advice = match (&settings.durability, &settings.entry) {
            (Some(_), _) => "this server rejoins it after a restart with the same --data-dir",
            (None, JoinMode::BootstrapOrJoin { .. }) => {
                "this server joins the others after a restart with the same flags"
            }
            (None, _) => {
                "it is in memory only. A restart with the same flags founds another, empty cluster. To rejoin, use --join with \
                 the addresses of other servers"
            }
        };
        Ok(Some(Self {
            partitions,
            replicas,
            advice,
        }))
    }
}
