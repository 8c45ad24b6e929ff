//! Startup of a member: determines the server's identity, creates the cluster if needed, and answers servers that want
//! to join.

use super::discovery::{self, Rejoin};
use super::identity::Identity;
use super::join::{self, JoinedCluster};
use super::prejoin_listener::Lobby;
use super::restore::{EngineFactory, RestoredServer};
use super::{JoinMode, NodeSettings, NodeShared, StartError, system};
use crate::directory::{Command, CommandResult, Directory, ServerDescription};
use crate::state_machines::{DirectoryMachine, ProposalContext};
use batchkv_consensus::{GroupHandle, ProposeError, Role};
use batchkv_protocol::join::Intent;
use batchkv_protocol::{JoinAnswer, JoinRequest};
use batchkv_security::AccessControl;
use batchkv_store::Exportable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a new member waits for the directory before it checks whether the cluster still exists.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a server before it is a member.
pub(super) struct Introduction {
    pub(super) arrival: ServerDescription,
    pub(super) cluster: u128,
    pub(super) id: u64,
    /// The directory's incarnation, if the server was told.
    pub(super) directory: u64,
    /// Peer addresses of other servers, by id, as these servers reported them.
    pub(super) peers: BTreeMap<u64, String>,
    /// Names that resolve to other servers.
    pub(super) seeds: Vec<String>,
    /// The cluster that this server creates, if any.
    new_cluster: Option<NewCluster>,
    access: AccessControl,
    /// Answers connections until the server itself does.
    lobby: Lobby,
}

/// A cluster to be created.
struct NewCluster {
    partitions: u32,
    replicas: u32,
    notice: Arc<dyn Fn(String) + Send + Sync>,
    /// Tells the operator how this server returns to the cluster.
    advice: &'static str,
}

/// The id of a cluster's first server.
const FIRST_SERVER: u64 = 1;

impl JoinMode {
    /// The seeds that the mode names.
    pub(super) fn seeds(&self) -> &[String] {
        match self {
            Self::Join { seeds } | Self::BootstrapOrJoin { seeds, .. } => seeds,
            Self::Bootstrap { .. } | Self::Rejoin => &[],
        }
    }
}

/// Determines the server's identity: its previous one if no other server has replaced it, otherwise a new one.
pub(super) async fn enter<E: Exportable, F: EngineFactory<E>>(
    settings: &NodeSettings,
    had: &mut RestoredServer<E, F>,
) -> Result<Introduction, StartError> {
    let draw = || u128::from(system::random()) << 64 | u128::from(system::random());
    let arrival = ServerDescription {
        token: draw(),
        address: settings.address.clone(),
        peer_address: settings.peer_address.clone(),
        machine: settings.machine,
    };
    let lobby = Lobby::open(settings, arrival.request(Intent::Join))?;
    let mut introduced = Introduction {
        arrival,
        cluster: 0,
        id: 0,
        directory: 0,
        peers: BTreeMap::new(),
        seeds: settings.entry.seeds().to_vec(),
        new_cluster: None,
        access: settings.access.clone(),
        lobby,
    };
    if let Some(identity) = &mut had.identity {
        let request = introduced.returning(identity);
        introduced.lobby.candidate().return_as(
            identity.cluster,
            identity.server,
            Arc::new(had.directory.clone()),
        );
        match discovery::rejoin(identity, &had.directory, &request, settings).await? {
            Rejoin::SameMember(peers) => {
                if let JoinMode::Bootstrap { .. } = settings.entry {
                    (settings.notice)(format!(
                        "--bootstrap founds nothing: --data-dir is that of server {} of cluster {:032x}, which comes back",
                        identity.server, identity.cluster
                    ));
                }
                identity.address.clone_from(&introduced.arrival.address);
                identity
                    .peer_address
                    .clone_from(&introduced.arrival.peer_address);
                (introduced.cluster, introduced.id) = (identity.cluster, identity.server);
                introduced.peers = peers;
                return Ok(introduced);
            }
            Rejoin::Replaced => had.renounce(),
        }
    }
    let new_cluster = match had.replaced.take() {
        Some(replaced) => {
            (settings.notice)(format!(
                "others have taken the place of server {} of cluster {:032x} while it was away: it joins as a new one",
                replaced.server, replaced.cluster
            ));
            introduced.seeds.extend(replaced.others);
            None
        }
        None => NewCluster::of(settings)?,
    };
    introduced.join(settings, new_cluster).await?;
    Ok(introduced)
}

impl Introduction {
    async fn join(
        &mut self,
        settings: &NodeSettings,
        new_cluster: Option<NewCluster>,
    ) -> Result<(), StartError> {
        let joined = match (&self.seeds[..], &new_cluster) {
            ([], Some(_)) => None,
            (seeds, new_cluster) => {
                let may_bootstrap = new_cluster.is_some();
                self.lobby.candidate().search(may_bootstrap);
                let request = self.arrival.request(Intent::Join);
                join::join(seeds, &request, may_bootstrap, (settings, &self.lobby)).await?
            }
        };
        self.lobby.candidate().decide();
        match joined {
            Some(joined) => {
                (self.cluster, self.id) = (joined.cluster, joined.server);
                self.directory = joined.directory;
            }
            None => {
                self.cluster = u128::from(system::random()) << 64 | u128::from(system::random());
                self.id = FIRST_SERVER;
                self.new_cluster = new_cluster;
            }
        }
        Ok(())
    }

