//! memcached's meta commands, pipelined: <https://github.com/memcached/memcached/blob/master/doc/protocol.txt>.

use std::collections::{BTreeMap, VecDeque};

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::{Answer, Counters, Operation, Refusal};

use crate::endpoint::Endpoint;
use crate::store::{
    Fault, Parsed, Removed, Reply, StoreProtocol, StoreStatus, StoreStream, line, number,
    put_number, value,
};

const NAME: &str = "memcached";
const KEY_BYTES_MAX: usize = 250;
/// The settings that decide about speed, as `stats settings` calls them.
const SETTINGS: [&str; 3] = ["num_threads", "maxbytes", "reqs_per_event"];

/// See the module.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memcached {
    threads: u32,
    /// The operations without an answer, in order.
    due: VecDeque<ExpectedReply>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExpectedReply {
    Get,
    Set,
    Delete,
    /// An operation that was not sent.
    Refused(Refusal),
}

impl StoreProtocol for Memcached {
    const SCHEME: &'static str = NAME;
    const PORT: u16 = 11_211;

    fn new(options: &[String]) -> Result<Self, String> {
        match options {
            [] => Ok(Self::default()),
            _ => Err("memcached has no options".into()),
        }
    }

    async fn open(&mut self, _: &Endpoint, store: &mut StoreStream) -> Result<(), Fault> {
        // Only versions with meta commands know this one.
        store
            .ask(b"mn\r\n", |received| match line(received)? {
                Some((b"MN", used)) => Ok(Some((used, ()))),
                Some((b"ERROR", _)) => Err(Fault::new("meta commands need memcached 1.6 or newer")),
                Some(_) => Err(Fault::foreign(NAME, received)),
                None => Ok(None),
            })
            .await?;
        let threads = settings(store).await?.remove("num_threads");
        self.threads = threads
            .and_then(|threads| threads.parse().ok())
            .unwrap_or(1);
        Ok(())
    }

    async fn status(&mut self, store: &mut StoreStream) -> Result<StoreStatus, Fault> {
        let told = store.ask(b"stats\r\n", statistics).await?;
        let count = |name: &str| {
            told.get(name)
                .and_then(|count| count.parse().ok())
                .unwrap_or(0)
        };
        let version = told.get("version").map_or("not told", String::as_str);
        let mut named = vec![("store".into(), format!("{NAME} {version}"))];
        let settings = settings(store).await?;
        for name in SETTINGS {
            let value = settings.get(name);
            named.extend(value.map(|value| (name.into(), value.clone())));
        }
        Ok(StoreStatus {
            // The store's clock has whole seconds only, and it tells no thread's CPU time.
            unix_nanos: 0,
            threads_cpu_micros: Vec::new(),
            counters: Counters {
                gets: count("cmd_get"),
                hits: count("get_hits"),
                puts: count("cmd_set"),
                deletes: count("delete_hits") + count("delete_misses"),
                ..Counters::default()
            },
            settings: named,
            removed: Removed {
                evicted: count("evictions"),
                expired: count("expired_unfetched"),
            },
        })
    }

    fn threads(&self) -> u32 {
        self.threads
    }

    fn ask(&mut self, operation: Operation<'_>, commands: &mut Vec<u8>) -> Result<(), Fault> {
        let key = operation.key();
        if key.len() > KEY_BYTES_MAX {
            self.due
                .push_back(ExpectedReply::Refused(Refusal::KeyTooLong));
            return Ok(());
        }
        if key.iter().any(|byte| *byte <= b' ' || *byte == 0x7f) {
            return Err(Fault::new(
                "keys of memcached have no spaces and no control characters",
            ));
        }
        let (command, due) = match operation {
            Operation::Get { .. } => (b"mg ", ExpectedReply::Get),
            Operation::Put { .. } => (b"ms ", ExpectedReply::Set),
            Operation::Delete { .. } => (b"md ", ExpectedReply::Delete),
        };
        commands.extend_from_slice(command);
        commands.extend_from_slice(&key);
        match operation {
            Operation::Get { .. } => commands.extend_from_slice(b" v\r\n"),
            Operation::Delete { .. } => commands.extend_from_slice(b"\r\n"),
            Operation::Put { value, .. } => {
                commands.push(b' ');
                put_number(value.len(), commands);
                commands.extend_from_slice(b"\r\n");
                commands.extend_from_slice(value);
                commands.extend_from_slice(b"\r\n");
            }
        }
        self.due.push_back(due);
        Ok(())
    }

    fn reply<'a>(&'a mut self, received: &'a [u8]) -> Parsed<Reply<'a>> {
        let due = match self.due.front() {
            None if received.is_empty() => return Ok(None),
            None => return Err(Fault::foreign("memcached without a command", received)),
            Some(due) => *due,
        };
        let reply = due.reply(received)?;
        if reply.is_some() {
            self.due.pop_front();
        }
        Ok(reply.map(|(used, answer)| (used, Reply::Answer(answer))))
    }
}

impl ExpectedReply {
    fn reply(self, received: &[u8]) -> Parsed<Answer<'_>> {
        if let Self::Refused(reason) = self {
            return Ok(Some((0, Answer::Refused(reason))));
        }
        let Some((head, at)) = line(received)? else {
            return Ok(None);
        };
        let answer = match (self, head) {
            (Self::Get, b"EN") => Answer::Missing,
            (Self::Get, [b'V', b'A', b' ', length @ ..]) => {
                let length = number(length).filter(|length| *length <= VALUE_BYTES_MAX as u64);
                let length = length.ok_or_else(|| Fault::foreign(NAME, received))?;
                let found = value(received, at, length as usize)?;
                return Ok(found.map(|(used, value)| (used, Answer::Value(value))));
            }
            (Self::Set, b"HD") => Answer::Stored,
            (Self::Delete, b"HD") => Answer::Deleted { existed: true },
            (Self::Delete, b"NF") => Answer::Deleted { existed: false },
            (Self::Set, b"SERVER_ERROR object too large for cache") => {
                Answer::Refused(Refusal::ValueTooLong)
            }
            (Self::Set, error) if error.starts_with(b"SERVER_ERROR out of memory") => {
                Answer::Refused(Refusal::OutOfMemory)
            }
            _ => return Err(Fault::foreign(NAME, received)),
        };
        Ok(Some((at, answer)))
    }
}

async fn settings(store: &mut StoreStream) -> Result<BTreeMap<String, String>, Fault> {
    store.ask(b"stats settings\r\n", statistics).await
}

/// The lines `STAT NAME VALUE` up to `END`; `None` if they are incomplete.
fn statistics(received: &[u8]) -> Parsed<BTreeMap<String, String>> {
    let (mut found, mut at) = (BTreeMap::new(), 0);
    while let Some((text, used)) = line(&received[at..])? {
        at += used;
        let text = String::from_utf8_lossy(text);
        if text == "END" {
            return Ok(Some((at, found)));
        }
        let (name, value) = { text.strip_prefix("STAT ") }
            .map(|rest| rest.split_once(' ').unwrap_or((rest, "")))
            .ok_or_else(|| Fault::foreign(NAME, received))?;
        found.insert(name.to_owned(), value.to_owned());
    }
    Ok(None)
}
