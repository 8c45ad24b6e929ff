//! Answers connections to a server that is not a member yet. Other servers learn that it knows no cluster, or that they
//! should retry.
//!
//! Servers that are started together ask each other, and one of them creates the cluster:
//!
//! 1. Of two servers that may create a cluster, the one with the lower address has priority, and tells the other to
//!    wait.
//! 2. When all others have answered that they know no cluster, a server asks them again, now with the intent
//!    [`Found`](Intent::Found). The same answer is now a promise: for a limited time, they neither create a cluster nor
//!    promise this to another server. So two servers that ask different sets of servers create only one cluster, if the
//!    sets overlap. The sets differ, for example, while the servers' names appear one after the other.

use super::join::next;
use super::system::{Listener, Socket, admit};
use super::{NodeSettings, StartError};
use crate::directory::Directory;
use crate::mutex::Mutex;
use batchkv_protocol::control::NOT_A_MEMBER_YET;
use batchkv_protocol::join::{Intent, Membership, NEWCOMER, PROMISE_TIME};
use batchkv_protocol::{
    Control, ErrorFrame, Hello, JoinAnswer, JoinRequest, ReceiveBuffer, SendBuffer,
};
use batchkv_security::{AccessControl, Rights};
use std::io;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for the request of a new connection.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long no connection is accepted after the system had no resources for one.
const ROOM_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of concurrent connections; further ones wait to be accepted.
const CONVERSATIONS_MAX: usize = 64;

/// A server that wants to become a member.
#[derive(Debug, Clone)]
pub(super) struct PrejoinListener {
    me: JoinRequest,
    stage: Stage,
}

/// The server's progress towards membership.
#[derive(Debug, Clone)]
enum Stage {
    /// The server knows no cluster.
    Searching {
        /// Whether it creates a cluster if no server knows one.
        may_bootstrap: bool,
        /// The address of the server that it promised this to, and the end of the promise. The promise remains valid if
        /// that server restarts.
        promise: Option<(String, Instant)>,
    },
    /// The server creates a cluster, or has joined one and waits for its directory.
    Decided,
    /// The server returns with its previous directory.
    Returning {
        cluster: u128,
        server: u64,
        directory: Arc<Directory>,
    },
}

impl PrejoinListener {
    pub(super) fn new(me: JoinRequest) -> Self {
        let stage = Stage::Searching {
            may_bootstrap: false,
            promise: None,
        };
        Self { me, stage }
    }

    pub(super) fn search(&mut self, may_bootstrap: bool) {
        self.stage = Stage::Searching {
            may_bootstrap,
            promise: None,
        };
    }

    pub(super) fn return_as(&mut self, cluster: u128, server: u64, directory: Arc<Directory>) {
        self.stage = Stage::Returning {
            cluster,
            server,
            directory,
        };
    }

    /// From now on the server creates a cluster, or belongs to one.
    pub(super) fn decide(&mut self) {
        self.stage = Stage::Decided;
    }

    /// Decides to create a cluster. That fails if this server has promised it to another one, or if the promises that
    /// others made since `began` may have expired.
    pub(super) fn found(&mut self, began: Instant, now: Instant) -> bool {
        let is_free = match &self.stage {
            Stage::Searching { promise, .. } => {
                promise.as_ref().is_none_or(|(_, until)| *until <= now)
            }
            Stage::Decided | Stage::Returning { .. } => false,
        };
        let bootstraps = is_free && now < began + PROMISE_TIME;
        if bootstraps {
            self.decide();
        }
        bootstraps
    }

    /// The answer to another server.
    fn answer(&mut self, other: &JoinRequest, now: Instant) -> JoinAnswer {
        if other.token == self.me.token {
            return JoinAnswer::Yourself;
        }
        let undecided = |reason: &str| JoinAnswer::Undecided {
            reason: reason.to_owned(),
        };
        match &mut self.stage {
            Stage::Returning {
                cluster,
                server,
                directory,
            } => match other.intent {
                Intent::Return {
                    cluster: its,
                    server: id,
                } => JoinAnswer::Member {
                    cluster: *cluster,
                    server: *server,
                    peer_address: self.me.peer_address.clone(),
                    membership: match its == *cluster && directory.has_dropped(id) {
                        true => Membership::Replaced,
                        false => Membership::Unknown,
                    },
                },
                Intent::Join | Intent::Found => JoinAnswer::Wait {
                    reason: format!("it is coming back as server {server} of its cluster"),
                },
            },
            Stage::Decided => undecided("it founds a cluster, or waits for what it has joined"),
            Stage::Searching {
                may_bootstrap,
                promise,
            } => {
                let goes_first = (&self.me.address, self.me.token) < (&other.address, other.token);
                if *may_bootstrap && goes_first {
                    return undecided("it may found a cluster itself, and has not decided yet");
                }
                let is_others =
                    |(to, until): &(String, Instant)| *to != other.address && now < *until;
                if promise.as_ref().is_some_and(is_others) {
                    return undecided("it leaves the founding of a cluster to another server");
                }
                if other.intent == Intent::Found {
                    *promise = Some((other.address.clone(), now + PROMISE_TIME));
                }
                JoinAnswer::NoCluster
            }
        }
    }
}

