//! The directory: the cluster's agreed configuration. It is the state machine of a Raft group of its own.
//!
//! It holds the cluster's id, its servers, the wanted number of replicas, and the servers that should hold each
//! partition. It does not hold what the partitions' groups know better: their current members and leaders. While the
//! directory has no leader, no partition moves, and all partitions still serve.
//!
//! 1. A cluster is bootstrapped once.
//! 2. A server's id is never reused. A server that lost acknowledged data returns under a new id, and the data must be
//!    copied to it before it votes.
//! 3. A gone server stays in the directory until no partition names it and no group has it as a member. So the leaders
//!    of its groups see which server to replace. A server that was only partitioned from the network finds out on its
//!    return that it is gone. Only after that is its index, which stands for it in partition maps, reused.
//! 4. A command names the state that it changes, and is refused if that state has changed. So of two servers that
//!    decide on the same stale view, only one succeeds.
//! 5. A server is identified by its id, not its address: it may return at other addresses.
//! 6. A refused command changes nothing. Every change raises the directory's version.

mod command;

pub use self::command::{Command, CommandRefusal, CommandResult, ServerDescription};

use crate::codec::{self, Malformed};
use crate::incarnation::INCARNATIONS_MAX;
use crate::limits::{PARTITIONS_MAX, REPLICAS_MAX, SERVERS_MAX};
use crate::placement::{self, ServerState};
use wincode::{SchemaRead, SchemaWrite};

/// The format of each level, in their order. All have the same layout, and an older server refuses a later number.
const FORMATS: [(u8, FeatureLevel); 3] = [
    (2, FeatureLevel::Plain),
    (3, FeatureLevel::Updates),
    (4, FeatureLevel::ReturnLimits),
];
/// Ids that are skipped when the directory is recreated: the lost directory may have assigned them to other servers.
const IDS_APART: u64 = 1000;

/// The kinds of proposals that leaders may make, because all servers can apply them. Each level includes the earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FeatureLevel {
    #[default]
    Plain,
    Updates,
    ReturnLimits,
}

/// A server of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ServerRecord {
    /// Its node id.
    pub id: u64,
    /// The server's number in the maps that clients get, below [`SERVERS_MAX`].
    pub index: u32,
    /// The description that it joined with, or its newer addresses.
    pub arrival: ServerDescription,
    /// Whether partitions may be placed on it.
    pub state: ServerState,
    /// Whether it was draining when it was declared gone. Such a server ends as requested, and need not be started
    /// again.
    pub has_drained: bool,
}

/// The wanted state of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct PartitionTarget {
    /// Ids of the servers that should hold it, each once.
    pub replicas: Vec<u64>,
    /// The one server that ever creates the partition's group, from its first placement; 0 before that. All other
    /// servers start the group empty. So the group cannot be created twice, even by a server with a stale directory.
    pub bootstrap_server: u64,
    /// Rises when the partition is recreated after a loss. Entries, versions and sessions belong to one incarnation.
    pub incarnation: u64,
}

/// The replicated state of the directory's group.
///
/// Encoding, in format 2: 0 before the bootstrap; after it 1 and the fields of `ClusterRecord`, in their order.
/// Format 3 is the same, for a cluster with updates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directory {
    cluster: Option<ClusterRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
struct ClusterRecord {
    id: u128,
    incarnation: u64,
    version: u64,
    replicas: u32,
    are_moves_paused: bool,
    next_server: u64,
    /// By rising id, including gone servers until they are dropped.
    servers: Vec<ServerRecord>,
    partitions: Vec<PartitionTarget>,
    #[wincode(skip)]
    feature_level: FeatureLevel,
}

impl Directory {
    /// The cluster's id, once it has one.
    #[must_use]
    pub fn cluster(&self) -> Option<u128> {
        Some(self.cluster.as_ref()?.id)
    }

