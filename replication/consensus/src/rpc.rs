//! Requests and replies over a transport that may lose, delay and repeat messages.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::log_pool::LogPool;
use crate::poll::report::Report;
use crate::rpc_error::RpcError;
use crate::snapshot_permits::SnapshotPermits;
use crate::snapshot_throttle::SnapshotThrottle;
use crate::task;
use crate::transport::{Lane, SendError, Transport};
use crate::wire::{self, Body, Envelope, Malformed, RefusedRequest, Reply, Request};

/// The sender of a message, and the message.
pub(crate) type NodeMessage = (u64, Bytes);

/// Serves the requests that members of a group send to this one.
pub(crate) trait RpcHandler {
    fn serve(self: Rc<Self>, from: u64, request: Request) -> LocalBoxFuture<'static, Reply>;

    /// The member's state for a poll; `None` if it must not count.
    fn report(&self) -> Option<Report> {
        None
    }
}

/// The requests of this node that wait for a reply, and the groups that serve requests of other nodes.
pub(crate) struct Rpc {
    transport: Rc<dyn Transport>,
    last_call: Cell<u64>,
    /// By call number: the node that must reply, and the channel of the waiting caller.
    waiting: RefCell<HashMap<u64, (u64, oneshot::Sender<Reply>)>>,
    handlers: RefCell<HashMap<u32, Rc<dyn RpcHandler>>>,
    messages: RefCell<Option<mpsc::Sender<NodeMessage>>>,
    pub(crate) copies: SnapshotThrottle,
    pub(crate) snapshot_permits: Rc<SnapshotPermits>,
    pub(crate) log_pool: Rc<LogPool>,
}

impl Rpc {
    pub(crate) fn new(transport: Rc<dyn Transport>) -> Rc<Self> {
        let rpc = Rc::new(Self {
            transport,
            last_call: Cell::new(0),
            waiting: RefCell::default(),
            handlers: RefCell::default(),
            messages: RefCell::default(),
            copies: SnapshotThrottle::default(),
            snapshot_permits: Rc::default(),
            log_pool: Rc::default(),
        });
        let weak = Rc::downgrade(&rpc);
        rpc.transport.attach(Rc::new(move |from, message| {
            weak.upgrade()
                .map_or(Ok(()), |rpc| rpc.deliver(from, message))
        }));
        rpc
    }

    pub(crate) fn learn(&self, node: u64, address: &str) {
        self.transport.learn(node, address);
    }

    /// Gives the transport the address that a member had when it joined its group.
    pub(crate) fn recall(&self, node: u64, address: &str) {
        self.transport.recall(node, address);
    }

    /// See [`Transport::is_connected`].
    pub(crate) fn is_connected(&self, node: u64) -> bool {
        self.transport.is_connected(node)
    }

    pub(crate) fn open(&self, group: u32, handler: Rc<dyn RpcHandler>) {
        self.handlers.borrow_mut().insert(group, handler);
    }

    pub(crate) fn unregister(&self, group: u32) {
        self.handlers.borrow_mut().remove(&group);
    }

    pub(crate) fn close(&self) {
        self.handlers.borrow_mut().clear();
        self.waiting.borrow_mut().clear();
        self.messages.replace(None);
        self.transport.close();
    }

    /// Numbers calls from a random start, so that a late reply to an earlier process of this node matches none.
    pub(crate) fn number_from(&self, random: u64) {
        self.last_call.set(random >> 1);
    }

    /// Returns a number that no other call or transfer of this node has.
    pub(crate) fn number(&self) -> u64 {
        self.last_call.set(self.last_call.get() + 1);
        self.last_call.get()
    }