/// Answers all connections until it is dropped.
pub(super) struct Lobby {
    candidate: Arc<Mutex<PrejoinListener>>,
    _attending: JoinSet<()>,
}

impl Lobby {
    /// Starts to listen at the server's address for clients.
    pub(super) fn open(settings: &NodeSettings, me: JoinRequest) -> Result<Self, StartError> {
        let listener = Listener::of(settings)?;
        let candidate = Arc::new(Mutex::new(PrejoinListener::new(me)));
        let mut attending = JoinSet::new();
        attending.spawn(attend(
            listener,
            Arc::clone(&candidate),
            settings.access.clone(),
        ));
        Ok(Self {
            candidate,
            _attending: attending,
        })
    }

    pub(super) fn candidate(&self) -> MutexGuard<'_, PrejoinListener> {
        self.candidate.lock()
    }
}

async fn attend(
    mut listener: Listener,
    candidate: Arc<Mutex<PrejoinListener>>,
    access: AccessControl,
) {
    let mut conversations = JoinSet::new();
    loop {
        while conversations.len() >= CONVERSATIONS_MAX {
            conversations.join_next().await;
        }
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(stream) => {
                    let conversation = converse(stream, Arc::clone(&candidate), access.clone());
                    conversations.spawn(timeout(QUESTION_TIMEOUT, conversation));
                }
                Err(_) => sleep(ROOM_PAUSE).await,
            },
            Some(_ended) = conversations.join_next() => {}
        }
    }
}

async fn converse(
    socket: Socket,
    candidate: Arc<Mutex<PrejoinListener>>,
    access: AccessControl,
) -> io::Result<()> {
    let (mut stream, peer) = admit(socket, &access).await?;
    let mut input = ReceiveBuffer::default();
    let mut out = SendBuffer::default();
    let hello = next(&mut stream, &mut input).await.ok();
    let hello = hello.and_then(|control| Hello::from_control(&control));
    let is_newcomer = hello.is_some_and(|hello| hello.role == NEWCOMER);
    if !is_newcomer || !peer.rights().include(Rights::ADMIN) {
        let text = NOT_A_MEMBER_YET.to_owned();
        Control::Error(ErrorFrame { text }).write(&mut out);
    } else if let Ok(Control::JoinRequest(request)) = next(&mut stream, &mut input).await {
        let answer = candidate.lock().answer(&request, Instant::now());
        Control::JoinAnswer(answer).write(&mut out);
    }
    stream.write_all(out.pending()).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(number: u128, intent: Intent) -> JoinRequest {
        JoinRequest {
            token: number,
            address: format!("kv{number}:8080"),
            peer_address: format!("kv{number}:18080"),
            machine: 0,
            intent,
        }
    }

    fn bootstrap_server(number: u128) -> PrejoinListener {
        let mut candidate = PrejoinListener::new(server(number, Intent::Join));
        candidate.search(true);
        candidate
    }

    fn is_left_to(
        candidate: &mut PrejoinListener,
        other: u128,
        intent: Intent,
        now: Instant,
    ) -> bool {
        candidate.answer(&server(other, intent), now) == JoinAnswer::NoCluster
    }

    #[tokio::test(start_paused = true)]
    async fn of_servers_that_may_found_the_one_with_the_lowest_address_does() {
        let (mut one, mut two) = (bootstrap_server(1), bootstrap_server(2));
        let now = Instant::now();
        assert!(is_left_to(&mut two, 1, Intent::Join, now));
        assert!(!is_left_to(&mut one, 2, Intent::Join, now));
        assert_eq!(
            one.answer(&server(1, Intent::Join), now),
            JoinAnswer::Yourself
        );
        // The answer that a server knows no cluster is not a promise yet.
        assert!(two.found(now, now));
        assert!(!is_left_to(&mut two, 1, Intent::Join, now));
    }

    #[tokio::test(start_paused = true)]
    async fn a_promise_to_found_no_cluster_is_given_to_one_and_ends() {
        let mut three = bootstrap_server(3);
        let now = Instant::now();
        assert!(is_left_to(&mut three, 2, Intent::Found, now));
        assert!(!is_left_to(&mut three, 1, Intent::Found, now));
        assert!(!three.found(now, now));
        let started_again = JoinRequest {
            token: 22,
            ..server(2, Intent::Found)
        };
        let answer = three.answer(&started_again, now);
        assert_eq!(answer, JoinAnswer::NoCluster);
        let later = now + PROMISE_TIME;
        assert!(is_left_to(&mut three, 1, Intent::Found, later));
        // A server whose round took too long has to ask again.
        assert!(!bootstrap_server(1).found(now, later));
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_comes_back_knows_a_cluster_and_who_was_replaced() {
        let mut back = bootstrap_server(1);
        back.return_as(77, 1, Arc::default());
        let now = Instant::now();
        let newcomer = back.answer(&server(2, Intent::Found), now);
        assert!(matches!(newcomer, JoinAnswer::Wait { .. }), "{newcomer:?}");
        let (cluster, server_id) = (77, 2);
        let intent = Intent::Return {
            cluster,
            server: server_id,
        };
        let other = back.answer(&server(2, intent), now);
        let known = JoinAnswer::Member {
            cluster,
            server: 1,
            peer_address: "kv1:18080".to_owned(),
            membership: Membership::Unknown,
        };
        assert_eq!(other, known);
    }
}
