//! Reads messages. Memory for a list is only reserved once the message has enough bytes for its count.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};

use super::{
    AppendReply, Begin, Body, Candidacy, Envelope, Malformed, RefusedRequest, Reply, Request,
    VoterState, kind,
};
use crate::limits::{ADDRESS_BYTES_MAX, MEMBERS_MAX};
use crate::poll::report::Report;
use crate::types::{
    Entry, LogId, MemberAddress, Membership, ProposalBatch, SnapshotMeta, StoredMembership,
};
use crate::types::{Types, Vote};

type Read<T> = Result<T, Malformed>;

/// Reads a message. Proposals and chunks share the message's memory.
pub(crate) fn read(message: Bytes) -> Read<(Envelope, Body)> {
    let mut rest = Reader(message);
    let kind = rest.u8()?;
    let envelope = Envelope {
        group: rest.u32()?,
        call: rest.u64()?,
    };
    let body = rest.body(kind)?;
    if rest.0.has_remaining() {
        return Err(Malformed("bytes are left over"));
    }
    Ok((envelope, body))
}

/// Reads what a [`Writer`](super::Writer) wrote.
pub(crate) struct Reader(pub(crate) Bytes);

impl Reader {
    fn body(&mut self, kind: u8) -> Read<Body> {
        Ok(match kind {
            kind::APPEND => Body::Request(Request::Append(self.append()?, self.u64()?)),
            kind::VOTE => Body::Request(Request::Vote(self.candidacy()?)),
            kind::PRE_VOTE => Body::Request(Request::PreVote(self.candidacy()?)),
            kind::TRANSFER => Body::Request(Request::Transfer(self.transfer()?)),
            kind::BEGIN => Body::Request(Request::Begin(Box::new(self.begin()?))),
            kind::CHUNK => Body::Request(self.chunk()?),
            kind::END => Body::Request(Request::End {
                vote: self.vote()?,
                transfer: self.u64()?,
                chunks: self.u64()?,
            }),
            kind::ASK => Body::Request(Request::Ask),
            kind::POLL => Body::Request(Request::Poll(
                (0..self.count(4)?)
                    .map(|_| self.u32())
                    .collect::<Read<_>>()?,
            )),
            kind::REPORTS => Body::Reply(Reply::Reports(
                (0..self.count(1)?)
                    .map(|_| self.report())
                    .collect::<Read<_>>()?,
            )),
            kind::APPENDED => Body::Reply(Reply::Appended(self.appended()?)),
            kind::VOTED => Body::Reply(Reply::Voted(self.voted()?)),
            kind::TRANSFERRED => Body::Reply(Reply::Transferred(self.transferred()?)),
            kind::NEXT => Body::Reply(Reply::Next {
                number: self.u64()?,
            }),
            kind::ENDED => Body::Reply(Reply::Ended { vote: self.vote()? }),
            kind::VOTER_STATE => Body::Reply(Reply::VoterState(VoterState {
                vote: self.vote()?,
                last: self.option()?,
                leads: self.flag()?,
                recovers: self.flag()?,
            })),
            kind::REFUSED => Body::Reply(Reply::Refused(self.refused()?)),
            kind::NOTE => Body::Message(self.0.split_to(self.0.len())),
            _ => return Err(Malformed("unknown kind")),
        })
    }

    fn append(&mut self) -> Read<AppendEntriesRequest<Types>> {
        Ok(AppendEntriesRequest {
            vote: self.vote()?,
            prev_log_id: self.option()?,
            leader_commit: self.option()?,
            entries: self.entries()?,
        })
    }

    pub(crate) fn entries(&mut self) -> Read<Vec<Entry>> {
        let count = self.count(17)?;
        (0..count).map(|_| self.entry()).collect()
    }

    fn entry(&mut self) -> Read<Entry> {
        Ok(Entry {
            log_id: self.position()?,
            payload: match self.u8()? {
                0 => EntryPayload::Blank,
                1 => EntryPayload::Normal(self.round()?),
                2 => EntryPayload::Membership(self.members()?),
                _ => return Err(Malformed("unknown payload")),
            },
        })
    }

    fn round(&mut self) -> Read<ProposalBatch> {
        let time_millis = self.u64()?;
        let count = self.count(4)?;
        let lengths = (0..count).map(|_| self.u32()).collect::<Read<Vec<_>>>()?;
        let proposals = lengths
            .into_iter()
            .map(|length| self.bytes(length as usize))
            .collect::<Read<_>>()?;
        Ok(ProposalBatch {
            ticket: 0,
            time_millis,
            proposals,
        })
    }

    fn members(&mut self) -> Read<Membership> {
        let sets = self.short()?;
        if sets > 2 {
            return Err(Malformed("more than two sets of voters"));
        }
        let sets = (0..sets).map(|_| self.set()).collect::<Read<Vec<_>>>()?;
        let count = self.short()?;
        if count > MEMBERS_MAX {
            return Err(Malformed("too many members"));
        }
        let nodes = (0..count)
            .map(|_| Ok((self.u64()?, self.member()?)))
            .collect::<Read<BTreeMap<_, _>>>()?;
        if sets.is_empty() && nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(sets, nodes).map_err(|_| Malformed("a voter is not a member"))
    }

