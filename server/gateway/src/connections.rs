//! Accepts connections, and serves the requests of each.

use std::any::Any;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batchkv_client::protocol::limits::DRAIN_TIME_MAX;
use batchkv_security::{
    FAILED_LOGIN_TIME, ListenerKind, PeerAccess, Rejected, Rights, SecureStream, part,
};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulConnection;
use socket2::SockRef;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::fault::{Fault, FaultKind};
use crate::grpc::{Services, end_health, report_health};
use crate::http;
use crate::memory::{MemoryBudget, RequestBody, RequestMemory};
use crate::rights::{NO_USER, RIGHTS};
use crate::store::Store;
use crate::{Listeners, Settings};

/// Time between two attempts to accept when the process has no file descriptor left.
const ACCEPT_RETRY_TIME: Duration = Duration::from_millis(50);
/// Time that a refused client has to send a request and to read the reason.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// Time between two signs of life of an HTTP/2 client that the gateway asks for, and the time limit for its answer.
const PING_PERIOD: Duration = Duration::from_secs(60);
const PING_TIME: Duration = Duration::from_secs(20);
/// Bytes that an HTTP/2 client may send ahead, for a request and for all of its requests.
const REQUEST_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Most concurrent calls of an HTTP/2 connection.
const STREAMS_MAX: u32 = 200;
/// Most calls that a client may cancel before the gateway has accepted them; one more closes the connection. A cancelled call
/// frees its stream, so a client whose calls time out can cancel all of its streams several times.
const EARLY_RESETS_MAX: usize = 5 * STREAMS_MAX as usize;
/// Time that an HTTP client has to finish sending a request that the gateway has refused.
const LINGER_TIME: Duration = Duration::from_secs(5);
/// For an HTTP client that speaks no TLS, where that is required.
const NO_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: text/plain\r\n\r\n\
    this server speaks TLS only: use https\n";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http,
    Grpc,
}

/// The state that all connections share.
struct Gateway {
    settings: Settings,
    store: Arc<Store>,
    services: Services,
    memory: Arc<MemoryBudget>,
}

/// Serves connections until `shutdown` is ready. Then the gateway accepts no more of them, and answers the requests that it
/// has, within [`DRAIN_TIME_MAX`]. The servers must run until the call returns.
///
/// # Errors
/// When a listener cannot be used.
pub async fn serve(
    settings: Settings,
    listeners: Listeners,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    let http = listeners.http.map(listener).transpose()?;
    let grpc = listeners.grpc.map(listener).transpose()?;
    let store = Arc::new(Store::new(&settings));
    let connecting = store.clone();
    tokio::spawn(async move { connecting.connect().await });
    let (services, health) = Services::new(&settings, store.clone());
    let reporting = tokio::spawn(report_health(health.clone(), settings.is_ready.clone()));
    let gateway = Arc::new(Gateway {
        settings,
        store,
        services,
        memory: Arc::default(),
    });
    let (stop, stopping) = watch::channel(false);
    let mut connections = JoinSet::new();
    let mut shutdown = pin!(shutdown);
    loop {
        let (protocol, stream) = tokio::select! {
            stream = accept(http.as_ref()) => (Protocol::Http, stream),
            stream = accept(grpc.as_ref()) => (Protocol::Grpc, stream),
            Some(_) = connections.join_next() => continue,
            () = &mut shutdown => break,
        };
        connections.spawn(gateway.clone().serve(protocol, stream, stopping.clone()));
    }
    drop((http, grpc));
    reporting.abort();
    end_health(health).await;
    stop.send_replace(true);
    let drained = async { while connections.join_next().await.is_some() {} };
    // Connections that are unfinished by then are closed.
    let _ = timeout(DRAIN_TIME_MAX, drained).await;
    gateway.store.close().await;
    Ok(())
}

fn listener(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// The next connection. Waits for ever if there is no listener.
async fn accept(listener: Option<&TcpListener>) -> TcpStream {
    let Some(listener) = listener else {
        return pending().await;
    };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(_) => sleep(ACCEPT_RETRY_TIME).await,
        }
    }
}

impl Gateway {
    /// Lets a connection in. `None` if its peer may not connect; an HTTP client without TLS is told so.
    async fn admit(
        &self,
        protocol: Protocol,
        stream: TcpStream,
    ) -> Option<(SecureStream<TcpStream>, PeerAccess)> {
        let kind = match protocol {
            Protocol::Http => ListenerKind::Http,
            Protocol::Grpc => ListenerKind::Grpc,
        };
        match self.settings.access.admit(stream, kind).await {
            Ok(admitted) => return Some(admitted),
            Err(Rejected::Plain(mut stream)) if protocol == Protocol::Http => {
                // If this fails, the client sees a closed connection.
                let _ = stream.write_all(NO_TLS).await;
                part(stream).await;
            }
            Err(_) => {}
        }
        None
    }

