//! How a server joins a cluster, and how restarted members find each other. The server asks the servers that its command line
//! names.
//!
//! It connects as a peer. It may not know its cluster, its own id or the id of the other server, so all three are 0 in its
//! hello. The hello's features have its [`DurabilityLevel`], its [`LoginPolicy`] and its [`EvictionScope`].
//! After the other server's hello it sends its request.
//!
//! ```text
//! JoinRequest := tag 20 | token | address | peer address | machine | intent
//! intent      := 0 join | 1 found | 2 return: cluster, server
//! JoinAnswer  := tag 21 | 0 joined: cluster, server, directory | 1 ask: address | 2 wait: reason | 3 refused: reason
//!                       | 4 no cluster | 5 undecided: reason | 6 yourself
//!                       | 7 member: cluster, server, peer address, membership
//! ```
//!
//! A server that is not yet a member itself answers without a hello.

use crate::frame::Malformed;
use crate::hello::Role;
use crate::limits::ADDRESS_BYTES_MAX;
use crate::{DurabilityLevel, EvictionScope, LoginPolicy};
use std::time::Duration;
use wincode::{SchemaRead, SchemaWrite};

/// The role in the hello of a server that wants to join.
pub const NEWCOMER: Role = Role::Peer {
    cluster: 0,
    from: 0,
    to: 0,
};

/// After its answer to a server that wants to [found](Intent::Found) a cluster, a server leaves that to it for this time.
pub const PROMISE_TIME: Duration = Duration::from_secs(5);

/// A server's request to join a cluster, or to return to it.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct JoinRequest {
    /// A random number, new at each start of the server. A server that asks again with the same token gets the same id.
    pub token: u128,
    /// The server's address for clients, `host:port`, 1 to [`ADDRESS_BYTES_MAX`] bytes.
    pub address: String,
    /// The server's address for its peers, with the same limits.
    pub peer_address: String,
    /// A number that is the same for servers that fail together.
    pub machine: u64,
    /// The purpose of the request.
    pub intent: Intent,
    /// It travels in the hello of the request's connection, because older servers refuse a longer request.
    #[wincode(skip)]
    pub durability: Option<DurabilityLevel>,
    /// It travels in the hello, for the same reason.
    #[wincode(skip)]
    pub logins: LoginPolicy,
    /// The server's `--when-full`. It travels in the hello, because older servers refuse a longer request.
    #[wincode(skip)]
    pub eviction: EvictionScope,
}

/// The purpose of a [`JoinRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Intent {
    /// Join a cluster.
    Join,
    /// Join a cluster, or found one, because none of the servers that were asked knows a cluster. If the other server knows none
    /// either, its answer is a promise for [`PROMISE_TIME`]: it founds no cluster and gives no other server the same promise.
    Found,
    /// The server is already a member. It reports its current addresses and asks which server it has reached.
    Return {
        /// Its cluster.
        cluster: u128,
        /// Its node id.
        server: u64,
    },
}

/// The answer to a [`JoinRequest`].
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum JoinAnswer {
    /// The server is now a member of the cluster.
    Joined {
        /// The cluster's id.
        cluster: u128,
        /// The server's node id until it restarts.
        server: u64,
        /// How many times the cluster's directory was recovered.
        directory: u64,
    },
    /// Another server can accept the request.
    Ask {
        /// That server's address for clients.
        address: String,
    },
    /// A cluster exists, but no server can accept the request at the moment. Ask again.
    Wait {
        /// The reason, as text.
        reason: String,
    },
    /// The cluster will never accept the server.
    Refused {
        /// The reason, as text.
        reason: String,
    },
    /// The server that was asked knows no cluster and has not joined one.
    NoCluster,
    /// The server that was asked has no cluster yet, but is about to found or join one. Ask again.
    Undecided {
        /// The reason, as text.
        reason: String,
    },
    /// The server has asked itself.
    Yourself,
    /// The server that was asked is a member, too.
    Member {
        /// Its cluster.
        cluster: u128,
        /// Its node id.
        server: u64,
        /// Its address for its peers.
        peer_address: String,
        /// Its knowledge about the server that asks.
        membership: Membership,
    },
}

/// One member's knowledge about another member that returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Membership {
    /// Unknown: the member belongs to another cluster, or is only starting itself.
    Unknown,
    /// The returning server is a member.
    Present,
    /// Other servers have replaced the returning server. It can only join as a new server.
    Replaced,
}

impl JoinRequest {
    pub(crate) fn check(&self) -> Result<(), Malformed> {
        let is_allowed = |address: &String| (1..=ADDRESS_BYTES_MAX).contains(&address.len());
        if is_allowed(&self.address) && is_allowed(&self.peer_address) {
            Ok(())
        } else {
            Err(Malformed::Control)
        }
    }
}