    /// The identity that the server stores.
    pub(super) fn identity(&self) -> Identity {
        let ServerDescription {
            address,
            peer_address,
            ..
        } = &self.arrival;
        Identity::new(self.cluster, self.id, address, peer_address)
    }

    /// The request with which a returning server reports its addresses to the others.
    fn returning(&self, identity: &Identity) -> JoinRequest {
        self.arrival.request(Intent::Return {
            cluster: identity.cluster,
            server: identity.server,
        })
    }

    /// The number of the cluster's partitions. It waits until the directory contains this server, or has dropped it; in
    /// the second case the server ends by itself.
    pub(super) async fn partitions(
        &self,
        directory: &mut watch::Receiver<Arc<Directory>>,
    ) -> Result<usize, StartError> {
        let id = self.id;
        let is_decided =
            |known: &Arc<Directory>| known.server(id).is_some() || known.has_dropped(id);
        loop {
            if let Ok(known) = timeout(DIRECTORY_TIMEOUT, directory.wait_for(is_decided)).await {
                let stopped = |_| StartError::Directory("its group has stopped".to_owned());
                return Ok(known.map_err(stopped)?.partitions().len());
            }
            let joined = JoinedCluster {
                cluster: self.cluster,
                server: id,
                directory: self.directory,
            };
            let request = self.arrival.request(Intent::Join);
            if self.new_cluster.is_none() {
                join::check_joined(&self.seeds, &request, joined, &self.access).await?;
            }
        }
    }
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
            (Some(_), _) => "started again with the same --data-dir, this server comes back to it",
            (None, JoinMode::BootstrapOrJoin { .. }) => {
                "started again in the same way, this server joins the others"
            }
            (None, _) => {
                "it is in memory alone. Started again in the same way, this server founds another, which is empty: to \
                 come back, it needs --join with the addresses of other servers"
            }
        };
        Ok(Some(Self {
            partitions,
            replicas,
            notice: Arc::clone(&settings.notice),
            advice,
        }))
    }
}

/// Bootstraps the directory's group and the cluster, if this server is to create one.
pub(super) async fn bootstrap(
    group: &GroupHandle<DirectoryMachine>,
    introduced: &Introduction,
) -> Result<(), StartError> {
    let Some(new_cluster) = &introduced.new_cluster else {
        return Ok(());
    };
    let broken = |error: &dyn std::fmt::Display| StartError::Directory(error.to_string());
    let voters = BTreeMap::from([(introduced.id, introduced.arrival.peer_address.clone())]);
    group.bootstrap(voters).await.map_err(|it| broken(&it))?;
    let cluster = introduced.cluster;
    let command = Command::Bootstrap {
        cluster,
        partitions: new_cluster.partitions,
        replicas: new_cluster.replicas,
        server: introduced.arrival.clone(),
    };
    loop {
        match group.propose(command.encode().into(), ()).await {
            Ok(Ok(_)) => {
                let advice = new_cluster.advice;
                (new_cluster.notice)(format!("founded cluster {cluster:032x}: {advice}"));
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

impl ServerDescription {
    /// The description as a request to another server.
    pub(super) fn request(&self, intent: Intent) -> JoinRequest {
        JoinRequest {
            token: self.token,
            address: self.address.clone(),
            peer_address: self.peer_address.clone(),
            machine: self.machine,
            intent,
        }
    }
}

/// Answers a server that wants to join or to return.
pub(super) async fn answer<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    request: JoinRequest,
) -> JoinAnswer {
    match request.intent {
        Intent::Return { cluster, server } => {
            discovery::answer(shared, (cluster, server), &request).await
        }
        Intent::Join | Intent::Found => {
            join_at(&shared.directory_group(), &shared.directory(), request).await
        }
    }
}

/// Adds a new server if this server leads the directory; otherwise names the leader.
async fn join_at(
    group: &GroupHandle<DirectoryMachine>,
    directory: &Directory,
    request: JoinRequest,
) -> JoinAnswer {
    let status = group.status();
    if status.role != Role::Leader {
        let leader = status.leader.and_then(|leader| directory.server(leader));
        return match leader {
            Some(leader) => JoinAnswer::Ask {
                address: leader.arrival.address.clone(),
            },
            None => JoinAnswer::Wait {
                reason: "the directory has no leader at the moment".to_owned(),
            },
        };
    }
    let command = Command::Join {
        cluster: None,
        server: ServerDescription {
            token: request.token,
            address: request.address,
            peer_address: request.peer_address,
            machine: request.machine,
        },
    };
    match group.propose(command.encode().into(), ()).await {
        Ok(Ok(CommandResult::Joined {
            cluster, server, ..
        })) => JoinAnswer::Joined {
            cluster,
            server,
            directory: directory.incarnation(),
        },
        Ok(Ok(other)) => JoinAnswer::Wait {
            reason: format!("the directory answered {other:?}"),
        },
        Ok(Err(refusal)) => JoinAnswer::Refused {
            reason: refusal.to_string(),
        },
        Err(error) => JoinAnswer::Wait {
            reason: error.to_string(),
        },
    }
}
