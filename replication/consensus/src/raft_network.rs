//! Openraft's network traits over [`Rpc`]: a leader's or candidate's connection to another member.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};

use crate::config::Config;
use crate::raft_log::SharedLog;
use crate::rpc::{GroupPeer, Rpc};
use crate::rpc_error::{RpcError, error_of};
use crate::snapshot_transfer;
use crate::state_machine_adapter::{RaftSnapshot, SnapshotContent};
use crate::transport::Lane;
use crate::types::{MemberAddress, Types, Vote, last_log_id};
use crate::wire::{Begin, Candidacy, Reply, Request};

/// Makes [`Peer`]s for one group.
pub(crate) struct PeerFactory {
    pub(crate) rpc: Rc<Rpc>,
    pub(crate) group: u32,
    pub(crate) node: u64,
    /// The timeout after which a request counts as lost. Openraft's own timeouts are shorter, but it also counts late replies.
    pub(crate) time_limit: Duration,
    pub(crate) log: SharedLog,
    pub(crate) config: Config,
    /// Set while a leader without a majority must send no entries and no heartbeats.
    pub(crate) is_paused: Rc<Cell<bool>>,
}

impl RaftNetworkFactory<Types> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, member: &MemberAddress) -> Peer {
        if !member.address.is_empty() {
            self.rpc.recall(target, &member.address);
        }
        Peer {
            peer: GroupPeer {
                rpc: Rc::clone(&self.rpc),
                group: self.group,
                to: target,
            },
            node: self.node,
            time_limit: self.time_limit,
            log: self.log.clone(),
            config: self.config.clone(),
            is_paused: Rc::clone(&self.is_paused),
        }
    }
}

/// The network client for one member, used by one of openraft's tasks: replication, heartbeats or snapshots.
pub(crate) struct Peer {
    peer: GroupPeer,
    node: u64,
    time_limit: Duration,
    log: SharedLog,
    config: Config,
    is_paused: Rc<Cell<bool>>,
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotContent;

    /// Sends entries. Only one message with entries is in progress per member. A member that stopped reading therefore costs
    /// the leader [`crate::limits::APPEND_BYTES`]. More concurrent messages were not faster.
    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if self.is_paused.get() {
            return Err(self.error(RPCTypes::AppendEntries, RpcError::Paused));
        }
        let lane = if append.entries.is_empty() {
            Lane::Urgent
        } else {
            Lane::Entries
        };
        self.log.reporter.announces(append.leader_commit);
        let (previous, last) = (append.prev_log_id, last_log_id(&append));
        let request = Request::Append(append, self.log.shared());
        let result = match self.peer.call(lane, request, self.time_limit).await {
            Ok(Reply::Appended(appended)) => appended
                .to_result(previous, last)
                .ok_or(RpcError::UnexpectedReply),
            other => Err(error_of(other)),
        };
        result.map_err(|error| self.error(RPCTypes::AppendEntries, error))
    }

    async fn vote(
        &mut self,
        vote: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask(Request::Vote(Candidacy::new(&vote))).await
    }

    async fn pre_vote(
        &mut self,
        vote: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask(Request::PreVote(Candidacy::new(&vote))).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let SnapshotContent::Snapshot {
            time_millis,
            stream,
        } = snapshot.snapshot
        else {
            return Err(ReplicationClosed::new("only a snapshot can be sent").into());
        };
        let begin = Begin {
            vote,
            transfer: self.peer.rpc.number(),
            time_millis,
            meta: snapshot.meta,
        };
        let send = async {
            let sent =
                snapshot_transfer::send(&self.peer, begin, stream, &self.log, &self.config).await;
            let GroupPeer { rpc, group, to } = &self.peer;
            rpc.copies.ended(*group, *to, &sent).await;
            sent
        };
        match select(std::pin::pin!(cancel), std::pin::pin!(send)).await {
            Either::Left((closed, _)) => Err(closed.into()),
            Either::Right((Ok(vote), _)) => Ok(SnapshotResponse::new(vote)),
            Either::Right((Err(error), _)) => {
                Err(self.error(RPCTypes::InstallSnapshot, error).into())
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        transfer: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = Request::Transfer(transfer);
        let reply = self.peer.call(Lane::Urgent, request, self.time_limit);
        match reply.await {
            Ok(Reply::Transferred(transferred)) => Ok(transferred),
            other => Err(self.error(RPCTypes::TransferLeader, error_of(other))),
        }
    }
}

impl Peer {
    fn error(&self, action: RPCTypes, error: RpcError) -> RPCError<Types> {
        match error {
            RpcError::TimedOut(timeout) => RPCError::Timeout(Timeout {
                action,
                id: self.node,
                target: self.peer.to,
                timeout,
            }),
            RpcError::Unsent(_) | RpcError::Refused(_) | RpcError::Paused => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
            RpcError::UnexpectedReply | RpcError::Damaged | RpcError::ChunkRefused => {
                RPCError::Network(NetworkError::new(&error))
            }
        }
    }

    async fn ask(&self, request: Request) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let reply = self.peer.call(Lane::Urgent, request, self.time_limit);
        match reply.await {
            Ok(Reply::Voted(voted)) => Ok(voted),
            other => Err(self.error(RPCTypes::Vote, error_of(other))),
        }
    }
}
