//! Three members with Redis' protocol, which share their records. Member 0 leads at first, and member 2 after a fault.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use super::unfinished_store::take_command;
use crate::targets::bulk;

/// The fault comes after so many writes of the workload, with those of the loading.
const WRITES_BEFORE_FAULT: usize = 400;
const REFUSAL: &[u8] = b"-READONLY try another\r\n";

/// The conduct of member 0 after the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deposed {
    Refuses,
    FallsSilent,
    /// Executes each command, and answers it with an error.
    Fails,
    HangsUp,
    /// Answers each command with an error, and no member takes its place.
    FailsWithoutSuccessor,
    /// Refuses writes, and answers gets from its old records.
    ReadsItsCopy,
    /// The same, but each get first waits for 1.5 s.
    ReadsItsCopyLate,
}

type Records = HashMap<Vec<u8>, Vec<u8>>;

#[derive(Default)]
struct State {
    records: Records,
    /// Present after the fault.
    old_records: Option<Records>,
    /// The values of the workload's writes, in the order of their execution.
    written: Vec<Vec<u8>>,
}

pub(crate) struct MemberStore {
    /// With commas.
    pub(crate) hosts: String,
    deposed: Deposed,
    state: Mutex<State>,
}

impl MemberStore {
    pub(crate) fn start(deposed: Deposed) -> Arc<Self> {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        let store = Arc::new(Self {
            hosts: listeners.each_ref().map(address).join(","),
            deposed,
            state: Mutex::default(),
        });
        for (member, listener) in listeners.into_iter().enumerate() {
            let store = Arc::clone(&store);
            thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let store = Arc::clone(&store);
                    thread::spawn(move || store.serve(member, stream));
                }
            });
        }
        store
    }

    pub(crate) fn written(&self) -> Vec<Vec<u8>> {
        self.state.lock().unwrap().written.clone()
    }

    fn serve(&self, member: usize, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut input = Vec::new();
        let mut buffer = vec![0; 64 << 10];
        while let count @ 1.. = stream.read(&mut buffer)? {
            input.extend_from_slice(&buffer[..count]);
            while let Some(command) = take_command(&mut input) {
                let reply = self.reply(member, &command)?;
                let is_late = self.deposed == Deposed::ReadsItsCopyLate
                    && member == 0
                    && command[0] == b"GET";
                if is_late && self.state.lock().unwrap().old_records.is_some() {
                    thread::sleep(Duration::from_millis(1500));
                }
                stream.write_all(&reply)?;
            }
        }
        Ok(())
    }

    fn reply(&self, member: usize, command: &[Vec<u8>]) -> io::Result<Vec<u8>> {
        let mut state = self.state.lock().unwrap();
        let leader = if state.old_records.is_some() { 2 } else { 0 };
        let is_down = leader != 0 && self.deposed == Deposed::FailsWithoutSuccessor;
        if member == leader && !is_down {
            return Ok(state.execute(command));
        }
        let Some(old_records) = state.old_records.as_ref().filter(|_| member == 0) else {
            return Ok(REFUSAL.to_vec());
        };
        Ok(match self.deposed {
            Deposed::ReadsItsCopy | Deposed::ReadsItsCopyLate if command[0] == b"GET" => {
                get(old_records, &command[1])
            }
            Deposed::Refuses | Deposed::ReadsItsCopy | Deposed::ReadsItsCopyLate => {
                REFUSAL.to_vec()
            }
            Deposed::FallsSilent => Vec::new(),
            Deposed::FailsWithoutSuccessor => b"-ERR no quorum\r\n".to_vec(),
            Deposed::HangsUp => return Err(io::ErrorKind::ConnectionReset.into()),
            Deposed::Fails => {
                state.execute(command);
                b"-ERR timeout\r\n".to_vec()
            }
        })
    }
}

impl State {
    fn execute(&mut self, command: &[Vec<u8>]) -> Vec<u8> {
        match command {
            [name, key] if name == b"GET" => get(&self.records, key),
            [name, key, value] if name == b"SET" => {
                self.records.insert(key.clone(), value.clone());
                if !key.starts_with(b"batchkv-") {
                    self.written.push(value.clone());
                }
                if self.written.len() == WRITES_BEFORE_FAULT {
                    self.old_records = Some(self.records.clone());
                }
                b"+OK\r\n".to_vec()
            }
            _ => b"-ERR unknown command\r\n".to_vec(),
        }
    }
}

fn get(records: &Records, key: &[u8]) -> Vec<u8> {
    let value = records.get(key);
    value.map_or_else(|| b"$-1\r\n".to_vec(), |value| bulk(value))
}
