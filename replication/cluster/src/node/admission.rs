//! A member's answer to a server that wants to join.

use super::shared::NodeShared;
use crate::directory::{Command, CommandResult, ServerDescription};
use crate::state_machines::ProposalContext;
use batchkv_consensus::Role;
use batchkv_protocol::{JoinAnswer, JoinRequest};
use batchkv_store::Exportable;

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
    // A server at a member's address is that member, restarted without a disk. A restart may change the policy.
    let mut addresses = directory.servers().iter().map(|it| &it.arrival.address);
    if request.eviction > shared.eviction && !addresses.any(|it| *it == request.address) {
        let leader = directory
            .server(shared.id)
            .map_or("", |it| &it.arrival.address);
        let reason = format!(
            "its --when-full would delete records that the directory's leader {leader} keeps: give it that member's policy, \
             or restart that member with the new one"
        );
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
