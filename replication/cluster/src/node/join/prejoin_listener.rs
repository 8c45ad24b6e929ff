//! Answers connections to a server that is not a member yet. Other servers get the [`Candidate`]'s answer; clients get an error.

use super::candidate::Candidate;
use super::requests::read_frame;
use crate::mutex::Mutex;
use crate::node::settings::NodeSettings;
use crate::node::system::{Listener, Socket, admit};
use batchkv_protocol::control::NOT_A_MEMBER_YET;
use batchkv_protocol::join::NEWCOMER;
use batchkv_protocol::{Control, ErrorFrame, Hello, LoginPolicy, ReceiveBuffer, SendBuffer};
use batchkv_security::{AccessControl, Rights};
use std::io;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for the request of a new connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long no connection is accepted after the system had no resources for one.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of concurrent connections; further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 64;

/// Answers all connections until it is dropped.
pub(super) struct PrejoinListener {
    candidate: Arc<Mutex<Candidate>>,
    _task: JoinSet<()>,
}

impl PrejoinListener {
    /// Starts to listen at the server's address for clients.
    pub(super) fn open(settings: &NodeSettings, candidate: Candidate) -> io::Result<Self> {
        let listener = Listener::of(settings)?;
        let candidate = Arc::new(Mutex::new(candidate));
        let mut task = JoinSet::new();
        task.spawn(accept(
            listener,
            Arc::clone(&candidate),
            settings.access.clone(),
        ));
        Ok(Self {
            candidate,
            _task: task,
        })
    }

    pub(super) fn candidate(&self) -> MutexGuard<'_, Candidate> {
        self.candidate.lock()
    }
}

async fn accept(mut listener: Listener, candidate: Arc<Mutex<Candidate>>, access: AccessControl) {
    let mut connections = JoinSet::new();
    loop {
        while connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(stream) => {
                    let answering = answer(stream, Arc::clone(&candidate), access.clone());
                    connections.spawn(timeout(REQUEST_TIMEOUT, answering));
                }
                Err(error) => {
                    tracing::warn!("a connection could not be accepted: {error}");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_ended) = connections.join_next() => {}
        }
    }
}

async fn answer(
    socket: Socket,
    candidate: Arc<Mutex<Candidate>>,
    access: AccessControl,
) -> io::Result<()> {
    let (mut stream, peer) = admit(socket, &access).await?;
    let mut input = ReceiveBuffer::default();
    let mut out = SendBuffer::default();
    let hello = read_frame(&mut stream, &mut input).await.ok();
    let hello = hello.and_then(|control| Hello::from_control(&control));
    let is_newcomer = hello.is_some_and(|hello| hello.role == NEWCOMER);
    if !is_newcomer || !peer.rights().include(Rights::ADMIN) {
        let text = NOT_A_MEMBER_YET.to_owned();
        Control::Error(ErrorFrame { text }).write(&mut out);
    } else if let Ok(Control::JoinRequest(mut request)) = read_frame(&mut stream, &mut input).await
    {
        request.logins = LoginPolicy::of_features(hello.map_or(0, |hello| hello.features));
        let answer = candidate.lock().answer(&request, Instant::now());
        Control::JoinAnswer(answer).write(&mut out);
    }
    stream.write_all(out.pending()).await?;
    stream.flush().await
}