    /// How often the directory was recreated after its group lost its majority.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        { self.cluster.as_ref() }.map_or(0, |cluster| cluster.incarnation)
    }

    /// The directory's next incarnation, which starts with this content.
    #[must_use]
    pub fn reincarnated(&self) -> Self {
        let mut cluster = self.cluster.clone();
        if let Some(cluster) = &mut cluster {
            cluster.incarnation += 1;
            cluster.version += 1;
            cluster.next_server += IDS_APART;
        }
        Self { cluster }
    }

    /// Number of changes so far.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.version)
    }

    /// Replicas that each partition should have.
    #[must_use]
    pub fn replicas(&self) -> u32 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.replicas)
    }

    /// The kinds of proposals that leaders may make.
    #[must_use]
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        self.cluster
            .as_ref()
            .map_or(FeatureLevel::Plain, |it| it.feature_level)
    }

    /// Whether partition moves are paused.
    #[must_use]
    pub(crate) fn are_moves_paused(&self) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.are_moves_paused)
    }

    /// The servers by rising id, including gone servers until they are dropped.
    #[must_use]
    pub fn servers(&self) -> &[ServerRecord] {
        self.cluster
            .as_ref()
            .map_or(&[], |cluster| &cluster.servers)
    }

    /// The server with this id; `None` if it is unknown or was dropped.
    #[must_use]
    pub fn server(&self, id: u64) -> Option<&ServerRecord> {
        let servers = self.servers();
        let place = servers.binary_search_by_key(&id, |server| server.id);
        place.ok().map(|place| &servers[place])
    }

    /// Whether a server was a member, was declared gone, and was dropped. It never returns under this id.
    #[must_use]
    pub fn has_dropped(&self, id: u64) -> bool {
        let was_given = |cluster: &ClusterRecord| (1..cluster.next_server).contains(&id);
        self.cluster.as_ref().is_some_and(was_given) && self.server(id).is_none()
    }

    /// The wanted state of each partition.
    #[must_use]
    pub fn partitions(&self) -> &[PartitionTarget] {
        self.cluster
            .as_ref()
            .map_or(&[], |cluster| &cluster.partitions)
    }

    /// The servers in the form that [`placement`] takes.
    #[must_use]
    pub fn placement_servers(&self) -> Vec<placement::Server> {
        let seen = |server: &ServerRecord| placement::Server {
            id: server.id,
            machine: server.arrival.machine,
            state: server.state,
        };
        self.servers().iter().map(seen).collect()
    }

    /// Executes a command.
    ///
    /// # Errors
    /// The reason for the refusal; the directory is unchanged.
    pub fn apply(&mut self, command: Command) -> Result<CommandResult, CommandRefusal> {
        if let Command::Bootstrap {
            cluster,
            partitions,
            replicas,
            server,
        } = command
        {
            return self.bootstrap(cluster, partitions, replicas, server);
        }
        let Some(cluster) = &mut self.cluster else {
            return Err(CommandRefusal::NotBootstrapped);
        };
        let version = cluster.version;
        let reply = cluster.apply(command)?;
        if reply.is_change() {
            cluster.version = version + 1;
        }
        Ok(reply)
    }

    /// Encodes the state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(FORMATS[self.feature_level() as usize].0, &self.cluster)
    }

    /// Decodes an [encoded](Self::encode) state.
    ///
    /// # Errors
    /// When the bytes have another format, are truncated, corrupt or followed by others, or describe an impossible
    /// directory.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let known = FORMATS
            .into_iter()
            .find(|(format, _)| bytes.first() == Some(format));
        let (format, feature_level) = known.unwrap_or(FORMATS[FORMATS.len() - 1]);
        let cluster: Option<ClusterRecord> = codec::decode("directory", format, bytes)?;
        let cluster = cluster.map(|it| ClusterRecord {
            feature_level,
            ..it
        });
        if cluster.as_ref().is_some_and(|cluster| !cluster.is_sound()) {
            return Err(Malformed::Content {
                what: "directory",
                reason: "servers are out of order, or partitions no power of two".to_owned(),
            });
        }
        Ok(Self { cluster })
    }

    fn bootstrap(
        &mut self,
        id: u128,
        partitions: u32,
        replicas: u32,
        server: ServerDescription,
    ) -> Result<CommandResult, CommandRefusal> {
        if let Some(cluster) = &self.cluster {
            return match cluster.known(server.token) {
                Some(known) if cluster.id == id => Ok(known.joined(id, false)),
                _ => Err(CommandRefusal::AlreadyBootstrapped {
                    cluster: cluster.id,
                }),
            };
        }
        server.check()?;
        check_partitions(partitions)?;
        check_replicas(replicas)?;
        let mut cluster = ClusterRecord {
            id,
            incarnation: 0,
            version: 1,
            replicas,
            are_moves_paused: false,
            feature_level: FeatureLevel::Plain,
            next_server: 1,
            servers: Vec::new(),
            partitions: vec![PartitionTarget::default(); partitions as usize],
        };
        let reply = cluster.join(server)?;
        self.cluster = Some(cluster);
        Ok(reply)
    }
}

