//! Gives the [gateway](batchkv_gateway) of HTTP and gRPC this server's store, connections and memory.

use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use batchkv_client::{Answers, Batch};
use batchkv_gateway::{
    Backend, DepartureDetector, Gateway, Protocol, ReadMeter, RequestReservation,
    RequestReservationFactory, refuse,
};
use batchkv_protocol::interruptions::CallerState;
use batchkv_protocol::{Partitioning, Refusal};
use tokio::net::TcpStream;

use crate::budget::Budget;
use crate::budget::lanes::Purpose;
use crate::budget::limits::{SHARE_PART, SHORT_BYTES_MAX};
use crate::budget::reservation::Reservation;
use crate::budget::socket_buffer::SocketBuffer;
use crate::dispatch::{CallReservation, RESPONSE_BYTES_MAX, Store};
use crate::executor::SendFuture;
use crate::net::admission::{AcceptedConnection, admit};
use crate::net::connection::ThreadContext;
use crate::net::departure_check::DepartureCheck;
use crate::net::protocol_kind::ProtocolKind;
use crate::observer::Observer;
use crate::stats::CloseReason;

/// About the bytes of hyper's buffers for one connection.
const CONNECTION_BYTES: usize = 32 << 10;

const _: () = assert!(batchkv_gateway::SHORT_BYTES_MAX == SHORT_BYTES_MAX);
const _: () = assert!(batchkv_gateway::RESPONSE_BYTES_MAX == RESPONSE_BYTES_MAX);

struct ThisServer(Arc<dyn Store>, Observer);

impl ThisServer {
    fn budget(&self) -> &Arc<Budget> {
        &self.1.budget
    }
}

struct GatewayReservation {
    store: Arc<dyn Store>,
    reservation: CallReservation,
}

impl RequestReservation for GatewayReservation {
    fn wait_for_request(&self, bytes: usize) -> SendFuture<'static, ()> {
        let reservation = self.reservation.clone();
        Box::pin(async move { reservation.cover(Purpose::Request, bytes).await })
    }

    fn execute(&self, batch: Batch) -> SendFuture<'static, Answers> {
        Arc::clone(&self.store).execute_with_reservation(batch, self.reservation.clone())
    }

    /// The length of the records is known only after the scan. So a scan without the memory for them is repeated.
    fn scan<'a>(&'a self, start: &'a [u8], records_max: u32) -> SendFuture<'a, Answers> {
        Box::pin(async move {
            loop {
                let answers = self.store.scan(start, records_max).await;
                let bytes = answers.value_bytes();
                if self.reservation.lock().try_cover(Purpose::Answer, bytes) {
                    return answers;
                }
                drop(answers);
                self.reservation.cover(Purpose::Answer, bytes).await;
            }
        })
    }

    fn cover_response(&self, bytes: usize) -> bool {
        let mut reservation = self.reservation.lock();
        reservation.shrink(Purpose::Answer, bytes);
        reservation.shrink(Purpose::Request, 0);
        // The encoding adds a few bytes to the reserved ones. A batch that ran in steps has reserved only for its longest step.
        let needed_bytes = bytes.saturating_sub(SHORT_BYTES_MAX);
        if !reservation.try_cover(Purpose::Answer, needed_bytes) {
            reservation.shrink(Purpose::Answer, 0);
        }
        reservation.has(Purpose::Answer)
    }
}

impl Backend for ThisServer {
    fn partitioning(&self) -> Partitioning {
        self.0.partitioning()
    }

    fn is_ready(&self) -> bool {
        self.1.is_ready()
    }

    fn reservation_factory(&self) -> RequestReservationFactory {
        let store = Arc::clone(&self.0);
        let budget = Arc::clone(self.budget());
        let share = budget.new_share();
        Box::new(move || {
            let reservation = Reservation::new(Arc::clone(&budget), Some(Arc::clone(&share)));
            Arc::new(GatewayReservation {
                store: Arc::clone(&store),
                reservation: CallReservation::new(reservation),
            })
        })
    }

    fn stall_limit(&self) -> SendFuture<'static, ()> {
        let budget = Arc::clone(self.budget());
        Box::pin(async move { budget.stall_limit(true).await })
    }

    fn count_stalled(&self) {
        self.1.stats.closed(CloseReason::Exhausted);
    }

    fn buffer_bytes_max(&self) -> u64 {
        self.budget().buffer_bytes_max()
    }

    fn shortage(&self, refusal: Refusal) -> Option<String> {
        self.0.shortage(refusal)
    }
}

/// Also returns a future that is ready when the gateway has stopped after `shutdown`. The native protocol must be served until
/// then, because a member forwards operations to its own port, too.
pub(crate) fn start<F: Future<Output = ()>>(
    (store, observer): (Arc<dyn Store>, Observer),
    sockets: &[(ProtocolKind, TcpListener)],
    idle_timeout: Duration,
    shutdown: F,
) -> (Arc<Gateway>, impl Future<Output = ()> + use<F>) {
    let grpc = sockets.iter().find_map(|(protocol, _)| match protocol {
        ProtocolKind::Grpc { has_reflection } => Some(*has_reflection),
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

pub(crate) fn protocol(kind: ProtocolKind) -> Protocol {
    match kind {
        ProtocolKind::Grpc { .. } => Protocol::Grpc,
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
    let budget = &context.budget;
    if budget.gateway_connections.available_permits() < own_bytes {
        // The peer may just have closed its previous connection. The thread's other tasks handle that first, and free its permits.
        tokio::task::yield_now().await;
    }
    let Ok(_buffers) = budget
        .gateway_connections
        .try_acquire_many(own_bytes as u32)
    else {
        context.stats.closed(CloseReason::Exhausted);
        let free_bytes = budget.gateway_connections.available_permits() as u64;
        return refuse(protocol, stream, budget.refusal(free_bytes, own_bytes)).await;
    };
    let mut own_charge = budget.charge();
    own_charge.set(own_bytes);
    let mut charge = budget.charge();
    let share_bytes = budget.buffer_bytes_max() as usize / SHARE_PART;
    let share =
        Box::new(move |bytes| charge.set(bytes) && bytes <= share_bytes.max(SHORT_BYTES_MAX));
    let mut buffer = SocketBuffer::new(Arc::clone(&context.budget.socket_buffers), stream.socket());
    let meter: ReadMeter = Box::new(move |socket, bytes| buffer.received(socket, bytes));
    let gateway = context.gateway.clone();
    let check = context.interruptions.clone().map(DepartureCheck::new);
    let detector = check.map(|check| Box::new(check) as Box<dyn DepartureDetector>);
    gateway
        .serve(protocol, stream, peer, share, meter, detector)
        .await;
}

impl DepartureDetector for DepartureCheck {
    fn check_waiting(&mut self, socket: &TcpStream) -> CallerState {
        Self::check_waiting(self, socket)
    }

    fn end_wait(&mut self, socket: &TcpStream) {
        Self::end_wait(self, socket);
    }
}
