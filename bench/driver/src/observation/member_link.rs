//! A reader's connection to one member: of another store, or of a batchkv cluster by its own protocol.

use std::sync::Arc;

use batchkv_client::internal::connect::{ConnectOptions, greet};
use batchkv_client::internal::connection::Connection;
use batchkv_client::internal::operation_kind::AnswerMismatch;
use batchkv_client::internal::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_client::internal::routing_table::RoutingTable;
use batchkv_protocol::{Answer, RequestWriter};
use batchkv_targets::{MemberConnection, SingleAnswer, Target};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// A member's answer to a get.
pub(super) enum MemberAnswer {
    Value(Vec<u8>),
    Missing,
    Refused,
}

pub(super) enum MemberLink {
    OfStore(MemberConnection),
    OfCluster(ClusterLink),
}

pub(super) struct ClusterLink {
    connection: Connection<DirectGet>,
    /// Has only this member's view. So a deposed leader gets the epoch that it still believes in.
    routes: Arc<RoutingTable>,
    /// Dropping it closes the connection.
    _io_task: JoinSet<()>,
}

impl MemberLink {
    /// `None` if the member accepts no connection, which is usual during a fault.
    pub(super) async fn open(
        host: &str,
        target: Option<&Target>,
        options: &ConnectOptions,
    ) -> Option<Self> {
        if let Some(target) = target {
            return target.connect_member(host).await.ok().map(Self::OfStore);
        }
        let greeting = greet(host, options).await.ok()?;
        let routes = Arc::new(RoutingTable::new(greeting.map()));
        let (connection, io_task) = greeting.into_learning(Arc::clone(&routes));
        let mut tasks = JoinSet::new();
        tasks.spawn(io_task);
        Some(Self::OfCluster(ClusterLink {
            connection,
            routes,
            _io_task: tasks,
        }))
    }

    /// `None` if the connection is lost.
    pub(super) async fn get(&mut self, key: &[u8]) -> Option<MemberAnswer> {
        match self {
            Self::OfStore(connection) => Some(match connection.get(key).await.ok()? {
                SingleAnswer::Value(value) => MemberAnswer::Value(value),
                SingleAnswer::Missing => MemberAnswer::Missing,
                _ => MemberAnswer::Refused,
            }),
            Self::OfCluster(link) => {
                let (reply, answer) = oneshot::channel();
                link.connection.submit(DirectGet {
                    routes: Arc::clone(&link.routes),
                    key: key.to_vec(),
                    answer: MemberAnswer::Refused,
                    reply,
                });
                answer.await.ok()
            }
        }
    }
}

/// A linearizable get that goes to its member, even if another one leads the key's partition.
struct DirectGet {
    routes: Arc<RoutingTable>,
    key: Vec<u8>,
    answer: MemberAnswer,
    reply: oneshot::Sender<MemberAnswer>,
}

impl DirectGet {
    fn partition(&self) -> u32 {
        self.routes.live().partitioning().of(&self.key[..])
    }
}

impl PipelinedRequest for DirectGet {
    fn operations(&self) -> usize {
        1
    }

    fn write(&mut self, _index: usize, frame: &mut RequestWriter<'_>) -> bool {
        let ownership = self.routes.live().ownership(self.partition());
        let epoch = ownership
            .expect("a key's partition is one of the map's")
            .epoch;
        frame.get(self.partition(), epoch, &self.key[..])
    }

    fn answer(&mut self, _index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
        match answer {
            Answer::Value(value) => self.answer = MemberAnswer::Value(value.to_vec()),
            Answer::Missing => self.answer = MemberAnswer::Missing,
            Answer::WrongOwner(known) => self.routes.offer(self.partition(), known),
            _ => {}
        }
        Ok(())
    }

    fn answered(&mut self, _operations: usize) {}

    fn ended(self, outcome: Result<(), LostRequest>) {
        if outcome.is_ok() {
            // A reader that has stopped waiting needs no answer.
            let _ = self.reply.send(self.answer);
        }
    }
}
