//! The protocol of Redis' clients: RESP2, RESP3 and inline commands.
//!
//! ```text
//!  input -> pipeline   a run of GETs and SETs becomes a window of the engine, which writes the replies in place
//!        -> arguments  MGET, MSET, DEL, EXISTS: windows over the arguments, as they arrive
//!        -> commands   everything else, once its arguments have arrived
//! ```
//!
//! A member of a cluster has only a part of the keys. There the client library executes the operations (`cluster`).
//!
//! This folder knows the [`Executor`] and nothing of batchkv's own wire format. [`Session`] has no socket and no clock.
//!
//! A command of many arguments is executed while it arrives, so no command needs more memory than its longest argument.
//! Such a command is not atomic, as no batch is.
//!
//! Replies and errors are those of Redis 7, byte by byte; `tests/test_redis_clients.py` compares them.

mod all_records;
mod arguments;
mod bytes;
mod cluster;
mod commands;
mod connection_commands;
mod context;
mod inline;
mod operations;
mod parse;
mod pipeline;
mod replies;
mod session;

pub use bytes::Bytes;
pub(crate) use cluster::ClusterSession;
pub use session::Session;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use cluster::Forwarder;

use crate::executor::Executor;
use crate::native::session::{Progress, WindowBuffer};
use crate::net::connection::ThreadContext;
use crate::net::connection::protocol::{OutputBuffers, Protocol};
use batchkv_protocol::Counters;
use batchkv_security::{AccessControl, PeerAccess};

/// The state that the connections of one thread share.
pub(crate) struct ThreadState {
    buffers: OutputBuffers<Bytes>,
    /// Set if the server is a member of a cluster.
    forwarder: Option<Arc<Forwarder>>,
}

impl ThreadState {
    /// One state for each of the server's threads. `native` accepts native clients, if `access` lets them in.
    pub(crate) fn for_threads(
        is_member: bool,
        native: &TcpListener,
        access: &AccessControl,
    ) -> io::Result<impl Fn() -> Self + use<>> {
        let forwarder = match is_member {
            true => Some(Forwarder::for_threads(native.local_addr()?, access)),
            false => None,
        };
        Ok(move || Self {
            buffers: OutputBuffers::default(),
            forwarder: forwarder.as_ref().map(|forwarder| forwarder()),
        })
    }

    pub(crate) fn is_of_a_member(&self) -> bool {
        self.forwarder.is_some()
    }
}

/// An error reply, for a peer that is not served.
pub(crate) fn error_line(text: &str) -> Vec<u8> {
    format!("-ERR {text}\r\n").into_bytes()
}

impl<X: Executor> Protocol<X> for Session {
    type Input = Bytes;
    type Output = Bytes;
    const REQUEST: &'static str = "command";

    fn new(context: &ThreadContext<X>) -> Self {
        let partitioning = context.identity.map.live().partitioning();
        Self::new(partitioning, context.stats.clone())
    }

    fn let_in(&mut self, peer: PeerAccess) {
        self.let_in(peer);
    }

    fn is_denied(&self) -> bool {
        self.is_denied()
    }

    fn buffers(context: &ThreadContext<X>) -> &OutputBuffers<Bytes> {
        &context.resp.buffers
    }

    fn write_error(text: &str, out: &mut Bytes) {
        out.push(&error_line(text));
    }

    fn advance(
        &mut self,
        executor: &X,
        scratch: &mut WindowBuffer,
        input: &mut Bytes,
        out: &mut Bytes,
        bytes: usize,
    ) -> Progress {
        self.advance(executor, scratch, input, out, bytes)
    }

    fn counters(&self) -> Counters {
        self.counters()
    }

    fn frames(&self) -> u64 {
        self.frames()
    }

    fn is_mid_frame(&self) -> bool {
        self.is_mid_command()
    }

    fn has_quit(&self) -> bool {
        self.has_quit()
    }

    fn may_read_ahead(&self) -> bool {
        !self.is_stranger()
    }
}
