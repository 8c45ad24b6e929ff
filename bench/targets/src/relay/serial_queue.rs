//! The operations that wait on a connection with one command at a time.

use std::collections::VecDeque;

use batchkv_protocol::Operation;

use crate::store::{Fault, StoreProtocol};
use crate::update::untranslatable;

#[derive(Debug, Default)]
pub(super) struct SerialQueue(VecDeque<QueuedCommand>);

/// The cause of one command, with copies of its key and value.
#[derive(Debug)]
enum QueuedCommand {
    Get(Vec<u8>),
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    Update(Vec<u8>, Vec<u8>),
    /// See [`StoreProtocol::announce_redirected`].
    Announcement,
    BatchEnd,
}

impl SerialQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[cold]
    pub(super) fn push(&mut self, operation: Operation<'_>) -> Result<(), Fault> {
        let key = operation.key().to_vec();
        self.0.push_back(match operation {
            Operation::Get { .. } => QueuedCommand::Get(key),
            Operation::Put { value, .. } => QueuedCommand::Put(key, value.to_vec()),
            Operation::Delete { .. } => QueuedCommand::Delete(key),
            Operation::Update { update, .. } => QueuedCommand::Update(key, update.to_vec()),
            Operation::List { .. } => return Err(untranslatable()),
        });
        Ok(())
    }

    pub(super) fn announce_redirected(&mut self) {
        self.0.push_back(QueuedCommand::Announcement);
    }

    pub(super) fn end_batch(&mut self) {
        self.0.push_back(QueuedCommand::BatchEnd);
    }

    /// Appends the next command, unless the protocol still awaits a reply.
    pub(super) fn release(
        &mut self,
        protocol: &mut impl StoreProtocol,
        commands: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        while !protocol.awaits_reply()
            && let Some(waiting) = self.0.pop_front()
        {
            if let Some(operation) = waiting.operation() {
                protocol.ask(operation, commands)?;
            }
            if matches!(waiting, QueuedCommand::Announcement) {
                protocol.announce_redirected(commands);
            }
            protocol.end_frame(matches!(waiting, QueuedCommand::BatchEnd), commands);
        }
        Ok(())
    }
}

impl QueuedCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::Get(key) => Operation::Get {
                key: key[..].into(),
            },
            Self::Put(key, value) => Operation::Put {
                key: key[..].into(),
                value,
            },
            Self::Delete(key) => Operation::Delete {
                key: key[..].into(),
            },
            Self::Update(key, update) => Operation::Update {
                key: key[..].into(),
                update,
            },
            Self::Announcement | Self::BatchEnd => return None,
        })
    }
}
