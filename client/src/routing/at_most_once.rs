//! Batches to servers outside a cluster, which do not recognise a resent operation. So the client never resends an operation that
//! may have taken effect.

use crate::api::answers::{Answers, RequestOutcomes};
use crate::api::batch::Batch;
use crate::backoff::Backoff;
use crate::net::connection_pool::ConnectionPool;
use crate::routing::router::{BatchRequest, RoutedBatch};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The connections to such servers.
#[derive(Debug)]
pub(crate) struct AtMostOnce {
    pool: ConnectionPool<BatchRequest>,
    deadline: Duration,
}

/// What became of a request: its place in the send order, and its answers.
type RequestResult = (Range<usize>, RequestOutcomes);

impl AtMostOnce {
    pub(crate) fn new(pool: ConnectionPool<BatchRequest>, deadline: Duration) -> Self {
        Self { pool, deadline }
    }

    pub(crate) fn pool(&self) -> &ConnectionPool<BatchRequest> {
        &self.pool
    }

    /// See [`Client::execute`](crate::Client::execute).
    pub(crate) async fn execute(&self, batch: Batch) -> Answers {
        let routes = self.pool.routes();
        let deadline = Instant::now() + self.deadline;
        let mut answers = Answers::with_operations(batch.len());
        let mut operations: Vec<u32> = (0..batch.len() as u32).collect();
        let batch = Arc::new(batch);
        let mut backoff = Backoff::default();
        loop {
            let generation = routes.generation();
            let routed = Arc::new(routes.plan().route(&batch, &operations));
            self.send(&routed, deadline, &mut answers).await;
            operations = self.refused(&batch, &answers);
            if operations.is_empty() || Instant::now() >= deadline {
                return answers;
            }
            tokio::select! {
                () = routes.changed_since(generation) => {}
                () = sleep(backoff.next_pause()) => {}
            }
        }
    }

    /// Sends a routed batch, to all owners side by side, and adds what they answer.
    async fn send(&self, routed: &Arc<RoutedBatch>, deadline: Instant, answers: &mut Answers) {
        let mut sending = FuturesUnordered::new();
        for server in routed.owners() {
            sending.push(self.send_to(server, routed, deadline));
        }
        while let Some(answered) = sending.next().await {
            for (range, reply) in answered {
                answers.add(routed.indices(range), reply);
            }
        }
    }

    /// Sends one server's requests, each behind the answers to the one before. Behind one that was lost nothing
    /// is sent: what the server has of it may yet take effect, and must not come behind what follows it.
    async fn send_to(
        &self,
        server: u32,
        routed: &Arc<RoutedBatch>,
        deadline: Instant,
    ) -> Vec<RequestResult> {
        let mut answered: Vec<RequestResult> = Vec::new();
        for range in routed.requests(server) {
            let lost = answered.last().and_then(|(_, reply)| reply.lost());
            let connection = match lost {
                Some(cause) => Err(Arc::clone(cause)),
                None => self.pool.connection(server, deadline).await,
            };
            let (request, reply) = BatchRequest::new(Arc::clone(routed), range.clone());
            let reply = match connection {
                Ok(connection) => {
                    connection.submit(request);
                    reply.await.expect("a request is always told its end")
                }
                Err(cause) => RequestOutcomes::not_sent(range.len(), cause),
            };
            answered.push((range, reply));
        }
        answered
    }

    /// The operations that are to be sent to another owner, which the refusals name. With a fixed map there
    /// are none.
    fn refused(&self, batch: &Batch, answers: &Answers) -> Vec<u32> {
        if !self.pool.is_dynamic() {
            return Vec::new();
        }
        let refused = answers.wrong_owners().map(|(index, known)| {
            let key = batch.operation(index as usize).key();
            let routes = self.pool.routes();
            routes.offer(routes.live().partition_of(key), known);
            index
        });
        refused.collect()
    }
}
