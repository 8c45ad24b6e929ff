//! Writes messages.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, VoteResponse,
};

use super::{AppendReply, Begin, Body, Candidacy, Envelope, RefusedRequest, Reply, Request, kind};
use crate::poll::report::Report;
use crate::types::{
    Entry, LogId, Membership, ProposalBatch, SnapshotMeta, Types, Vote, entry_bytes,
};

/// Returns the bytes of a message.
pub(crate) fn write(envelope: Envelope, body: &Body) -> Bytes {
    let mut out = Writer(BytesMut::with_capacity(128 + body_bytes(body)));
    match body {
        Body::Request(request) => out.request(envelope, request),
        Body::Reply(reply) => out.reply(envelope, reply),
        Body::Message(bytes) => {
            out.head(kind::NOTE, envelope);
            out.0.put_slice(bytes);
        }
    }
    out.0.freeze()
}

/// Returns the approximate size of the long parts of a message.
fn body_bytes(body: &Body) -> usize {
    match body {
        Body::Request(Request::Append(append, _)) => append.entries.iter().map(entry_bytes).sum(),
        Body::Request(Request::Chunk { bytes, .. }) | Body::Message(bytes) => bytes.len(),
        _ => 0,
    }
}

/// Writes the parts of messages. Records on disk consist of the same parts.
pub(crate) struct Writer<B>(pub(crate) B);

impl<B: BufMut> Writer<B> {
    fn head(&mut self, kind: u8, envelope: Envelope) {
        self.0.put_u8(kind);
        self.0.put_u32_le(envelope.group);
        self.0.put_u64_le(envelope.call);
    }

    fn request(&mut self, envelope: Envelope, request: &Request) {
        match request {
            Request::Append(append, shared) => {
                self.head(kind::APPEND, envelope);
                self.append(append);
                self.0.put_u64_le(*shared);
            }
            Request::Vote(candidacy) => {
                self.head(kind::VOTE, envelope);
                self.candidacy(candidacy);
            }
            Request::PreVote(candidacy) => {
                self.head(kind::PRE_VOTE, envelope);
                self.candidacy(candidacy);
            }
            Request::Transfer(transfer) => {
                self.head(kind::TRANSFER, envelope);
                self.transfer(transfer);
            }
            Request::Begin(begin) => {
                self.head(kind::BEGIN, envelope);
                self.begin(begin);
            }
            Request::Chunk {
                transfer,
                number,
                crc,
                bytes,
            } => {
                self.head(kind::CHUNK, envelope);
                self.0.put_u64_le(*transfer);
                self.0.put_u64_le(*number);
                self.0.put_u32_le(*crc);
                self.0.put_slice(bytes);
            }
            Request::End {
                vote,
                transfer,
                chunks,
            } => {
                self.head(kind::END, envelope);
                self.vote(vote);
                self.0.put_u64_le(*transfer);
                self.0.put_u64_le(*chunks);
            }
            Request::Poll(groups) => {
                self.head(kind::POLL, envelope);
                self.count(groups.len());
                groups.iter().for_each(|group| self.0.put_u32_le(*group));
            }
            Request::Ask => self.head(kind::ASK, envelope),
        }
    }

    fn reply(&mut self, envelope: Envelope, reply: &Reply) {
        match reply {
            Reply::Appended(appended) => {
                self.head(kind::APPENDED, envelope);
                self.appended(appended);
            }
            Reply::Voted(voted) => {
                self.head(kind::VOTED, envelope);
                self.voted(voted);
            }
            Reply::Transferred(transferred) => {
                self.head(kind::TRANSFERRED, envelope);
                self.transferred(transferred.as_ref().copied());
            }
            Reply::Next { number } => {
                self.head(kind::NEXT, envelope);
                self.0.put_u64_le(*number);
            }
            Reply::Ended { vote } => {
                self.head(kind::ENDED, envelope);
                self.vote(vote);
            }
            Reply::Reports(reports) => {
                self.head(kind::REPORTS, envelope);
                self.count(reports.len());
                reports
                    .iter()
                    .for_each(|report| self.report(report.as_ref()));
            }
            Reply::VoterState(state) => {
                self.head(kind::VOTER_STATE, envelope);
                self.vote(&state.vote);
                self.option(state.last.as_ref());
                self.0.put_u8(state.leads.into());
                self.0.put_u8(state.recovers.into());
            }
            Reply::Refused(refused) => {
                self.head(kind::REFUSED, envelope);
                self.0.put_u8(match refused {
                    RefusedRequest::NoGroup => 0,
                    RefusedRequest::NoTransfer => 1,
                    RefusedRequest::Failed => 2,
                });
            }
        }
    }

    fn append(&mut self, append: &AppendEntriesRequest<Types>) {
        self.vote(&append.vote);
        self.option(append.prev_log_id.as_ref());
        self.option(append.leader_commit.as_ref());
        self.entries(&append.entries);
    }

