//! A relay's connection to one server: operations go in, and replies come out in their order.

use std::pin::Pin;
use std::task::{Context, Poll};

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::{Answer, Operation, Refusal};
use tokio::io::AsyncWrite;

use super::serial_queue::SerialQueue;
use crate::regrouping::Regrouping;
use crate::store::{Fault, Redirect, Reply, StoreProtocol, StoreStream};
use crate::traffic;

/// With this many bytes of commands for a store, the relay reads no requests until it has sent them all.
const COMMAND_BYTES: usize = 64 << 10;

/// A connection to a server of the store, and its protocol.
#[derive(Debug)]
pub(crate) struct StoreConnection<P> {
    pub(crate) stream: StoreStream,
    pub(crate) protocol: P,
    /// `commands[sent..]` waits to be sent.
    pub(super) commands: Vec<u8>,
    sent: usize,
    /// Present if the protocol joins operations.
    regrouping: Option<Regrouping>,
    /// Present if the connection has one command at a time. The protocol then joins nothing.
    serial: Option<SerialQueue>,
    /// See [`StoreProtocol::changes_members`].
    pub(super) changes_members: bool,
}

impl<P: StoreProtocol> StoreConnection<P> {
    pub(crate) fn new(stream: StoreStream, protocol: P) -> Self {
        Self {
            serial: stream.settings.is_serial.then(SerialQueue::default),
            changes_members: protocol.changes_members(&stream.settings.run),
            stream,
            regrouping: protocol.joins().then(Regrouping::new),
            protocol,
            commands: Vec::new(),
            sent: 0,
        }
    }

    #[inline(always)]
    pub(super) fn ask(&mut self, operation: Operation<'_>) -> Result<(), Fault> {
        if let Some(serial) = &mut self.serial {
            return serial.push(operation);
        }
        let Some(regrouping) = &mut self.regrouping else {
            return self.protocol.ask(operation, &mut self.commands);
        };
        if regrouping.add(operation)? {
            self.end_frame(false)?;
        }
        Ok(())
    }

    pub(super) fn announce_redirected(&mut self) {
        match &mut self.serial {
            Some(serial) => serial.announce_redirected(),
            None => self.protocol.announce_redirected(&mut self.commands),
        }
    }

    pub(super) fn end_frame(&mut self, is_last: bool) -> Result<(), Fault> {
        if let Some(serial) = &mut self.serial {
            if is_last {
                serial.end_batch();
            }
            return Ok(());
        }
        if let Some(regrouping) = &mut self.regrouping {
            regrouping.end_chunk(&mut self.protocol, &mut self.commands)?;
        }
        self.protocol.end_frame(is_last, &mut self.commands);
        Ok(())
    }

    pub(super) fn reply(&mut self) -> Result<Option<Reply<'_>>, Fault> {
        let reply = match &mut self.regrouping {
            Some(regrouping) => regrouping.reply(&mut self.protocol, &mut self.stream.received),
            None => self.stream.received.reply(&mut self.protocol),
        };
        match reply {
            // No frame for the driver can hold it.
            Ok(Some(Reply::Answer(Answer::Value(value)))) if value.len() > VALUE_BYTES_MAX => {
                Ok(Some(Reply::Answer(Answer::Refused(Refusal::ValueTooLong))))
            }
            Ok(Some(Reply::Answer(Answer::Refused(refusal)))) if self.changes_members => {
                match refusal {
                    Refusal::NoLeader => Ok(Some(Reply::Redirected)),
                    Refusal::Unsettled => Err(Fault::error_reply()),
                    _ => Ok(Some(Reply::Answer(Answer::Refused(refusal)))),
                }
            }
            reply => reply,
        }
    }

    /// See [`StoreProtocol::take_values`]. The last reply must have been an answer.
    #[inline(always)]
    pub(super) fn take_values(&mut self, take: impl FnMut(&[u8]) -> bool) {
        match &mut self.regrouping {
            Some(regrouping) => regrouping.take_values(take),
            None => self.stream.received.take_values(&mut self.protocol, take),
        }
    }

    pub(super) fn take_redirect(&mut self) -> Option<Redirect> {
        if self.changes_members {
            // A member names no other one.
            return Some(Redirect::default());
        }
        let mut redirect = self.protocol.take_redirect()?;
        if let Some(("" | "?", port)) = redirect.host.rsplit_once(':') {
            let (name, _) = self.stream.host.rsplit_once(':')?;
            redirect.host = format!("{name}:{port}");
        }
        Some(redirect)
    }

    pub(super) fn is_writable(&self) -> bool {
        self.commands.len() < COMMAND_BYTES
            && self.serial.as_ref().is_none_or(SerialQueue::is_empty)
    }

    /// Sends what the socket takes. Returns whether it took anything, or the connection has become writable.
    pub(super) fn send(&mut self, context: &mut Context<'_>) -> Result<bool, Fault> {
        let mut has_become_writable = false;
        if let Some(serial) = self.serial.as_mut().filter(|it| !it.is_empty()) {
            serial.release(&mut self.protocol, &mut self.commands)?;
            has_become_writable = serial.is_empty();
        }
        let waiting = &self.commands[self.sent..];
        if waiting.is_empty() {
            return Ok(has_become_writable);
        }
        let count = self
            .protocol
            .write_bytes(waiting.len(), self.commands.len());
        match Pin::new(&mut self.stream.socket).poll_write(context, &waiting[..count]) {
            Poll::Pending => Ok(false),
            Poll::Ready(count) => {
                self.stream.received.is_lost |= count.is_err();
                let count = count?;
                traffic::count_sent(count);
                self.sent += count;
                if self.sent == self.commands.len() {
                    self.commands.clear();
                    self.sent = 0;
                }
                Ok(true)
            }
        }
    }
}
