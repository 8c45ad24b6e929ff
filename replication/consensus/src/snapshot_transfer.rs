//! Transfers a snapshot to a member, in chunks of up to [`CHUNK_BYTES`].
//!
//! ```text
//! leader                                        member
//! begin (vote, log id, members, time)  ------>  if its vote is higher: replies with it, and the transfer ends
//!                                      <------  next 0, or the position of the same transfer
//! chunk n with its CRC                 ------>  accepted if number and CRC are right
//!                                      <------  next n + 1, or n again
//! end (number of chunks)               ------>  complete: replaces the state; entries follow it
//!                                      <------  ended, with the member's vote
//! ```
//!
//! Each chunk is only sent once the previous one is accepted, so neither side holds more than one. There is one chunk per
//! round trip, with pauses in between ([`snapshot_throttle`](crate::snapshot_throttle)). A lost chunk is resent, over a new
//! connection if necessary. A chunk that arrives damaged [`CHUNK_TRIES_MAX`] times ends the transfer. The next transfer
//! begins with a new snapshot.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use batchkv_retry::backoff;
use bytes::Bytes;

use crate::config::Config;
use crate::dyn_state_machine::DynSnapshot;
use crate::journal::SnapshotReceiver;
use crate::limits::{
    CAPACITY_POLL_TIME, CHUNK_BYTES, CHUNK_LOST_MAX, CHUNK_TRIES_MAX, IMPORT_IDLE_MAX,
};
use crate::monotonic_clock;
use crate::raft_log::SharedLog;
use crate::rpc::GroupPeer;
use crate::rpc_error::{RpcError, error_of};
use crate::transport::Lane;
use crate::types::Vote;
use crate::wire::{Begin, RefusedRequest, Reply, Request};

/// Sends a snapshot, and returns the member's vote once the member has installed it.
pub(crate) async fn send(
    peer: &GroupPeer,
    begin: Begin,
    mut snapshot: Box<dyn DynSnapshot>,
    log: &SharedLog,
    config: &Config,
) -> Result<Vote, RpcError> {
    let time_limit = config.election_max;
    let (vote, transfer) = (begin.vote, begin.transfer);
    let stands_at = begin.meta.last_log_id.map_or(0, |id| id.index);
    // The member may first have to wait for a permit.
    log.keep_for(peer.to, stands_at);
    let first = Request::Begin(Box::new(begin));
    match call(peer, first, time_limit).await? {
        Reply::Next { number: 0 } => {}
        Reply::Ended { vote } => return Ok(vote),
        _ => return Err(RpcError::UnexpectedReply),
    }
    let mut copy = peer.rpc.copies.begin();
    let mut number = 0;
    let mut began = monotonic_clock::now();
    while let Some(chunk) = snapshot.next().await {
        let bytes = chunk.len();
        debug_assert!(bytes <= CHUNK_BYTES, "a chunk of {bytes}");
        send_chunk(peer, transfer, number, chunk, time_limit).await?;
        number += 1;
        let is_falling_behind =
            snapshot.is_falling_behind() || log.bytes() > log.pooled.limits(config).max;
        copy.rest(began, bytes, is_falling_behind).await;
        began = monotonic_clock::now();
    }
    let last = Request::End {
        vote,
        transfer,
        chunks: number,
    };
    end(peer, last, number, time_limit).await
}

/// Waits until the member has installed the snapshot. While it is installing, it replies with the number after the last
/// chunk.
async fn end(
    peer: &GroupPeer,
    last: Request,
    chunks: u64,
    time_limit: Duration,
) -> Result<Vote, RpcError> {
    loop {
        match call(peer, last.clone(), time_limit).await {
            Ok(Reply::Ended { vote }) => return Ok(vote),
            Ok(Reply::Next { number }) if number == chunks => {
                tokio::time::sleep(time_limit / 16).await;
            }
            other => return Err(error_of(other)),
        }
    }
}

async fn send_chunk(
    peer: &GroupPeer,
    transfer: u64,
    number: u64,
    bytes: Bytes,
    time_limit: Duration,
) -> Result<(), RpcError> {
    for _damaged in 0..CHUNK_TRIES_MAX {
        let chunk = Request::Chunk {
            transfer,
            number,
            crc: crc32c::crc32c(&bytes),
            bytes: bytes.clone(),
        };
        match call(peer, chunk, time_limit).await {
            Ok(Reply::Next { number: next }) if next == number + 1 => return Ok(()),
            Ok(Reply::Next { number: next }) if next == number => {}
            Err(RpcError::Refused(RefusedRequest::Failed)) => return Err(RpcError::ChunkRefused),
            other => return Err(error_of(other)),
        }
    }
    Err(RpcError::Damaged)
}

/// Repeats a request until there is a reply, because messages may be lost.
async fn call(peer: &GroupPeer, request: Request, time_limit: Duration) -> Result<Reply, RpcError> {
    let mut tries = 1;
    loop {
        match peer.call(Lane::Snapshot, request.clone(), time_limit).await {
            Err(RpcError::Unsent(_) | RpcError::TimedOut(_)) if tries < CHUNK_LOST_MAX => {
                tokio::time::sleep(backoff(time_limit / 16, time_limit, tries - 1)).await;
                tries += 1;
            }
            reply => return reply,
        }
    }
}

