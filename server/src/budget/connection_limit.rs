//! Counts open connections against `--max-connections`.
//!
//! A cluster's member also has a reserve for other members and operators, so that clients cannot lock them out. Only a hello tells
//! them from clients. So a native connection beyond the limit waits in the reserve until its hello, and is refused if it is a client's.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use batchkv_protocol::Role;
use batchkv_security::Rights;

use crate::stats::{CloseReason, Stats};

/// The connections that a cluster's member accepts beyond its limit. Each member needs two, and operators few.
pub const RESERVED_CONNECTIONS: u64 = 256;
/// The time in which a connection beyond the limit must send its hello.
pub(crate) const RESERVE_HELLO_TIME: Duration = Duration::from_secs(1);

/// The start of the client id with which a member forwards operations.
const MEMBER_ID_PREFIX: [u8; 8] = *b"bkv-peer";

/// A new client id of a member.
#[cfg(feature = "dispatch")]
pub(crate) fn member_id() -> [u8; 16] {
    use std::hash::{BuildHasher as _, RandomState};
    let random = RandomState::new().hash_one("member");
    (u128::from(random) << 64 | u128::from(u64::from_le_bytes(MEMBER_ID_PREFIX))).to_le_bytes()
}

/// Whether a peer with this hello is a member or an operator. With users, no other peer has the right to administer.
pub(crate) fn may_use_reserve(role: Role, rights: Rights) -> bool {
    let is_client = matches!(role, Role::Client { id } if !id.starts_with(&MEMBER_ID_PREFIX));
    !is_client && rights.include(Rights::ADMIN)
}

/// The limit of one listener.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionLimit {
    pub(crate) clients_max: u64,
    pub(crate) has_reserve: bool,
}

/// The reason for a refused client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0} connections are open, and no more are allowed: close some, or raise --max-connections"
)]
pub(crate) struct TooManyConnections(u64);

/// Counts an admitted connection as open until it is dropped, on any thread.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    stats: Arc<Stats>,
    thread: usize,
    limit: ConnectionLimit,
    address: Option<IpAddr>,
    is_reserved: bool,
    is_quiet: bool,
    /// Set while a connection beyond the limit has not shown that it is a member's or an operator's.
    pub(crate) refusal: Option<TooManyConnections>,
    /// Whether the connection counts as dropped if it ends now.
    pub(crate) dropped: bool,
}

impl OpenConnection {
    /// A connection of the thread with the number `thread`, if the limit allows it.
    pub(crate) fn admit(
        stats: &Arc<Stats>,
        thread: usize,
        limit: ConnectionLimit,
    ) -> Result<Self, TooManyConnections> {
        let clients = stats
            .connections()
            .saturating_sub(stats.reserved_connections.load(Relaxed));
        let refusal =
            (clients >= limit.clients_max).then_some(TooManyConnections(limit.clients_max));
        if let Some(refusal) = refusal
            && !(limit.has_reserve && take_reserved(stats))
        {
            stats.closed(CloseReason::Crowded);
            return Err(refusal);
        }
        stats.thread(thread).connections.fetch_add(1, Relaxed);
        Ok(Self {
            stats: stats.clone(),
            thread,
            limit,
            address: None,
            is_reserved: refusal.is_some(),
            is_quiet: false,
            refusal,
            dropped: false,
        })
    }

    /// Counts the connection for its peer's address.
    pub(crate) fn with_address(mut self, address: IpAddr) -> Self {
        self.stats.addresses.opened(address);
        self.address = Some(address);
        self
    }

    /// A quiet connection hardly keeps new ones away from its thread.
    #[inline]
    pub(crate) fn set_quiet(&mut self, is_quiet: bool) {
        let count = &self.stats.thread(self.thread).quiet_connections;
        if is_quiet && !self.is_quiet {
            count.fetch_add(1, Relaxed);
        } else if self.is_quiet && !is_quiet {
            count.fetch_sub(1, Relaxed);
        }
        self.is_quiet = is_quiet;
    }

    /// The peer has turned out to be a member or an operator.
    pub(crate) fn move_to_reserve(&mut self) {
        self.refusal = None;
        if self.limit.has_reserve && !self.is_reserved {
            self.is_reserved = take_reserved(&self.stats);
        }
    }
}

fn take_reserved(stats: &Stats) -> bool {
    let take = |used| (used < RESERVED_CONNECTIONS).then_some(used + 1);
    stats
        .reserved_connections
        .try_update(Relaxed, Relaxed, take)
        .is_ok()
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.set_quiet(false);
        if let Some(address) = self.address {
            self.stats.addresses.closed(address);
        }
        let thread = self.stats.thread(self.thread);
        thread.connections.fetch_sub(1, Relaxed);
        thread.dropped.fetch_add(self.dropped.into(), Relaxed);
        self.stats
            .reserved_connections
            .fetch_sub(self.is_reserved.into(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_connections_spread_over_the_threads_beside_idle_ones() {
        let stats = Arc::new(Stats::new(2));
        let limit = ConnectionLimit {
            clients_max: 1000,
            has_reserve: false,
        };
        let admit = |thread| OpenConnection::admit(&stats, thread, limit).unwrap();
        let next_two = || {
            let first = admit(stats.idlest(1));
            [first.thread, stats.idlest(first.thread)]
        };
        let _one = admit(1);
        assert_eq!(next_two(), [0, 1]);
        let mut many = [1; 10].map(admit);
        assert_eq!(next_two(), [0, 0]);
        many.iter_mut().for_each(|it| it.set_quiet(true));
        assert_eq!(next_two(), [0, 1]);
        drop(many);
        let mut more = [1; 100].map(admit);
        more.iter_mut().for_each(|it| it.set_quiet(true));
        assert_eq!(next_two(), [0, 0]);
        drop(more);
        let _second = admit(1);
        assert_eq!(next_two(), [0, 0]);
    }

    #[test]
    fn members_take_no_clients_place_and_the_reserve_is_bounded() {
        let stats = Arc::new(Stats::new(1));
        let admit = |has_reserve| {
            OpenConnection::admit(
                &stats,
                0,
                ConnectionLimit {
                    clients_max: 1,
                    has_reserve,
                },
            )
        };
        let mut member = admit(true).unwrap();
        member.move_to_reserve();
        let client = admit(true).unwrap();
        assert_eq!(client.refusal, None);
        assert!(admit(false).is_err());
        let waiting: Vec<_> = std::iter::from_fn(|| admit(true).ok()).collect();
        assert_eq!(waiting.len() as u64, RESERVED_CONNECTIONS - 1);
        assert!(waiting.iter().all(|it| it.refusal.is_some()));
        drop((member, waiting));
        assert!(admit(false).is_err() && admit(true).is_ok());
    }
}
