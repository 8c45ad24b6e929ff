//! The handshake between two nodes, without I/O.
//!
//! ```text
//! dialer                                                         listener
//! handshake := "bkvpeer\0" | version u16 | cluster u128 | from u64 | to u64  ->
//!         <-  0 u8 | nonce u64              welcome
//!         <-  1 u8 | length u16 | reason    refused, and closed
//! confirm := nonce u64                                           ->  frames follow, both ways
//! ```
//!
//! The nonce is new for each connection, so a recorded handshake cannot be replayed. The handshake is no authentication: any
//! program that reaches the port and speaks the protocol can claim any node id.

use bytes::{Buf, BufMut};

/// The first bytes of a connection from a peer. A client's connection begins with other bytes.
const MAGIC: [u8; 8] = *b"bkvpeer\0";
/// Version of the messages between nodes, and of the entries that their groups replicate. Nodes of different versions cannot
/// work together.
pub(crate) const VERSION: u16 = 3;
/// Length of a hello.
pub(crate) const HELLO_BYTES: usize = 8 + 2 + 16 + 8 + 8;
/// Longest reason of a refusal, in bytes.
pub(crate) const REASON_BYTES_MAX: usize = 256;

/// The words by which a refusal because of the version is recognised. Programs of all versions send them.
pub(crate) const ABOUT_VERSION: &str = "s' protocol";

/// The first message of the connecting node, with both node ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeHello {
    pub(crate) cluster: u128,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// Why a connection ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("this is no hello of a peer")]
    NoPeer,
    #[error(
        "it has version {0} of the servers' protocol, and this server {VERSION}: run one program on all servers"
    )]
    Version(u16),
    #[error("a node of cluster {0:032x}, which is another")]
    Cluster(u128),
    #[error("a hello for node {0}, which is another")]
    Target(u64),
    #[error("a hello from this node's own id")]
    Own,
    #[error("a confirmation of another connection")]
    Replayed,
}

impl NodeHello {
    pub(crate) fn write(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HELLO_BYTES);
        out.put_slice(&MAGIC);
        out.put_u16_le(VERSION);
        out.put_u128_le(self.cluster);
        out.put_u64_le(self.from);
        out.put_u64_le(self.to);
        out
    }

    /// Reads the hello of a connecting node, and checks that it is meant for node `node` of `cluster`.
    pub(crate) fn read(mut bytes: &[u8], cluster: u128, node: u64) -> Result<Self, HandshakeError> {
        if bytes.len() != HELLO_BYTES || bytes[..8] != MAGIC {
            return Err(HandshakeError::NoPeer);
        }
        bytes.advance(8);
        let version = bytes.get_u16_le();
        if version != VERSION {
            return Err(HandshakeError::Version(version));
        }
        let hello = Self {
            cluster: bytes.get_u128_le(),
            from: bytes.get_u64_le(),
            to: bytes.get_u64_le(),
        };
        if hello.cluster != cluster {
            return Err(HandshakeError::Cluster(hello.cluster));
        }
        if hello.to != node {
            return Err(HandshakeError::Target(hello.to));
        }
        if hello.from == node {
            return Err(HandshakeError::Own);
        }
        Ok(hello)
    }
}

/// Returns the refusal that is sent to the connecting node.
pub(crate) fn refusal(reason: &HandshakeError) -> Vec<u8> {
    let mut text = reason.to_string();
    text.truncate(REASON_BYTES_MAX);
    let mut out = vec![1];
    out.put_u16_le(text.len() as u16);
    out.put_slice(text.as_bytes());
    out
}

#[cfg(test)]
mod tests {
    use super::{HandshakeError, NodeHello};

    const HELLO: NodeHello = NodeHello {
        cluster: 77,
        from: 2,
        to: 3,
    };

    #[test]
    fn a_hello_is_read_back() {
        assert_eq!(NodeHello::read(&HELLO.write(), 77, 3), Ok(HELLO));
    }

    #[test]
    fn refused_peers_get_the_reason() {
        let bytes = HELLO.write();
        assert_eq!(
            NodeHello::read(&bytes, 78, 3),
            Err(HandshakeError::Cluster(77))
        );
        assert_eq!(
            NodeHello::read(&bytes, 77, 4),
            Err(HandshakeError::Target(3))
        );
        let own = NodeHello { from: 3, ..HELLO };
        assert_eq!(
            NodeHello::read(&own.write(), 77, 3),
            Err(HandshakeError::Own)
        );
        let mut newer = bytes.clone();
        newer[8] = 9;
        assert_eq!(
            NodeHello::read(&newer, 77, 3),
            Err(HandshakeError::Version(9))
        );
        for length in 0..bytes.len() {
            assert_eq!(
                NodeHello::read(&bytes[..length], 77, 3),
                Err(HandshakeError::NoPeer)
            );
        }
        for place in 0..8 {
            let mut other = bytes.clone();
            other[place] ^= 1;
            assert_eq!(NodeHello::read(&other, 77, 3), Err(HandshakeError::NoPeer));
        }
    }
}
