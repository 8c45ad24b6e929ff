//! The cluster's status for operators, as far as one server knows it.

use super::cluster_view::{ClusterView, KnownLeader};
use crate::directory::ServerRecord;
use crate::gossip::{GossipMessage, Load, MemberProgress, is_alone};
use crate::placement;
use batchkv_protocol::operator::{
    ClusterStatus, GroupStatus, MemberRole, MemberStatus, PartitionStatus, ServerState,
    ServerStatus,
};

impl ClusterView<'_> {
    /// The cluster's status; `load` is this server's load.
    #[must_use]
    pub fn status(&self, load: Load) -> ClusterStatus {
        let known_leaders = self.known_leaders();
        let wanted = (0..).zip(self.directory.partitions());
        let partitions = wanted.zip(&known_leaders).map(|((number, wanted), known)| {
            let group = known.as_ref().map(|known| self.group(known));
            PartitionStatus {
                incarnation: wanted.incarnation,
                bytes: known.as_ref().map_or(0, |known| known.led.bytes),
                group: group.unwrap_or_else(|| self.leaderless(number)),
            }
        });
        let servers = self.directory.servers().iter();
        ClusterStatus {
            cluster: self.directory.cluster().unwrap_or_default(),
            replicas: self.directory.replicas(),
            missing: self.missing(&known_leaders),
            moves_paused: self.directory.are_moves_paused(),
            directory: self.directory_status(),
            servers: servers
                .map(|server| self.server(server, load, &known_leaders))
                .collect(),
            partitions: partitions.collect(),
        }
    }

    /// Number of wanted replicas that have no vote on a live server.
    fn missing(&self, known_leaders: &[Option<KnownLeader>]) -> u32 {
        let voters = |known: &Option<KnownLeader>| {
            let led = known.iter().map(|known| &known.led);
            let members = led.flat_map(|led| led.members.iter().map(move |it| (led.partition, it)));
            let alive = members.filter(|(partition, member)| {
                member.votes
                    && self.is_alive(member.server)
                    && !self.has_stopped(member.server, *partition)
            });
            alive.count() as u32
        };
        let wanted = self.directory.replicas();
        let missing = known_leaders
            .iter()
            .map(|known| wanted.saturating_sub(voters(known)));
        missing.sum()
    }

    /// The status of a partition that no leader was ever known for.
    fn leaderless(&self, partition: u32) -> GroupStatus {
        let member = |id| MemberStatus {
            id,
            role: match self.has_stopped(id, partition) {
                true => MemberRole::Stopped,
                false => MemberRole::Voter,
            },
            behind: None,
        };
        let voters = self.voters_of(partition).into_iter();
        GroupStatus {
            members: voters.map(member).collect(),
            ..GroupStatus::default()
        }
    }

    /// The directory's group, as this server's member sees it.
    fn directory_status(&self) -> GroupStatus {
        let status = self.directory_group;
        let members = status.members.iter().map(|member| MemberStatus {
            id: member.id,
            role: role(member.voter),
            behind: member.matched.map(|at| status.last.saturating_sub(at)),
        });
        let leads = |leader: &u64| match *leader == self.me {
            true => !is_alone(status),
            false => self.is_alive(*leader),
        };
        GroupStatus {
            leader: status.leader.filter(leads),
            term: status.term,
            members: members.collect(),
        }
    }

    fn group(&self, known: &KnownLeader) -> GroupStatus {
        let member = |member: &MemberProgress| MemberStatus {
            id: member.server,
            role: match self.has_stopped(member.server, known.led.partition) {
                true => MemberRole::Stopped,
                false => role(member.votes),
            },
            behind: member.behind,
        };
        GroupStatus {
            leader: self.present_leader(known),
            term: known.led.term,
            members: known.led.members.iter().map(member).collect(),
        }
    }

    fn server(
        &self,
        server: &ServerRecord,
        load: Load,
        known_leaders: &[Option<KnownLeader>],
    ) -> ServerStatus {
        let is_me = server.id == self.me;
        let message = self.peers.message(server.id);
        let silence = self.peers.silence(server.id, self.now);
        let contact = silence.filter(|_| message.is_some() && !is_me);
        let load = match is_me {
            true => load,
            false => message.map_or(Load::default(), |message: &GossipMessage| message.load),
        };
        let known = || known_leaders.iter().flatten();
        let count = |number: usize| number as u32;
        ServerStatus {
            id: server.id,
            index: server.index,
            address: server.arrival.address.clone(),
            peer_address: server.arrival.peer_address.clone(),
            machine: server.arrival.machine,
            state: state(server.state),
            heard_millis: match is_me {
                true => Some(0),
                false => contact.map(|silence| silence.as_millis() as u64),
            },
            ops_per_sec: load.operations_per_second,
            refused_per_sec: load.refused_per_second,
            elections: load.elections,
            copies: load.copies,
            records: load.records,
            bytes: load.memory_bytes,
            leads: count(known().filter(|known| known.leader == server.id).count()),
            holds: count(
                known()
                    .filter(|known| known.led.member(server.id).is_some())
                    .count(),
            ),
            machine_use: load.machine_use,
        }
    }
}

fn state(state: placement::ServerState) -> ServerState {
    match state {
        placement::ServerState::Joining => ServerState::Joining,
        placement::ServerState::Up => ServerState::Up,
        placement::ServerState::Draining => ServerState::Draining,
        placement::ServerState::Gone => ServerState::Gone,
    }
}

fn role(votes: bool) -> MemberRole {
    match votes {
        true => MemberRole::Voter,
        false => MemberRole::Learner,
    }
}
