//! Tests of hosts with several addresses.

use super::*;
use batchkv_fakes::server as fake_server;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;

/// Greets a host that has these addresses.
async fn greet_any(
    addresses: &[SocketAddr],
    name: &str,
    options: &ConnectOptions,
) -> Result<Greeting, ConnectError> {
    within(name, options, |stage| {
        reach(addresses, name, options, stage, |_| Ok(()))
    })
    .await
}

fn brief(millis: u64) -> ConnectOptions {
    ConnectOptions {
        connect_time: Duration::from_millis(millis),
        ..ConnectOptions::default()
    }
}

/// A listener whose queue is full, so that it drops new connections; and the connections that fill the queue.
async fn swallowing() -> (SocketAddr, Socket, Vec<TcpStream>) {
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let any: SocketAddr = ([127, 0, 0, 1], 0).into();
    listener.bind(&any.into()).unwrap();
    listener.listen(0).unwrap();
    let address = listener.local_addr().unwrap().as_socket().unwrap();
    let mut queued = Vec::new();
    let patience = Duration::from_millis(200);
    while let Ok(stream) = timeout(patience, TcpStream::connect(address)).await {
        queued.push(stream.unwrap());
    }
    (address, listener, queued)
}

#[tokio::test]
async fn a_black_hole_address_does_not_block_the_next() {
    let (silent, _listener, _queued) = swallowing().await;
    let served: SocketAddr = fake_server::start(0, 1).parse().unwrap();
    let options = ConnectOptions::default();
    let greeting = greet_any(&[silent, served], "two", &options).await.unwrap();
    assert_eq!(greeting.hello().server_index, 0);

    let error = greet_any(&[silent, silent], "two", &brief(300)).await;
    assert_eq!(
        error.unwrap_err().to_string(),
        "no batchkv server at two: no connection within 300ms"
    );
}

#[tokio::test]
async fn a_wrong_service_is_skipped_and_named_if_no_address_is_left() {
    let other = fake_server::start_with(fake_server::listener(), |_| Ok(()));
    let mute = fake_server::listener();
    let (_held, closed) = fake_server::held_port();
    let other: SocketAddr = other.parse().unwrap();
    let mute_address = mute.local_addr().unwrap();
    let served: SocketAddr = fake_server::start(0, 1).parse().unwrap();
    let options = ConnectOptions::default();
    let all = [closed, other, mute_address, served];
    greet_any(&all, "several", &options).await.unwrap();

    let error = greet_any(&[closed, other, closed], "several", &options).await;
    let error = error.unwrap_err();
    assert!(matches!(error, ConnectError::Handshake { .. }), "{error}");
    let error = greet_any(&[closed, mute_address], "several", &brief(300)).await;
    assert_eq!(
        error.unwrap_err().to_string(),
        "no batchkv server at several: no hello within 300ms"
    );
    let error = greet_any(&[], "several", &options).await.unwrap_err();
    assert!(
        error.to_string().ends_with("the name has no address"),
        "{error}"
    );
}