impl ClusterRecord {
    fn apply(&mut self, command: Command) -> Result<CommandResult, CommandRefusal> {
        match command {
            Command::Bootstrap { .. } => {
                Err(CommandRefusal::AlreadyBootstrapped { cluster: self.id })
            }
            Command::Join { cluster, server } => {
                if cluster.is_some_and(|cluster| cluster != self.id) {
                    return Err(CommandRefusal::OtherCluster { cluster: self.id });
                }
                self.join(server)
            }
            Command::SetState { server, state } => self.set_state(server, state),
            Command::Remove {
                server,
                accept_data_loss,
            } => self.remove(server, accept_data_loss),
            Command::SetReplicas { replicas } => {
                check_replicas(replicas)?;
                let before = std::mem::replace(&mut self.replicas, replicas);
                Ok(done_if(before != replicas))
            }
            Command::Place {
                partition,
                before,
                after,
            } => self.place(partition, &before, after),
            Command::Reset {
                partition,
                incarnation,
                server,
            } => self.reset(partition, incarnation, server),
            Command::SetMoves { are_paused } => {
                let before = std::mem::replace(&mut self.are_moves_paused, are_paused);
                Ok(done_if(before != are_paused))
            }
            Command::EnableUpdates { version } => self.enable(FeatureLevel::Updates, version),
            Command::EnableReturnLimits { version } => {
                self.enable(FeatureLevel::ReturnLimits, version)
            }
            Command::Drop { server } => self.drop_gone(server),
            Command::SetAddresses {
                server,
                address,
                peer_address,
                machine,
            } => self.set_arrival(
                server,
                ServerDescription {
                    token: 0,
                    address,
                    peer_address,
                    machine,
                },
            ),
        }
    }

    fn is_sound(&self) -> bool {
        let ids = self.servers.iter().map(|server| server.id);
        ids.is_sorted_by(|one, next| one < next)
            && self
                .servers
                .iter()
                .all(|server| server.id < self.next_server)
            && check_partitions(self.partitions.len() as u32).is_ok()
    }

    /// A gone server that asks again is treated as a new one.
    fn known(&self, token: u128) -> Option<&ServerRecord> {
        let is_known = |server: &&ServerRecord| {
            server.arrival.token == token && server.state != ServerState::Gone
        };
        self.servers.iter().find(is_known)
    }

    fn join(&mut self, arrival: ServerDescription) -> Result<CommandResult, CommandRefusal> {
        arrival.check()?;
        if let Some(known) = self.known(arrival.token) {
            return Ok(known.joined(self.id, false));
        }
        let is_free = |index: &u32| self.servers.iter().all(|server| server.index != *index);
        let index = (0..SERVERS_MAX)
            .find(is_free)
            .ok_or(CommandRefusal::TooManyServers)?;
        let server = ServerRecord {
            id: self.next_server,
            index,
            arrival,
            state: ServerState::Joining,
            has_drained: false,
        };
        let reply = server.joined(self.id, true);
        self.next_server += 1;
        self.servers.push(server);
        Ok(reply)
    }

    fn find(&mut self, id: u64) -> Result<&mut ServerRecord, CommandRefusal> {
        let place = self.servers.binary_search_by_key(&id, |server| server.id);
        match place {
            Ok(place) => Ok(&mut self.servers[place]),
            Err(_) => Err(CommandRefusal::UnknownServer { server: id }),
        }
    }

    fn set_arrival(
        &mut self,
        id: u64,
        arrival: ServerDescription,
    ) -> Result<CommandResult, CommandRefusal> {
        arrival.check()?;
        let before = &mut self.find(id)?.arrival;
        let is_new = ServerDescription {
            token: before.token,
            ..arrival.clone()
        } != *before;
        if is_new {
            *before = arrival;
        }
        Ok(done_if(is_new))
    }

    fn set_state(&mut self, id: u64, state: ServerState) -> Result<CommandResult, CommandRefusal> {
        let (others, replicas) = (self.up_beside(id), self.replicas);
        let server = self.find(id)?;
        match (server.state, state) {
            (before, after) if before == after => return Ok(CommandResult::Unchanged),
            (ServerState::Up, ServerState::Draining) if others < replicas => {
                return Err(CommandRefusal::TooFewOthers { others, replicas });
            }
            (ServerState::Joining | ServerState::Draining, ServerState::Up)
            | (ServerState::Up, ServerState::Draining) => server.state = state,
            // The server was only silent, and has lost nothing.
            (ServerState::Gone, ServerState::Up) if !server.has_drained => server.state = state,
            (before, after) => return Err(CommandRefusal::NotFromHere { before, after }),
        }
        Ok(CommandResult::Done)
    }

    fn up_beside(&self, id: u64) -> u32 {
        let servers = self.servers.iter();
        let others = servers.filter(|server| server.id != id && server.state == ServerState::Up);
        others.count() as u32
    }

