//! A server's identity, as stored on disk.

use crate::codec::{self, Malformed};
use std::collections::BTreeMap;
use wincode::{SchemaRead, SchemaWrite};

/// Programs without updates refuse a data directory with this format.
const FORMAT: u8 = 3;
/// The same layout, in the directories of clusters that had no updates.
const FORMAT_WITHOUT_UPDATES: u8 = 2;

/// The data that a server needs to return as the same member, besides its groups.
///
/// Encoding: the format, and the fields in their order.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub(crate) struct Identity {
    /// The cluster's id.
    pub(crate) cluster: u128,
    /// The server's id in it.
    pub server: u64,
    /// Its address for clients.
    pub(crate) address: String,
    /// Its address for other servers.
    pub(crate) peer_address: String,
    /// Number of the cluster's partitions; 0 until the server knows it.
    pub(super) partitions: u32,
    /// Partitions whose groups have ended on this server, with their last incarnations. The server never creates these
    /// groups again.
    pub(super) left: BTreeMap<u32, u64>,
    /// Other servers have replaced it: at its next start it is a new server.
    pub(super) is_replaced: bool,
}

impl Identity {
    /// A new member, still without addresses.
    pub(super) fn new(cluster: u128, server: u64) -> Self {
        Self {
            cluster,
            server,
            address: String::new(),
            peer_address: String::new(),
            partitions: 0,
            left: BTreeMap::new(),
            is_replaced: false,
        }
    }

    /// Records that the group of one incarnation of a partition ends on this server.
    pub(super) fn leave(&mut self, partition: u32, incarnation: u64) {
        self.left.insert(partition, incarnation);
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        codec::encode(FORMAT, self)
    }

    /// Decodes an encoded identity.
    ///
    /// # Errors
    /// When the bytes are not an identity.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let is_old = bytes.first() == Some(&FORMAT_WITHOUT_UPDATES);
        let format = if is_old {
            FORMAT_WITHOUT_UPDATES
        } else {
            FORMAT
        };
        codec::decode("a server's identity", format, bytes)
    }
}
