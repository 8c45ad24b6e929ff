//! A member's answer to a server that wants to join.

use super::shared::NodeShared;
use crate::directory::{Command, CommandResult, ServerDescription};
use crate::state_machines::ProposalContext;
use batchkv_consensus::Role;
use batchkv_protocol::{JoinAnswer, JoinRequest};
use batchkv_store::Exportable;

const EVICTS_MORE: &str = "its --when-full would delete records that the cluster keeps: give it the --when-full of the members. \
                           To change their policy, restart each of them with the new flag";

/// Adds a new server if this server leads the directory; otherwise names the leader.
pub(super) async fn answer<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    request: JoinRequest,
) -> JoinAnswer {
    let (group, directory) = (shared.directory_group(), shared.directory());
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
    if let Some(level) = request.durability
        && let Err(reason) = shared
            .durability
            .lock()
            .admit(&directory, &request.address, level)
    {
        let reason = reason.to_owned();
        return JoinAnswer::Refused { reason };
    }
    // A member without a disk joins anew after each restart. It may change its policy then, as a member with a disk may.
    let mut addresses = directory.servers().iter().map(|it| &it.arrival.address);
    if request.eviction > shared.eviction && !addresses.any(|it| *it == request.address) {
        let reason = EVICTS_MORE.to_owned();
        return JoinAnswer::Refused { reason };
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