    /// Sends a request to `to`, and waits for the reply up to `time_limit`.
    pub(crate) async fn call(
        &self,
        to: u64,
        lane: Lane,
        group: u32,
        request: Request,
        time_limit: Duration,
    ) -> Result<Reply, RpcError> {
        let call = self.number();
        let (reply, replied) = oneshot::channel();
        let message = wire::write(Envelope { group, call }, &Body::Request(request));
        self.waiting.borrow_mut().insert(call, (to, reply));
        let _forgotten = PendingCall { rpc: self, call };
        self.transport.send(to, lane, message)?;
        match tokio::time::timeout(time_limit, replied).await {
            Ok(Ok(Reply::Refused(refused))) => Err(RpcError::Refused(refused)),
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_closed)) => Err(RpcError::Unsent(SendError)),
            Err(_elapsed) => Err(RpcError::TimedOut(time_limit)),
        }
    }

    fn deliver(self: &Rc<Self>, from: u64, message: Bytes) -> Result<(), Malformed> {
        let (envelope, body) = wire::read(message)?;
        match body {
            Body::Request(Request::Poll(groups)) => {
                let reports = groups.into_iter().map(|group| self.report(group));
                self.answer(from, envelope, Reply::Reports(reports.collect()));
            }
            Body::Request(request) => self.serve(from, envelope, request),
            Body::Reply(reply) => self.replied(from, envelope, reply),
            Body::Message(bytes) => self.message_received(from, bytes),
        }
        Ok(())
    }

    pub(crate) fn report(&self, group: u32) -> Option<Report> {
        self.handlers.borrow().get(&group)?.report()
    }

    /// Sends a node a message that belongs to no group.
    pub(crate) fn send_message(&self, to: u64, message: Bytes) {
        let message = wire::write(Envelope { group: 0, call: 0 }, &Body::Message(message));
        let _lost = self.transport.send(to, Lane::Urgent, message);
    }

    /// Sets the receiver of such messages from now on.
    pub(crate) fn receive_messages(&self, messages: mpsc::Sender<NodeMessage>) {
        self.messages.replace(Some(messages));
    }

    /// Delivers a message. It is dropped if the receiver's queue is full.
    fn message_received(&self, from: u64, bytes: Bytes) {
        if let Some(messages) = &*self.messages.borrow() {
            let _lost = messages.try_send((from, bytes));
        }
    }

    /// Delivers a reply, if its call still waits and was sent to the node that replies.
    fn replied(&self, from: u64, envelope: Envelope, reply: Reply) {
        let mut waiting = self.waiting.borrow_mut();
        let callee = waiting.get(&envelope.call).map(|(callee, _)| *callee);
        if callee == Some(from)
            && let Some((_, waiter)) = waiting.remove(&envelope.call)
        {
            let _gave_up = waiter.send(reply);
        }
    }

    fn serve(self: &Rc<Self>, from: u64, envelope: Envelope, request: Request) {
        let handler = self.handlers.borrow().get(&envelope.group).map(Rc::clone);
        let Some(handler) = handler else {
            self.answer(from, envelope, Reply::Refused(RefusedRequest::NoGroup));
            return;
        };
        let rpc = Rc::clone(self);
        task::spawn(async move {
            let reply = handler.serve(from, request).await;
            rpc.answer(from, envelope, reply);
        });
    }

    /// Sends a reply. If it cannot be sent it is lost, and the caller repeats its request.
    fn answer(&self, to: u64, envelope: Envelope, reply: Reply) {
        let message = wire::write(envelope, &Body::Reply(reply));
        let _lost = self.transport.send(to, Lane::Urgent, message);
    }
}

/// Removes a call when its caller stops waiting.
struct PendingCall<'a> {
    rpc: &'a Rpc,
    call: u64,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.rpc.waiting.borrow_mut().remove(&self.call);
    }
}

/// Sends requests from this node to one member of a group.
pub(crate) struct GroupPeer {
    pub(crate) rpc: Rc<Rpc>,
    pub(crate) group: u32,
    pub(crate) to: u64,
}

impl GroupPeer {
    pub(crate) async fn call(
        &self,
        lane: Lane,
        request: Request,
        time_limit: Duration,
    ) -> Result<Reply, RpcError> {
        self.rpc
            .call(self.to, lane, self.group, request, time_limit)
            .await
    }
}
