//! The native protocol. The first byte chooses who reads the rest, and how much framing the target adds.
#![no_main]

use std::sync::Arc;
use std::time::Instant;

use batchkv_protocol::hello::{Hello, Role};
use batchkv_protocol::limits::BUFFER_BYTES_MAX;
use batchkv_protocol::{
    AnswerFrame, Control, Malformed, PartitionMap, ReceiveBuffer, SendBuffer, Status,
};
use batchkv_server::budget::Budget;
use batchkv_server::executor::ImmediateExecutor;
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::native::session::{ChunkBuffer, Progress, ServerIdentity, Session};
use batchkv_store::Dashmap;

const MAX_MEMORY_BYTES: Option<u64> = Some(1 << 20);

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    match input {
        [0, stream @ ..] => serve(stream),
        [1, stream @ ..] => serve(&[&hello(), stream].concat()),
        [2, body @ ..] => {
            let length = (body.len() as u32).to_le_bytes();
            serve(&[&hello(), &length[..], body].concat());
        }
        [3, body @ ..] => {
            let _may_be_malformed = read_as_client(body);
        }
        _ => {}
    }
});

fn hello() -> Vec<u8> {
    let mut out = SendBuffer::default();
    Hello::new(Role::Client { id: [1; 16] }, u64::MAX).write(&mut out);
    out.pending().to_vec()
}

/// Whatever a server receives, a client can read its answers.
fn serve(mut stream: &[u8]) {
    let map = Arc::new(SharedMap::new(
        &PartitionMap::fixed(1, 1).unwrap(),
        Vec::new(),
    ));
    let executor =
        ImmediateExecutor::new(Dashmap::new(1, MAX_MEMORY_BYTES), map.clone(), 0).listing();
    let identity = ServerIdentity {
        server_index: 0,
        threads: 1,
        map,
        status: Status::default,
        memory_bytes: 1 << 30,
        max_memory_bytes: MAX_MEMORY_BYTES,
        details: None,
        clock: Instant::now,
    };
    let mut session = Session::new(Arc::new(identity), Arc::new(Budget::new(BUFFER_BYTES_MAX)));
    let mut scratch = ChunkBuffer::default();
    let mut input = ReceiveBuffer::default();
    let mut out = SendBuffer::default();
    loop {
        input.fill_from(&mut stream);
        let progress = session.advance(&executor, &mut scratch, &mut input, &mut out, 256);
        while let Some((length, rest)) = out.pending().split_first_chunk::<4>() {
            let body_bytes = u32::from_le_bytes(*length) as usize;
            read_as_client(&rest[..body_bytes]).unwrap();
            out.sent(4 + body_bytes);
        }
        let has_input = progress == Progress::Idle && !stream.is_empty();
        if progress != Progress::More && !has_input {
            return;
        }
    }
}

fn read_as_client(body: &[u8]) -> Result<(), Malformed> {
    let Ok(mut frame) = AnswerFrame::parse(body) else {
        return Control::decode(body).map(drop);
    };
    while frame.next_piece()?.is_some() {
        while frame.next_answer()?.is_some() {}
    }
    Ok(())
}
