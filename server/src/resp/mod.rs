//! The protocol of Redis' clients: RESP2, RESP3 and inline commands.
//!
//! ```text
//!  input -+- get_and_set  plain GET and SET ------------+-> chunk --> dispatch::Pipeline -> answers -> replies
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

mod answers;
mod arguments;
mod bounded_map;
mod buffered_record;
mod bytes;
mod client_counters;
mod commands;
mod connection_commands;
mod database;
mod engine_chunk;
mod get_and_set;
#[allow(
    unreachable_pub,
    reason = "the feature `fuzzing` exports its functions"
)]
mod glob;
mod info;
mod inline;
mod key_job;
mod key_queues;
mod keyspace;
mod lua;
mod memory_usage;
mod operation_maker;
mod operations;
mod parse;
mod redis_executor;
mod replies;
mod reply_tag;
mod script_sharing;
mod scripts;
mod sentinel;
mod server_state;
mod session;
mod strings;
mod task;
mod transaction;

pub use bytes::Bytes;
#[cfg(feature = "fuzzing")]
pub use glob::{matches as glob_matches, prefix as glob_prefix};

pub(crate) use redis_executor::RedisExecutor;
pub(crate) use sentinel::{PortPair, RedisPorts};
pub(crate) use server_state::ServerState;
pub use session::Session;

/// An error reply, for a peer that is not served.
pub(crate) fn error_line(text: &str) -> Vec<u8> {
    format!("-ERR {text}\r\n").into_bytes()
}
