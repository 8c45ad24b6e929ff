//! The format of journal records. The blocks of a checkpoint have the same format.
//!
//! ```text
//! record   := kind u8 | group u32 | body                 integers are little-endian, of fixed width
//!
//! metadata 0  bytes                                      metadata of the node's owner; the last record is valid
//! start    1                                             the group begins here, empty
//! vote     2  vote
//! entries  3  committed u64 | count u32 | { entry }      after the log's last; entries below `committed` are committed
//! truncate 4  end u64                                    drops the entries from `end` on
//! begin    5                                             a snapshot begins, and replaces an incomplete one
//! chunk    6  bytes
//! state    7  through u64 | time u64 | option last | option members-at | members
//!                                                        the snapshot is complete: it replaces the state, and the log up
//!                                                        to `last`. In a checkpoint `through` is the last record included
//! forget   8                                             the group has ended here for good
//! left     9  vote | option last                         the node has left the group, with this vote and last entry
//! intact  10  0 | 1 boot u128                            the member has lost no entries of the group; with `boot`, only as
//!                                                        long as the machine has had power since that boot
//! renewed 11                                             the log lost its end, which a checkpoint has: no checkpoint so far
//!                                                        includes the records after this one, whatever their numbers
//! ```
//!
//! Kinds 10 and 11 are only written if `--sync` is or was `interval` or `none`.
//!
//! Entries, votes, positions and members have the same format as [between nodes](crate::wire).

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes};
use openraft::EntryPayload;

use crate::types::{
    Entry, FormerState, LogId, MemberAddress, Membership, SnapshotMeta, StoredMembership, Vote,
};
use crate::wire::{Malformed, Reader, Writer};

/// The content of a record.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Record {
    Metadata(Bytes),
    Start,
    Vote(Vote),
    Entries {
        committed: u64,
        entries: Vec<Entry>,
    },
    Truncate {
        end: u64,
    },
    Begin,
    Chunk(Bytes),
    State(Box<SnapshotPosition>),
    Forget,
    Left(FormerState),
    /// The member has lost no entries, at least by no power loss before this boot, if there is one; see the format.
    Intact(Option<Boot>),
    Renewed,
}

/// The id of a machine's boot. As long as the boot lasts, the system keeps all written data.
pub(crate) type Boot = u128;

/// The position of a snapshot in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotPosition {
    /// The last record that a group's part of a checkpoint includes; 0 outside a checkpoint.
    pub(crate) through: u64,
    pub(crate) time_millis: u64,
    pub(crate) meta: SnapshotMeta,
}

impl SnapshotPosition {
    /// Returns the position of a group that one node creates from its own copy. The last entry, at index `behind`, never
    /// existed, and this node is the only member.
    pub(crate) fn alone(node: u64, address: &str, behind: u64) -> Self {
        let last = Some(LogId::new_term_index(0, behind));
        let address = address.into();
        let members = BTreeMap::from([(node, MemberAddress { address })]);
        let members = Membership::new(vec![BTreeSet::from([node])], members);
        let members = members.expect("its one voter is a member");
        Self {
            through: 0,
            time_millis: 0,
            meta: SnapshotMeta {
                last_log_id: last,
                last_membership: StoredMembership::new(last, members),
            },
        }
    }
}

impl Record {
    pub(crate) fn write(&self, group: u32, out: &mut Vec<u8>) {
        match self {
            Self::Metadata(bytes) => head(out, 0, group).0.put_slice(bytes),
            Self::Start => drop(head(out, 1, group)),
            Self::Vote(vote) => head(out, 2, group).vote(vote),
            Self::Entries { committed, entries } => write_entries(out, group, *committed, entries),
            Self::Truncate { end } => head(out, 4, group).0.put_u64_le(*end),
            Self::Begin => drop(head(out, 5, group)),
            Self::Chunk(bytes) => head(out, 6, group).0.put_slice(bytes),
            Self::State(state) => {
                let mut out = head(out, 7, group);
                out.0.put_u64_le(state.through);
                out.0.put_u64_le(state.time_millis);
                out.meta(&state.meta);
            }
            Self::Forget => drop(head(out, 8, group)),
            Self::Left(left) => {
                let mut out = head(out, 9, group);
                out.vote(&left.vote);
                out.option(left.last.as_ref());
            }
            Self::Intact(since) => {
                let out = head(out, 10, group);
                out.0.put_u8(since.is_some().into());
                since.iter().for_each(|boot| out.0.put_u128_le(*boot));
            }
            Self::Renewed => drop(head(out, 11, group)),
        }
    }

