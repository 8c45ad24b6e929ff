//! memcached's text protocol, pipelined: <https://github.com/memcached/memcached/blob/master/doc/protocol.txt>.
//!
//! Each operation is a meta command: `mg`, `ms` or `md`. With the option `multi`, consecutive gets share a `get`, and writes are
//! `set` and `delete`. Old versions and stores without meta commands get these classic commands, too.
//! Updates are always classic: `set`, `incr`, `gets`, `cas`, `add`.

mod questions;

use std::collections::VecDeque;
use std::time::Duration;

use batchkv_protocol::{Answer, Counters, Operation, Refusal};

use self::questions::{
    NAME, ask_logged_in, ask_statistics, fault, is_error, is_old, statistics, text_line,
};
use crate::contents::{CacheUsage, Contents};
use crate::endpoint::Endpoint;
use crate::run_settings::RunSettings;
use crate::store::{
    Fault, Parsed, Removed, Reply, StoreProtocol, StoreStatus, StoreStream, answers_text,
};
use crate::text::{line, number, put_key, put_number, short_value, value, value_length};
use crate::update::{AnswerBuffer, StoreUpdate, untranslatable};

const KEY_BYTES_MAX: usize = 250;
/// The settings that decide about speed, as `stats settings` calls them.
const SETTINGS: [&str; 3] = ["num_threads", "maxbytes", "reqs_per_event"];
/// A store that lacks one of these counts only a part of the operations.
const COUNTERS: [&str; 6] = [
    "get_hits",
    "get_misses",
    "cmd_set",
    "incr_hits",
    "delete_hits",
    "delete_misses",
];
/// An item has these bytes besides key and value: its header, and the ends of key and value.
const ITEM_OVERHEAD_BYTES: usize = 48 + 1 + 2;
/// Unless memcached runs with `-C`, an item has a version, too.
const CAS_BYTES: usize = 8;
/// Commands up to this length fit one TLS record, and memcached's read buffer of 16 KiB.
const SINGLE_READ_BYTES: usize = 8 << 10;
/// The commands that the protocol can do without.
const NO_OPERATION: &str = "mn";
const META_GET: &str = "mg";
const STATS: &str = "stats";
const STATS_SETTINGS: &str = "stats settings";
const STATS_SLABS: &str = "stats slabs";
const SLAB_PAGE_BYTES: u64 = 1 << 20;

/// See the module.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memcached {
    has_multi: bool,
    /// Whether the commands are `get`, `set` and `delete`.
    is_classic: bool,
    has_tls: bool,
    threads: u32,
    /// The most that key and value have together, if the store tells it.
    record_bytes_max: Option<usize>,
    /// The replies that have not come, in order.
    due: VecDeque<ExpectedReply>,
    /// The keys of all [`ExpectedReply::Value`] that are due.
    due_keys: VecDeque<u8>,
    /// Whether the last command is a `get` that takes more keys.
    is_joining: bool,
    refusal: Option<String>,
    answer: AnswerBuffer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExpectedReply {
    MetaGet,
    /// Of a `get`, for a key of this length. The reply leaves out the keys without a record.
    Value(usize),
    /// The end of a `get`.
    End,
    Set,
    Delete,
    VersionedGet,
    Increment,
    /// Of a put with a time to live or a condition.
    Update,
    /// An operation that was not sent.
    Refused(Refusal),
}

impl StoreProtocol for Memcached {
    const SCHEME: &'static str = NAME;
    const PORT: u16 = 11_211;
    /// Times are whole seconds, and the clock can skip one.
    const EXPIRY_ERROR: Option<Duration> = Some(Duration::from_secs(2));

    fn new(options: &[String]) -> Result<Self, String> {
        if options.iter().any(|option| option != "multi") {
            return Err("memcached has the option multi".into());
        }
        Ok(Self {
            has_multi: !options.is_empty(),
            is_classic: !options.is_empty(),
            ..Self::default()
        })
    }

