//! The servers of these tests: nodes over TCP on loopback, each with its own thread, that replicate a list of numbers.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use batchkv_consensus::transport::tcp::{ClosedConnection, TcpConfig, TcpTransport};
use batchkv_consensus::{
    CommittedEntry, Config, GroupHandle, Node, ProposeError, Role, SnapshotImport, SnapshotStream,
    StateMachine,
};
use bytes::{Buf, Bytes};
use tokio::sync::watch;

pub(crate) const CLUSTER: u128 = 0xc1;
pub(crate) const GROUP: u32 = 1;
/// The timeout for every step of these tests. No test depends on a shorter time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);

pub(crate) type Numbers = Arc<Mutex<Vec<u64>>>;

/// Increases whenever a server of these tests has applied an entry, closed a connection or changed its status.
static EVENTS: LazyLock<watch::Sender<u64>> = LazyLock::new(watch::Sender::default);

fn send_message() {
    EVENTS.send_modify(|events| *events += 1);
}

/// The state machine: numbers in the order of the log.
pub(crate) struct NumberLog(pub(crate) Numbers);

impl NumberLog {
    fn with<T>(&self, act: impl FnOnce(&mut Vec<u64>) -> T) -> T {
        let done = act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
        send_message();
        done
    }
}

impl StateMachine for NumberLog {
    type Context = ();
    type Answer = usize;
    type Snapshot = SnapshotPages;
    type Import = Received;

    async fn apply(&mut self, entries: Vec<CommittedEntry<()>>) -> Result<Vec<usize>, String> {
        self.with(|numbers| {
            let mut answers = Vec::new();
            for mut proposal in entries.into_iter().flat_map(|entry| entry.proposals) {
                answers.extend(proposal.context.map(|()| numbers.len()));
                numbers.push(proposal.bytes.get_u64_le());
            }
            Ok(answers)
        })
    }

    fn snapshot(&mut self) -> SnapshotPages {
        let page = |page: &[u64]| page.iter().flat_map(|it| it.to_le_bytes()).collect();
        SnapshotPages(self.with(|numbers| numbers.chunks(300).rev().map(page).collect()))
    }

    fn import(&mut self) -> Received {
        Received(Vec::new())
    }

    async fn install(&mut self, import: Received) -> Result<(), String> {
        self.with(|numbers| *numbers = import.0);
        Ok(())
    }
}

pub(crate) struct SnapshotPages(Vec<Bytes>);

impl SnapshotStream for SnapshotPages {
    async fn next(&mut self) -> Option<Bytes> {
        self.0.pop()
    }
}

pub(crate) struct Received(Vec<u64>);

impl SnapshotImport for Received {
    async fn take(&mut self, mut chunk: Bytes) -> Result<(), String> {
        while chunk.has_remaining() {
            self.0.push(chunk.get_u64_le());
        }
        Ok(())
    }
}

pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) handle: GroupHandle<NumberLog>,
    pub(crate) numbers: Numbers,
    pub(crate) address: SocketAddr,
    pub(crate) closed: Arc<Mutex<Vec<ClosedConnection>>>,
}

impl Server {
    pub(crate) async fn start(id: u64, config: Config) -> Self {
        Self::start_in(GROUP, id, config).await
    }

    pub(crate) async fn start_in(group: u32, id: u64, config: Config) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let closed = Arc::new(Mutex::new(Vec::new()));
        let told = Arc::clone(&closed);
        let tcp = TcpConfig {
            cluster: CLUSTER,
            node: id,
            on_closed: Arc::new(move |end| {
                told.lock().expect("no panic").push(end);
                send_message();
            }),
        };
        let node =
            Node::start(id, id, move || TcpTransport::listen(tcp, listener)).expect("a node");
        let numbers = Numbers::default();
        let machine = NumberLog(Arc::clone(&numbers));
        let handle = node
            .start_group(group, config, move || machine)
            .await
            .expect("a group");
        watch(&handle);
        Self {
            node,
            handle,
            numbers,
            address,
            closed,
        }
    }

    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.numbers.lock().expect("no panic").clone()
    }

    pub(crate) fn has_closed(&self, reason: &str) -> bool {
        let closed = self.closed.lock().expect("no panic");
        closed.iter().any(|end| end.reason.contains(reason))
    }
}

/// Counts each change of a group's status as an event.
pub(crate) fn watch(handle: &GroupHandle<NumberLog>) {
    let mut status = handle.watch();
    tokio::spawn(async move {
        while status.changed().await.is_ok() {
            send_message();
        }
    });
}

pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let mut events = EVENTS.subscribe();
    let waiting = async {
        while !holds() {
            events.changed().await.expect("the sender is static");
        }
    };
    let waited = tokio::time::timeout(TIMEOUT, waiting).await;
    assert!(waited.is_ok(), "{what}: not within {TIMEOUT:?}");
}

pub(crate) async fn three(config: Config) -> Vec<Server> {
    let mut servers = Vec::new();
    for id in 1..=3 {
        servers.push(Server::start(id, config.clone()).await);
    }
    let voters: BTreeMap<u64, String> = servers
        .iter()
        .map(|server| (server.node.id(), server.address.to_string()))
        .collect();
    servers[0].handle.bootstrap(voters).await.expect("founded");
    until("a leader", || leader(&servers).is_some()).await;
    servers
}

pub(crate) fn leader(servers: &[Server]) -> Option<usize> {
    let leaders = servers.iter().enumerate();
    let leaders = leaders.filter(|(_, it)| it.handle.status().role == Role::Leader);
    leaders
        .max_by_key(|(_, it)| it.handle.status().term)
        .map(|(place, _)| place)
}

/// Proposes a number until it is acknowledged. Returns how often it was unknown whether it took effect.
pub(crate) async fn write(servers: &[Server], number: u64, bytes: usize) -> usize {
    let mut proposal = number.to_le_bytes().to_vec();
    proposal.resize(bytes.max(8), 0);
    let mut events = EVENTS.subscribe();
    let writing = async {
        let mut unknown = 0;
        loop {
            if let Some(leader) = leader(servers) {
                let answer = servers[leader].handle.propose(proposal.clone().into(), ());
                match answer.await {
                    Ok(_) => return unknown,
                    Err(ProposeError::Unknown) => unknown += 1,
                    Err(_) => {}
                }
            }
            events.changed().await.expect("the sender is static");
        }
    };
    let written = tokio::time::timeout(TIMEOUT, writing).await;
    written.unwrap_or_else(|_| panic!("{number} was not acknowledged within {TIMEOUT:?}"))
}

/// Repeats a request at the current leader until it succeeds. On a busy machine the leader may change at any time.
pub(crate) async fn at_leader<T, E: Debug, F: Future<Output = Result<T, E>>>(
    servers: &[Server],
    act: impl Fn(GroupHandle<NumberLog>) -> F,
) -> T {
    let mut events = EVENTS.subscribe();
    let mut refused = None;
    let acting = async {
        loop {
            if let Some(leader) = leader(servers) {
                match act(servers[leader].handle.clone()).await {
                    Ok(done) => return done,
                    Err(error) => refused = Some(error),
                }
            }
            events.changed().await.expect("the sender is static");
        }
    };
    let acted = tokio::time::timeout(TIMEOUT, acting).await;
    acted.unwrap_or_else(|_| panic!("not within {TIMEOUT:?}: {refused:?}"))
}

pub(crate) async fn all_have(servers: &[Server], last: u64) {
    until("all hold the same", || {
        let first = servers[0].numbers();
        first.contains(&last) && servers.iter().all(|server| server.numbers() == first)
    })
    .await;
}
