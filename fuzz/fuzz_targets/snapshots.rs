//! The snapshots of a partition and of the directory, which backups hold too. The first byte is the length of a chunk.
#![no_main]

use std::sync::Arc;

use batchkv_cluster::replica::ReplicaImport;
use batchkv_cluster::{ClientSessions, Directory};
use batchkv_store::{Dashmap, Engine as _};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [chunk_bytes @ 1..=u8::MAX, bytes @ ..] = input else {
        return;
    };
    let whole = import(bytes, usize::MAX);
    assert_eq!(import(bytes, usize::from(*chunk_bytes)), whole);
    if let Ok(read) = Directory::decode(bytes) {
        assert_eq!(Directory::decode(&read.encode()), Ok(read));
    }
    if let Ok(read) = ClientSessions::decode(bytes) {
        ClientSessions::decode(&read.encode()).unwrap();
    }
});

/// The figures of the replica; `None` if the snapshot is refused.
fn import(bytes: &[u8], chunk_bytes: usize) -> Option<[u64; 4]> {
    let engine = Arc::new(Dashmap::new(1, None));
    let mut import = ReplicaImport::begin(engine.clone(), 0);
    for chunk in bytes.chunks(chunk_bytes) {
        import.take(chunk).ok()?;
    }
    let replica = import.finish().ok()?;
    Some([
        engine.usage().records,
        replica.applied(),
        replica.version(),
        replica.time(),
    ])
}
