//! Serves the requests of a connection that the server has admitted, or refuses them.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batchkv_client::protocol::limits::DRAIN_TIME_MAX;
use batchkv_security::{FAILED_LOGIN_TIME, PeerAccess, Rejected, Rights, SecureStream};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulConnection;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic_health::server::HealthReporter;

use crate::departure::{DepartureDetector, DepartureWatch};
use crate::fault::{Fault, FaultKind};
use crate::grpc::{Services, end_health, report_health};
use crate::http;
use crate::memory::{ConnectionMemory, MemoryShare, RequestMemory, exhausted};
use crate::metered_stream::{MeteredStream, ReadMeter};
use crate::request_body::RequestBody;
use crate::rights::{NO_USER, RIGHTS};
use crate::store::{Backend, RESERVATION, SendFuture, Store};

type Stream = SecureStream<TcpStream>;

/// Time that a refused client has to send a request and to read the reason.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// Time between two signs of life of an HTTP/2 client that the gateway asks for, and the time limit for its answer.
const PING_PERIOD: Duration = Duration::from_secs(60);
const PING_TIME: Duration = Duration::from_secs(20);
/// The window of the n-th open HTTP/2 connection is the memory of the buffers, divided by n and by this number.
const WINDOWS_PART: u64 = 7;
/// The concurrent calls of the n-th open HTTP/2 connection are the n-th part of the first number, within the other two. Each call
/// of a client that does not read keeps some KiB, and the server cannot stop reading: flow control arrives between the calls.
const SHARED_STREAMS: u32 = 1600;
const STREAMS_MIN: u32 = 8;
const STREAMS_MAX: u32 = 200;
/// For each of these calls, the least bytes that the connection may send ahead, and those that it may leave unread before new calls wait.
const WINDOW_BYTES_PER_STREAM: u32 = 20 << 10;
const UNSENT_BYTES_PER_STREAM: usize = 1 << 10;
/// Most calls that a client may cancel before the gateway has accepted them; one more closes the connection. A cancelled call
/// frees its stream, so a client whose calls time out can cancel all of its streams several times.
const EARLY_RESETS_MAX: usize = 5 * STREAMS_MAX as usize;
/// Time that an HTTP client has to finish sending a request that the gateway has refused.
const LINGER_TIME: Duration = Duration::from_secs(5);

/// The protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http,
    /// gRPC over HTTP/2.
    Grpc,
}

/// The state that the connections of all threads share.
pub struct Gateway {
    store: Arc<Store>,
    services: Services,
    health: HealthReporter,
    idle_timeout: Duration,
    /// Each connection has a receiver.
    stopping: watch::Sender<bool>,
    /// Each gRPC connection has a reference.
    grpc_connections: Arc<()>,
}

impl Gateway {
    /// `idle_timeout` limits a request's arrival, a connection without requests, and a peer that reads nothing.
    #[must_use]
    pub fn new(
        backend: Box<dyn Backend>,
        idle_timeout: Duration,
        has_reflection: bool,
    ) -> Arc<Self> {
        let store = Arc::new(Store::new(backend));
        let (services, health) = Services::new(store.clone(), has_reflection);
        Arc::new(Self {
            store,
            services,
            health,
            idle_timeout,
            stopping: watch::Sender::new(false),
            grpc_connections: Arc::default(),
        })
    }

    /// Keeps gRPC's health service current, for ever.
    pub fn report_health(&self) -> SendFuture<'_, ()> {
        Box::pin(report_health(self.health.clone(), &self.store))
    }

    /// Refuses new connections, and waits up to [`DRAIN_TIME_MAX`] until the requests that have arrived are answered.
    pub fn stop(&self) -> SendFuture<'_, ()> {
        Box::pin(async {
            end_health(self.health.clone()).await;
            self.stopping.send_replace(true);
            let _late = timeout(DRAIN_TIME_MAX, self.stopping.closed()).await;
        })
    }

    /// Serves a connection until it ends, and reports each read to `meter`. Only a member has a `departure_detector`.
    pub fn serve(
        self: Arc<Self>,
        protocol: Protocol,
        stream: Stream,
        peer: PeerAccess,
        share: MemoryShare,
        meter: ReadMeter,
        departure_detector: Option<Box<dyn DepartureDetector>>,
    ) -> SendFuture<'static, ()> {
        let stopping = self.stopping.subscribe();
        if *stopping.borrow() {
            return refuse(protocol, stream, "the server is stopping".to_owned());
        }
        // The kernel closes a connection whose peer has read nothing for this long. The call fails only for a closed socket.
        let _ = SockRef::from(stream.socket()).set_tcp_user_timeout(Some(self.idle_timeout));
        let reservations = self.store.backend.reservation_factory();
        let memory = ConnectionMemory::new(share, reservations);
        let stream = MeteredStream::new(stream, meter, memory.sent_bytes.clone());
        let connection = Arc::new(Connection {
            peer,
            gateway: self,
            memory: memory.clone(),
            departure: DepartureWatch::new(departure_detector, stream.stream.clone()),
            requests: AtomicU64::new(0),
        });
        let store = connection.gateway.store.clone();
        let served: SendFuture<'static, ()> = match protocol {
            Protocol::Http => Box::pin(connection.serve_http(stream, stopping)),
            Protocol::Grpc => Box::pin(connection.serve_grpc(stream, stopping)),
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                () = served => {}
                () = memory.stalled(&*store.backend) => {}
            }
        })
    }
}

