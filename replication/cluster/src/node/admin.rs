//! Handles operator requests to a member.

use super::Node;
use super::cluster_view::ClusterView;
use super::directory_recovery::{self, RecoveryServer};
use super::leader_transfer::TRANSFER_TIMEOUT;
use super::local_groups::PartitionGroup;
use crate::directory::Command;
use crate::placement::ServerState;
use crate::state_machines::ProposalContext;
use batchkv_consensus::ProposeError;
use batchkv_protocol::operator::{ClusterStatus, OperatorAnswer, OperatorRequest, OtherCluster};
use batchkv_store::Exportable;

impl<E: Exportable, P: ProposalContext> Node<E, P> {
    /// Answers an operator's request. If only another server can handle it, the answer names that server.
    pub async fn operate(&self, request: OperatorRequest) -> OperatorAnswer {
        let command = match request {
            OperatorRequest::Status => return OperatorAnswer::status(self.status()),
            OperatorRequest::Transfer { partition, to } => {
                return self.transfer(partition, to).await;
            }
            OperatorRequest::Mark { partition } => return self.mark(partition).await,
            OperatorRequest::DigestAt { partition, entry } => {
                return self.digest_at(partition, entry).await;
            }
            OperatorRequest::Snapshot { partition } => {
                return self.begin_snapshot(partition).await;
            }
            OperatorRequest::NextChunk { snapshot } => return self.next_chunk(snapshot).await,
            OperatorRequest::RaiseVersions { partition, version } => {
                return self.raise_versions(partition, version).await;
            }
            OperatorRequest::OtherClusters => {
                let others = self.shared.other_clusters.lock().clone().into_iter();
                let other = |(address, cluster)| OtherCluster { address, cluster };
                return OperatorAnswer::OtherClusters(others.map(other).collect());
            }
            OperatorRequest::FullServers => {
                return OperatorAnswer::FullServers(self.full_servers());
            }
            OperatorRequest::Rebalance => {
                self.shared.transferred.lock().clear();
                return OperatorAnswer::Done;
            }
            OperatorRequest::Remove {
                server,
                accept_data_loss,
            } => {
                let command =
                    |cluster_view: &ClusterView<'_>| cluster_view.removal(server, accept_data_loss);
                return self
                    .change_directory_if(self.shared.with_view(command))
                    .await;
            }
            OperatorRequest::ResetPartition {
                partition,
                from,
                accept_data_loss,
            } => {
                let command = |cluster_view: &ClusterView<'_>| {
                    cluster_view.reset(partition, from, accept_data_loss)
                };
                return self
                    .change_directory_if(self.shared.with_view(command))
                    .await;
            }
            OperatorRequest::RecoverDirectory { accept_data_loss } => {
                return self.recover_directory(accept_data_loss).await;
            }
            OperatorRequest::Drain { server } => set_state(server, ServerState::Draining),
            OperatorRequest::Undrain { server } => set_state(server, ServerState::Up),
            OperatorRequest::SetReplicas { replicas } => Command::SetReplicas { replicas },
            OperatorRequest::PauseMoves => Command::SetMoves { are_paused: true },
            OperatorRequest::ResumeMoves => Command::SetMoves { are_paused: false },
        };
        self.change_directory(command).await
    }

    /// The cluster's status, as far as this server knows it.
    #[must_use]
    pub fn status(&self) -> ClusterStatus {
        let load = self.shared.load();
        self.shared
            .with_view(|cluster_view| cluster_view.status(load))
    }

    /// Proposes a change of the directory; if another server leads it, the answer names the leader.
    async fn change_directory(&self, command: Command) -> OperatorAnswer {
        let group = &self.shared.directory_group();
        let leader = match group.propose(command.encode().into(), ()).await {
            Ok(Ok(_)) => return OperatorAnswer::Done,
            Ok(Err(refusal)) => return refused(refusal.to_string()),
            Err(ProposeError::NotLeader { leader }) => leader,
            Err(error) => return refused(error.to_string()),
        };
        self.redirect(leader, || {
            "the directory has no leader at the moment".to_owned()
        })
    }

    /// Proposes the command, unless the server's view has a reason against it.
    async fn change_directory_if(&self, command: Result<Command, String>) -> OperatorAnswer {
        match command {
            Ok(command) => self.change_directory(command).await,
            Err(reason) => refused(reason),
        }
    }

    async fn recover_directory(&self, accept_data_loss: bool) -> OperatorAnswer {
        let shared = &self.shared;
        match shared.with_view(|cluster_view| cluster_view.recovery_server(accept_data_loss)) {
            Err(reason) => refused(reason),
            Ok(RecoveryServer::Other(next_leader)) => self.redirect(Some(next_leader), || {
                format!("server {next_leader} is gone")
            }),
            Ok(RecoveryServer::Me) => match directory_recovery::reincarnate(shared).await {
                Ok(()) => OperatorAnswer::Done,
                Err(error) => refused(error.to_string()),
            },
        }
    }

    async fn transfer(&self, partition: u32, to: u64) -> OperatorAnswer {
        let group = match self.group_as_leader(partition) {
            Ok(group) => group,
            Err(answer) => return *answer,
        };
        match group.transfer(to, TRANSFER_TIMEOUT).await {
            Ok(()) => {
                self.shared.transferred.lock().insert(partition, to);
                OperatorAnswer::Done
            }
            Err(error) => refused(error.to_string()),
        }
    }

    /// The group of `partition` if this server leads it; otherwise the answer that refers the operator to the leader.
    pub(super) fn group_as_leader(
        &self,
        partition: u32,
    ) -> Result<PartitionGroup<E, P>, Box<OperatorAnswer>> {
        let leader = self.shared.with_view(|cluster_view| {
            let mut known_leaders = cluster_view.known_leaders();
            let known = known_leaders.get_mut(partition as usize)?;
            Some(known.take().map(|known| known.leader))
        });
        let leader = leader.ok_or_else(|| refused(format!("there is no partition {partition}")))?;
        let group = self.shared.groups.of(partition);
        let led = group.filter(|_| leader == Some(self.shared.id));
        led.ok_or_else(|| {
            let no_leader = || format!("partition {partition} has no leader at the moment");
            Box::new(self.redirect(leader, no_leader))
        })
    }

    /// Refers the operator to `leader`, or explains why no server can handle the request.
    fn redirect(&self, leader: Option<u64>, no_leader: impl FnOnce() -> String) -> OperatorAnswer {
        let directory = self.shared.directory();
        let leader = leader.and_then(|leader| directory.server(leader));
        match leader {
            Some(leader) => OperatorAnswer::NotHere {
                address: leader.arrival.address.clone(),
            },
            None => refused(no_leader()),
        }
    }
}

fn set_state(server: u64, state: ServerState) -> Command {
    Command::SetState { server, state }
}

pub(super) fn refused(reason: String) -> OperatorAnswer {
    OperatorAnswer::Refused { reason }
}
