//! Gossip: the heartbeat that each server sends to all others many times a second. It reports the sender's load and the
//! groups that it leads.
//!
//! Gossip triggers actions but decides nothing. It is late and may be lost, and a group itself always knows its own
//! state better. Every server sends it to every other one, over the connections that their groups use.
//!
//! # Encoding
//!
//! Format 3: the fields of [`GossipMessage`] in their order.

use crate::codec::{self, Malformed, within};
use crate::controller::{GroupMembers, Learner};
use crate::limits::{CAUGHT_UP_ENTRIES, PARTITIONS_MAX};
use batchkv_consensus::{Role, Status};
use batchkv_protocol::operator::MachineUse;
use std::time::Duration;
use wincode::{SchemaRead, SchemaWrite};

const FORMAT: u8 = 3;

/// A server that has been silent for longer is suspected: it gets no new partitions or leaderships.
pub const SUSPECT_AFTER: Duration = Duration::from_millis(1_500);

/// One server's heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct GossipMessage {
    /// The version of the directory that the sender has.
    pub directory: u64,
    /// The incarnation of that directory.
    pub directory_incarnation: u64,
    /// The sender's load.
    pub load: Load,
    /// No server should transfer leadership to the sender: it is stopping, or clients may not find it yet.
    pub declines_leadership: bool,
    /// The groups that the sender leads, by rising partition.
    pub leader_reports: Vec<LeaderReport>,
    /// Partitions whose replicas on the sender have stopped by a fault. Their data does not count. Such a replica must
    /// leave its group before it starts again.
    pub stopped: Vec<u32>,
    /// Partitions whose leadership an operator transferred away from the sender, each with the new leader; they stay
    /// there.
    pub transferred: Vec<(u32, u64)>,
    /// The receiver is no longer in the directory.
    pub are_dropped: bool,
}

/// A server's load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Load {
    /// Operations a second, averaged over the last seconds.
    pub operations_per_second: u64,
    /// Operations a second that the server refused or redirected to another server.
    pub refused_per_second: u64,
    /// Number of records.
    pub records: u64,
    /// Memory in use, in bytes.
    pub memory_bytes: u64,
    /// How often the server became a group's leader in the last minute.
    pub elections: u32,
    /// Partitions that are being copied to the server.
    pub copies: u32,
    /// How busy its machine is.
    pub machine_use: MachineUse,
}

/// A partition's group, as its leader reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct LeaderReport {
    /// The partition.
    pub partition: u32,
    /// The partition's incarnation.
    pub incarnation: u64,
    /// The leader's term.
    pub term: u64,
    /// Index of the leader's last entry.
    pub last: u64,
    /// Approximate size of the partition's records at the leader, in bytes.
    pub bytes: u64,
    /// Whether a membership change is under way: a server that is no member now may become one again.
    pub changing: bool,
    /// Whether the leader has long had no contact with a majority. Such a leader leads nobody, and cannot know whether
    /// there is another.
    pub is_alone: bool,
    /// The group's members, by rising id.
    pub members: Vec<MemberProgress>,
}

/// A member of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct MemberProgress {
    /// Its server's id.
    pub server: u64,
    /// Whether it votes.
    pub votes: bool,
    /// Entries of the leader's log that the member lacks; `None` while the leader has had no contact with it.
    pub behind: Option<u64>,
}

/// The state of a partition's group on this server, for reconciliation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalReplica {
    /// The partition's incarnation.
    pub incarnation: u64,
    /// Approximate size of its records on this server, in bytes.
    pub bytes: u64,
    /// The group's status; the role tells whether it has stopped by a fault.
    pub status: Status,
}

impl GossipMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(FORMAT, self)
    }

    /// Decodes an [encoded](Self::encode) message.
    ///
    /// # Errors
    /// When the bytes have another format, are truncated, corrupt or followed by others, or name partitions out of
    /// order or out of range. The receiver must then ignore the whole message.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let message: Self = codec::decode("gossip", FORMAT, bytes)?;
        let partitions = message.leader_reports.iter().map(|led| led.partition);
        if !partitions.is_sorted_by(|one, next| one < next) {
            return Err(Malformed::Content {
                what: "gossip",
                reason: "partitions are out of order".to_owned(),
            });
        }
        if let Some(last) = message.leader_reports.last() {
            let partition = last.partition as usize;
            within(
                "partition in gossip",
                partition,
                0,
                PARTITIONS_MAX as usize - 1,
            )?;
        }
        Ok(message)
    }

    /// Whether the message tells a server that follows the directory of this incarnation that it is dropped for good. A
    /// sender with an older directory does not know the members of the present one.
    #[must_use]
    pub fn drops_member_of(&self, directory_incarnation: u64) -> bool {
        self.are_dropped && self.directory_incarnation >= directory_incarnation
    }
}

impl LeaderReport {
    /// Reports a group that runs on this server; `None` if another server leads it.
    #[must_use]
    pub fn of(partition: u32, here: &LocalReplica) -> Option<Self> {
        let status = &here.status;
        let member = |member: &batchkv_consensus::MemberStatus| MemberProgress {
            server: member.id,
            votes: member.voter,
            behind: member.matched.map(|at| status.last.saturating_sub(at)),
        };
        (status.role == Role::Leader).then(|| Self {
            partition,
            incarnation: here.incarnation,
            term: status.term,
            last: status.last,
            bytes: here.bytes,
            changing: status.changing,
            is_alone: is_alone(status),
            members: status.members.iter().map(member).collect(),
        })
    }

    /// Whether `server` is not a member, and no membership change under way can make it one again.
    #[must_use]
    pub fn is_without(&self, server: u64) -> bool {
        !self.changing && self.member(server).is_none()
    }

    /// The member on `server`.
    #[must_use]
    pub fn member(&self, server: u64) -> Option<&MemberProgress> {
        self.members.iter().find(|member| member.server == server)
    }

    /// The group in the form that the [controller](crate::controller) takes, led by `leader`.
    #[must_use]
    pub fn group(&self, leader: u64) -> GroupMembers {
        let of = |votes| self.members.iter().filter(move |one| one.votes == votes);
        GroupMembers {
            leader: Some(leader),
            voters: of(true).map(|voter| voter.server).collect(),
            learners: of(false)
                .map(|learner| Learner {
                    server: learner.server,
                    is_caught_up: learner.is_caught_up(),
                })
                .collect(),
            stopped: Vec::new(),
            bytes: self.bytes,
        }
    }
}

/// Whether a leader has long had no contact with a majority.
#[must_use]
pub(crate) fn is_alone(status: &Status) -> bool {
    let silence = status.since_quorum();
    silence.is_some_and(|silence| silence > SUSPECT_AFTER) && status.voters().count() > 1
}

impl MemberProgress {
    /// Whether its lag is small enough to vote or lead.
    #[must_use]
    pub(crate) fn is_caught_up(&self) -> bool {
        self.behind
            .is_some_and(|behind| behind <= CAUGHT_UP_ENTRIES)
    }
}