/// Answers a connection's first requests with the reason why it is not served.
pub fn refuse(protocol: Protocol, stream: Stream, reason: String) -> SendFuture<'static, ()> {
    let fault = match (protocol, reason == Rejected::PLAIN) {
        (Protocol::Http, true) => {
            Fault::new(FaultKind::Invalid, "this server speaks TLS only: use https")
        }
        (Protocol::Grpc, true) => Fault::new(FaultKind::Unavailable, "this server speaks TLS only"),
        (_, false) => Fault::new(FaultKind::Unavailable, reason),
    };
    let service = service_fn(move |request: Request<Incoming>| {
        ready(Ok::<_, Infallible>(match protocol {
            Protocol::Http => {
                http::fault_response(&fault, request.body()).map(|it| Body::new(Full::new(it)))
            }
            Protocol::Grpc => Status::from(fault.clone()).into_http(),
        }))
    });
    let stream = TokioIo::new(stream);
    if protocol == Protocol::Grpc {
        let served =
            grpc_builder(STREAMS_MIN, WINDOW_BYTES_PER_STREAM).serve_connection(stream, service);
        return Box::pin(async { drop(timeout(REFUSAL_TIME, served).await) });
    }
    let mut served = http1::Builder::new()
        .half_close(true)
        .keep_alive(false)
        .serve_connection(stream, service);
    Box::pin(async move {
        let _ = timeout(REFUSAL_TIME, &mut served).await;
        let _ = timeout(REFUSAL_TIME, linger(served.into_parts().io.into_inner())).await;
    })
}

/// Each call may send `window_bytes` ahead. The connection's window covers all of them, so calls that wait stop no other.
fn grpc_builder(streams: u32, window_bytes: u32) -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .keep_alive_interval(PING_PERIOD)
        .keep_alive_timeout(PING_TIME)
        .initial_stream_window_size(window_bytes)
        .initial_connection_window_size(streams * window_bytes);
    builder
}

/// Serves a connection until its peer closes it, `ended` is ready or the gateway stops. Requests that have arrived by then are
/// answered within [`DRAIN_TIME_MAX`].
async fn finish(
    mut connection: Pin<&mut impl GracefulConnection>,
    ended: impl Future<Output = ()>,
    stopping: &mut watch::Receiver<bool>,
) {
    // A connection that fails concerns only its peer.
    tokio::select! {
        biased;
        _ = connection.as_mut() => return,
        () = ended => {}
        _ = stopping.wait_for(|stop| *stop) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = timeout(DRAIN_TIME_MAX, connection).await;
}

/// Discards input until the peer closes. Closing with unread input would reset the connection and destroy the last response.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<u64> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
}

struct Connection {
    peer: PeerAccess,
    gateway: Arc<Gateway>,
    memory: Arc<ConnectionMemory>,
    departure: DepartureWatch,
    /// Number of requests so far.
    requests: AtomicU64,
}

impl Connection {
    async fn serve_http(
        self: Arc<Self>,
        stream: MeteredStream,
        mut stopping: watch::Receiver<bool>,
    ) {
        let time_max = self.gateway.idle_timeout;
        let service = service_fn(move |request| self.clone().respond_http(request));
        // hyper applies the time limit to connections without a request, too.
        let mut served = http1::Builder::new()
            .half_close(true)
            .timer(TokioTimer::new())
            .header_read_timeout(time_max)
            .writev(true)
            .serve_connection(TokioIo::new(stream), service);
        finish(Pin::new(&mut served), pending(), &mut stopping).await;
        tokio::select! {
            _ = timeout(LINGER_TIME, linger(served.into_parts().io.into_inner())) => {}
            _ = stopping.wait_for(|stop| *stop) => {}
        }
    }