    fn remove(&mut self, id: u64, accept_data_loss: bool) -> Result<CommandResult, CommandRefusal> {
        if self.find(id)?.state == ServerState::Gone {
            return Ok(CommandResult::Unchanged);
        }
        let is_alive = |id: &u64| {
            let server = self.servers.iter().find(|server| server.id == *id);
            server.is_some_and(|server| server.state != ServerState::Gone)
        };
        let alone = |wanted: &PartitionTarget| {
            wanted.replicas.contains(&id)
                && wanted
                    .replicas
                    .iter()
                    .all(|other| *other == id || !is_alive(other))
        };
        let last_of = self
            .partitions
            .iter()
            .filter(|wanted| alone(wanted))
            .count();
        if last_of > 0 && !accept_data_loss {
            return Err(CommandRefusal::LastCopy {
                partitions: last_of as u32,
            });
        }
        let server = self.find(id)?;
        server.has_drained = server.state == ServerState::Draining;
        server.state = ServerState::Gone;
        Ok(CommandResult::Done)
    }

    fn place(
        &mut self,
        number: u32,
        before: &[u64],
        after: Vec<u64>,
    ) -> Result<CommandResult, CommandRefusal> {
        for (place, id) in after.iter().enumerate() {
            let is_new = !before.contains(id);
            let state = self.find(*id)?.state;
            // A partition without replicas begins on the directory's leader, even while that server drains.
            let is_first = before.is_empty() && state == ServerState::Draining;
            if is_new && state != ServerState::Up && !is_first {
                return Err(CommandRefusal::NotUp { server: *id });
            }
            if after[..place].contains(id) {
                return Err(CommandRefusal::NamedTwice { server: *id });
            }
        }
        if after.is_empty() || after.len() > REPLICAS_MAX as usize {
            return Err(CommandRefusal::Replicas(after.len() as u32));
        }
        let wanted = self.wanted(number)?;
        if wanted.replicas != before {
            return Err(CommandRefusal::Changed);
        }
        if wanted.replicas.is_empty() {
            wanted.bootstrap_server = after[0];
        }
        wanted.replicas = after;
        Ok(CommandResult::Done)
    }

    fn reset(
        &mut self,
        number: u32,
        incarnation: u64,
        server: u64,
    ) -> Result<CommandResult, CommandRefusal> {
        if self.find(server)?.state != ServerState::Up {
            return Err(CommandRefusal::NotUp { server });
        }
        let wanted = self.wanted(number)?;
        if wanted.incarnation != incarnation {
            return Err(CommandRefusal::Changed);
        }
        if wanted.incarnation + 1 == INCARNATIONS_MAX {
            return Err(CommandRefusal::TooManyIncarnations);
        }
        wanted.incarnation += 1;
        wanted.bootstrap_server = server;
        wanted.replicas = vec![server];
        Ok(CommandResult::Done)
    }

    fn wanted(&mut self, number: u32) -> Result<&mut PartitionTarget, CommandRefusal> {
        let unknown = CommandRefusal::UnknownPartition { partition: number };
        self.partitions.get_mut(number as usize).ok_or(unknown)
    }

    fn enable(
        &mut self,
        level: FeatureLevel,
        version: u64,
    ) -> Result<CommandResult, CommandRefusal> {
        if self.feature_level >= level {
            return Ok(CommandResult::Unchanged);
        }
        if version != self.version {
            return Err(CommandRefusal::Changed);
        }
        self.feature_level = level;
        Ok(CommandResult::Done)
    }

    fn drop_gone(&mut self, id: u64) -> Result<CommandResult, CommandRefusal> {
        if self.find(id)?.state != ServerState::Gone {
            return Err(CommandRefusal::NotGone { server: id });
        }
        let mut partitions = self.partitions.iter();
        if partitions.any(|wanted| wanted.replicas.contains(&id)) {
            return Err(CommandRefusal::Changed);
        }
        self.servers.retain(|server| server.id != id);
        Ok(CommandResult::Done)
    }
}

fn done_if(is_changed: bool) -> CommandResult {
    match is_changed {
        true => CommandResult::Done,
        false => CommandResult::Unchanged,
    }
}

impl ServerRecord {
    /// Whether the server has returned at other addresses since it joined. Its current address may be the former
    /// address of another server that moved, too.
    #[must_use]
    pub fn has_moved(&self) -> bool {
        self.arrival.token == 0
    }

    fn joined(&self, cluster: u128, is_new: bool) -> CommandResult {
        CommandResult::Joined {
            cluster,
            server: self.id,
            is_new,
        }
    }
}

fn check_partitions(partitions: u32) -> Result<(), CommandRefusal> {
    if partitions.is_power_of_two() && partitions <= PARTITIONS_MAX {
        Ok(())
    } else {
        Err(CommandRefusal::Partitions(partitions))
    }
}

fn check_replicas(replicas: u32) -> Result<(), CommandRefusal> {
    if (1..=REPLICAS_MAX).contains(&replicas) {
        Ok(())
    } else {
        Err(CommandRefusal::Replicas(replicas))
    }
}