/// The state of a transfer after its end was announced.
pub(crate) enum TransferEnd {
    /// It is complete: install it, and then call [`TransferReceiver::installed`].
    Install {
        begin: Box<Begin>,
        import: SnapshotReceiver,
    },
    /// It is being installed.
    Installing,
    /// It is installed.
    Installed,
    /// It is unknown or incomplete.
    Unknown,
}

/// Receives snapshots for one group: one transfer at a time, the newest.
#[derive(Default)]
pub(crate) struct TransferReceiver {
    arriving: RefCell<Option<IncomingTransfer>>,
    /// The transfer that ended last: its sender, its number, and whether it is installed.
    ended: Cell<Option<(u64, u64, bool)>>,
}

struct IncomingTransfer {
    from: u64,
    begin: Begin,
    next: u64,
    /// `None` while a chunk is processed.
    import: Option<SnapshotReceiver>,
    touched: Duration,
}

impl TransferReceiver {
    /// Returns the position of the present transfer, if `begin` is a repetition of its beginning.
    pub(crate) fn resumed(&self, from: u64, begin: &Begin) -> Option<Reply> {
        let arriving = self.arriving.borrow();
        let arriving = arriving.as_ref()?;
        let same = arriving.from == from && arriving.begin == *begin;
        same.then_some(Reply::Next {
            number: arriving.next,
        })
    }

    /// Begins a transfer, and drops any earlier one that is incomplete.
    pub(crate) fn begin(&self, from: u64, begin: Begin, import: SnapshotReceiver) -> Reply {
        self.arriving.replace(Some(IncomingTransfer {
            from,
            begin,
            next: 0,
            import: Some(import),
            touched: monotonic_clock::now(),
        }));
        Reply::Next { number: 0 }
    }

    /// Accepts the next chunk, and replies with the number of the chunk expected after it.
    pub(crate) async fn chunk(
        &self,
        from: u64,
        transfer: u64,
        number: u64,
        crc: u32,
        bytes: Bytes,
    ) -> Reply {
        // The sender repeats a chunk that waits for a slow disk. An early reply would tell it that the chunk was damaged.
        while self.is_taking(from, transfer) {
            tokio::time::sleep(CAPACITY_POLL_TIME).await;
        }
        let (next, import) = match &mut *self.arriving.borrow_mut() {
            Some(arriving) if arriving.is(from, transfer) => {
                arriving.touched = monotonic_clock::now();
                let wanted = arriving.next == number && crc32c::crc32c(&bytes) == crc;
                let import = if wanted { arriving.import.take() } else { None };
                (arriving.next, import)
            }
            _ => return Reply::Refused(RefusedRequest::NoTransfer),
        };
        let Some(mut import) = import else {
            return Reply::Next { number: next };
        };
        let taken = import.take(bytes).await;
        if let Err(reason) = &taken {
            tracing::warn!("a copy from server {from} is refused: {reason}");
        }
        let mut slot = self.arriving.borrow_mut();
        match slot.as_mut() {
            Some(arriving) if arriving.is(from, transfer) && taken.is_ok() => {
                arriving.import = Some(import);
                arriving.next += 1;
                Reply::Next {
                    number: arriving.next,
                }
            }
            Some(arriving) if arriving.is(from, transfer) => {
                *slot = None;
                Reply::Refused(RefusedRequest::Failed)
            }
            _ => Reply::Refused(RefusedRequest::NoTransfer),
        }
    }

    fn is_taking(&self, from: u64, transfer: u64) -> bool {
        let arriving = self.arriving.borrow();
        arriving
            .as_ref()
            .is_some_and(|it| it.is(from, transfer) && it.import.is_none())
    }

    /// Ends a transfer of `chunks` chunks, if all of them have arrived.
    pub(crate) fn end(&self, from: u64, transfer: u64, chunks: u64) -> TransferEnd {
        match self.ended.get() {
            Some((node, number, done)) if (node, number) == (from, transfer) => {
                return if done {
                    TransferEnd::Installed
                } else {
                    TransferEnd::Installing
                };
            }
            _ => {}
        }
        let mut slot = self.arriving.borrow_mut();
        match slot.take() {
            Some(IncomingTransfer {
                begin,
                next,
                import: Some(import),
                from: sender,
                ..
            }) if (sender, begin.transfer, next) == (from, transfer, chunks) => {
                self.ended.set(Some((from, transfer, false)));
                TransferEnd::Install {
                    begin: Box::new(begin),
                    import,
                }
            }
            other => {
                *slot = other;
                TransferEnd::Unknown
            }
        }
    }

    /// Records whether the snapshot of the last transfer was installed.
    pub(crate) fn installed(&self, well: bool) {
        let ended = self.ended.get().filter(|_| well);
        self.ended
            .set(ended.map(|(from, transfer, _)| (from, transfer, true)));
    }

    /// Drops an incomplete transfer.
    pub(crate) fn abort(&self) {
        self.arriving.take();
    }

    /// Drops a transfer whose sender is silent.
    pub(crate) fn expire_idle(&self) {
        let mut slot = self.arriving.borrow_mut();
        let silent = |arriving: &IncomingTransfer| {
            monotonic_clock::now().saturating_sub(arriving.touched) > IMPORT_IDLE_MAX
        };
        if slot.as_ref().is_some_and(silent) {
            *slot = None;
        }
    }
}

impl IncomingTransfer {
    fn is(&self, from: u64, transfer: u64) -> bool {
        self.from == from && self.begin.transfer == transfer
    }
}