    pub(crate) fn entries(&mut self, entries: &[Entry]) {
        self.count(entries.len());
        for entry in entries {
            self.entry(entry);
        }
    }

    fn entry(&mut self, entry: &Entry) {
        self.position(&entry.log_id);
        match &entry.payload {
            EntryPayload::Blank => self.0.put_u8(0),
            EntryPayload::Normal(round) => {
                self.0.put_u8(1);
                self.round(round);
            }
            EntryPayload::Membership(membership) => {
                self.0.put_u8(2);
                self.members(membership);
            }
        }
    }

    fn round(&mut self, round: &ProposalBatch) {
        self.0.put_u64_le(round.time_millis);
        self.count(round.proposals.len());
        for proposal in round.proposals.iter() {
            self.count(proposal.len());
        }
        for proposal in round.proposals.iter() {
            self.0.put_slice(proposal);
        }
    }

    fn report(&mut self, report: Option<&Report>) {
        self.0.put_u8(report.is_some().into());
        if let Some(report) = report {
            self.vote(&report.vote);
            self.option(report.committed.as_ref());
            self.0.put_u8(report.is_current_leader.into());
            self.sets(&report.voters);
        }
    }

    fn sets(&mut self, sets: &[BTreeSet<u64>]) {
        self.short(sets.len());
        for set in sets {
            self.short(set.len());
            for id in set {
                self.0.put_u64_le(*id);
            }
        }
    }

    fn members(&mut self, membership: &Membership) {
        self.sets(membership.get_joint_config());
        self.short(membership.nodes().count());
        for (id, member) in membership.nodes() {
            self.0.put_u64_le(*id);
            self.short(member.address.len());
            self.0.put_slice(member.address.as_bytes());
        }
    }

    fn begin(&mut self, begin: &Begin) {
        self.vote(&begin.vote);
        self.0.put_u64_le(begin.transfer);
        self.0.put_u64_le(begin.time_millis);
        self.meta(&begin.meta);
    }

    pub(crate) fn meta(&mut self, meta: &SnapshotMeta) {
        self.option(meta.last_log_id.as_ref());
        self.option(meta.last_membership.log_id().as_ref());
        self.members(meta.last_membership.membership());
    }

    fn candidacy(&mut self, candidacy: &Candidacy) {
        self.vote(&candidacy.vote);
        self.option(candidacy.last.as_ref());
        self.0.put_u8(candidacy.is_transfer.into());
    }

    fn transfer(&mut self, transfer: &TransferLeaderRequest<Types>) {
        self.vote(transfer.from_leader());
        self.0.put_u64_le(*transfer.to_node_id());
        self.option(transfer.last_log_id());
    }

    fn appended(&mut self, appended: &AppendReply) {
        match appended {
            AppendReply::All => self.0.put_u8(0),
            AppendReply::Partly(position) => {
                self.0.put_u8(1);
                self.option(position.as_ref());
            }
            AppendReply::Conflict => self.0.put_u8(2),
            AppendReply::HigherVote(vote) => {
                self.0.put_u8(3);
                self.vote(vote);
            }
        }
    }

    fn voted(&mut self, voted: &VoteResponse<Types>) {
        self.vote(&voted.vote);
        self.0.put_u8(voted.vote_granted.into());
        self.option(voted.last_log_id.as_ref());
    }

    fn transferred(&mut self, transferred: Result<(), &TransferLeaderError<Types>>) {
        match transferred {
            Ok(()) => self.0.put_u8(0),
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                self.0.put_u8(1);
                self.vote(expected);
                self.vote(actual);
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                self.0.put_u8(2);
                self.option(expected.as_ref());
                self.option(actual.as_ref());
            }
        }
    }

    pub(crate) fn vote(&mut self, vote: &Vote) {
        self.0.put_u64_le(vote.leader_id.term);
        self.0.put_u64_le(vote.leader_id.voted_for);
        self.0.put_u8(vote.committed.into());
    }

    pub(crate) fn option(&mut self, position: Option<&LogId>) {
        self.0.put_u8(position.is_some().into());
        if let Some(position) = position {
            self.position(position);
        }
    }

    fn position(&mut self, position: &LogId) {
        self.0.put_u64_le(position.leader_id.term);
        self.0.put_u64_le(position.index);
    }

    /// Writes a count or length that [`crate::limits`] keeps far below 32 bits.
    fn count(&mut self, count: usize) {
        self.0.put_u32_le(u32::try_from(count).unwrap_or(u32::MAX));
    }

    /// Writes a count or length that [`crate::limits`] keeps far below 16 bits.
    fn short(&mut self, count: usize) {
        self.0.put_u16_le(u16::try_from(count).unwrap_or(u16::MAX));
    }
}
