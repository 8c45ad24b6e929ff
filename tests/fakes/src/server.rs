//! A small test server: a hash map with the protocol crate. It has one thread per connection with blocking reads and writes,
//! so it stops reading while its answers wait.

use batchkv_protocol::control::{FEATURE_UPDATES, MAGIC, VERSION};
use batchkv_protocol::frame::{self, Kind};
use batchkv_protocol::{
    Answer, AnswerWriter, ClientHello, Control, Counters, Operation, PartitionMap, Position,
    ReceiveBuffer, RequestFrame, SendBuffer, ServerHello, ServerLimits,
};
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use tokio::net::TcpSocket;

/// The records, shared by all connections of a test server.
pub type Store = Arc<Mutex<HashMap<Vec<u8>, Vec<u8>>>>;

pub fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

/// A port that refuses connections, unless the test listens on it. While the socket lives, the system gives the port to no
/// other test.
pub fn held_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Starts server `index` of `servers` on a free port and returns its address.
pub fn start(index: u32, servers: u32) -> String {
    start_on(listener(), index, servers)
}

/// Starts a server on `listener`.
pub fn start_on(listener: TcpListener, index: u32, servers: u32) -> String {
    let store = Store::default();
    start_with(listener, move |mut peer| {
        peer.greet(hello(index, servers))?;
        while let Some(body) = peer.frame()? {
            peer.respond(&body, &store)?;
        }
        Ok(())
    })
}

/// Starts a server that calls `serve` for each connection, on a separate thread.
pub fn start_with<F>(listener: TcpListener, serve: F) -> String
where
    F: Fn(Peer) -> io::Result<()> + Send + Sync + 'static,
{
    let address = listener.local_addr().unwrap().to_string();
    let serve = Arc::new(serve);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            // A test may leave this process without free file descriptors for a while.
            let Ok(stream) = stream else {
                std::thread::yield_now();
                continue;
            };
            let peer = Peer::new(stream);
            let serve = Arc::clone(&serve);
            // An error ends only this connection.
            std::thread::spawn(move || serve(peer));
        }
    });
    address
}

/// The hello of server `index` of `servers`, with 64 partitions.
pub fn hello(index: u32, servers: u32) -> ServerHello {
    let map = PartitionMap::fixed(64, servers).unwrap();
    ServerHello {
        magic: MAGIC,
        version: VERSION,
        features: FEATURE_UPDATES,
        server_index: index,
        threads: 1,
        limits: ServerLimits::BUILT_IN,
        map_fingerprint: map.fingerprint(),
        partitions: map.partitions().to_vec(),
    }
}

/// The server's side of a connection to a client.
pub struct Peer {
    pub stream: TcpStream,
    receive: ReceiveBuffer,
    send: SendBuffer,
    counters: Counters,
    /// Groups of the request that is being received.
    groups: u32,
}

impl Peer {
    pub fn new(stream: TcpStream) -> Self {
        // Otherwise a second small answer waits until the client has acknowledged the first.
        stream.set_nodelay(true).unwrap();
        Self {
            stream,
            receive: ReceiveBuffer::default(),
            send: SendBuffer::default(),
            counters: Counters::default(),
            groups: 0,
        }
    }

    /// Reads the client's hello and answers with `hello`.
    pub fn greet(&mut self, hello: ServerHello) -> io::Result<()> {
        self.take_hello()?;
        self.say_hello(hello)
    }

    /// Reads the client's hello.
    pub fn take_hello(&mut self) -> io::Result<ClientHello> {
        let body = self.frame()?.ok_or(io::ErrorKind::UnexpectedEof)?;
        match Control::decode(&body) {
            Ok(Control::ClientHello(hello)) => Ok(hello),
            other => panic!("expected a hello, got {other:?}"),
        }
    }

    pub fn say_hello(&mut self, hello: ServerHello) -> io::Result<()> {
        self.say(&Control::ServerHello(hello))
    }

    pub fn say(&mut self, control: &Control) -> io::Result<()> {
        control.write(&mut self.send);
        self.flush()
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(self.send.pending())?;
        let bytes = self.send.pending().len();
        self.send.sent(bytes);
        Ok(())
    }

    /// The next frame's body, or `None` if the client has closed the connection.
    pub fn frame(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(body) = self.receive.body().unwrap() {
                let body = body.to_vec();
                self.receive.consume();
                return Ok(Some(body));
            }
            match self.stream.read(self.receive.spare())? {
                0 => return Ok(None),
                bytes => self.receive.filled(bytes),
            }
        }
    }

    /// Answers a frame.
    pub fn respond(&mut self, body: &[u8], store: &Store) -> io::Result<()> {
        if frame::kind(body).unwrap() == Kind::Control {
            assert_eq!(Control::decode(body).unwrap(), Control::CountersRequest);
            return self.say(&Control::Counters(self.counters));
        }
        let request = RequestFrame::parse(body).unwrap();
        let mut cursor = request.cursor();
        let mut answers = AnswerWriter::begin(&mut self.send, request.id);
        while cursor.next_group(body).unwrap().is_some() {
            let group = self.groups;
            self.groups += 1;
            let mut operation = 0;
            while let Some(asked) = cursor.next_operation(body).unwrap() {
                let mut store = store.lock().unwrap();
                let answer = apply(asked, &store, &mut self.counters);
                if !answers.answer(Position { group, operation }, answer) {
                    answers.finish(false);
                    answers = AnswerWriter::begin(&mut self.send, request.id);
                    assert!(answers.answer(Position { group, operation }, answer));
                }
                if let Operation::Put { key, value } = asked {
                    store.insert(key.to_vec(), value.to_vec());
                } else if let Operation::Delete { key } = asked {
                    store.remove(key.bytes());
                }
                operation += 1;
            }
        }
        answers.finish(request.last);
        if request.last {
            self.groups = 0;
        }
        self.flush()
    }
}

fn apply<'a>(
    operation: Operation<'_>,
    store: &'a HashMap<Vec<u8>, Vec<u8>>,
    counters: &mut Counters,
) -> Answer<'a> {
    let found = store.get(operation.key().bytes());
    match operation {
        Operation::Get { .. } => {
            counters.gets += 1;
            counters.hits += u64::from(found.is_some());
            found.map_or(Answer::Missing, |value| Answer::Value(value))
        }
        Operation::Put { .. } => {
            counters.puts += 1;
            Answer::Stored
        }
        Operation::Delete { .. } => {
            counters.deletes += 1;
            let existed = found.is_some();
            Answer::Deleted { existed }
        }
        _ => unreachable!("only plain operations are sent"),
    }
}
