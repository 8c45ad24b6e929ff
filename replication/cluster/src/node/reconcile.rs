//! Reconciliation: compares the wanted state with the actual state, and computes the server's next actions. It is a
//! pure function of the server's view.
//!
//! No server gives orders to others. The directory has the wanted state, and each server reports which groups it leads.
//! From that, every server computes the same [steps], and takes those of the groups that it leads itself. Only the
//! directory's leader proposes changes of the directory. A server's view may be stale. So each action is a request to a
//! group, which decides on it and refuses an outdated one.
//!
//! 1. A group is created once, by the single server that the directory names ([`PartitionTarget::bootstrap_server`]).
//! 2. A server stops a group only when the group's leader reports committed members without this server. The leader's
//!    log must be at least as long as the server's own, so no entry that the server acknowledged since it joined is
//!    lost. A group that has stopped by a fault remains stopped until then. Only then does it start again, as a
//!    learner, and its earlier acknowledgements no longer count. A group of an earlier incarnation ends when the
//!    partition's present incarnation has a leader.
//! 3. When an operator transfers a partition's leadership to a server, automatic balancing leaves it there. This ends
//!    when that server is drained, when another server leads the partition, or when the server that transferred it
//!    restarts.
//! 4. A server is declared gone when it has been silent and can be replaced. It can be replaced if as many other
//!    servers live as replicas are wanted, or if a successor has joined since its last message. If no server can take
//!    its place, a server that only paused or rebooted returns under its old id.
//! 5. A server that was declared gone but lives is accepted again as soon as it is heard, with the data that it still
//!    has. If it was dropped in the meantime, it is told so, and joins as a new server. A drained server ends when
//!    others hold its data. Until then it votes: if it ended earlier, that would count as one more failure.

pub use super::cluster_view::ClusterView;
pub(crate) use super::cluster_view::KnownLeader;
pub use super::directory_voters::DirectoryChange;

use super::cluster_view::{has_stopped, is_caught_up};
use crate::controller::{GroupMembers, MembershipStep, placements, steps};
use crate::directory::{Command, PartitionTarget, ServerRecord};
use crate::gossip::{LocalReplica, SUSPECT_AFTER};
use crate::placement::ServerState;
use batchkv_consensus::{Role, Status};
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};

/// An action of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Start a partition's group on this server.
    Start(u32),
    /// Bootstrap a partition's group, which already runs on this server.
    Bootstrap(u32),
    /// Recreate a partition from this server's data, as the only member: the first group of the partition's present
    /// incarnation.
    ForceNewGroup(u32),
    /// Stop a partition's group on this server, and delete its data.
    Stop(u32),
    /// Change the members or the leader of a group that this server leads.
    ChangeMembers(MembershipStep),
    /// Propose a change of the directory.
    Propose(Command),
    /// Change the members of the directory's group.
    ChangeDirectoryMembers(DirectoryChange),
}

