//! Tests of the gateway, with a server in the same process.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

mod grpc;
mod http;
mod running;
