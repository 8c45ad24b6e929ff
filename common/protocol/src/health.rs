//! The health of a cluster in numbers: missing replicas, silent servers, elections and copies in progress.

use crate::operator::{
    ClusterStatus, GroupStatus, MemberRole, MemberStatus, ServerState, ServerStatus,
};

/// Wanted number of voters of the directory, in a cluster with at least this many servers.
const DIRECTORY_VOTERS_MIN: usize = 3;
/// Number of log entries that a member may lack and still count as up to date. So many are in flight under load.
pub(crate) const BEHIND_ENTRIES: u64 = 1000;
/// A server counts as silent when it gave no sign of life for this long, in milliseconds.
pub const SILENT_MILLIS: u64 = 1000;

/// The health of a cluster at the time of a [`ClusterStatus`]. All fields are 0 if the cluster is complete and idle.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Health {
    /// Partitions without a leader. Their operations wait.
    pub leaderless: u64,
    /// Those of them without a live majority. They have no leader until a majority is back or an operator resets them.
    pub majority_lost: u64,
    /// Replicas that are missing compared with the wanted number.
    pub missing: u64,
    /// Servers that belong to the cluster but are silent.
    pub silent: u64,
    /// Replicas that stopped because of a fault.
    pub stopped: u64,
    /// Members that lack more than `BEHIND_ENTRIES` log entries, and live voters of which their leader cannot tell it.
    pub behind: u64,
    /// Partitions that are being copied to servers.
    pub copies: u64,
    /// Elections won in the last minute.
    pub elections: u64,
    /// Operations per second that servers refuse or redirect to another server.
    pub refused_per_sec: u64,
}

impl ClusterStatus {
    /// The cluster's health at the time of this status.
    #[must_use]
    pub fn health(&self) -> Health {
        let groups = || self.partitions.iter().map(|partition| &partition.group);
        let members = |is: fn(&MemberStatus) -> bool| {
            let members = groups().flat_map(|group: &GroupStatus| &group.members);
            members.filter(|member| is(member)).count() as u64
        };
        let servers = || {
            self.servers
                .iter()
                .filter(|server| server.state != ServerState::Gone)
        };
        let unmeasured = groups()
            .filter(|group| group.leader.is_some())
            .flat_map(GroupStatus::voters)
            .filter(|voter| voter.behind.is_none() && voter.role != MemberRole::Stopped)
            .filter(|voter| servers().any(|server| server.id == voter.id && server.is_heard()));
        let lagging = members(|member| member.behind.is_some_and(|behind| behind > BEHIND_ENTRIES));
        Health {
            leaderless: groups().filter(|group| group.leader.is_none()).count() as u64,
            majority_lost: groups()
                .filter(|group| self.has_lost_majority(group))
                .count() as u64,
            missing: self.missing.into(),
            silent: servers().filter(|server| !server.is_heard()).count() as u64,
            stopped: members(|member| member.role == MemberRole::Stopped),
            behind: lagging + unmeasured.count() as u64,
            copies: servers().map(|server| u64::from(server.copies)).sum(),
            elections: servers().map(|server| u64::from(server.elections)).sum(),
            refused_per_sec: servers().map(|server| server.refused_per_sec).sum(),
        }
    }

    /// The reason why no server may be stopped yet, as text. `None` if these conditions hold:
    /// 1. No server is silent, joining, or catching up by snapshots.
    /// 2. The directory has a leader and its wanted voters.
    /// 3. Each partition has a leader and its wanted voters, as far as there are enough servers. All voters are up to date.
    #[must_use]
    pub fn unrest(&self) -> Option<String> {
        self.unrest_of_servers()
            .or_else(|| self.unrest_of_directory())
            .or_else(|| {
                let mut partitions = (0_u32..).zip(&self.partitions);
                partitions.find_map(|(number, partition)| {
                    let reason = self.unrest_of(&partition.group)?;
                    Some(format!("partition {number} {reason}"))
                })
            })
    }

    fn unrest_of_servers(&self) -> Option<String> {
        { self.servers.iter() }.find_map(|server| {
            let (id, address) = (server.id, &server.address);
            match server.state {
                ServerState::Gone => None,
                _ if !server.is_heard() => Some(format!("server {id} at {address} is silent")),
                ServerState::Joining => Some(format!("server {id} at {address} is joining")),
                _ if self.is_catching_up(server) => Some(format!(
                    "server {id} at {address} is catching up by snapshots"
                )),
                ServerState::Up | ServerState::Draining => None,
            }
        })
    }

    /// Whether a voter on the server receives a snapshot. It may lack only a few entries, if those are long.
    fn is_catching_up(&self, server: &ServerStatus) -> bool {
        let members = self
            .partitions
            .iter()
            .flat_map(|partition| &partition.group.members);
        let learners =
            members.filter(|member| member.id == server.id && member.role == MemberRole::Learner);
        server.copies as usize > learners.count()
    }

    fn unrest_of_directory(&self) -> Option<String> {
        let voters = self.directory.voters().count();
        let wanted = match self.servers_up() {
            servers if servers >= DIRECTORY_VOTERS_MIN => DIRECTORY_VOTERS_MIN,
            _ => 1,
        };
        match self.directory.leader {
            None => Some("the directory has no leader".to_owned()),
            Some(_) if voters < wanted => {
                Some(format!("the directory has {voters} of {wanted} voters"))
            }
            Some(_) => None,
        }
    }

    fn unrest_of(&self, group: &GroupStatus) -> Option<String> {
        let wanted = self.servers_up().min(self.replicas as usize);
        let (mut voters, mut behind) = (0, None);
        for member in group.voters() {
            let id = member.id;
            let mut servers = self.servers.iter();
            if !servers.any(|server| server.id == id && server.is_heard()) {
                return Some(format!("waits for server {id}, which is silent"));
            }
            if member.role == MemberRole::Stopped {
                return Some(format!(
                    "has a replica on server {id} that a fault has stopped"
                ));
            }
            if member.behind.is_none_or(|behind| behind > BEHIND_ENTRIES) {
                behind = Some(id);
            }
            voters += 1;
        }
        match (group.leader, behind) {
            (None, _) => Some("has no leader".to_owned()),
            _ if voters < wanted => Some(format!("has {voters} of {wanted} replicas")),
            (Some(_), Some(id)) => Some(format!("has a replica on server {id} that lacks entries")),
            (Some(_), None) => None,
        }
    }

    /// Number of servers that store partitions and are not being drained.
    fn servers_up(&self) -> usize {
        let servers = self.servers.iter();
        servers
            .filter(|server| server.state == ServerState::Up)
            .count()
    }

    /// Whether a group has no leader and cannot elect one with the servers that are not silent.
    #[must_use]
    pub fn has_lost_majority(&self, group: &GroupStatus) -> bool {
        let can_vote = |member: &&MemberStatus| {
            let mut servers = self.servers.iter();
            let is_heard = servers.any(|server| server.id == member.id && server.is_heard());
            is_heard && member.role == MemberRole::Voter
        };
        group.leader.is_none()
            && 2 * group.voters().filter(can_vote).count() <= group.voters().count()
    }
}

impl GroupStatus {
    /// The members that have a vote, including those that stopped because of a fault.
    fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        { self.members.iter() }.filter(|member| member.role != MemberRole::Learner)
    }
}

impl ServerStatus {
    /// Whether the server gave a sign of life recently.
    #[must_use]
    pub fn is_heard(&self) -> bool {
        { self.heard_millis }.is_some_and(|millis| millis <= SILENT_MILLIS)
    }
}