impl ClusterView<'_> {
    /// All actions that are due, the most urgent first. If several are for the same group, only one may run at a time.
    #[must_use]
    pub fn actions(&self) -> Vec<Action> {
        let known_leaders = self.known_leaders();
        let groups = self.controlled(&known_leaders);
        let mut actions = self.starts();
        actions.extend(self.stops(&known_leaders));
        actions.extend(self.steps(&groups).map(Action::ChangeMembers));
        if self.directory_group.role == Role::Leader {
            actions.extend(self.members().map(Action::ChangeDirectoryMembers));
            if !self.is_gone(self.me) {
                let command = self.command(&groups, &known_leaders);
                actions.extend(command.map(Action::Propose));
            }
        }
        actions
    }

    /// Whether this server was drained and can end. That requires that no group has it as a member, and that all other
    /// voters of the directory live if it is one of them.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        let group = self.directory_group;
        let votes = group.voters().any(|voter| voter == self.me);
        let me = self.directory.server(self.me);
        me.is_some_and(|me| me.state == ServerState::Gone && me.has_drained)
            && self.groups.is_empty()
            && self.starts().is_empty()
            && group.role != Role::Leader
            && (!votes || group.voters().all(|voter| self.is_alive(voter)))
    }

    fn starts(&self) -> Vec<Action> {
        let start = |(partition, wanted): (u32, &PartitionTarget)| {
            let bootstraps = self.bootstraps(partition, wanted);
            match self.groups.get(&partition) {
                _ if bootstraps && wanted.incarnation > 0 => Some(Action::ForceNewGroup(partition)),
                None if bootstraps || wanted.replicas.contains(&self.me) => {
                    Some(Action::Start(partition))
                }
                Some(_) if bootstraps && !self.awaits_voters(&wanted.replicas) => {
                    Some(Action::Bootstrap(partition))
                }
                _ => None,
            }
        };
        let partitions = (0..).zip(self.directory.partitions());
        partitions.filter_map(start).collect()
    }

    fn bootstraps(&self, partition: u32, wanted: &PartitionTarget) -> bool {
        wanted.bootstrap_server == self.me
            && !self.bootstrapped.contains(&(partition, wanted.incarnation))
    }

    fn stops(&self, known_leaders: &[Option<KnownLeader>]) -> Vec<Action> {
        let is_over = |(partition, local): &(&u32, &LocalReplica)| {
            let status = &local.status;
            let known = known_leaders.get(**partition as usize);
            let known = known.and_then(Option::as_ref);
            // Data of an earlier incarnation may be the only copy until the present incarnation has a leader.
            let is_outdated = known.is_some_and(|known| known.led.incarnation > local.incarnation);
            let is_out = known.is_some_and(|known| {
                known.leader != self.me
                    && known.led.term >= status.term
                    && known.led.last >= status.last
                    && known.led.is_without(self.me)
            });
            #[cfg(feature = "simulation")]
            let is_out = is_out || mutant::is(Mutant::EarlyDeletion);
            is_outdated || (!self.is_wanted(**partition) || has_stopped(local)) && is_out
        };
        let over = self.groups.iter().filter(is_over);
        over.map(|(partition, _)| Action::Stop(*partition))
            .collect()
    }

    /// The next steps of the groups that this server leads, if they are possible now.
    fn steps(&self, groups: &[GroupMembers]) -> impl Iterator<Item = MembershipStep> {
        let is_whole = groups.iter().all(|group| group.leader.is_some());
        let is_possible = move |step: &MembershipStep| {
            let partition = step.partition();
            let group = &groups[partition as usize];
            let status = self.groups.get(&partition).map(|local| &local.status);
            group.leader == Some(self.me)
                && status.is_some_and(|status| !status.changing)
                && match step {
                    // Balancing needs the state of all groups; a leader that leaves transfers leadership in any case.
                    MembershipStep::Lead { to, .. } => {
                        let is_out = !self.is_wanted(partition);
                        (is_out || is_whole && !self.is_pinned_here(partition))
                            && self.can_lead(*to, status)
                    }
                    _ => true,
                }
        };
        let servers = self.directory.servers().iter().map(|server| server.id);
        let absent = servers.filter(|server| !self.is_fit(*server)).collect();
        steps(self.directory, groups, &absent)
            .into_iter()
            .filter(is_possible)
    }

    /// Whether an operator transferred the partition's leadership to this server.
    fn is_pinned_here(&self, partition: u32) -> bool {
        let transferred = self.directory.servers().iter();
        let mut transferred = transferred.filter_map(|server| self.peers.message(server.id));
        transferred.any(|message| message.transferred.contains(&(partition, self.me)))
    }

    fn is_wanted(&self, partition: u32) -> bool {
        let wanted = self.directory.partitions().get(partition as usize);
        wanted.is_some_and(|wanted| wanted.replicas.contains(&self.me))
    }

    fn can_lead(&self, server: u64, status: Option<&Status>) -> bool {
        status.is_some_and(|status| is_caught_up(server, status))
    }

    /// The next change of the directory, which its leader proposes.
    fn command(
        &self,
        groups: &[GroupMembers],
        known_leaders: &[Option<KnownLeader>],
    ) -> Option<Command> {
        let servers = self.directory.servers();
        // A successor is marked as up only after the dead server is gone: it replaces that server instead of adding
        // one.
        let succeeds = |server: &ServerRecord| {
            let mut others = servers.iter().filter(|it| it.state != ServerState::Gone);
            others.any(|other| self.successor(other) == Some(server.id))
        };
        let is_ready = |server: &&ServerRecord| {
            server.state == ServerState::Joining
                && self.is_fit(server.id)
                && !succeeds(server)
                && (server.id == self.me || is_caught_up(server.id, self.directory_group))
        };
        if let Some(ready) = servers.iter().find(is_ready) {
            return Some(Command::SetState {
                server: ready.id,
                state: ServerState::Up,
            });
        }
        if let Some(returned) = servers.iter().find(|server| self.has_returned(server)) {
            return Some(Command::SetState {
                server: returned.id,
                state: ServerState::Up,
            });
        }
        let dead = servers.iter().filter(|server| self.is_dead(server));
        let mut removals = dead.map(|dead| self.remove(dead.id, groups));
        // A server with the last copy of a partition stays until an operator accepts the data loss.
        if let Some(removal) = removals.find(|it| self.directory.clone().apply(it.clone()).is_ok())
        {
            return Some(removal);
        }
        if let Some(empty) = { servers.iter() }.find(|it| self.is_drained(it, known_leaders)) {
            return Some(self.remove(empty.id, groups));
        }
        if let Some(over) = { servers.iter() }.find(|it| self.is_over(it, known_leaders)) {
            return Some(Command::Drop { server: over.id });
        }
        let command = placements(self.directory, groups).into_iter().next();
        command.and_then(|command| self.placement(command))
    }

    /// The command that removes a server. The directory knows only the wanted servers of a partition. A partition that
    /// has a leader is not lost with this server.
    fn remove(&self, server: u64, groups: &[GroupMembers]) -> Command {
        let partitions = self.directory.partitions().iter().zip(groups);
        let is_led = |(wanted, group): (&PartitionTarget, &GroupMembers)| {
            !wanted.replicas.contains(&server) || group.leader.is_some()
        };
        Command::Remove {
            server,
            accept_data_loss: { partitions }.all(is_led),
        }
    }

    /// The command that removes a dead server at an operator's request.
    ///
    /// # Errors
    /// When the server lives: the reason why it stays.
    pub(super) fn removal(&self, server: u64, accept_data_loss: bool) -> Result<Command, String> {
        if self.is_alive(server) && !self.is_gone(server) {
            return Err(format!(
                "server {server} is alive: drain it, or stop it first"
            ));
        }
        Ok(match accept_data_loss {
            true => Command::Remove {
                server,
                accept_data_loss,
            },
            false => self.remove(server, &self.controlled(&self.known_leaders())),
        })
    }

    /// Whether a server drains and holds nothing any more. It is then declared gone, and ends.
    fn is_drained(&self, server: &ServerRecord, known_leaders: &[Option<KnownLeader>]) -> bool {
        server.state == ServerState::Draining
            && !self.is_wanted_anywhere(server.id)
            && self.is_out_everywhere(server.id, known_leaders)
            && self.directory_group.voters().all(|it| it != server.id)
    }

    /// Whether a server is gone and silent, and no group has it as a member.
    fn is_over(&self, server: &ServerRecord, known_leaders: &[Option<KnownLeader>]) -> bool {
        let is_unwanted = server.state == ServerState::Gone && !self.is_wanted_anywhere(server.id);
        #[cfg(feature = "simulation")]
        if mutant::is(Mutant::DroppedInSilence) {
            return is_unwanted;
        }
        is_unwanted && !self.is_alive(server.id) && self.is_out_everywhere(server.id, known_leaders)
    }

    fn is_wanted_anywhere(&self, server: u64) -> bool {
        let mut partitions = self.directory.partitions().iter();
        partitions.any(|wanted| wanted.replicas.contains(&server))
    }

    /// Whether every partition has a leader that reports a group without the server.
    fn is_out_everywhere(&self, server: u64, known_leaders: &[Option<KnownLeader>]) -> bool {
        let is_out =
            |known: &KnownLeader| self.is_alive(known.leader) && known.led.is_without(server);
        let mut known = known_leaders.iter().map(Option::as_ref);
        known.all(|known| known.is_some_and(is_out))
    }

    /// Whether a server that was declared gone still lives, and was not drained.
    fn has_returned(&self, server: &ServerRecord) -> bool {
        server.state == ServerState::Gone && !server.has_drained && self.is_alive(server.id)
    }

    /// Whether a server is presumed dead and can be replaced.
    fn is_dead(&self, server: &ServerRecord) -> bool {
        if server.id == self.me || server.state == ServerState::Gone {
            return false;
        }
        let silence = self.peers.silence(server.id, self.now).unwrap_or_default();
        if silence > SUSPECT_AFTER && self.successor(server).is_some() {
            return true;
        }
        let others = self.directory.servers().iter();
        let alive = others.filter(|it| it.state == ServerState::Up && self.is_alive(it.id));
        let alive: Vec<u64> = alive.map(|other| other.id).collect();
        let is_spared = alive.len() >= self.directory.replicas() as usize;
        let is_succeeded = { alive.iter() }.any(|other| self.peers.came_after(*other, server.id));
        let is_missed = server.state != ServerState::Joining;
        silence > self.dead_after && (is_spared || is_succeeded || !is_missed)
    }

    /// The server that has joined at this server's address since its last message: the old process has ended for good.
    fn successor(&self, server: &ServerRecord) -> Option<u64> {
        let mut others = self.directory.servers().iter();
        let successor = others.find(|other| {
            other.id > server.id
                && other.arrival.address == server.arrival.address
                && !other.has_moved()
                && self.is_alive(other.id)
                && self.peers.came_after(other.id, server.id)
        });
        successor.map(|successor| successor.id)
    }
}