    /// Whether the record is synced before it is acknowledged, whatever `--sync` says. Such records are rare, and syncing one
    /// also syncs all earlier records. A power loss therefore takes entries from the end of a log and nothing else.
    pub(crate) fn is_synced(&self) -> bool {
        match self {
            Self::Entries { entries, .. } => entries.iter().any(is_synced),
            Self::Truncate { .. } | Self::Begin | Self::Chunk(_) => false,
            _ => true,
        }
    }

    /// Returns the record and its group.
    pub(crate) fn read(bytes: Bytes) -> Result<(u32, Self), Malformed> {
        let mut rest = Reader(bytes);
        let (kind, group) = (rest.u8()?, rest.u32()?);
        let record = match kind {
            0 => Self::Metadata(rest.0.split_off(0)),
            1 => Self::Start,
            2 => Self::Vote(rest.vote()?),
            3 => Self::Entries {
                committed: rest.u64()?,
                entries: rest.entries()?,
            },
            4 => Self::Truncate { end: rest.u64()? },
            5 => Self::Begin,
            6 => Self::Chunk(rest.0.split_off(0)),
            7 => Self::State(Box::new(SnapshotPosition {
                through: rest.u64()?,
                time_millis: rest.u64()?,
                meta: rest.meta()?,
            })),
            8 => Self::Forget,
            9 => Self::Left(FormerState {
                vote: rest.vote()?,
                last: rest.option()?,
            }),
            10 => Self::Intact(match rest.u8()? {
                0 => None,
                _ => Some(Boot::from(rest.u64()?) | Boot::from(rest.u64()?) << 64),
            }),
            11 => Self::Renewed,
            _ => return Err(Malformed("unknown kind of record")),
        };
        match rest.0.is_empty() {
            true => Ok((group, record)),
            false => Err(Malformed("bytes are left over")),
        }
    }
}

/// Whether an entry is synced before it is acknowledged, whatever `--sync` says. This holds for membership changes and for a
/// leader's first entry.
pub(crate) fn is_synced(entry: &Entry) -> bool {
    !matches!(entry.payload, EntryPayload::Normal(_))
}

/// Writes a record of entries, without copying them first.
pub(crate) fn write_entries(out: &mut Vec<u8>, group: u32, committed: u64, entries: &[Entry]) {
    let mut out = head(out, 3, group);
    out.0.put_u64_le(committed);
    out.entries(entries);
}

fn head(out: &mut Vec<u8>, kind: u8, group: u32) -> Writer<&mut Vec<u8>> {
    out.put_u8(kind);
    out.put_u32_le(group);
    Writer(out)
}

#[cfg(test)]
mod tests {
    use super::{Boot, FormerState, Record, SnapshotPosition};
    use crate::types::{Entry, LogId, ProposalBatch, SnapshotMeta, StoredMembership, Vote};
    use bytes::Bytes;
    use openraft::EntryPayload;

    fn records() -> Vec<Record> {
        let entry = |index, payload| Entry {
            log_id: LogId::new_term_index(3, index),
            payload,
        };
        let round = ProposalBatch {
            ticket: 0,
            time_millis: 7,
            proposals: [Bytes::from_static(b"put"), Bytes::new()].into(),
        };
        let entries = vec![
            entry(4, EntryPayload::Blank),
            entry(5, EntryPayload::Normal(round)),
        ];
        vec![
            Record::Metadata(Bytes::from_static(b"who")),
            Record::Start,
            Record::Vote(Vote::new_committed(3, 2)),
            Record::Entries {
                committed: 4,
                entries,
            },
            Record::Truncate { end: 5 },
            Record::Begin,
            Record::Chunk(Bytes::from_static(b"part")),
            Record::State(Box::new(SnapshotPosition {
                through: 9,
                time_millis: 8,
                meta: SnapshotMeta {
                    last_log_id: Some(LogId::new_term_index(3, 4)),
                    last_membership: StoredMembership::default(),
                },
            })),
            Record::Forget,
            Record::Left(FormerState {
                vote: Vote::new(3, 2),
                last: Some(LogId::new_term_index(3, 4)),
            }),
            Record::Intact(None),
            Record::Intact(Some(Boot::MAX / 3)),
            Record::Renewed,
        ]
    }

    #[test]
    fn records_are_read_as_they_were_written_and_not_when_they_are_cut() {
        for record in records() {
            let mut bytes = Vec::new();
            record.write(17, &mut bytes);
            assert_eq!(Record::read(bytes.clone().into()), Ok((17, record.clone())));
            // Metadata and chunks may have any length, and the others have a known one.
            let is_open = matches!(record, Record::Metadata(_) | Record::Chunk(_));
            let shortest = if is_open { 4 } else { bytes.len() - 1 };
            let cut = Bytes::from(bytes).slice(..shortest);
            assert!(Record::read(cut).is_err(), "{record:?}");
        }
    }
}
