//! A connection to the Redis port. The first byte is the length of the pieces in which the rest arrives.
#![no_main]

use std::sync::Arc;

use batchkv_protocol::PartitionMap;
use batchkv_server::dispatch::Dispatcher;
use batchkv_server::executor::ImmediateExecutor;
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::native::session::{ChunkBuffer, Progress};
use batchkv_server::resp::{Bytes, Session};
use batchkv_server::stats::Stats;
use batchkv_store::Dashmap;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let [piece_bytes @ 1..=u8::MAX, stream @ ..] = input {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        runtime.block_on(serve(stream, usize::from(*piece_bytes)));
    }
});

async fn serve(stream: &[u8], piece_bytes: usize) {
    let map = PartitionMap::fixed(2, 1).unwrap();
    let shared = Arc::new(SharedMap::new(&map, Vec::new()));
    let executor =
        Arc::new(ImmediateExecutor::new(Dashmap::new(2, Some(1 << 20)), shared, 0).listing());
    let dispatcher = Dispatcher::new(
        executor.clone(),
        map.partitioning(),
        String::new(),
        Default::default(),
        Arc::new(batchkv_server::budget::Budget::new(u64::MAX)),
        |_, _| (),
    );
    let mut session = Session::new(dispatcher, Arc::new(Stats::new(1)));
    let mut scratch = ChunkBuffer::default();
    let mut input = Bytes::default();
    let mut out = Bytes::default();
    for piece in stream.chunks(piece_bytes) {
        input.push(piece);
        loop {
            let progress = session.advance(&executor, &mut scratch, &mut input, &mut out, 256);
            out.consume(out.held().len());
            match progress {
                Progress::More => {}
                Progress::Waiting => session.completed().await,
                Progress::Idle => break,
                _closed => return,
            }
        }
    }
}
