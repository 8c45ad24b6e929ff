//! Passes requests of other members to openraft.

use std::cell::Cell;
use std::future::ready;
use std::rc::Rc;

#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::Snapshot;
use tokio::time::{sleep, timeout};

use super::last_contact::LastContact;
use crate::journal::{EntrySource, GroupJournal, SnapshotReceiver};
use crate::limits::{CAPACITY_POLL_TIME, CAPACITY_WAIT_MAX};
use crate::log_pool::LogPool;
use crate::monotonic_clock;
use crate::poll::report::Report;
use crate::raft_log::SharedLog;
use crate::rpc::{Rpc, RpcHandler};
use crate::snapshot_permits::SnapshotPermits;
use crate::snapshot_transfer::{TransferEnd, TransferReceiver};
use crate::state_machine_adapter::{Raft, SnapshotContent};
use crate::types::{LogId, Types, Vote, last_log_id};
use crate::wire::{AppendReply, Begin, RefusedRequest, Reply, Request, VoterState};

/// Serves the requests that other members of a group send to this one.
pub(crate) struct GroupRpcHandler {
    pub(crate) raft: Raft,
    pub(crate) log: SharedLog,
    pub(crate) receiver: TransferReceiver,
    group: u32,
    permits: Rc<SnapshotPermits>,
    log_pool: Rc<LogPool>,
    pub(super) last_contact: LastContact,
    /// The least last entry that a candidate must have to get this member's vote; `None` while the member does not vote: see
    /// [`eligibility`](super::eligibility).
    pub(super) votes_from: Cell<Option<Option<LogId>>>,
    /// The member's last entry when it left the group, if it did.
    pub(super) had: Option<LogId>,
    /// Whether the member may have lost entries that it had acknowledged.
    pub(super) recovers: Cell<bool>,
}

impl RpcHandler for GroupRpcHandler {
    fn serve(self: Rc<Self>, from: u64, request: Request) -> LocalBoxFuture<'static, Reply> {
        async move { self.reply(from, request).await }
            .unwrap_or_else(Reply::Refused)
            .boxed_local()
    }

    fn report(&self) -> Option<Report> {
        self.log.report().filter(|_| !self.recovers.get())
    }
}

impl GroupRpcHandler {
    /// `votes`: whether the member votes from the start. `had` and `recovers` are as in the fields.
    pub(super) fn new(
        (raft, log): (&Raft, &SharedLog),
        rpc: &Rpc,
        group: u32,
        last_contact: &LastContact,
        votes: bool,
        (had, recovers): (Option<LogId>, bool),
    ) -> Rc<Self> {
        Rc::new(Self {
            raft: raft.clone(),
            log: log.clone(),
            receiver: TransferReceiver::default(),
            group,
            permits: Rc::clone(&rpc.snapshot_permits),
            log_pool: Rc::clone(&rpc.log_pool),
            last_contact: last_contact.clone(),
            votes_from: Cell::new(votes.then_some(had)),
            had,
            recovers: Cell::new(recovers),
        })
    }

    async fn reply(&self, from: u64, request: Request) -> Result<Reply, RefusedRequest> {
        let failed = |_| RefusedRequest::Failed;
        match request {
            Request::Append(append, shared) => {
                let last_contact = monotonic_clock::now();
                if !append.entries.is_empty() {
                    self.wait_for_capacity(append.leader_commit).await?;
                }
                let appended = self.append(append).await?;
                if !matches!(appended, AppendReply::HigherVote(_)) {
                    self.last_contact.note(last_contact);
                    self.log.set_shared(shared);
                }
                Ok(Reply::Appended(appended))
            }
            Request::Vote(candidacy) | Request::PreVote(candidacy)
                if self
                    .votes_from
                    .get()
                    .is_none_or(|floor| candidacy.last < floor) =>
            {
                Err(RefusedRequest::Failed)
            }
            // The node answers polls for all its groups.
            Request::Poll(_) => Err(RefusedRequest::Failed),
            Request::Ask => Ok(Reply::VoterState(VoterState {
                vote: self.vote(),
                last: self.log.last(),
                leads: { self.raft.server_metrics().borrow_watched().state }.is_leader(),
                recovers: self.recovers.get(),
            })),
            Request::Vote(candidacy) => {
                let voted = self.raft.vote(candidacy.to_request(self.vote())).await;
                voted.map(Reply::Voted).map_err(failed)
            }
            Request::PreVote(candidacy) => {
                let voted = self.raft.pre_vote(candidacy.to_request(self.vote())).await;
                voted.map(Reply::Voted).map_err(failed)
            }
            Request::Transfer(transfer) => {
                let transferred = self.raft.handle_transfer_leader(transfer);
                transferred
                    .await
                    .map(Reply::Transferred)
                    .map_err(|_| RefusedRequest::Failed)
            }
            Request::Begin(begin) => self.begin(from, *begin).await,
            Request::Chunk {
                transfer,
                number,
                crc,
                bytes,
            } => {
                self.permits.renew(self.group, monotonic_clock::now());
                let taken = self.receiver.chunk(from, transfer, number, crc, bytes);
                let reply = taken.await;
                if matches!(reply, Reply::Refused(RefusedRequest::Failed)) {
                    self.permits.end(self.group);
                }
                Ok(reply)
            }
            Request::End {
                vote,
                transfer,
                chunks,
            } => self.end(from, vote, transfer, chunks).await,
        }
    }