    fn of_contract() -> Option<Self> {
        Some(Self {
            is_classic: true,
            ..Self::default()
        })
    }

    fn contract_reply(key: &str, answer: Answer<'_>) -> Vec<u8> {
        match answer {
            Answer::Value(value) => {
                let head = format!("VALUE {key} 0 {}\r\n", value.len());
                [head.as_bytes(), value, b"\r\nEND\r\n"].concat()
            }
            Answer::Missing => b"END\r\n".to_vec(),
            _ => b"STORED\r\n".to_vec(),
        }
    }

    fn optional_commands(&self, _run: &RunSettings) -> Vec<&'static str> {
        vec![NO_OPERATION, META_GET, STATS, STATS_SETTINGS]
    }

    async fn begin_detection(
        &self,
        endpoint: &Endpoint,
        store: &mut StoreStream,
    ) -> Result<(), Fault> {
        let key = store.scratch_key();
        let get = Operation::Get {
            key: key.as_bytes().into(),
        };
        if let Err((_, reason)) = self.check(&get) {
            return Err(Fault::new(format!("{reason}: change --key-prefix")));
        }
        match &*ask_logged_in(endpoint, store, &format!("get {key}")).await? {
            "END" => Ok(()),
            other => Err(fault(other.as_bytes())),
        }
    }

    async fn takes_command(
        &self,
        command: &'static str,
        store: &mut StoreStream,
    ) -> Result<bool, Fault> {
        let key = store.scratch_key();
        let line = if command == META_GET {
            format!("{command} {key} v\r\n")
        } else {
            format!("{command}\r\n")
        };
        let get = format!("get {key}\r\n");
        let unsent = store.send_with_get(line.as_bytes(), get.as_bytes()).await?;
        let is_taken = match command {
            NO_OPERATION => store.ask(b"", text_line).await? == "MN",
            META_GET => store.ask(b"", text_line).await? == "EN",
            _ => !store.ask(b"", statistics).await?.is_empty(),
        };
        Ok(is_taken && store.ask(unsent, text_line).await? == "END")
    }

    async fn open(&mut self, endpoint: &Endpoint, store: &mut StoreStream) -> Result<(), Fault> {
        self.has_tls = endpoint.has_tls;
        let (command, expected) = if store.lacks(NO_OPERATION) {
            (format!("get {}", store.scratch_key()), "END")
        } else {
            (NO_OPERATION.to_owned(), "MN")
        };
        let reply = ask_logged_in(endpoint, store, &command).await?;
        if reply != expected {
            return Err(fault(reply.as_bytes()));
        }
        let told = ask_statistics(store, STATS).await?;
        let is_new = told.get("version").is_some_and(|version| !is_old(version));
        self.is_classic |= !is_new || store.lacks(NO_OPERATION) || store.lacks(META_GET);
        let settings = ask_statistics(store, STATS_SETTINGS).await?;
        let count = |name| settings.get(name)?.parse::<usize>().ok();
        self.threads = count("num_threads").unwrap_or(1) as u32;
        let has_cas = settings.get("cas_enabled").is_none_or(|it| it != "no");
        let overhead = ITEM_OVERHEAD_BYTES + CAS_BYTES * usize::from(has_cas);
        self.record_bytes_max = count("item_size_max").and_then(|it| it.checked_sub(overhead));
        Ok(())
    }

    async fn status(&mut self, store: &mut StoreStream) -> Result<StoreStatus, Fault> {
        let told = ask_statistics(store, STATS).await?;
        let count = |name: &str| {
            told.get(name)
                .and_then(|count| count.parse().ok())
                .unwrap_or(0)
        };
        let version = told
            .get("version")
            .map_or("of an unknown version", String::as_str);
        let mut named = vec![("store".into(), format!("{NAME} {version}"))];
        let settings = ask_statistics(store, STATS_SETTINGS).await?;
        for name in SETTINGS {
            let value = settings.get(name);
            named.extend(value.map(|value| (name.into(), value.clone())));
        }
        let operations = match (self.has_multi, self.is_classic) {
            (true, _) => "multi-key get, pipelined set",
            (false, true) => "pipelined get and set",
            (false, false) => "pipelined mg and ms",
        };
        named.push(("operations".into(), operations.into()));
        let counters = Counters {
            // Some stores count a multi-key get as one `cmd_get`.
            gets: count("get_hits") + count("get_misses"),
            hits: count("get_hits"),
            puts: count("cmd_set") + count("incr_hits"),
            deletes: count("delete_hits") + count("delete_misses"),
            ..Counters::default()
        };
        let has_counters = COUNTERS.iter().all(|name| told.contains_key(*name));
        Ok(StoreStatus {
            // The store's clock has whole seconds only, and it tells no thread's CPU time.
            unix_nanos: 0,
            threads_cpu_micros: Vec::new(),
            counters: if has_counters {
                counters
            } else {
                Counters::default()
            },
            settings: named,
            removed: told.contains_key("evictions").then(|| Removed {
                evicted: count("evictions"),
                expired: count("expired_unfetched"),
            }),
        })
    }

    async fn contents(&mut self, store: &mut StoreStream) -> Result<Contents, Fault> {
        let mut told = ask_statistics(store, STATS).await?;
        let settings = ask_statistics(store, STATS_SETTINGS).await?;
        // A slab page keeps its size class after its records are gone, so a memcached with few records may still be full.
        // Only a store with slabs has a `growth_factor`. Other stores with this protocol may not survive the question.
        let has_slabs = settings.contains_key("growth_factor");
        if has_slabs {
            told.extend(ask_statistics(store, STATS_SLABS).await?);
        }
        let number = |name: &str| told.get(name)?.parse::<u64>().ok();
        let usage = || {
            let used_bytes = number("total_malloced").or(number("bytes"))?;
            Some(CacheUsage {
                expired: ["reclaimed", "crawler_reclaimed"]
                    .into_iter()
                    .filter_map(number)
                    .sum(),
                page_bytes: u64::from(has_slabs) * SLAB_PAGE_BYTES,
                ..CacheUsage::new(number("curr_items")?, used_bytes, number("limit_maxbytes")?)
            })
        };
        let does_evict = settings.get("evictions").is_none_or(|it| it != "off");
        Ok(Contents {
            cache: usage().filter(|_| does_evict),
            ..Contents::default()
        })
    }

    fn threads(&self) -> u32 {
        self.threads
    }

    /// memcached 1.6.18 hangs if it has read only a part of the last TLS record. So the last byte gets a record of its own.
    fn write_bytes(&self, waiting: usize, all: usize) -> usize {
        waiting - usize::from(self.has_tls && all > SINGLE_READ_BYTES && waiting > 1)
    }

    fn joins(&self) -> bool {
        self.has_multi
    }

    fn ask(&mut self, operation: Operation<'_>, commands: &mut Vec<u8>) -> Result<(), Fault> {
        let key = operation.key();
        let refused = self.check(&operation).err();
        if refused.is_some() || !self.has_multi || !matches!(operation, Operation::Get { .. }) {
            self.end_frame(false, commands);
        }
        if let Some((refusal, reason)) = refused {
            self.refusal = Some(reason);
            self.due.push_back(ExpectedReply::Refused(refusal));
            return Ok(());
        }
        let (head, tail, due): (&[u8], &[u8], _) = match (operation, self.is_classic) {
            (Operation::List { .. }, _) => return Err(untranslatable()),
            (Operation::Update { update, .. }, _) => {
                self.ask_update(&key, StoreUpdate::decode(update)?, commands);
                return Ok(());
            }
            (Operation::Get { .. }, false) => {
                commands.extend_from_slice(b"mg ");
                put_key(key, commands);
                commands.extend_from_slice(b" v\r\n");
                self.due.push_back(ExpectedReply::MetaGet);
                return Ok(());
            }
            (Operation::Get { .. }, true) => {
                self.due_keys.extend(key.iter());
                match std::mem::replace(&mut self.is_joining, true) {
                    true => (b" ", b"", ExpectedReply::Value(key.len())),
                    false => (b"get ", b"", ExpectedReply::Value(key.len())),
                }
            }
            (Operation::Put { .. }, false) => (b"ms ", b" ", ExpectedReply::Set),
            (Operation::Put { .. }, true) => (b"set ", b" 0 0 ", ExpectedReply::Set),
            (Operation::Delete { .. }, false) => (b"md ", b"\r\n", ExpectedReply::Delete),
            (Operation::Delete { .. }, true) => (b"delete ", b"\r\n", ExpectedReply::Delete),
        };
        for part in [head, &key, tail] {
            commands.extend_from_slice(part);
        }
        if let Operation::Put { value, .. } = operation {
            put_number(value.len(), commands);
            for part in [b"\r\n", value, b"\r\n"] {
                commands.extend_from_slice(part);
            }
        }
        self.due.push_back(due);
        Ok(())
    }

    fn end_frame(&mut self, _is_last: bool, commands: &mut Vec<u8>) {
        if std::mem::take(&mut self.is_joining) {
            commands.extend_from_slice(b"\r\n");
            self.due.push_back(ExpectedReply::End);
        }
    }

    fn awaits_reply(&self) -> bool {
        !self.due.is_empty()
    }

    fn reply<'a>(&'a mut self, received: &'a [u8]) -> Parsed<Reply<'a>> {
        let due = match self.due.front() {
            None if received.is_empty() => return Ok(None),
            None => return Err(fault(received)),
            Some(due) => *due,
        };
        if matches!(
            due,
            ExpectedReply::VersionedGet | ExpectedReply::Increment | ExpectedReply::Update
        ) {
            return self.update_reply(due, received);
        }
        let reply = self.parse(due, received)?;
        if reply.is_some() {
            self.due.pop_front();
            if let ExpectedReply::Value(key_bytes) = due {
                self.due_keys.drain(..key_bytes);
            }
        }
        Ok(reply)
    }

    #[inline(always)]
    fn take_values(&mut self, received: &[u8], mut take: impl FnMut(&[u8]) -> bool) -> usize {
        let mut rest = received;
        while self.due.front() == Some(&ExpectedReply::MetaGet)
            && let Some((value, after)) = rest.strip_prefix(b"VA ").and_then(short_value)
            && take(value)
        {
            rest = after;
            self.due.pop_front();
        }
        received.len() - rest.len()
    }

    fn take_refusal(&mut self) -> Option<String> {
        self.refusal.take()
    }
}

