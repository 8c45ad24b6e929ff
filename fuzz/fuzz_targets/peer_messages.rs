//! What members send each other. The first byte chooses the parser.
#![no_main]

use std::sync::Arc;

use batchkv_cluster::announcement::Announcement;
use batchkv_cluster::directory::Command;
use batchkv_cluster::gossip::GossipMessage;
use batchkv_cluster::replica::ReplicaFault;
use batchkv_cluster::{Proposal, Replica};
use batchkv_consensus::fuzzing;
use batchkv_store::Dashmap;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    match input {
        [0, bytes @ ..] => fuzzing::connection(bytes),
        [1, bytes @ ..] => fuzzing::message(bytes),
        [2, bytes @ ..] => gossip(bytes),
        [3, bytes @ ..] => proposal(bytes),
        [4, bytes @ ..] => directory_command(bytes),
        _ => {}
    }
});

fn gossip(bytes: &[u8]) {
    if let Ok(read) = GossipMessage::decode(bytes) {
        assert_eq!(GossipMessage::decode(&read.encode()), Ok(read));
    }
    if let Some(read) = Announcement::decode(bytes) {
        assert_eq!(Announcement::decode(&read.encode()), Some(read));
    }
}

/// The updates in a proposal are decoded when it is applied.
fn proposal(bytes: &[u8]) {
    let Ok(read) = Proposal::decode(bytes) else {
        return;
    };
    assert_eq!(Proposal::decode(&read.encode().unwrap()), Ok(read));
    let mut replica = Replica::new(Arc::new(Dashmap::new(1, None)), 0);
    let applied = replica.apply(1, 1, [bytes, bytes], |_, _| ());
    assert!(matches!(applied, Ok(()) | Err(ReplicaFault::Malformed(_))));
}

fn directory_command(bytes: &[u8]) {
    if let Ok(read) = Command::decode(bytes) {
        assert_eq!(Command::decode(&read.encode()), Ok(read));
    }
}
