//! A Redis Cluster whose only used slot moves from server to server, key by key, while it is measured.

use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::harness::client;
use crate::targets::{bulk, command};

const SERVERS: usize = 4;
/// The slot begins to move after so many commands on a server.
const COMMANDS_AT_REST: u64 = 700;
/// While it moves, a key follows after so many commands.
const COMMANDS_PER_KEY: u64 = 5;

#[derive(Default)]
struct Cluster {
    ports: Vec<u16>,
    records: [BTreeMap<Vec<u8>, Vec<u8>>; SERVERS],
    owner: usize,
    /// Whether the slot is moving to the next server.
    is_moving: bool,
    commands: u64,
    asks: u64,
}

impl Cluster {
    fn advance(&mut self) {
        self.commands += 1;
        self.is_moving |= self.commands >= COMMANDS_AT_REST && self.owner + 1 < SERVERS;
        if !self.is_moving || !self.commands.is_multiple_of(COMMANDS_PER_KEY) {
            return;
        }
        if let Some((key, value)) = self.records[self.owner].pop_first() {
            self.records[self.owner + 1].insert(key, value);
        } else {
            self.owner += 1;
            (self.is_moving, self.commands) = (false, 0);
        }
    }

    fn reply(&mut self, server: usize, is_asking: bool, words: &[Vec<u8>]) -> Vec<u8> {
        let port = self.ports[self.owner];
        let key = match &words[0][..] {
            b"GET" | b"SET" | b"INCR" => &words[1],
            b"ASKING" => return b"+OK\r\n".to_vec(),
            b"CLUSTER" => {
                return format!("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n$9\r\n127.0.0.1\r\n:{port}\r\n")
                    .into();
            }
            _ => return b"-ERR unknown command\r\n".to_vec(),
        };
        self.advance();
        let is_importing = self.is_moving && server == self.owner + 1;
        if server != self.owner && !(is_importing && is_asking) {
            // A server that does not know its own name leaves it out.
            return format!("-MOVED 1 :{}\r\n", self.ports[self.owner]).into();
        }
        let records = &mut self.records[server];
        if server == self.owner && self.is_moving && !records.contains_key(key) {
            self.asks += 1;
            return format!("-ASK 1 127.0.0.1:{}\r\n", self.ports[server + 1]).into();
        }
        match &words[0][..] {
            b"GET" => records
                .get(key)
                .map_or(b"$-1\r\n".to_vec(), |value| bulk(value)),
            b"SET" => {
                records.insert(key.clone(), words[2].clone());
                b"+OK\r\n".to_vec()
            }
            _ => {
                let sum = str::from_utf8(&records[key])
                    .unwrap()
                    .parse::<u64>()
                    .unwrap()
                    + 1;
                records.insert(key.clone(), sum.to_string().into());
                format!(":{sum}\r\n").into()
            }
        }
    }
}

fn serve(cluster: &Mutex<Cluster>, server: usize, stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut input = BufReader::new(stream.try_clone()?);
    let mut output = BufWriter::new(stream);
    let mut is_asking = false;
    while let Some(words) = command(&mut input)? {
        let reply = cluster.lock().unwrap().reply(server, is_asking, &words);
        output.write_all(&reply)?;
        is_asking = words[0] == b"ASKING";
        if input.buffer().is_empty() {
            output.flush()?;
        }
    }
    Ok(())
}

fn start() -> Arc<Mutex<Cluster>> {
    let cluster = Arc::new(Mutex::new(Cluster::default()));
    for server in 0..SERVERS {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        cluster.lock().unwrap().ports.push(port);
        let cluster = Arc::clone(&cluster);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let cluster = Arc::clone(&cluster);
                std::thread::spawn(move || serve(&cluster, server, stream));
            }
        });
    }
    cluster
}

#[test]
fn redirected_operations_take_effect_once_and_in_order() {
    for words in [
        "--workload A --audit --check-linearizability 1",
        "--mix read=0.3,update=0.3,incr=0.4 --window 4",
    ] {
        let cluster = start();
        let port = cluster.lock().unwrap().ports[0];
        let load = "--key-prefix {slot} --records 100 --tasks 4 --threads 2 --batch-size 32 --operations 20000";
        let (code, text, complaints) = client(&format!(
            "--target redis://127.0.0.1:{port} {load} {words} --details"
        ));
        assert_eq!(code, 0, "{words}: {text}{complaints}");
        assert!(text.contains("moved slots during the run"), "{text}");
        let cluster = cluster.lock().unwrap();
        assert!(cluster.owner == SERVERS - 1 && cluster.asks > 0, "{words}");
    }
}