impl Memcached {
    fn ask_update(&mut self, key: &[u8], update: StoreUpdate<'_>, commands: &mut Vec<u8>) {
        let (head, tail, due): (&[u8], &[u8], _) = match update {
            StoreUpdate::VersionedGet => (b"gets ", b"\r\n", ExpectedReply::VersionedGet),
            StoreUpdate::Increment => (b"incr ", b" 1\r\n", ExpectedReply::Increment),
            StoreUpdate::Put { version, .. } => match version {
                None => (b"set ", b" 0", ExpectedReply::Update),
                Some(0) => (b"add ", b" 0", ExpectedReply::Update),
                Some(_) => (b"cas ", b" 0", ExpectedReply::Update),
            },
        };
        for part in [head, key, tail] {
            commands.extend_from_slice(part);
        }
        if let StoreUpdate::Put {
            value,
            ttl_millis,
            version,
        } = update
        {
            let numbers = [ttl_millis.unwrap_or(0).div_ceil(1000), value.len() as u64];
            for number in numbers.into_iter().chain(version.filter(|it| *it > 0)) {
                commands.push(b' ');
                put_number(number as usize, commands);
            }
            for part in [b"\r\n", value, b"\r\n"] {
                commands.extend_from_slice(part);
            }
        }
        self.due.push_back(due);
        if due == ExpectedReply::VersionedGet {
            self.due.push_back(ExpectedReply::End);
        }
    }

