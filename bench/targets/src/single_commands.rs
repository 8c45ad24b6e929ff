//! A connection with one operation at a time, outside the workload. It follows no redirect, and sends no optional command.

use std::future::poll_fn;
use std::pin::Pin;

use batchkv_protocol::{Answer, Operation, Refusal};
use tokio::io::AsyncWriteExt;

use crate::store::{Fault, Reply, StoreProtocol, StoreStream};

/// A server's answer to one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SingleAnswer {
    /// A get has found this value.
    Value(Vec<u8>),
    /// A get has found no value.
    Missing,
    /// A write has taken effect.
    Written,
    /// An error reply, with batchkv's nearest reason and the store's own words.
    Error(Refusal, String),
}

pub(crate) struct SingleCommands<P> {
    pub(crate) protocol: P,
    pub(crate) stream: StoreStream,
}

impl<P: StoreProtocol> SingleCommands<P> {
    /// # Errors
    /// When the connection fails, or the reply does not fit the operation.
    pub(crate) async fn execute(
        &mut self,
        operation: Operation<'_>,
    ) -> Result<SingleAnswer, Fault> {
        let Self { protocol, stream } = self;
        let mut command = Vec::new();
        protocol.ask(operation, &mut command)?;
        protocol.end_frame(true, &mut command);
        stream.socket.write_all(&command).await?;
        // A redirect leaves this answer.
        let mut answer = SingleAnswer::Error(Refusal::NotAllowed, String::new());
        while protocol.awaits_reply() {
            answer = match stream.received.reply(protocol)? {
                Some(Reply::Answer(Answer::Value(value))) => SingleAnswer::Value(value.to_vec()),
                Some(Reply::Answer(Answer::Missing)) => SingleAnswer::Missing,
                Some(Reply::Answer(Answer::Refused(it))) => SingleAnswer::Error(it, String::new()),
                Some(Reply::Answer(_)) => SingleAnswer::Written,
                Some(_) => continue,
                None => {
                    poll_fn(|context| stream.received.poll_read(&mut stream.socket, context))
                        .await?;
                    continue;
                }
            };
        }
        if let SingleAnswer::Error(_, words) = &mut answer {
            *words = protocol.take_refusal().unwrap_or_default();
        }
        Ok(answer)
    }
}

type Answering<'a> = Pin<Box<dyn Future<Output = Result<SingleAnswer, Fault>> + Send + 'a>>;

/// Hides the protocol's type from the driver.
trait ErasedProtocol: Send {
    fn answer<'a>(&'a mut self, operation: Operation<'a>) -> Answering<'a>;
}

impl<P: StoreProtocol> ErasedProtocol for SingleCommands<P> {
    fn answer<'a>(&'a mut self, operation: Operation<'a>) -> Answering<'a> {
        Box::pin(self.execute(operation))
    }
}

/// A connection to one member, whatever its role is.
pub struct MemberConnection(Box<dyn ErasedProtocol>);

impl MemberConnection {
    pub(crate) fn new<P: StoreProtocol>(commands: SingleCommands<P>) -> Self {
        Self(Box::new(commands))
    }

    /// # Errors
    /// When the connection has failed, and cannot be used again.
    pub async fn get(&mut self, key: &[u8]) -> Result<SingleAnswer, Fault> {
        self.0.answer(Operation::Get { key: key.into() }).await
    }

    /// # Errors
    /// When the connection has failed, and cannot be used again.
    pub async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<SingleAnswer, Fault> {
        let key = key.into();
        self.0.answer(Operation::Put { key, value }).await
    }
}

impl std::fmt::Debug for MemberConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemberConnection")
    }
}
