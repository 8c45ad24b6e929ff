//! What is no gRPC ends its connection. `tests/test_grpc_clients.py` has the calls of real clients.

use std::io::{ErrorKind, Read, Write};
use std::time::Duration;

use crate::http::connect;
use crate::running::{Gateway, TIMEOUT};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The type of the frame that says that the gateway closes the connection.
const GOAWAY: u8 = 7;

/// The types of the frames that the gateway sends until it closes the connection, which it must do.
fn frames(gateway: &Gateway, sent: &[u8]) -> Vec<u8> {
    let mut stream = connect(gateway.grpc);
    stream.write_all(sent).unwrap();
    let mut read = Vec::new();
    if let Err(error) = stream.read_to_end(&mut read) {
        // The gateway has closed the connection before it has read all.
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    let mut rest = &read[..];
    let mut types = Vec::new();
    while let [high, middle, low, kind, ..] = *rest {
        types.push(kind);
        rest = &rest[9 + u32::from_be_bytes([0, high, middle, low]) as usize..];
    }
    types
}

#[test]
fn what_is_no_grpc_ends_its_connection() {
    let gateway = Gateway::start(TIMEOUT, 10);
    for garbage in [
        &b"GET /v1/keys/a HTTP/1.1\r\nHost: kv\r\n\r\n"[..],
        &[0xFF; 100],
    ] {
        frames(&gateway, garbage);
    }
    let long_frame = [PREFACE, &[0xFF; 9]].concat();
    assert_eq!(frames(&gateway, &long_frame).last(), Some(&GOAWAY));
}

#[test]
#[ignore = "full tier"]
fn unused_connections_end_in_time() {
    let gateway = Gateway::start(Duration::from_millis(100), 10);
    let settings = [PREFACE, &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat();
    std::thread::scope(|both| {
        both.spawn(|| frames(&gateway, &PREFACE[..10]));
        assert!(frames(&gateway, &settings).contains(&GOAWAY));
    });
}
