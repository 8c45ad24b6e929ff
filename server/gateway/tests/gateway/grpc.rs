//! What is no gRPC ends its connection. `tests/test_grpc_clients.py` has the calls of real clients.

use std::io::{ErrorKind, Read, Write};
use std::time::Duration;

use crate::http::connect;
use crate::running::{Gateway, TIMEOUT};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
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
fn calls_that_are_cancelled_at_once_do_not_end_their_connection() {
    let frame = |kind: u8, flags: u8, stream: u32, body: &[u8]| {
        let head = [0, 0, body.len() as u8, kind, flags];
        [&head, &stream.to_be_bytes()[..], body].concat()
    };
    let mut sent = [PREFACE, &frame(SETTINGS, 0, 0, b"")].concat();
    for stream in (1..).step_by(2).take(400) {
        // The end of the headers: POST, http and / of HPACK's static table. Then the reason CANCEL.
        sent.extend(frame(HEADERS, 4, stream, &[0x83, 0x86, 0x84]));
        sent.extend(frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
    }
    sent.extend(frame(PING, 0, 0, &[0; 8]));
    let gateway = Gateway::start(TIMEOUT, 10);
    let mut stream = connect(gateway.grpc);
    stream.write_all(&sent).unwrap();
    let mut head = [0; 9];
    while head[3] != PING {
        stream.read_exact(&mut head).unwrap();
        assert_ne!(head[3], GOAWAY);
        let bytes = u16::from_be_bytes([head[1], head[2]]);
        stream.read_exact(&mut vec![0; bytes.into()]).unwrap();
    }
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
