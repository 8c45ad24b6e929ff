//! The protocol of Redis' clients: RESP2, RESP3 and inline commands.
//!
//! ```text
//!  input -+- get_and_set  plain GET and SET ------------+-> window -> dispatch::Pipeline -> answers -> replies
//!         +- arguments    MGET, MSET, DEL, EXISTS ------+
//!         +- strings      one operation for a command --'
//!         +- scripts, transaction, rare commands -> key_queues -> buffered_record, lua -+-> dispatch::Store, in a task
//!         +- keyspace   SCAN, KEYS, DBSIZE, FLUSHDB ------------------------------------'
//!         '- connection_commands, info, sentinel
//! ```
//!
//! The table in `commands` drives parsing, rights and `COMMAND`. `strings` defines what each command does to a record.
//!
//! This folder does not know which kind of server it is on. [`Session`] has no socket.
//!
//! A command of many arguments is executed while it arrives, so it needs no more memory than its longest argument.
//! Such a command is not atomic, as no batch is.
//!
//! Replies and errors are those of Redis 7, byte by byte; `tests/test_redis_clients.py` compares them.

pub(crate) mod answers;
mod arguments;
mod bounded_map;
mod buffered_record;
mod bytes;
mod client_counters;
mod commands;
mod connection_commands;
mod database;
mod get_and_set;
mod glob;
mod info;
mod inline;
mod key_job;
mod key_queues;
mod keyspace;
mod lua;
mod operation_maker;
mod operations;
mod parse;
mod replies;
mod reply_tag;
mod scripts;
mod sentinel;
mod server_state;
mod session;
mod strings;
mod task;
mod transaction;
mod window;

pub use bytes::Bytes;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use glob::{matches as glob_matches, prefix as glob_prefix};

pub(crate) use server_state::ServerState;
pub use session::Session;

use std::sync::Arc;

use crate::dyn_executor::DynExecutor;
use crate::native::session::{Progress, WindowBuffer};
use crate::net::buffers::OutputBuffers;
use crate::net::connection::ThreadContext;
use crate::net::connection::protocol::Protocol;
use batchkv_protocol::Counters;
use batchkv_security::{PeerAccess, SecureStream};
use tokio::net::TcpStream;

/// The state that the connections of one thread share.
pub(crate) struct ThreadState {
    buffers: OutputBuffers<Bytes>,
    server: Arc<ServerState>,
}

impl ThreadState {
    pub(crate) fn new(server: Arc<ServerState>) -> Self {
        Self {
            buffers: OutputBuffers::default(),
            server,
        }
    }
}

/// An error reply, for a peer that is not served.
pub(crate) fn error_line(text: &str) -> Vec<u8> {
    format!("-ERR {text}\r\n").into_bytes()
}

impl<X: DynExecutor + ?Sized> Protocol<X> for Session<X> {
    type Input = Bytes;
    type Output = Bytes;
    const REQUEST: &'static str = "command";
    const IS_PIPELINED: bool = true;

    fn new(context: &ThreadContext<X>) -> Self {
        let server = Arc::clone(&context.resp.server);
        let mut session = Self::on_thread(context.dispatcher.clone(), server, context.thread);
        session.identity = Some(context.identity.clone());
        session
    }

    fn has_pending(&self) -> bool {
        self.has_pending()
    }

    fn ruled_out(&self) -> u64 {
        self.ruled_out()
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes()
    }

    fn completed(&self) -> impl Future<Output = ()> + use<X> {
        self.completed()
    }

    fn let_in(&mut self, peer: PeerAccess) {
        self.let_in(peer);
    }

    fn connected(&mut self, stream: &SecureStream<TcpStream>) {
        // A socket without an address is closed already.
        if let (Some(ports), Ok(local)) = (&self.server.ports, stream.socket().local_addr()) {
            self.sentinel.route = ports.route(local, stream.requested_name());
        }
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