    fn update_reply<'a>(&'a mut self, due: ExpectedReply, received: &[u8]) -> Parsed<Reply<'a>> {
        let Some((head, at)) = line(received)? else {
            return Ok(None);
        };
        let (used, answer) = match (due, head.trim_ascii_end()) {
            (ExpectedReply::VersionedGet, b"END") => (0, self.answer.read(None)),
            (ExpectedReply::VersionedGet, head) if head.starts_with(b"VALUE ") => {
                // VALUE KEY FLAGS LENGTH VERSION
                let mut words = head.split(|byte| *byte == b' ');
                let found = found(received, at, words.nth(3).unwrap_or_default())?;
                let Some((used, Reply::Answer(Answer::Value(value)))) = found else {
                    return Ok(None);
                };
                let version = words.next().and_then(number).filter(|it| *it > 0);
                let version = version.ok_or_else(|| {
                    Fault::new("it has no versions for cas: turn them on (memcached: leave out -C)")
                })?;
                (used, self.answer.read(Some((value, version))))
            }
            (ExpectedReply::Increment, sum @ [b'0'..=b'9', ..]) => {
                (at, self.answer.stored(Some(sum)))
            }
            (ExpectedReply::Increment, b"NOT_FOUND") => {
                return Err(Fault::new("it has lost a counter: raise its -m"));
            }
            (ExpectedReply::Update, b"STORED") => (at, self.answer.stored(None)),
            (ExpectedReply::Update, b"EXISTS" | b"NOT_STORED") => (at, self.answer.conflict(true)),
            (ExpectedReply::Update, b"NOT_FOUND") => (at, self.answer.conflict(false)),
            (ExpectedReply::Update, error) => (at, self.refused_put(error)?),
            // The error takes the place of the `END` that is due next.
            (ExpectedReply::VersionedGet, error) if is_error(error) => (0, self.failed(error)),
            (ExpectedReply::Increment, error) if is_error(error) => (at, self.failed(error)),
            _ => return Err(fault(received)),
        };
        self.due.pop_front();
        Ok(Some((used, Reply::Answer(answer))))
    }

    /// Refuses what memcached cannot take. It would answer an oversized put by deleting the old record.
    fn check(&self, operation: &Operation<'_>) -> Result<(), (Refusal, String)> {
        let key = operation.key();
        let is_odd = |byte: &u8| *byte <= b' ' || *byte == 0x7f;
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) || key.iter().any(is_odd) {
            let reason = format!(
                "keys of memcached have 1 to {KEY_BYTES_MAX} bytes, no spaces and no control characters"
            );
            return Err((Refusal::KeyTooLong, reason));
        }
        let value = match *operation {
            Operation::Put { value, .. } => value,
            Operation::Update { update, .. } => match StoreUpdate::decode(update) {
                Ok(StoreUpdate::Put { value, .. }) => value,
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        match self.record_bytes_max {
            Some(limit) if key.len() + value.len() > limit => {
                let reason = format!(
                    "key and value have {} bytes, and this memcached allows {limit}: use shorter values, or raise its -I",
                    key.len() + value.len()
                );
                Err((Refusal::ValueTooLong, reason))
            }
            _ => Ok(()),
        }
    }

    fn parse<'a>(&mut self, due: ExpectedReply, received: &'a [u8]) -> Parsed<Reply<'a>> {
        if let ExpectedReply::Refused(reason) = due {
            return Ok(Some((0, Reply::Answer(Answer::Refused(reason)))));
        }
        let Some((head, at)) = line(received)? else {
            return Ok(None);
        };
        // Versions before 1.6.18 end some replies with a blank.
        let answer = match (due, head.trim_ascii_end()) {
            (ExpectedReply::MetaGet, b"EN") => Answer::Missing,
            (ExpectedReply::MetaGet, [b'V', b'A', b' ', length @ ..]) => {
                return found(received, at, length);
            }
            (ExpectedReply::Value(key_bytes), head)
                if head == b"END" || head.starts_with(b"VALUE ") =>
            {
                // VALUE KEY FLAGS LENGTH
                let mut words = head.split(|byte| *byte == b' ');
                let is_due = |key: &[u8]| self.due_keys.range(..key_bytes).eq(key);
                return match words.nth(1).is_some_and(is_due) {
                    true => found(received, at, words.nth(1).unwrap_or_default()),
                    false => Ok(Some((0, Reply::Answer(Answer::Missing)))),
                };
            }
            (ExpectedReply::End, b"END") => return Ok(Some((at, Reply::Nothing))),
            (ExpectedReply::Set, b"HD" | b"STORED") => Answer::Stored,
            (ExpectedReply::Delete, b"HD" | b"DELETED") => Answer::Deleted { existed: true },
            (ExpectedReply::Delete, b"NF" | b"NOT_FOUND") => Answer::Deleted { existed: false },
            (ExpectedReply::Set, error) => self.refused_put(error)?,
            // One error ends a `get`: it fails the remaining keys, and takes the place of the `END`.
            (ExpectedReply::Value(_), error) if is_error(error) => {
                return Ok(Some((0, Reply::Answer(self.failed(error)))));
            }
            (ExpectedReply::End, error) if is_error(error) => {
                return Ok(Some((at, Reply::Nothing)));
            }
            (_, error) if is_error(error) => self.failed(error),
            _ => return Err(fault(received)),
        };
        Ok(Some((at, Reply::Answer(answer))))
    }

    /// The answer to an operation whose outcome an error leaves unknown, such as a proxy's timeout.
    fn failed(&mut self, error: &[u8]) -> Answer<'static> {
        self.refusal = Some(answers_text(error));
        Answer::Refused(Refusal::Unsettled)
    }

    /// The answer to a put that has got an error.
    fn refused_put(&mut self, error: &[u8]) -> Result<Answer<'static>, Fault> {
        let text = String::from_utf8_lossy(error);
        let (refusal, cure) = match &*text {
            "SERVER_ERROR object too large for cache" => (Refusal::ValueTooLong, "raise its -I"),
            "SERVER_ERROR out of memory storing object" => (Refusal::OutOfMemory, "raise its -m"),
            _ if text.starts_with("SERVER_ERROR") => return Ok(self.failed(error)),
            // The store may take the value for further commands, whose replies would pass for those of later operations.
            _ if is_error(error) => return Err(Fault::lost(answers_text(error))),
            _ => return Err(Fault::foreign(NAME, error)),
        };
        self.refusal = Some(format!(
            "memcached answers \"{text}\", and has deleted the key's old record if there was one: {cure}"
        ));
        Ok(Answer::Refused(refusal))
    }
}

/// The value that follows a head of `at` bytes, which has announced `length`.
fn found<'a>(received: &'a [u8], at: usize, length: &[u8]) -> Parsed<Reply<'a>> {
    let length = value_length(length).ok_or_else(|| Fault::foreign(NAME, received))?;
    let found = value(received, at, length)?;
    Ok(found.map(|(used, value)| (used, Reply::Answer(Answer::Value(value)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_put_is_not_sent() {
        let mut memcached = Memcached {
            record_bytes_max: Some(5),
            ..Memcached::default()
        };
        let (key, mut commands) = (b"k".into(), Vec::new());
        for value in [&b"12345"[..], b"1234"] {
            memcached
                .ask(Operation::Put { key, value }, &mut commands)
                .unwrap();
        }
        assert_eq!(commands, b"ms k 4\r\n1234\r\n");
        let refused = Reply::Answer(Answer::Refused(Refusal::ValueTooLong));
        assert_eq!(memcached.reply(b""), Ok(Some((0, refused))));
        let reason = memcached.take_refusal().unwrap_or_default();
        assert!(reason.contains("6 bytes, and this memcached allows 5"));
    }
}