    async fn serve(
        self: Arc<Self>,
        protocol: Protocol,
        stream: TcpStream,
        mut stopping: watch::Receiver<bool>,
    ) {
        let time_max = self.settings.idle_timeout;
        // Both calls fail only for a socket that is already closed. The second makes the kernel close a connection whose peer
        // has read nothing for this long.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(time_max));
        let admitted = tokio::select! {
            biased;
            admitted = self.admit(protocol, stream) => admitted,
            _ = stopping.wait_for(|stop| *stop) => None,
        };
        let Some((stream, peer)) = admitted else {
            return;
        };
        let stream = TokioIo::new(stream);
        let connection = Arc::new(Connection {
            peer,
            admitted: (self.settings.admit)(),
            gateway: self,
            requests: AtomicU64::new(0),
        });
        let refused = async {
            match connection.admitted {
                Ok(_) => pending().await,
                Err(_) => sleep(REFUSAL_TIME).await,
            }
            Duration::ZERO
        };
        let served = connection.clone();
        match protocol {
            Protocol::Http => {
                let service = service_fn(move |request| served.clone().respond_http(request));
                // hyper applies the time limit to connections without a request, too.
                let mut served = http1::Builder::new()
                    .half_close(true)
                    .timer(TokioTimer::new())
                    .header_read_timeout(time_max)
                    .keep_alive(connection.admitted.is_ok())
                    .serve_connection(stream, service);
                finish(Pin::new(&mut served), refused, &mut stopping).await;
                let time_max = match connection.admitted {
                    Ok(_) => LINGER_TIME,
                    Err(_) => REFUSAL_TIME,
                };
                tokio::select! {
                    _ = timeout(time_max, linger(served.into_parts().io.into_inner())) => {}
                    _ = stopping.wait_for(|stop| *stop) => {}
                }
            }
            Protocol::Grpc => {
                let service = service_fn(move |request| served.clone().respond_grpc(request));
                let served = http2::Builder::new(TokioExecutor::new())
                    .timer(TokioTimer::new())
                    .max_concurrent_streams(STREAMS_MAX)
                    .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
                    .keep_alive_interval(PING_PERIOD)
                    .keep_alive_timeout(PING_TIME)
                    .initial_stream_window_size(REQUEST_WINDOW_BYTES)
                    .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                    .serve_connection(stream, service);
                let unused = connection.unused_for(time_max);
                let ended = async {
                    tokio::select! {
                        time_left = refused => time_left,
                        () = unused => DRAIN_TIME_MAX,
                    }
                };
                finish(pin!(served), ended, &mut stopping).await;
            }
        }
    }
}

/// Serves a connection until its peer closes it, `ended` is ready or the gateway stops. Requests that have arrived by then are
/// answered in the time that `ended` returns, or within [`DRAIN_TIME_MAX`].
async fn finish(
    mut connection: Pin<&mut impl GracefulConnection>,
    ended: impl Future<Output = Duration>,
    stopping: &mut watch::Receiver<bool>,
) {
    // A connection that fails concerns only its peer.
    let time_left = tokio::select! {
        _ = connection.as_mut() => return,
        time_left = ended => time_left,
        _ = stopping.wait_for(|stop| *stop) => DRAIN_TIME_MAX,
    };
    connection.as_mut().graceful_shutdown();
    let _ = timeout(time_left, connection).await;
}

/// Discards input until the peer closes. Closing with unread input would reset the connection and destroy the last response.
async fn linger(mut stream: SecureStream<TcpStream>) -> io::Result<u64> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
}

struct Connection {
    peer: PeerAccess,
    gateway: Arc<Gateway>,
    /// A guard for as long as the connection is open, or the reason why it is refused.
    admitted: Result<Box<dyn Any + Send + Sync>, String>,
    /// Number of requests so far.
    requests: AtomicU64,
}

impl Connection {
    /// The memory of a new request and the rights of its user, if the gateway can serve it.
    async fn begin(&self, headers: &HeaderMap) -> Result<(Arc<RequestMemory>, Rights), Fault> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if let Err(reason) = &self.admitted {
            return Err(Fault::new(FaultKind::Unavailable, reason.clone()));
        }
        let memory = RequestMemory::new(self.gateway.memory.clone());
        memory.receive(0)?;
        let mut peer = self.peer.clone();
        let token = headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        if peer.log_in_by_header(token).is_err() {
            sleep(FAILED_LOGIN_TIME).await;
            return Err(Fault::new(FaultKind::NoUser, NO_USER));
        }
        Ok((memory, peer.rights()))
    }

    fn body(&self, incoming: Incoming, memory: &Arc<RequestMemory>) -> RequestBody {
        RequestBody::new(incoming, memory.clone(), self.gateway.settings.idle_timeout)
    }

    async fn respond_http(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let (memory, rights) = match self.begin(request.headers()).await {
            Ok(begun) => begun,
            Err(fault) => return Ok(http::fault_response(&fault, request.body()).map(Full::new)),
        };
        let request = request.map(|incoming| self.body(incoming, &memory));
        let response = http::respond(request, &self.gateway.store);
        let response = RIGHTS.scope(rights, response).await;
        Ok(response.map(|data| Full::new(memory.count_until_sent(data))))
    }

    async fn respond_grpc(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<impl Body<Data = Bytes, Error = tonic::Status>>, Infallible> {
        let (response, memory) = match self.begin(request.headers()).await {
            Ok((memory, rights)) => {
                let request = request.map(|incoming| self.body(incoming, &memory));
                let response = self.gateway.services.respond(request);
                (RIGHTS.scope(rights, response).await, Some(memory))
            }
            Err(fault) => (tonic::Status::from(fault).into_http(), None),
        };
        Ok(response.map(|body: tonic::body::Body| {
            body.map_frame(move |frame| {
                // The connection is in use until the response is sent, see `unused_for`.
                let _connection = &self;
                frame.map_data(|data| match &memory {
                    Some(memory) => memory.count_until_sent(data),
                    None => data,
                })
            })
        }))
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
