//! Single keys: values are passed on byte by byte, and the client reports a write without an answer.

use crate::harness::{Scratch, Server, client, outcome, program};
use batchkv_fakes::server as fake_server;
use std::fs::{self, File};
use std::net::TcpListener;

/// All byte values, in an order without a pattern, with a line end last: a shell would remove it.
fn binary(value_bytes: usize) -> Vec<u8> {
    let mut value: Vec<u8> = (0..value_bytes as u64)
        .map(|at| (at.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56) as u8)
        .collect();
    value.extend(b"\n");
    value
}

#[test]
fn values_survive_files_and_pipes() {
    let server = Server::start(0, 1);
    let scratch = Scratch::new("values");
    let path = scratch.path().join("value");
    let put = || {
        let mut put = program(&format!("put k - --hosts {}", server.address));
        put.stdin(File::open(&path).unwrap());
        outcome(put.output().unwrap())
    };
    for value in [
        vec![],
        b"no line's end".to_vec(),
        binary(70_000),
        binary((1 << 20) - 1),
    ] {
        fs::write(&path, &value).unwrap();
        assert_eq!(put(), (0, "stored\n".into(), String::new()));
        let mut get = program(&format!("get k --hosts {}", server.address));
        assert!(get.output().unwrap().stdout == value, "{}", value.len());
        let mut full = program(&format!("get k --hosts {}", server.address));
        let full = full.stdout(File::options().write(true).open("/dev/full").unwrap());
        let (code, _, complaints) = outcome(full.output().unwrap());
        assert_eq!(code == 0, value.is_empty(), "{complaints}");
    }
    fs::write(&path, binary(1 << 20)).unwrap();
    let (code, _, complaints) = put();
    assert!(
        code == 1 && complaints.contains("1,048,576 bytes"),
        "{complaints}"
    );
}

#[test]
fn a_put_without_an_answer_may_have_taken_effect() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = fake_server::start_with(listener, |mut peer| {
        peer.greet(fake_server::hello(0, 1))?;
        peer.frame().map(drop)
    });
    let (code, text, complaints) = client(&format!("put k v --hosts {address}"));
    assert_eq!((code, text), (1, String::new()));
    assert!(
        complaints.contains("the put may have taken effect"),
        "{complaints}"
    );
}
