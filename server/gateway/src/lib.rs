//! HTTP and gRPC access to a batchkv store, for programs without batchkv's client library.
//!
//! ```text
//!  the server's threads -> connections -> http -.
//!                                      -> grpc -+-> operations -> store -> the server's dispatcher
//! ```
//!
//! Start at [`Gateway::serve`]. The server accepts and admits each connection, and gives it a thread and a share of memory.
//! Public futures are boxed, so that hyper and tonic are compiled in this crate only.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]

mod connections;
mod departure;
mod fault;
mod grpc;
mod http;
mod memory;
mod metered_stream;
mod operations;
mod request_body;
mod rights;
mod store;

pub use connections::{Gateway, Protocol, refuse};
pub use departure::DepartureDetector;
pub use memory::SHORT_BYTES_MAX;
pub use metered_stream::ReadMeter;
pub use store::{Backend, RESPONSE_BYTES_MAX, RequestReservation, RequestReservationFactory};
