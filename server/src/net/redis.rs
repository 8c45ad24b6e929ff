//! Connects `resp` with the listeners and with each connection's socket.

use std::io;
use std::sync::Arc;

use batchkv_protocol::Counters;
use batchkv_security::{PeerAccess, SecureStream};
use tokio::net::TcpStream;

use crate::budget::answer_limit::AnswerLimit;
use crate::budget::buffers::OutputBuffers;
use crate::config::{Config, RedisConfig};
use crate::executor::member_api::MemberApi;
use crate::native::session::{ChunkBuffer, Progress};
use crate::net::connection::ThreadContext;
use crate::net::connection::protocol::Protocol;
use crate::net::dyn_executor::DynExecutor;
use crate::net::listeners::Listeners;
use crate::net::protocol_kind::ProtocolKind;
use crate::resp::{Bytes, PortPair, RedisPorts, ServerState, Session, error_line};

pub(crate) fn server_state(
    config: &Config,
    listeners: &Listeners,
    member: Option<&dyn MemberApi>,
) -> io::Result<Arc<ServerState>> {
    let ports = ports(&config.redis, listeners)?;
    Ok(Arc::new(ServerState::new(config, ports, member)))
}

/// `None` if the server has no Redis port.
fn ports(redis: &RedisConfig, listeners: &Listeners) -> io::Result<Option<RedisPorts>> {
    let native_ip = listeners.native().local_addr()?.ip();
    let pair = |wanted, advertised| {
        let sockets = listeners.sockets.iter().filter(|(kind, _)| *kind == wanted);
        let bound = sockets
            .map(|(_, socket)| socket.local_addr())
            .collect::<io::Result<Vec<_>>>()?;
        io::Result::Ok(PortPair::new(
            &bound,
            advertised,
            native_ip,
            listeners.member_address.as_deref(),
        ))
    };
    let data = pair(ProtocolKind::Resp, redis.address.as_deref())?;
    let sentinel = pair(ProtocolKind::Sentinel, redis.sentinel_address.as_deref())?;
    if data.is_none() && sentinel.is_some() {
        let reason =
            "a sentinel port has no Redis port to name: add a listener for ProtocolKind::Resp";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
    }
    Ok(data.map(|data| RedisPorts { data, sentinel }))
}

impl<X: DynExecutor + ?Sized> Protocol<X> for Session<X> {
    type Input = Bytes;
    type Output = Bytes;
    const REQUEST: &'static str = "command";
    const IS_PIPELINED: bool = true;

    fn new(context: &ThreadContext<X>) -> Self {
        let server = Arc::clone(&context.redis_state);
        Self::on_thread(context.dispatcher.clone(), server, context.thread)
    }

    fn has_pending(&self) -> bool {
        self.has_pending()
    }

    fn ruled_out(&self) -> u64 {
        self.ruled_out()
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes()
    }

    fn completed(&self) -> impl Future<Output = ()> + use<X> {
        self.completed()
    }

    fn let_in(&mut self, peer: PeerAccess) {
        self.let_in(peer);
    }

    fn connected(&mut self, stream: &SecureStream<TcpStream>) {
        // A socket without an address is closed already.
        if let Ok(local) = stream.socket().local_addr() {
            self.arrived_at(local, stream.requested_name());
        }
    }

    fn is_denied(&self) -> bool {
        self.is_denied()
    }

    fn buffers(context: &ThreadContext<X>) -> &OutputBuffers<Bytes> {
        &context.redis_buffers
    }

    fn write_error(text: &str, out: &mut Bytes) {
        out.push(&error_line(text));
    }

    fn advance(
        &mut self,
        executor: &X,
        scratch: &mut ChunkBuffer,
        input: &mut Bytes,
        out: &mut Bytes,
        bytes: usize,
    ) -> Progress {
        self.advance(executor, scratch, input, out, bytes)
    }

    fn request_bytes(&self, input: &Bytes) -> usize {
        self.request_bytes(input)
    }

    fn keeps_long_request(&self) -> bool {
        self.keeps_long_request()
    }

    fn held_answer_bytes(&self) -> usize {
        self.held_answer_bytes()
    }

    fn limit_answers(&mut self, bytes_max: usize) {
        self.answer_limit = AnswerLimit::new(bytes_max);
    }

    fn withheld_bytes(&self) -> usize {
        self.answer_limit.withheld_bytes
    }

    fn counters(&self) -> Counters {
        self.counters()
    }

    fn frames(&self) -> u64 {
        self.frames()
    }

    fn is_mid_frame(&self) -> bool {
        self.is_mid_command()
    }

    fn has_quit(&self) -> bool {
        self.has_quit()
    }

    fn may_read_ahead(&self) -> bool {
        !self.is_stranger()
    }
}
