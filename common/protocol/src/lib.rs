//! The protocol between clients and servers, as bytes and values. This crate has no I/O, no clock and no threads.
//!
//! ```text
//!  client                                                        server
//!  operations -> groups by partition -> RequestWriter            ReceiveBuffer -> Request (borrows)
//!                                        SendBuffer  --- TCP -->    groups -> engine -> AnswerWriter
//!  answers <- AnswerSink (borrows) <- ReceiveBuffer    <--- TCP ---                        SendBuffer
//! ```
//!
//! Where to start:
//! - [`frame`]: how the byte stream is divided into frames, and the tags of frames.
//! - [`request`] and [`answer`]: operations and their answers, encoded and decoded by hand.
//! - [`record`]: what each operation does to a record.
//! - [`group_options`]: the options that a cluster offers for groups.
//! - [`mod@hello`]: the handshake, with the roles of peers.
//! - [`join`]: how a server joins a cluster.
//! - [`control`]: counters, status, maps and errors.
//! - [`operator`]: the requests of operators.
//! - [`mod@key_placement`], [`partition_map`] and [`ownership_table`]: which server owns a key, and how that changes.
//! - [`limits`]: every limit, in one file.
//!
//! The body of each frame is one value in the format of bincode 2's `standard()` configuration. The tests compare it with
//! the bytes that bincode writes.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]

pub mod answer;
mod answer_buffer;
mod answer_sink;
pub mod availability;
pub mod buffer;
pub mod control;
mod durability_level;
mod eviction_scope;
pub mod frame;
pub mod group_options;
pub mod health;
pub mod hello;
pub mod interruptions;
pub mod join;
pub mod key;
pub mod key_placement;
pub mod limits;
pub mod listing;
mod login_policy;
pub mod operator;
pub mod ownership_table;
pub mod partition_map;
pub mod record;
pub mod request;
pub mod snapshot;
pub mod store_state;
mod update_bytes;
mod value_dedup;
mod wire;

pub use answer::{
    Answer, AnswerFrame, AnswerWriter, Found, Freshness, Position, Records, References, Refusal,
};
pub use answer_buffer::{AnswerBuffer, AnswerBufferCursor};
pub use answer_sink::AnswerSink;
pub use buffer::{ReceiveBuffer, SendBuffer};
pub use control::{
    Control, Counters, DetailedStatus, ErrorFrame, FullStatus, MapFrame, ServerAddress, Status,
};
pub use durability_level::DurabilityLevel;
pub use eviction_scope::EvictionScope;
pub use frame::Malformed;
pub use group_options::{Ack, GroupOptions, Sequence};
pub use hello::{ClientHello, Hello, Login, Role, ServerHello, ServerLimits};
pub use join::{JoinAnswer, JoinRequest};
pub use key::Key;
pub use key_placement::key_placement;
pub use login_policy::LoginPolicy;
pub use operator::{ClusterStatus, OperatorAnswer, OperatorRequest};
pub use ownership_table::OwnershipTable;
pub use partition_map::{MapError, Ownership, PartitionMap, Partitioning};
pub use request::{Operation, RequestCursor, RequestFrame, RequestWriter};
pub use value_dedup::ValueDedup;
