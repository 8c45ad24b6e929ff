//! A small fake server, which answers operators as a test tells it to.

use batchkv_protocol::control::{MAGIC, VERSION};
use batchkv_protocol::{
    Control, Hello, OperatorAnswer, OperatorRequest, PartitionMap, ReceiveBuffer, Role, SendBuffer,
    ServerHello, ServerLimits,
};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

fn frame(stream: &mut TcpStream, receive: &mut ReceiveBuffer) -> Option<Control> {
    loop {
        if let Some(body) = receive.body().unwrap() {
            let control = Control::decode(body).unwrap();
            receive.consume();
            return Some(control);
        }
        match stream.read(receive.spare()).unwrap_or(0) {
            0 => return None,
            bytes => receive.filled(bytes),
        }
    }
}

fn say(stream: &mut TcpStream, control: &Control) {
    let mut out = SendBuffer::default();
    control.write(&mut out);
    stream.write_all(out.pending()).unwrap();
}

fn hello(features: u64) -> Control {
    let map = PartitionMap::fixed(4, 1).unwrap();
    Control::ServerHello(ServerHello {
        magic: MAGIC,
        version: VERSION,
        features,
        server_index: 0,
        threads: 1,
        limits: ServerLimits::BUILT_IN,
        map_fingerprint: map.fingerprint(),
        partitions: map.partitions().to_vec(),
    })
}

/// Answers operators at `listener` as a server with these features, from now on.
pub(crate) fn serve(
    listener: TcpListener,
    features: u64,
    answer: impl Fn(OperatorRequest) -> Control + Send + Sync + 'static,
) {
    let answer = Arc::new(answer);
    thread::spawn(move || {
        for stream in listener.incoming() {
            let answer = Arc::clone(&answer);
            thread::spawn(move || converse(stream.unwrap(), features, &*answer));
        }
    });
}

fn converse(mut stream: TcpStream, features: u64, answer: &impl Fn(OperatorRequest) -> Control) {
    let mut receive = ReceiveBuffer::default();
    let said = frame(&mut stream, &mut receive).unwrap();
    let said = Hello::from_control(&said).unwrap();
    assert_eq!(said.role, Role::Operator);
    say(&mut stream, &hello(features & said.features));
    while let Some(control) = frame(&mut stream, &mut receive) {
        if control == Control::StatusRequest {
            say(&mut stream, &Control::DetailedStatus(Default::default()));
            continue;
        }
        let Control::OperatorRequest(request) = control else {
            panic!("{control:?}");
        };
        let answer = match request {
            OperatorRequest::FullServers => {
                Control::OperatorAnswer(OperatorAnswer::FullServers(Vec::new()))
            }
            request => answer(request),
        };
        say(&mut stream, &answer);
    }
}
