//! Connections to a real cluster that are lost a thousand times, after the request and before its answer. Each write
//! takes effect once, and each answer is the same as without the loss.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::common::cluster::{bootstrap, is_whole, join, options, until};
use crate::common::{Server, TIMEOUT};
use batchkv_client::{Batch, Client, Options, Outcome, Update};
use batchkv_protocol::{Control, SendBuffer};

const CUTS: u64 = 1000;
/// One in this many answer frames is lost with its connection.
const CUT_ONE_IN: u64 = 3;
const CLIENTS: u64 = 8;
const RECORDS: u64 = 20;

/// The first byte in the body of an answer frame.
const TAG_ANSWER: u8 = 6;
/// The same for a map, which contains the servers' addresses.
const TAG_MAP: u8 = 12;

/// Proxies between the clients and all servers.
#[derive(Debug, Default)]
struct Proxies {
    /// The proxies' addresses, by server address.
    addresses: BTreeMap<String, String>,
    answers: AtomicU64,
    cuts: AtomicU64,
}

impl Proxies {
    fn start(servers: &[Server]) -> Arc<Self> {
        let listen = |server: &Server| (server.address, TcpListener::bind("127.0.0.1:0").unwrap());
        let listeners: Vec<_> = servers.iter().map(listen).collect();
        let address = |(server, listener): &(SocketAddr, TcpListener)| {
            let near = listener.local_addr().unwrap();
            (server.to_string(), near.to_string())
        };
        let proxies = Arc::new(Self {
            addresses: listeners.iter().map(address).collect(),
            ..Self::default()
        });
        for (server, listener) in listeners {
            let proxies = Arc::clone(&proxies);
            thread::spawn(move || {
                for near in listener.incoming() {
                    proxies.connect(near.unwrap(), server);
                }
            });
        }
        proxies
    }

    fn connect(self: &Arc<Self>, near: TcpStream, server: SocketAddr) {
        let far = TcpStream::connect(server).unwrap();
        let (from, to) = (near.try_clone().unwrap(), far.try_clone().unwrap());
        thread::spawn(move || pass(from, to, |_, _| Ok(())));
        let proxies = Arc::clone(self);
        thread::spawn(move || pass(far, near, |tag, frame| proxies.change(tag, frame)));
    }

    /// Changes a frame on its way to a client. An error closes the connection instead of passing the frame on.
    fn change(&self, tag: u8, frame: &mut Vec<u8>) -> io::Result<()> {
        if tag == TAG_MAP {
            let Ok(Control::Map(mut map)) = Control::decode(&frame[4..]) else {
                panic!("a map that is none");
            };
            for server in &mut map.servers {
                server.address.clone_from(&self.addresses[&server.address]);
            }
            let mut out = SendBuffer::default();
            Control::Map(map).write(&mut out);
            *frame = out.pending().to_vec();
        }
        let is_cut = tag == TAG_ANSWER && {
            let answers = self.answers.fetch_add(1, Ordering::Relaxed);
            answers.is_multiple_of(CUT_ONE_IN)
        };
        if !is_cut {
            return Ok(());
        }
        self.cuts.fetch_add(1, Ordering::Relaxed);
        Err(io::ErrorKind::ConnectionReset.into())
    }

    fn is_over(&self) -> bool {
        self.cuts.load(Ordering::Relaxed) >= CUTS
    }
}

/// Forwards frames until one end closes, or `change` returns an error.
fn pass(
    mut from: TcpStream,
    mut to: TcpStream,
    change: impl Fn(u8, &mut Vec<u8>) -> io::Result<()>,
) {
    let mut pass_one = || {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        let mut frame = length.to_vec();
        frame.resize(4 + u32::from_le_bytes(length) as usize, 0);
        from.read_exact(&mut frame[4..])?;
        change(frame[4], &mut frame)?;
        to.write_all(&frame)
    };
    while pass_one().is_ok() {}
    // The connection may have ended before.
    let _ended = from.shutdown(Shutdown::Both);
    let _ended = to.shutdown(Shutdown::Both);
}

/// A pseudo-random word for each number (splitmix64).
fn drawn(number: u64) -> u64 {
    let mut word = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    word ^ (word >> 31)
}

/// One client's batches on its own keys, until enough connections were lost. Every answer must be the same as without
/// losses. Returns the number of batches; each increments a shared counter.
async fn work(client: Client, proxies: &Proxies, own: u64) -> u64 {
    let mut model: HashMap<u64, u64> = HashMap::new();
    for round in 0.. {
        let (mut batch, mut expected) = (Batch::new(), Vec::new());
        for operation in 0..1 + drawn(own << 32 | round) % 8 {
            let value = own << 48 | round << 8 | operation;
            let record = drawn(value) % RECORDS;
            let key = [own, record].map(u64::to_le_bytes).concat();
            expected.push(match drawn(!value) % 3 {
                0 => {
                    batch.get(&key).unwrap();
                    format!("{:?}", model.get(&record))
                }
                1 => {
                    batch.put(&key, &value.to_le_bytes()).unwrap();
                    model.insert(record, value);
                    "stored".to_owned()
                }
                _ => {
                    batch.delete(&key).unwrap();
                    format!("deleted {}", model.remove(&record).is_some())
                }
            });
        }
        batch.update(b"batches", Update::increment(1)).unwrap();
        let answers = client.execute(batch).await;
        let told: Vec<String> = answers.iter().take(expected.len()).map(told).collect();
        assert_eq!(told, expected, "{:?}", answers.lost());
        if proxies.is_over() {
            return round + 1;
        }
    }
    unreachable!("there are rounds enough")
}

fn told(outcome: Outcome<'_>) -> String {
    match outcome {
        Outcome::Value(value) => {
            format!("{:?}", Some(u64::from_le_bytes(value.try_into().unwrap())))
        }
        Outcome::Missing => format!("{:?}", None::<u64>),
        Outcome::Stored => "stored".to_owned(),
        Outcome::Deleted { existed } => format!("deleted {existed}"),
        other => format!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier"]
async fn writes_over_a_thousand_lost_connections_apply_once() {
    let first = bootstrap("3");
    let (second, third) = (join(first.address, &[]), join(first.address, &[]));
    until(first.address, "a whole cluster", is_whole);
    let servers = [first, second, third];
    let proxies = Proxies::start(&servers);
    let seeds: Vec<String> = proxies.addresses.values().cloned().collect();
    let patient = Options {
        deadline: TIMEOUT,
        ..options()
    };
    let mut clients = Vec::new();
    for own in 0..CLIENTS {
        let client = Client::connect(&seeds, patient.clone()).await.unwrap();
        let proxies = Arc::clone(&proxies);
        clients.push(tokio::spawn(
            async move { work(client, &proxies, own).await },
        ));
    }
    let mut batches = 0;
    for client in clients {
        batches += client.await.unwrap();
    }
    let direct = Client::connect(&[servers[0].address.to_string()], patient).await;
    let counted = direct.unwrap().get("batches").await.unwrap();
    assert_eq!(counted.unwrap(), batches.to_string());
    for server in servers {
        let (status, _, complaints) = server.stop();
        assert!(status.success(), "{status}: {complaints}");
    }
}
