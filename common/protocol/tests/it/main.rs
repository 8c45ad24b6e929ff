//! Tests of the wire format. They are one program, so that what they share is compiled once.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

mod answer_buffer;
mod bulk_operations;
mod cluster;
mod frames;
mod golden;
mod join;
mod properties;
mod records;
mod roles_and_maps;
mod scans;
