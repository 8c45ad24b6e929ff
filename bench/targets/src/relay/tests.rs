//! A relay behind its pipe, with a store on a socket.

use std::sync::Arc;

use batchkv_protocol::{Answer, AnswerFrame, ReceiveBuffer, RequestWriter, SendBuffer};
use batchkv_security::SecureStream;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::{LastRefusal, Relay, StoreConnection};
use crate::pipe::Pipe;
use crate::store::{Received, StoreProtocol, StoreStream};
use crate::stores::memcached::Memcached;
use crate::stores::redis::Redis;

const REQUESTS: usize = 4_000;
const VALUE: [u8; 8_000] = [7; _];

/// The state of a relay after the store has closed its connection.
#[derive(Debug)]
struct Ending {
    answered: u64,
    /// Of the buffers for requests, commands and answers.
    capacities: [usize; 3],
}

/// The driver's and the store's ends of a relay. The socket takes few bytes at a time.
async fn start(protocol: impl StoreProtocol) -> (Pipe, TcpStream, oneshot::Receiver<Ending>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(16 << 10).unwrap();
    socket.set_nodelay(true).unwrap();
    let socket = socket.connect(listener.local_addr().unwrap()).await;
    let (store, _) = listener.accept().await.unwrap();
    store.set_nodelay(true).unwrap();
    let stream = StoreStream {
        host: String::new(),
        socket: SecureStream::plain(socket.unwrap()),
        received: Received::default(),
        last_error: None,
        missing: Arc::default(),
        settings: Arc::default(),
    };
    let (end, ending) = oneshot::channel();
    let pipe = Pipe::new(|driver| {
        Box::pin(async move {
            let refusal = LastRefusal::default();
            let stores = vec![StoreConnection::new(stream, protocol)];
            let mut relay = Relay::new(&driver, stores, &refusal);
            let fault = relay.run().await.unwrap_err();
            assert!(fault.is_loss, "{fault}");
            let buffers = driver.lock();
            let capacities = [
                buffers.requests.capacity(),
                relay.stores[0].commands.capacity(),
                buffers.answers.capacity(),
            ];
            let answered = relay.answered();
            end.send(Ending {
                answered,
                capacities,
            })
            .unwrap();
        })
    });
    (pipe, store, ending)
}

/// Each request is a put and a get.
fn requests() -> SendBuffer {
    let mut out = SendBuffer::default();
    for id in 0..REQUESTS {
        let mut frame = RequestWriter::begin(&mut out, id as u64);
        let key = b"k".as_slice();
        frame.put(0, 1, key, VALUE.len()).unwrap();
        assert!(frame.get(0, 1, key));
        frame.finish(true);
    }
    out
}

async fn answer_all(mut store: TcpStream) {
    let framing = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8000\r\n\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";
    let mut commands = vec![0; framing.len() + VALUE.len()];
    let replies = [b"+OK\r\n$8000\r\n".as_slice(), &VALUE, b"\r\n"].concat();
    for _ in 0..REQUESTS {
        store.read_exact(&mut commands).await.unwrap();
        store.write_all(&replies).await.unwrap();
    }
}

#[tokio::test(flavor = "current_thread")]
async fn buffers_do_not_grow_with_the_bytes_that_pass() {
    let (pipe, store, ending) = start(Redis::default()).await;
    let (mut reader, mut writer) = split(pipe);
    let send = async {
        for piece in requests().pending().chunks(64 << 10) {
            writer.write_all(piece).await.unwrap();
        }
    };
    let receive_slowly = async {
        while reader.read(&mut [0; VALUE.len()]).await.unwrap() > 0 {
            yield_now().await;
        }
    };
    tokio::spawn(answer_all(store));
    tokio::join!(biased; send, receive_slowly);

    let ending = ending.await.unwrap();
    assert_eq!(ending.answered, 2 * REQUESTS as u64);
    assert!(
        ending.capacities.iter().all(|it| *it < 1 << 20),
        "{ending:?}"
    );
}