    async fn serve_grpc(
        self: Arc<Self>,
        stream: MeteredStream,
        mut stopping: watch::Receiver<bool>,
    ) {
        let (open, connection) = (self.gateway.grpc_connections.clone(), self.clone());
        let number = Arc::strong_count(&open) as u32 - 1;
        let streams = (SHARED_STREAMS / number).clamp(STREAMS_MIN, STREAMS_MAX);
        let all_bytes = self.backend().buffer_bytes_max() / WINDOWS_PART;
        let window_bytes = (all_bytes as u32 / number / streams).max(WINDOW_BYTES_PER_STREAM);
        let service = service_fn(move |request| {
            let connection = connection.clone();
            async move {
                let unsent_bytes_max = streams as usize * UNSENT_BYTES_PER_STREAM;
                let memory = connection.memory.begin_request(unsent_bytes_max).await;
                // The box keeps a waiting call small.
                Ok::<_, Infallible>(Box::pin(connection.respond_grpc(request, memory)).await)
            }
        });
        let served =
            grpc_builder(streams, window_bytes).serve_connection(TokioIo::new(stream), service);
        let unused = self.unused_for(self.gateway.idle_timeout);
        finish(pin!(served), unused, &mut stopping).await;
    }

    /// Counts a request, and returns the rights of its user.
    async fn log_in(&self, headers: &HeaderMap) -> Result<Rights, Fault> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let mut peer = self.peer.clone();
        let token = headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        if peer.log_in_by_header(token).is_err() {
            sleep(FAILED_LOGIN_TIME).await;
            return Err(Fault::new(FaultKind::NoUser, NO_USER));
        }
        Ok(peer.rights())
    }

    fn backend(&self) -> &dyn Backend {
        &*self.gateway.store.backend
    }

    fn body(&self, incoming: Incoming, is_grpc: bool, memory: &Arc<RequestMemory>) -> RequestBody {
        let store = self.gateway.store.clone();
        let time_max = self.gateway.idle_timeout;
        RequestBody::new(incoming, is_grpc, memory.clone(), store, time_max)
    }

    async fn respond_http(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let rights = match self.log_in(request.headers()).await {
            Ok(rights) => rights,
            Err(fault) => return Ok(http::fault_response(&fault, request.body()).map(Full::new)),
        };
        // hyper itself reads no request while a response is unsent.
        let memory = self.memory.begin_request(usize::MAX).await;
        let is_write = !request.method().is_safe();
        let request = request.map(|incoming| self.body(incoming, false, &memory));
        let response = http::respond(request, &self.gateway.store, &self.departure);
        let response = RESERVATION.scope(memory.reservation.clone(), response);
        let (head, data) = RIGHTS.scope(rights, response).await.into_parts();
        let response = match self
            .memory
            .count_until_sent(data, Some(memory.reservation.clone()))
        {
            Some(data) => Response::from_parts(head, data),
            None => http::fault_response(&exhausted(is_write, self.backend()), &Body::empty()),
        };
        Ok(response.map(Full::new))
    }

    async fn respond_grpc(
        self: Arc<Self>,
        request: Request<Incoming>,
        memory: Arc<RequestMemory>,
    ) -> Response<Body> {
        let rights = match self.log_in(request.headers()).await {
            Ok(rights) => rights,
            Err(fault) => return Status::from(fault).into_http(),
        };
        let method = request.uri().path().rsplit('/').next();
        let is_write = matches!(
            method,
            Some("RawPut" | "RawDelete" | "RawUpdate" | "RawBatch")
        );
        let request = request.map(|incoming| self.body(incoming, true, &memory));
        let mut reservation = Some(memory.reservation.clone());
        let response = RESERVATION.scope(
            memory.reservation.clone(),
            self.gateway.services.respond(request),
        );
        let response = RIGHTS.scope(rights, response);
        let response = if is_write {
            let written = self.departure.unless_departed(response).await;
            written.unwrap_or_else(|fault| Status::from(fault).into_http())
        } else {
            response.await
        };
        // It holds the connection until the response is sent, see `unused_for`.
        let count = move |frame: Frame<Bytes>| match frame
            .into_data()
            .map(|it| self.memory.count_until_sent(it, reservation.take()))
        {
            Ok(Some(data)) => Frame::data(data),
            Ok(None) => {
                let mut trailers = HeaderMap::new();
                let _valid =
                    Status::from(exhausted(is_write, self.backend())).add_header(&mut trailers);
                Frame::trailers(trailers)
            }
            Err(trailers) => trailers,
        };
        response.map(|body| Body::new(body.map_frame(count)))
    }

    /// Call this before the first request. The future is ready when the client has had no request for `time`, or for up to twice as long.
    fn unused_for(self: &Arc<Self>, time: Duration) -> impl Future<Output = ()> {
        // Each request has one more reference, until its response is sent.
        let references = Arc::strong_count(self);
        async move {
            loop {
                let before = self.requests.load(Ordering::Relaxed);
                sleep(time).await;
                let is_idle = Arc::strong_count(self) == references;
                if is_idle && self.requests.load(Ordering::Relaxed) == before {
                    return;
                }
            }
        }
    }
}
