//! A relay between a driver and a store that both take fewer bytes than it could send.

use std::sync::Arc;

use batchkv_protocol::{RequestWriter, SendBuffer};
use batchkv_security::SecureStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, split};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::{LastRefusal, Relay, StoreConnection};
use crate::connection::DriverStream;
use crate::store::{Received, StoreStream};
use crate::stores::redis::Redis;

const REQUESTS: usize = 4_000;
const VALUE: [u8; 8_000] = [7; _];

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

async fn answer_all(store: &mut TcpStream) {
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
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(16 << 10).unwrap();
    socket.set_nodelay(true).unwrap();
    let socket = socket.connect(listener.local_addr().unwrap()).await;
    let (mut store, _) = listener.accept().await.unwrap();
    store.set_nodelay(true).unwrap();
    let stream = StoreStream {
        host: String::new(),
        socket: SecureStream::plain(socket.unwrap()),
        received: Received::default(),
        last_error: None,
        missing: Arc::default(),
    };
    let (near, far) = duplex(64 << 10);
    let (mut reader, mut writer) = split(near);
    let mut driver = DriverStream::new(far);
    let refusal = LastRefusal::default();
    let stores = vec![StoreConnection::new(stream, Redis::default())];
    let mut relay = Relay::new(&mut driver, stores, &refusal);

    let send = async { writer.write_all(requests().pending()).await.unwrap() };
    let receive_slowly = async {
        for _ in 0..REQUESTS {
            reader.read_exact(&mut [0; VALUE.len()]).await.unwrap();
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        pause = relay.run() => panic!("{pause:?}"),
        _ = async { tokio::join!(send, answer_all(&mut store), receive_slowly) } => {}
    }

    let commands_bytes = relay.stores[0].commands.capacity();
    assert!(commands_bytes < 1 << 20, "{commands_bytes}");
    let answers_bytes = driver.answers.capacity();
    assert!(answers_bytes < 1 << 20, "{answers_bytes}");
}
