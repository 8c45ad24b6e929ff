//! Recovery of the directory after its group lost its majority: one server recreates it from its own copy, and all
//! others follow.
//!
//! 1. Only an operator can start the recovery. The live server with the newest copy recreates the directory. This
//!    creates a new Raft group, so members of the old group have no vote in it.
//! 2. Servers report the directory's incarnation that they follow. A server that receives a later incarnation joins its
//!    group with an empty log. It keeps its own copy of the directory until the new leader has sent it the current one.

use super::cluster_view::ClusterView;
use super::shared::NodeShared;
use super::system;
use crate::incarnation;
use crate::state_machines::{DirectoryMachine, ProposalContext};
use batchkv_consensus::{ForcedGroup, GroupHandle, StartError};
use batchkv_store::Exportable;
use std::sync::Arc;

/// The server that can recreate the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecoveryServer {
    Me,
    Other(u64),
}

impl ClusterView<'_> {
    /// The server with the newest directory, if the directory's majority is lost.
    ///
    /// # Errors
    /// Why the directory is not recreated, as a message for the operator.
    pub(super) fn recovery_server(&self, accept_data_loss: bool) -> Result<RecoveryServer, String> {
        let voters = self.directory_group.voters();
        let (contact, silent): (Vec<u64>, Vec<u64>) = voters.partition(|id| self.is_alive(*id));
        if contact.len() > silent.len() {
            return Err(
                "nothing is lost: a majority of the directory's voters is alive, and will elect a leader"
                    .to_owned(),
            );
        }
        if !accept_data_loss {
            return Err(format!(
                "directory changes that only the servers {silent:?} have would be lost, which --accept-data-loss allows; a \
                 server that only hangs or is unreachable still has them"
            ));
        }
        let others = self.directory.servers().iter().map(|server| server.id);
        let others = others.filter(|id| *id != self.me && self.is_alive(*id));
        let known = others.filter_map(|id| Some((self.peers.message(id)?.directory, id)));
        let newest = known
            .max()
            .filter(|known| *known > (self.directory.version(), self.me));
        Ok(newest.map_or(RecoveryServer::Me, |(_, id)| RecoveryServer::Other(id)))
    }
}

/// The directory's group that a server continues with: the latest one among its restored `groups`, or else that of
/// the `announced` incarnation.
pub(super) fn directory_group(groups: &[(u32, bool)], announced: u64) -> u32 {
    let directories = groups
        .iter()
        .filter(|(_, is_bootstrapped)| *is_bootstrapped);
    let incarnations = directories.filter_map(|(group, _)| incarnation::of_directory(*group));
    incarnation::directory(incarnations.max().unwrap_or(announced))
}

/// Recreates the directory from this server's copy.
pub(super) async fn reincarnate<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
) -> Result<(), StartError> {
    let old = shared.directory_group().group();
    let last = shared.consensus.unapplied(old).await?;
    let machine = shared.directory_receiver.reincarnate(last);
    let machine = machine.ok_or(StartError::Stopped)?;
    let incarnation = shared.directory().incarnation();
    let forced = ForcedGroup {
        instead_of: Some(old),
        address: shared.peer_address.clone(),
        behind: incarnation::before_entries(incarnation),
    };
    let group = incarnation::directory(incarnation);
    let handle = shared
        .consensus
        .force_new_group(group, system::config(), forced, move || machine)
        .await?;
    set_directory_group(shared, handle);
    Ok(())
}

/// Switches to a later incarnation of the directory.
pub(super) async fn follow<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    incarnation: u64,
) -> Result<(), StartError> {
    let old = shared.directory_group().group();
    let machine = shared.directory_receiver.machine();
    let machine = machine.ok_or(StartError::Stopped)?;
    let group = incarnation::directory(incarnation);
    let handle = shared
        .consensus
        .start_group(group, system::config(), move || machine)
        .await?;
    set_directory_group(shared, handle);
    shared.consensus.stop_group(old).await
}

fn set_directory_group<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    group: GroupHandle<DirectoryMachine>,
) {
    *shared.directory_group.lock() = group;
    shared.wake.notify_one();
}
