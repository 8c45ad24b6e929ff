//! The Redis port of a simulated server: real sessions, which the test drives as a connection's thread does.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use batchkv_server::dispatch::Dispatcher;
use batchkv_server::executor::Executor;
use batchkv_server::executor::commit_wait::ReleaseDecision;
use batchkv_server::native::session::{ChunkBuffer, Progress};
use batchkv_server::resp::{Bytes, Session};
use batchkv_server::stats::Stats;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The replies that a connection holds for a client that does not read.
pub(crate) const OUTPUT_BYTES: usize = 2048;

/// Dropping the port closes its connections.
pub(crate) struct RedisPort<X> {
    executor: Arc<X>,
    first: Session<X>,
    connections: RefCell<JoinSet<()>>,
}

impl<X: Executor> RedisPort<X> {
    pub(crate) fn new(executor: Arc<X>, dispatcher: Arc<Dispatcher<X>>) -> Self {
        Self {
            executor,
            first: Session::new(dispatcher, Arc::new(Stats::new(1))),
            connections: RefCell::default(),
        }
    }

    /// Sends a pipeline on a new connection. The client pauses whenever the output is full.
    /// The channel has all replies, or closes with the connection.
    pub(crate) fn send(&self, request: &[u8], pause: Duration) -> oneshot::Receiver<Vec<u8>> {
        let (sender, replies) = oneshot::channel();
        let mut input = Bytes::default();
        input.push(request);
        let served = serve(
            self.first.sibling(),
            Arc::clone(&self.executor),
            input,
            pause,
        );
        self.connections
            .borrow_mut()
            .spawn_local(async { _ = sender.send(served.await) });
        replies
    }
}

async fn serve<X: Executor>(
    mut session: Session<X>,
    executor: Arc<X>,
    mut input: Bytes,
    pause: Duration,
) -> Vec<u8> {
    let mut scratch = ChunkBuffer::default();
    let mut replies = Vec::new();
    loop {
        let mut out = Bytes::default();
        let entered = executor.commit_wait().map(|log| (log, log.enter()));
        let progress = session.advance(&executor, &mut scratch, &mut input, &mut out, OUTPUT_BYTES);
        if let Some((log, position)) = entered {
            let mark = log.mark(position);
            while log.pass(mark) != ReleaseDecision::Now {
                log.notify().notified().await;
            }
        }
        replies.extend(out.held());
        match progress {
            Progress::More => sleep(pause).await,
            Progress::Waiting => session.completed().await,
            Progress::Idle | Progress::Failed => return replies,
        }
    }
}