    fn report(&mut self) -> Read<Option<Report>> {
        if !self.flag()? {
            return Ok(None);
        }
        Ok(Some(Report {
            vote: self.vote()?,
            committed: self.option()?,
            is_current_leader: self.flag()?,
            voters: (0..self.short()?)
                .map(|_| self.set())
                .collect::<Read<_>>()?,
        }))
    }

    fn set(&mut self) -> Read<BTreeSet<u64>> {
        let count = self.short()?;
        if count > MEMBERS_MAX {
            return Err(Malformed("too many voters"));
        }
        (0..count).map(|_| self.u64()).collect()
    }

    fn member(&mut self) -> Read<MemberAddress> {
        let length = self.short()?;
        if length > ADDRESS_BYTES_MAX {
            return Err(Malformed("an address is too long"));
        }
        let address = self.bytes(length)?;
        let address =
            std::str::from_utf8(&address).map_err(|_| Malformed("an address is not UTF-8"))?;
        Ok(MemberAddress {
            address: address.into(),
        })
    }

    fn begin(&mut self) -> Read<Begin> {
        Ok(Begin {
            vote: self.vote()?,
            transfer: self.u64()?,
            time_millis: self.u64()?,
            meta: self.meta()?,
        })
    }

    pub(crate) fn meta(&mut self) -> Read<SnapshotMeta> {
        Ok(SnapshotMeta {
            last_log_id: self.option()?,
            last_membership: StoredMembership::new(self.option()?, self.members()?),
        })
    }

    fn chunk(&mut self) -> Read<Request> {
        Ok(Request::Chunk {
            transfer: self.u64()?,
            number: self.u64()?,
            crc: self.u32()?,
            bytes: self.0.split_off(0),
        })
    }

    fn candidacy(&mut self) -> Read<Candidacy> {
        Ok(Candidacy {
            vote: self.vote()?,
            last: self.option()?,
            is_transfer: self.flag()?,
        })
    }

    fn transfer(&mut self) -> Read<TransferLeaderRequest<Types>> {
        Ok(TransferLeaderRequest::new(
            self.vote()?,
            self.u64()?,
            self.option()?,
        ))
    }

    fn appended(&mut self) -> Read<AppendReply> {
        Ok(match self.u8()? {
            0 => AppendReply::All,
            1 => AppendReply::Partly(self.option()?),
            2 => AppendReply::Conflict,
            3 => AppendReply::HigherVote(self.vote()?),
            _ => return Err(Malformed("unknown answer to an append")),
        })
    }

    fn voted(&mut self) -> Read<VoteResponse<Types>> {
        Ok(VoteResponse {
            vote: self.vote()?,
            vote_granted: self.flag()?,
            last_log_id: self.option()?,
        })
    }

    fn transferred(&mut self) -> Read<TransferLeaderResponse<Types>> {
        Ok(match self.u8()? {
            0 => Ok(()),
            1 => Err(TransferLeaderError::VoteChanged {
                expected: self.vote()?,
                actual: self.vote()?,
            }),
            2 => Err(TransferLeaderError::LogNotFlushed {
                expected: self.option()?,
                actual: self.option()?,
            }),
            _ => return Err(Malformed("unknown answer to a transfer")),
        })
    }

    fn refused(&mut self) -> Read<RefusedRequest> {
        Ok(match self.u8()? {
            0 => RefusedRequest::NoGroup,
            1 => RefusedRequest::NoTransfer,
            2 => RefusedRequest::Failed,
            _ => return Err(Malformed("unknown refusal")),
        })
    }

    pub(crate) fn vote(&mut self) -> Read<Vote> {
        let (term, node) = (self.u64()?, self.u64()?);
        Ok(if self.flag()? {
            Vote::new_committed(term, node)
        } else {
            Vote::new(term, node)
        })
    }

    pub(crate) fn option(&mut self) -> Read<Option<LogId>> {
        self.flag()?.then(|| self.position()).transpose()
    }

    fn position(&mut self) -> Read<LogId> {
        Ok(LogId::new_term_index(self.u64()?, self.u64()?))
    }

    fn flag(&mut self) -> Read<bool> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed("a flag is neither 0 nor 1")),
        }
    }

    /// Reads a count of items that take at least `each` bytes, and checks that the message has these bytes.
    fn count(&mut self, each: usize) -> Read<usize> {
        let count = self.u32()? as usize;
        if count > self.0.remaining() / each {
            return Err(Malformed("a count exceeds the message"));
        }
        Ok(count)
    }

    fn bytes(&mut self, length: usize) -> Read<Bytes> {
        if length > self.0.remaining() {
            return Err(Malformed("cut short"));
        }
        Ok(self.0.split_to(length))
    }

    fn short(&mut self) -> Read<usize> {
        self.0
            .try_get_u16_le()
            .map(usize::from)
            .map_err(|_| Malformed("cut short"))
    }

    pub(crate) fn u8(&mut self) -> Read<u8> {
        self.0.try_get_u8().map_err(|_| Malformed("cut short"))
    }

    pub(crate) fn u32(&mut self) -> Read<u32> {
        self.0.try_get_u32_le().map_err(|_| Malformed("cut short"))
    }

    pub(crate) fn u64(&mut self) -> Read<u64> {
        self.0.try_get_u64_le().map_err(|_| Malformed("cut short"))
    }
}
