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
use crate::service_report::LeaderlessReport;

impl ClusterView<'_> {
    /// This server's reports about the partitions without a leader, by rising partition.
    pub(super) fn leaderless_reports(&self) -> Vec<LeaderlessReport> {
        let partitions = (0..).zip(self.known_leaders());
        let leaderless = partitions.filter(|(_, known)| {
            known
                .as_ref()
                .is_none_or(|it| self.present_leader(it).is_none())
        });
        leaderless
            .filter_map(|(partition, _)| self.replica_on(self.me, partition))
            .collect()
    }

    /// What a server has of the partition's present incarnation. `None` if another server has not reported that.
    fn replica_on(&self, server: u64, partition: u32) -> Option<LeaderlessReport> {
        let incarnation = self
            .directory
            .partitions()
            .get(partition as usize)?
            .incarnation;
        if server != self.me {
            let report = self.peers.leaderless(server, partition);
            return report.filter(|it| it.incarnation == incarnation).cloned();
        }
        let local = self.groups.get(&partition);
        let status = local
            .filter(|it| it.incarnation == incarnation)
            .map(|it| &it.status);
        Some(LeaderlessReport {
            partition,
            incarnation,
            has_replica: status.is_some(),
            last: status.map_or(0, |it| it.last),
            voters: status.iter().flat_map(|it| it.voters()).collect(),
        })
    }

    fn live_servers(&self) -> impl Iterator<Item = u64> {
        let servers = self.directory.servers().iter().map(|server| server.id);
        servers.filter(|id| self.is_alive(*id))
    }

    /// The partition's voters, from the first available source: the last leader, the live replica with the longest log, the directory.
    /// There are no voters if all servers that the directory names are alive and empty, because the partition's data is then lost.
    pub(super) fn voters_of(&self, partition: u32) -> Vec<u64> {
        let Some(wanted) = self.directory.partitions().get(partition as usize) else {
            return Vec::new();
        };
        if let Some(Some(known)) = self.known_leaders().get(partition as usize) {
            let voters = known.led.members.iter().filter(|member| member.votes);
            return voters.map(|voter| voter.server).collect();
        }
        let replicas = self
            .live_servers()
            .filter_map(|id| self.replica_on(id, partition));
        let longest = replicas
            .filter(|it| !it.voters.is_empty())
            .max_by_key(|it| it.last);
        if let Some(longest) = longest {
            return longest.voters;
        }
        // The directory replaces dead servers with live ones, but those get no data while the partition has no leader.
        let has_reported_no_data =
            |id: &u64| self.is_alive(*id) && self.replica_on(*id, partition).is_some();
        if wanted.replicas.iter().all(has_reported_no_data) {
            return Vec::new();
        }
        wanted.replicas.clone()
    }

    /// The live servers that have data of a partition. Its `voters` come first: other servers count only if none of them has data.
    fn servers_with_data(&self, partition: u32, voters: &[u64]) -> Vec<u64> {
        let has_data = |id: &u64| {
            let replica = self.replica_on(*id, partition);
            !self.has_stopped(*id, partition)
                && replica.map_or(voters.contains(id), |it| !it.voters.is_empty())
        };
        let (with_vote, others): (Vec<u64>, _) = self
            .live_servers()
            .filter(has_data)
            .partition(|id| voters.contains(id));
        if with_vote.is_empty() {
            others
        } else {
            with_vote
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
        let can_vote = |id: &u64| {
            self.is_alive(*id)
                && !self.has_stopped(*id, partition)
                && self
                    .replica_on(*id, partition)
                    .is_none_or(|it| it.has_replica)
        };
        let (present, lost): (Vec<u64>, Vec<u64>) = voters.iter().copied().partition(can_vote);
        if present.len() > lost.len() {
            return Err(format!(
                "nothing is lost: a majority of the servers of partition {partition} is alive, and will elect a leader"
            ));
        }
        let left = self.servers_with_data(partition, &voters);
        if !left.is_empty() && !left.contains(&server) {
            return Err(format!(
                "server {server} has no data of partition {partition}: name {}, which has what is left",
                listed(&left)
            ));
        }
        if !accept_data_loss {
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
        0 => "its former servers".to_owned(),
        1 => format!("server {}", ids.concat()),
        _ => format!("servers {}", ids.join(", ")),
    }
}
