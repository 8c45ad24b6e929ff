//! Gives the [gateway](batchkv_gateway) of HTTP and gRPC this server's store, connections and memory.

use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use batchkv_client::{Answers, Batch};
use batchkv_gateway::{Backend, Gateway, Protocol, ReadMeter, refuse};
use batchkv_protocol::Partitioning;

use crate::dispatch::Store;
use crate::executor::SendFuture;
use crate::handle::Observer;
use crate::net::admission::{AcceptedConnection, admit};
use crate::net::budget::EXHAUSTED;
use crate::net::connection::ThreadContext;
use crate::net::listeners::PortKind;
use crate::net::socket_buffer::SocketBuffer;
use crate::stats::CloseReason;

/// About the bytes of hyper's buffers for one connection.
const CONNECTION_BYTES: usize = 32 << 10;

struct ThisServer(Arc<dyn Store>, Observer);

impl Backend for ThisServer {
    fn execute(&self, batch: Batch) -> SendFuture<'_, Answers> {
        self.0.clone().execute(batch)
    }

    fn scan<'a>(&'a self, start: &'a [u8], records_max: u32) -> SendFuture<'a, Answers> {
        self.0.scan(start, records_max)
    }

    fn partitioning(&self) -> Partitioning {
        self.0.partitioning()
    }

    fn is_ready(&self) -> bool {
        self.1.is_ready()
    }

    fn bounds_answers(&self) -> bool {
        self.1.is_member()
    }
}

/// Also returns a future that is ready when the gateway has stopped after `shutdown`. The native protocol must be served until
/// then, because a member forwards operations to its own port, too.
pub(crate) fn start<F: Future<Output = ()>>(
    (store, observer): (Arc<dyn Store>, Observer),
    sockets: &[(PortKind, TcpListener)],
    idle_timeout: Duration,
    shutdown: F,
) -> (Arc<Gateway>, impl Future<Output = ()> + use<F>) {
    let grpc = sockets.iter().find_map(|(protocol, _)| match protocol {
        PortKind::Grpc { has_reflection } => Some(*has_reflection),
        _ => None,
    });
    let backend = Box::new(ThisServer(store, observer));
    let gateway = Gateway::new(backend, idle_timeout, grpc == Some(true));
    (gateway.clone(), async move {
        tokio::select! {
            biased;
            () = gateway.report_health(), if grpc.is_some() => {}
            () = shutdown => {}
        }
        gateway.stop().await;
    })
}

pub(crate) fn protocol(kind: PortKind) -> Protocol {
    match kind {
        PortKind::Grpc { .. } => Protocol::Grpc,
        _ => Protocol::Http,
    }
}

/// Serves or refuses one connection.
pub(crate) async fn serve<X: ?Sized>(accepted: AcceptedConnection, context: Rc<ThreadContext<X>>) {
    let protocol = protocol(accepted.protocol);
    let (stream, peer, _open) = match admit(accepted, &context).await {
        Some((stream, Ok((peer, open)))) => (stream, peer, open),
        Some((stream, Err(text))) => return refuse(protocol, stream, text).await,
        None => return,
    };
    let own_bytes = CONNECTION_BYTES + context.access.session_bytes();
    let mut charge = context.budget.charge();
    if !context.budget.admits_gateway_connection() || !charge.set(own_bytes) {
        context.stats.closed(CloseReason::Exhausted);
        return refuse(protocol, stream, EXHAUSTED.to_owned()).await;
    }
    let share = Box::new(move |bytes| charge.set_within_share(own_bytes + bytes));
    let mut buffer = SocketBuffer::new(Arc::clone(&context.budget.socket_buffers), stream.socket());
    let meter: ReadMeter = Box::new(move |socket, bytes| buffer.received(socket, bytes));
    let gateway = context.gateway.clone();
    gateway
        .serve_metered(protocol, stream, peer, share, meter)
        .await;
}