/// The values that the gets of each request find.
type Found = Vec<Vec<Option<String>>>;

/// Sends these gets through a relay, whose store sends `replies` in pieces. Returns what the driver receives.
#[tokio::main(flavor = "current_thread")]
async fn relayed(
    protocol: impl StoreProtocol,
    asked: &Found,
    replies: String,
    piece_bytes: usize,
) -> Found {
    let (mut pipe, mut store, ending) = start(protocol).await;
    let mut out = SendBuffer::default();
    for (id, values) in (0..).zip(asked) {
        let mut frame = RequestWriter::begin(&mut out, id);
        // A new partition begins a new group.
        assert!((0..values.len() as u32).all(|at| frame.get(at / 7, 1, b"k")));
        frame.finish(true);
    }
    pipe.write_all(out.pending()).await.unwrap();
    let reply = async {
        for piece in replies.as_bytes().chunks(piece_bytes) {
            store.write_all(piece).await.unwrap();
            yield_now().await;
        }
        store.shutdown().await.unwrap();
    };
    let mut bytes = Vec::new();
    tokio::join!(reply, pipe.read_to_end(&mut bytes)).1.unwrap();
    assert_eq!(ending.await.unwrap().answered, asked.concat().len() as u64);
    decoded(&bytes)
}

fn decoded(mut bytes: &[u8]) -> Found {
    let mut frames = ReceiveBuffer::default();
    while !bytes.is_empty() {
        frames.fill_from(&mut bytes);
    }
    let mut found = Vec::new();
    let mut values = Vec::new();
    while let Some(body) = frames.body().unwrap() {
        let mut frame = AnswerFrame::parse(body).unwrap();
        while let Some(piece) = frame.next_piece().unwrap() {
            assert_eq!(
                7 * piece.first.group + piece.first.operation,
                values.len() as u32
            );
            while let Some(answer) = frame.next_answer().unwrap() {
                values.push(match answer {
                    Answer::Value(value) => Some(String::from_utf8(value.to_vec()).unwrap()),
                    Answer::Missing => None,
                    other => panic!("{other:?}"),
                });
            }
        }
        if frame.last {
            found.push(std::mem::take(&mut values));
        }
        frames.consume();
    }
    found
}

fn replies(values: &[Option<String>], head: &str, missing: &str) -> String {
    let reply = |value: &Option<String>| match value {
        Some(value) => format!("{head}{}\r\n{value}\r\n", value.len()),
        None => format!("{missing}\r\n"),
    };
    values.iter().map(reply).collect()
}

/// Some values look like replies, and some fill or exceed a frame.
fn found() -> impl Strategy<Value = Found> {
    let repeats = prop_oneof![30 => 0..100_usize, 1 => 5_000..20_000_usize];
    let value = ("[$1\r\n]{1,4}", repeats).prop_map(|(text, repeats)| text.repeat(repeats));
    let request = prop::collection::vec(prop::option::weighted(0.9, value), 1..30);
    prop::collection::vec(request, 1..6)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_get_has_its_value_however_the_replies_arrive(found in found(), piece_bytes in prop_oneof![50..500_usize, Just(1 << 20)]) {
        let single = replies(&found.concat(), "$", "$-1");
        let joined = found.iter().map(|values| format!("*{}\r\n{}", values.len(), replies(values, "$", "$-1")));
        for (option, replies) in [(None, single.clone()), (Some("wait=1".into()), single), (Some("multi".into()), joined.collect())] {
            let redis = Redis::new(option.as_slice()).unwrap();
            prop_assert!(relayed(redis, &found, replies, piece_bytes) == found, "{option:?}");
        }
        let meta = replies(&found.concat(), "VA ", "EN");
        prop_assert!(relayed(Memcached::default(), &found, meta, piece_bytes) == found);
    }
}