    /// After a refusal the leader sends its entries again.
    async fn wait_for_capacity(&self, leader_commit: Option<LogId>) -> Result<(), RefusedRequest> {
        let capacity = timeout(
            CAPACITY_WAIT_MAX,
            self.log.wait_for_capacity(EntrySource::Leader),
        )
        .await;
        let are_committed = leader_commit > self.log.last();
        let refuses = |journal: &GroupJournal| journal.refuses_entries(are_committed);
        if capacity.is_err() || self.log.journal().is_some_and(refuses) {
            return Err(RefusedRequest::Failed);
        }
        Ok(())
    }

    async fn append(
        &self,
        mut append: AppendEntriesRequest<Types>,
    ) -> Result<AppendReply, RefusedRequest> {
        let ids = append.entries.iter().map(|entry| entry.log_id);
        let mut ids = append.prev_log_id.into_iter().chain(ids);
        if ids.any(|id| self.contradicts(id)) && append.vote >= self.vote() {
            return Err(self.diverge().await);
        }
        let vote = append.vote;
        let fits = { append.prev_log_id }.is_none_or(|id| self.log.reaches(id));
        // Openraft also remembers a commit index whose entries the member lacks. If a majority then loses these entries with its
        // power, openraft applies entries that do not exist, and panics.
        let last = last_log_id(&append);
        let known = last.filter(|_| fits && vote >= self.vote());
        append.leader_commit = append.leader_commit.min(known);
        let appended = self.raft.append_entries(append).await;
        let result = appended.map_err(|_| RefusedRequest::Failed)?;
        Ok(AppendReply::new(&result, last))
    }

    fn contradicts(&self, id: LogId) -> bool {
        #[cfg(feature = "mutants")]
        if mutant::is(Mutant::DivergedReplica) {
            return false;
        }
        self.log.contradicts(id)
    }

    /// Stops the group on this member. The group has continued without an entry that was applied here, and a state machine
    /// cannot undo entries. The member has to leave the group, and then receives a new copy.
    async fn diverge(&self) -> RefusedRequest {
        self.log.diverge();
        let _already_stopped = self.raft.shutdown().await;
        RefusedRequest::Failed
    }

    pub(super) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    async fn begin(&self, from: u64, begin: Begin) -> Result<Reply, RefusedRequest> {
        let own = self.vote();
        if own > begin.vote {
            return Ok(Reply::Ended { vote: own });
        }
        let last = begin.meta.last_log_id;
        if last.is_some_and(|last| self.contradicts(last)) {
            return Err(self.diverge().await);
        }
        if let Some(reply) = self.receiver.resumed(from, &begin) {
            return Ok(reply);
        }
        // This transfer may wait for a checkpoint, which would wait for an earlier one that has broken off.
        self.receiver.abort();
        // The leader repeats a transfer soon after this refusal, and reports no failure.
        let permit = timeout(CAPACITY_WAIT_MAX, self.wait_for_permit()).await;
        permit.map_err(|_elapsed| RefusedRequest::NoTransfer)?;
        let import = self
            .raft
            .with_state_machine(|adapter| Box::pin(ready(adapter.import())))
            .await
            .map_err(|_| RefusedRequest::Failed)?;
        let Some(import) = import else {
            self.permits.end(self.group);
            return Err(RefusedRequest::NoTransfer);
        };
        let import = SnapshotReceiver::begin(import, self.log.journal());
        Ok(self.receiver.begin(from, begin, import))
    }

    /// A member without entries has no state that it would hold twice.
    async fn wait_for_permit(&self) {
        let take = || {
            self.permits
                .take(self.group, self.log_pool.logs(), monotonic_clock::now())
        };
        let is_delayed = || {
            self.log
                .journal()
                .is_some_and(GroupJournal::delays_snapshots)
        };
        while self.log.last().is_some() && (is_delayed() || !take()) {
            sleep(CAPACITY_POLL_TIME).await;
        }
    }

    async fn end(
        &self,
        from: u64,
        vote: Vote,
        transfer: u64,
        chunks: u64,
    ) -> Result<Reply, RefusedRequest> {
        let (begin, receiver) = match self.receiver.end(from, transfer, chunks) {
            TransferEnd::Install { begin, import } => (begin, import),
            TransferEnd::Installing => return Ok(Reply::Next { number: chunks }),
            TransferEnd::Installed => return Ok(Reply::Ended { vote: self.vote() }),
            TransferEnd::Unknown => return Err(RefusedRequest::NoTransfer),
        };
        self.log.observe(begin.time_millis);
        let snapshot = Snapshot {
            meta: begin.meta,
            snapshot: SnapshotContent::Import {
                time_millis: begin.time_millis,
                receiver,
            },
        };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        self.permits.end(self.group);
        self.receiver.installed(installed.is_ok());
        match installed {
            Ok(response) => Ok(Reply::Ended {
                vote: response.vote,
            }),
            Err(_stopped) => Err(RefusedRequest::Failed),
        }
    }
}
