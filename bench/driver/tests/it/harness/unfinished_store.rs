//! A store with Redis' protocol, and the faults of servers that learners write.

use std::collections::{HashMap, HashSet};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use crate::targets::bulk;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// Replies `+(nil)` for a missing key.
    OwnNil,
    /// Answers only a connection's first read, and closes it at the next. An earlier close could pass for that of an idle connection.
    ClosesAfterEachReply,
    /// Executes the first command of each read, and drops the rest.
    OneCommandPerRead,
    /// Replies with an error if a read ends inside a command.
    WholeCommandsPerRead,
    /// Drops an incomplete command that follows a whole one, and then closes the connection.
    DropsRemainder,
    /// Executes the commands of a read from the last to the first.
    ReversedPipeline,
    /// Cuts a value at its first line end.
    ReadsLines,
    DecodesText,
    /// Keeps only so many bytes of a value.
    FixedBuffer(usize),
    /// Serves a connection only after the one before has closed.
    OneConnection,
    MapPerConnection,
    /// Stops serving all connections.
    DiesAtUnknownCommand,
    /// Answers `INFO sentinel` with a text, and then its second word with an error.
    RepliesTwice,
    /// Replies `:0` to a set of a key that has a value.
    OwnReplyToOverwrite,
    /// Stops serving all connections at a set of a key that has a value.
    DiesAtOverwrite,
    /// Answers one in so many commands with an error, and does not execute it.
    FailsOneIn(u64),
    /// Answers each set of this key with an error.
    FailsKey(&'static str),
    /// Closes the connection that brings one in so many commands, without a reply.
    HangsUpOneIn(u64),
    /// Closes every second connection at the command that follows its first unknown one.
    HangsUpAfterError,
    /// Closes the connection that brings the command with this number, without a reply.
    HangsUpAt(u64),
    /// Pauses a connection for 3 s at the first get of this key. With a leading `-` it is the end of a case's key.
    PausesOnceAt(&'static str),
    /// Holds back the reply to the first get of this key, until a case arrives on another connection.
    StallsUntilCaseAt(&'static str),
    /// Closes a connection that has been idle for 50 ms.
    ClosesIdle,
    /// Needs so many milliseconds for each get and set, one after the other.
    Slow(u64),
}

type Command = Vec<Vec<u8>>;
type Records = Mutex<HashMap<Vec<u8>, Vec<u8>>>;

#[derive(Default)]
pub(crate) struct UnfinishedStore {
    pub(crate) url: String,
    flaws: Vec<Flaw>,
    pub(crate) records: Records,
    log: Mutex<Vec<(String, String)>>,
    /// The most commands that one read has brought.
    pub(crate) pipeline_max: AtomicU64,
    commands: AtomicU64,
    connections: AtomicU64,
    is_dead: AtomicBool,
    paused_at: Mutex<HashSet<&'static str>>,
}

impl UnfinishedStore {
    pub(crate) fn start(flaws: &[Flaw]) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = Arc::new(Self {
            url: format!("redis://{}", listener.local_addr().unwrap()),
            flaws: flaws.to_vec(),
            ..Self::default()
        });
        let shared = Arc::clone(&store);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let store = Arc::clone(&shared);
                let connection = thread::spawn(move || store.serve(stream));
                if shared.has(Flaw::OneConnection) {
                    // An error ends only this connection.
                    let _ended = connection.join();
                }
            }
        });
        store
    }

    /// The name and the key of each get, set and delete since the last call.
    pub(crate) fn take_log(&self) -> Vec<(String, String)> {
        std::mem::take(&mut self.log.lock().unwrap())
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaws.contains(&flaw)
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(
            self.has(Flaw::ClosesIdle)
                .then_some(Duration::from_millis(50)),
        )?;
        let own_records = Records::default();
        let records = if self.has(Flaw::MapPerConnection) {
            &own_records
        } else {
            &self.records
        };
        let number = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        let hangs_up_after_error = self.has(Flaw::HangsUpAfterError) && number.is_multiple_of(2);
        let mut input = Vec::new();
        let mut buffer = vec![0; 64 << 10];
        while let count @ 1.. = stream.read(&mut buffer)? {
            input.extend_from_slice(&buffer[..count]);
            let mut commands: Vec<Command> =
                std::iter::from_fn(|| take_command(&mut input)).collect();
            self.pipeline_max
                .fetch_max(commands.len() as u64, Ordering::Relaxed);
            if self.has(Flaw::OneCommandPerRead) {
                commands.truncate(1);
                input.clear();
            }
            let is_reversed = self.has(Flaw::ReversedPipeline);
            if is_reversed {
                commands.reverse();
            }
            let replies = commands
                .iter()
                .map(|command| self.execute(command, records));
            let mut replies = replies.collect::<io::Result<Vec<_>>>()?;
            if is_reversed {
                replies.reverse();
            }
            if self.has(Flaw::WholeCommandsPerRead) && !input.is_empty() {
                replies.push(b"-ERR protocol error\r\n".to_vec());
                input.clear();
            }
            stream.write_all(&replies.concat())?;
            let has_error = replies.iter().any(|reply| reply.starts_with(b"-ERR"));
            if self.has(Flaw::ClosesAfterEachReply) || (hangs_up_after_error && has_error) {
                return stream.read(&mut buffer).map(drop);
            }
            let has_remainder = !replies.is_empty() && !input.is_empty();
            if self.has(Flaw::DropsRemainder) && has_remainder {
                break;
            }
        }
        Ok(())
    }

    fn pause_at(&self, key: &str) {
        let is_due = |name| is_meant(name, key) && self.paused_at.lock().unwrap().insert(name);
        for flaw in &self.flaws {
            match *flaw {
                Flaw::PausesOnceAt(name) if is_due(name) => thread::sleep(Duration::from_secs(3)),
                Flaw::StallsUntilCaseAt(name) if is_due(name) => self.await_case(),
                _ => {}
            }
        }
    }

    /// Waits for the first case of a diagnosis.
    fn await_case(&self) {
        let earlier = self.log.lock().unwrap().len();
        let is_case = |(_, key): &(String, String)| key.ends_with("-1");
        while !self.log.lock().unwrap()[earlier..].iter().any(is_case) {
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn execute(&self, command: &Command, records: &Records) -> io::Result<Vec<u8>> {
        let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        let is_known = matches!(words[..], [b"GET" | b"DEL", _] | [b"SET", _, _]);
        let dies = !is_known && self.has(Flaw::DiesAtUnknownCommand);
        if self.is_dead.fetch_or(dies, Ordering::Relaxed) || dies {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        if self.has(Flaw::RepliesTwice) && words == [&b"INFO"[..], b"sentinel"] {
            return Ok(b"$2\r\nhi\r\n-ERR unknown command\r\n".to_vec());
        }
        if !is_known {
            return Ok(b"-ERR unknown command\r\n".to_vec());
        }
        let text = |word| String::from_utf8_lossy(word).into_owned();
        self.log
            .lock()
            .unwrap()
            .push((text(words[0]), text(words[1])));
        let number = self.commands.fetch_add(1, Ordering::Relaxed) + 1;
        if words[0] == b"GET" {
            self.pause_at(&text(words[1]));
        }
        let mut records = records.lock().unwrap();
        let mut value = words.get(2).map(|value| value.to_vec()).unwrap_or_default();
        for flaw in &self.flaws {
            match *flaw {
                Flaw::FailsOneIn(count) if number.is_multiple_of(count) => {
                    return Ok(b"-ERR backend timeout\r\n".to_vec());
                }
                Flaw::FailsKey(key) if words[..2] == [b"SET", key.as_bytes()] => {
                    return Ok(b"-ERR bad sector\r\n".to_vec());
                }
                Flaw::HangsUpOneIn(count) if number.is_multiple_of(count) => {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                Flaw::HangsUpAt(at) if number == at => {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                Flaw::Slow(millis) => thread::sleep(Duration::from_millis(millis)),
                Flaw::ReadsLines => value.truncate(
                    value
                        .iter()
                        .position(|it| *it == b'\r')
                        .unwrap_or(usize::MAX),
                ),
                Flaw::DecodesText => {
                    value = String::from_utf8_lossy(&value).into_owned().into_bytes()
                }
                Flaw::FixedBuffer(bytes) => value.truncate(bytes),
                _ => {}
            }
        }
        Ok(match (words[0], records.get(words[1])) {
            (b"GET", Some(found)) => bulk(found),
            (b"GET", None) if self.has(Flaw::OwnNil) => b"+(nil)\r\n".to_vec(),
            (b"GET", None) => b"$-1\r\n".to_vec(),
            (b"DEL", _) => format!(":{}\r\n", records.remove(words[1]).iter().len()).into_bytes(),
            (_, Some(_)) if self.has(Flaw::OwnReplyToOverwrite) => b":0\r\n".to_vec(),
            (_, Some(_)) if self.has(Flaw::DiesAtOverwrite) => {
                self.is_dead.store(true, Ordering::Relaxed);
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            _ => {
                records.insert(words[1].to_vec(), value);
                b"+OK\r\n".to_vec()
            }
        })
    }
}

fn is_meant(name: &str, key: &str) -> bool {
    key == name || (name.starts_with('-') && key.ends_with(name))
}

/// Removes the first command from `input`, if it is complete.
pub(crate) fn take_command(input: &mut Vec<u8>) -> Option<Command> {
    let mut at = 0;
    let number = |at: &mut usize| {
        let end = *at + input.get(*at..)?.iter().position(|it| *it == b'\n')?;
        let digits = input.get(*at + 1..end.checked_sub(1)?)?;
        *at = end + 1;
        str::from_utf8(digits).ok()?.parse::<usize>().ok()
    };
    let mut words = Vec::new();
    for _ in 0..number(&mut at)? {
        let bytes = number(&mut at)?;
        words.push(input.get(at..at + bytes + 2)?[..bytes].to_vec());
        at += bytes + 2;
    }
    input.drain(..at);
    Some(words)
}
