//! Recovery of partitions that lost their majority: finds the remaining data, and recreates the partition from it.
//!
//! 1. Recovery is never automatic. A server that hangs or is partitioned from the network returns with all of its data.
//!    Only an operator can know that a server will not return.
//! 2. Recovery is refused if nothing is lost: while the partition has a leader, or a majority that can elect one is
//!    alive.
//! 3. The partition is recreated from one of the servers that have remaining data. A server without data is accepted
//!    only if no live server has any.

use super::cluster_view::ClusterView;
use crate::directory::Command;

impl ClusterView<'_> {
    /// The voters of a partition's group, as far as this server knows: according to the last leader, else the local
    /// member, else the directory's wanted servers.
    pub(super) fn voters_of(&self, partition: u32) -> Vec<u64> {
        let Some(wanted) = self.directory.partitions().get(partition as usize) else {
            return Vec::new();
        };
        if let Some(Some(known)) = self.known_leaders().get(partition as usize) {
            let voters = known.led.members.iter().filter(|member| member.votes);
            return voters.map(|voter| voter.server).collect();
        }
        let local = self.groups.get(&partition);
        let local = local.filter(|local| local.incarnation == wanted.incarnation);
        let voters: Vec<u64> = local
            .iter()
            .flat_map(|local| local.status.voters())
            .collect();
        match voters.is_empty() {
            true => wanted.replicas.clone(),
            false => voters,
        }
    }

    /// The command that recreates a partition from the data of `server`.
    ///
    /// # Errors
    /// Why the partition is not recreated, as a message for the operator.
    pub fn reset(
        &self,
        partition: u32,
        server: u64,
        accept_data_loss: bool,
    ) -> Result<Command, String> {
        let wanted = self.directory.partitions().get(partition as usize);
        let wanted = wanted.ok_or_else(|| format!("there is no partition {partition}"))?;
        let known = self.known_leaders().swap_remove(partition as usize);
        if let Some(leader) = known.and_then(|known| self.present_leader(&known)) {
            return Err(format!(
                "nothing is lost: server {leader} leads partition {partition}"
            ));
        }
        if !self.is_alive(server) {
            return Err(format!("server {server} is silent: name one that is alive"));
        }
        let voters = self.voters_of(partition);
        let has_some = |id: &u64| self.is_alive(*id) && !self.has_stopped(*id, partition);
        let left: Vec<u64> = voters.iter().copied().filter(has_some).collect();
        if 2 * left.len() > voters.len() {
            return Err(format!(
                "nothing is lost: a majority of the servers of partition {partition} is alive, and will elect a leader"
            ));
        }
        if !left.is_empty() && !left.contains(&server) {
            return Err(format!(
                "server {server} has no data of partition {partition}: name {}, which has what is left",
                listed(&left)
            ));
        }
        if !accept_data_loss {
            let lost: Vec<u64> = voters.into_iter().filter(|id| !has_some(id)).collect();
            return Err(format!(
                "writes that only {} had of partition {partition} would be lost, which --accept-data-loss allows; a server \
                 that only hangs or is unreachable still has them",
                listed(&lost)
            ));
        }
        Ok(Command::Reset {
            partition,
            incarnation: wanted.incarnation,
            server,
        })
    }
}

/// Formats a list of servers.
fn listed(servers: &[u64]) -> String {
    let ids: Vec<_> = servers.iter().map(u64::to_string).collect();
    match servers.len() {
        1 => format!("server {}", ids.concat()),
        _ => format!("servers {}", ids.join(", ")),
    }
}
