//! An engine that stores nothing and answers at once: it leaves only the cost of client, wire and session.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::thread;

use batchkv_bench::standard_job::{VALUE, map};
use batchkv_protocol::limits::{BUFFER_BYTES_MAX, FRAME_TIME_MAX};
use batchkv_protocol::record::{Effect, Record};
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation};
use batchkv_protocol::{Key, Refusal};
use batchkv_server::config::{Config, EngineKind};
use batchkv_store::{ChunkOperation, Engine, Usage};

struct NullEngine;

impl Engine for NullEngine {
    fn modify<'b>(
        &self,
        _: u32,
        _: Key<'_>,
        _: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        decide(None);
        Ok(())
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        for (applied, placed) in chunk.iter().enumerate() {
            let (answer, count) = match placed.operation {
                Operation::Get { .. } => (Answer::Value(&VALUE), &mut counters.gets),
                Operation::Put { .. } => (Answer::Stored, &mut counters.puts),
                Operation::Delete { .. } => {
                    (Answer::Deleted { existed: false }, &mut counters.deletes)
                }
                _ => unreachable!("only plain operations are sent"),
            };
            if !answers.answer(placed.position, answer) {
                return applied;
            }
            *count += 1;
            counters.hits += u64::from(answer == Answer::Value(&VALUE));
        }
        chunk.len()
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }
}

/// A server with a [`NullEngine`], which runs as long as the process.
pub(crate) struct NullServer {
    pub(crate) address: SocketAddr,
}

impl NullServer {
    pub(crate) fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let config = Config {
            server_index: 0,
            map: map(),
            addresses: Vec::new(),
            // Unused, because the caller provides the engine.
            engine: EngineKind::Partitioned,
            threads: thread::available_parallelism()?.get(),
            max_memory_bytes: None,
            buffer_bytes_max: BUFFER_BYTES_MAX,
            max_connections: 1000,
            idle_timeout: FRAME_TIME_MAX,
            eviction: None,
            redis: Default::default(),
            description: Vec::new(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        thread::spawn(move || {
            let serving =
                batchkv_server::serve(config, NullEngine, listener, |_| (), std::future::pending());
            runtime.block_on(serving).map(drop)
        });
        Ok(Self { address })
    }
}
