//! Redis, and the stores that speak its protocol: Valkey, KeyDB, Dragonfly, Garnet, kvrocks. The relay uses RESP2:
//! <https://redis.io/docs/latest/develop/reference/protocol-spec/>.
//!
//! Operations are pipelined, each as a `GET`, `SET` or `DEL`. With the option `multi`, consecutive gets and puts share an `MGET` or
//! `MSET`, and with `mget` only gets do. With `wait=N`, `WAIT N` ends each batch with writes, and its answers wait for that many
//! replicas. Sentinels name the primary that has the records.
//!
//! Updates are `SET` with `PX`, `INCR`, and a script for conditional puts. Redis has no versions, so the last eight bytes of a value
//! stand for its version: the workload makes them different for each write.

mod errors;
mod optional;
mod replies;
mod requirements;
mod sentinels;
mod slots;
mod status;
mod value;

use std::collections::VecDeque;
use std::env;
use std::sync::Arc;
use std::time::Duration;

use batchkv_protocol::{Answer, Key, Operation, Refusal};

use self::errors::{fault, is_of_state, refusal};
use self::optional::{MGET, MSET, PING, WAIT, ask_optional};
use self::replies::{Command, ExpectedReplies, WAIT_MILLIS, confirmed};
use self::slots::Slots;
use self::value::{Value, ask, put_head, put_word};
use crate::contents::Contents;
use crate::endpoint::Endpoint;
use crate::run_settings::RunSettings;
use crate::store::{Fault, Parsed, Redirect, Reply, StoreProtocol, StoreStatus, StoreStream};
use crate::text::{line, put_number};
use crate::update::{AnswerBuffer, StoreUpdate, untranslatable};

/// The variable that Redis' own programs read the password from.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";
/// A conditional put. Redis counts it as one `SET`, or after a conflict as one `GET`.
const SCRIPT: &str = "if redis.call('GETRANGE', KEYS[1], -8, -1) == ARGV[1] then \
    return redis.call('SET', KEYS[1], unpack(ARGV, 2)) end \
    return redis.call('GET', KEYS[1]) and 1 or 0";
const SCRIPT_SHA1: &str = "ec56c24bb62b2dc0247cba19e728dac668c69e8b";

/// See the module.
#[derive(Debug, Clone, Default)]
pub(crate) struct Redis {
    /// Whether gets, and puts, share a command: as the options ask, and after `open` as far as the store allows.
    joins_gets: bool,
    joins_puts: bool,
    /// Replicas that must have a batch's writes; 0: the primary alone.
    replicas: u64,
    threads: u32,
    cached_settings: Option<status::Settings>,
    /// Present in a Redis Cluster.
    slots: Option<Arc<Slots>>,
    /// The address of the primary, where sentinels have named it.
    primary: Option<String>,
    sentinel_epoch: Option<u64>,
    /// The number of the selected database.
    database: u32,
    /// The commands without a complete reply, in order.
    due: VecDeque<ExpectedReplies>,
    /// The `MGET` or `MSET` that is being built: its kind, its operations, and its words after the first.
    joined: Option<(Command, u32)>,
    words: Vec<u8>,
    /// Whether the current batch has writes.
    has_writes: bool,
    /// Whether the address has other servers to go on with.
    fails_over: bool,
    /// See [`StoreProtocol::changes_members`].
    changes_members: bool,
    refusal: Option<String>,
    redirect: Option<Redirect>,
    /// Whether the store has loaded the [`SCRIPT`]. An `EVAL` would leave it on only one of the servers behind a proxy.
    has_script: bool,
    answer: AnswerBuffer,
}

impl Redis {
    #[inline(always)]
    fn expect(&mut self, command: Command, operations: u32) {
        let is_single = !matches!(command, Command::MGet | Command::MSet | Command::Wait);
        match self.due.back_mut() {
            Some(last) if is_single && last.command == command => last.left += operations,
            _ => self
                .due
                .push_back(ExpectedReplies::new(command, operations)),
        }
    }

    fn ask_update(&mut self, key: &[u8], update: StoreUpdate<'_>, commands: &mut Vec<u8>) {
        self.end_joined(commands);
        let StoreUpdate::Put {
            value,
            ttl_millis,
            version,
        } = update
        else {
            let (head, command): (&[u8], _) = match update {
                StoreUpdate::Increment => (b"*2\r\n$4\r\nINCR\r\n", Command::Incr),
                _ => (b"*2\r\n$3\r\nGET\r\n", Command::VersionedGet),
            };
            commands.extend_from_slice(head);
            put_word(key, commands);
            self.has_writes |= command == Command::Incr;
            return self.expect(command, 1);
        };
        let [name, script] = match self.has_script {
            true => ["EVALSHA", SCRIPT_SHA1],
            false => ["EVAL", SCRIPT],
        }
        .map(str::as_bytes);
        let words: &[&[u8]] = match version {
            None => &[b"SET", key, value],
            Some(0) => &[name, script, b"1", key, b"", value],
            Some(version) => &[name, script, b"1", key, &version.to_le_bytes(), value],
        };
        put_head(
            words.len() + 2 * usize::from(ttl_millis.is_some()),
            commands,
        );
        words.iter().for_each(|word| put_word(word, commands));
        if let Some(millis) = ttl_millis {
            put_word(b"PX", commands);
            put_number(millis as usize, &mut self.words);
            put_word(&self.words, commands);
            self.words.clear();
        }
        self.has_writes = true;
        self.expect(Command::Update, 1);
    }

    /// Adds the key of an operation to the `MGET` or `MSET` that is being built.
    #[inline(always)]
    fn join(&mut self, command: Command, key: Key<'_>, commands: &mut Vec<u8>) {
        if self.joined.is_some_and(|(joined, _)| joined != command) {
            self.end_joined(commands);
        }
        let (_, operations) = self.joined.get_or_insert((command, 0));
        *operations += 1;
        put_word(key, &mut self.words);
    }

    #[inline(always)]
    fn end_joined(&mut self, commands: &mut Vec<u8>) {
        if let Some((command, operations)) = self.joined.take() {
            self.put_joined(command, operations, commands);
        }
    }

    fn put_joined(&mut self, command: Command, operations: u32, commands: &mut Vec<u8>) {
        let (name, words_each) = match command {
            Command::MGet => (b"MGET", 1),
            _ => (b"MSET", 2),
        };
        put_head(1 + words_each * operations as usize, commands);
        put_word(name, commands);
        commands.append(&mut self.words);
        self.expect(command, operations);
    }
}

impl StoreProtocol for Redis {
    const SCHEME: &'static str = "redis";
    const PORT: u16 = 6379;
    const EXPIRY_ERROR: Option<Duration> = Some(Duration::from_millis(1));

    fn new(options: &[String]) -> Result<Self, String> {
        let mut redis = Self::default();
        for option in options {
            match option.split_once('=') {
                None if option == "multi" => (redis.joins_gets, redis.joins_puts) = (true, true),
                None if option == "mget" => redis.joins_gets = true,
                Some(("wait", replicas)) => {
                    let replicas = replicas
                        .parse()
                        .ok()
                        .filter(|replicas| (1..100).contains(replicas));
                    redis.replicas =
                        replicas.ok_or("wait needs a number of replicas, like wait=1")?;
                }
                _ => return Err("redis has the options mget, multi and wait=REPLICAS".into()),
            }
        }
        Ok(redis)
    }

    fn of_contract() -> Option<Self> {
        Some(Self::default())
    }

    fn contract_reply(_key: &str, answer: Answer<'_>) -> Vec<u8> {
        let mut reply = Vec::new();
        match answer {
            Answer::Value(value) => put_word(value, &mut reply),
            Answer::Missing => reply.extend_from_slice(b"$-1\r\n"),
            _ => reply.extend_from_slice(b"+OK\r\n"),
        }
        reply
    }

    fn optional_commands(&self, run: &RunSettings) -> Vec<&'static str> {
        let mut commands = optional::QUESTIONS.to_vec();
        commands.extend(run.has_conditional_puts.then_some(optional::SCRIPT));
        commands.extend((self.replicas > 0).then_some(WAIT));
        commands.extend(self.joins_gets.then_some(MGET));
        commands.extend((self.joins_puts && !run.only_reads).then_some(MSET));
        commands
    }

    async fn begin_detection(
        &self,
        endpoint: &Endpoint,
        store: &mut StoreStream,
    ) -> Result<(), Fault> {
        let login = log_in(endpoint, store).await?;
        optional::check_get(store, login).await
    }

    async fn takes_command(
        &self,
        command: &'static str,
        store: &mut StoreStream,
    ) -> Result<bool, Fault> {
        optional::takes_command(store, command).await
    }

    async fn open(&mut self, endpoint: &Endpoint, store: &mut StoreStream) -> Result<(), Fault> {
        self.fails_over = endpoint.fails_over();
        let login = log_in(endpoint, store).await?;
        let database = endpoint.database.as_deref();
        if self.primary.is_none() {
            if let Some(view) = sentinels::view(store, database).await? {
                self.primary = Some(view.primary);
                self.sentinel_epoch = Some(view.epoch);
                return Ok(());
            }
            login.accepted("the login")?;
            if let Some(database) = database.filter(|it| *it != "0") {
                let selected = ask(store, &["SELECT", database]).await?;
                selected.accepted(&format!("database {database}"))?;
                self.database = database.parse().unwrap_or_default();
            }
        } else {
            login.accepted("the login")?;
            // It changes nothing, and is refused as long as writes are: by a replica, or by a primary that needs replicas.
            let key = store.scratch_key();
            let write = ask(store, &["SETRANGE", &key, "0", ""]).await?;
            write.accepted("a write")?;
        }
        let pong = ask_optional(store, PING, &[]).await?;
        if matches!(&pong, Value::Error(error) if is_of_state(error)) {
            pong.accepted(PING)?;
        }
        self.joins_gets &= !store.lacks(MGET);
        self.joins_puts &= !store.lacks(MSET);
        let threads = status::setting(store, "io-threads").await?;
        self.threads = threads
            .and_then(|threads| threads.parse().ok())
            .unwrap_or(1);
        if self.slots.is_none() && self.primary.is_none() {
            self.slots = Slots::of(store).await?.map(Arc::new);
        }
        if store.settings.run.has_conditional_puts {
            let loaded = ask_optional(store, optional::SCRIPT, &["LOAD", SCRIPT]).await?;
            self.has_script = loaded.text() == SCRIPT_SHA1;
        }
        self.changes_members = self.changes_members(&store.settings.run);
        match (&self.slots, self.replicas) {
            (Some(_), 1..) => Err(Fault::new(
                "wait is for a primary with replicas, and not for a Redis Cluster",
            )),
            _ => Ok(()),
        }
    }

    async fn warnings(
        &mut self,
        run: &RunSettings,
        store: &mut StoreStream,
    ) -> Result<Vec<String>, Fault> {
        requirements::check_replicas(store, self.replicas).await?;
        requirements::check_commands(store, run).await?;
        let mut warnings = Vec::new();
        if let Some(slots) = &self.slots {
            warnings.extend(slots.bypass_warning().await);
        }
        if self.slots.is_some() && (self.joins_gets || self.joins_puts) {
            let text = "The options multi and mget have no effect: in a Redis Cluster, an MGET or MSET may have keys of one slot only.";
            warnings.push(text.to_owned());
        } else {
            let missing = [MGET, MSET]
                .into_iter()
                .filter(|command| store.lacks(command));
            warnings.extend(missing.map(|command| {
                format!(
                    "The store does not take {command}, so the run sends single commands instead."
                )
            }));
        }
        Ok(warnings)
    }

    async fn status(&mut self, store: &mut StoreStream) -> Result<StoreStatus, Fault> {
        let mut status = status::status(store, self.joins(), &mut self.cached_settings).await?;
        let operations = match (self.joins(), self.joins_gets, self.joins_puts) {
            (true, true, true) => "MGET and MSET",
            (true, true, false) => "MGET and pipelined SET",
            (true, false, _) => "pipelined GET and MSET",
            (false, ..) => "pipelined GET and SET",
        };
        status
            .settings
            .push(("operations".into(), operations.into()));
        if let Some(slots) = &self.slots {
            let primaries = slots.servers.len().to_string();
            status.settings.push(("primaries".into(), primaries));
        }
        if self.replicas > 0 {
            let wait = format!("WAIT {} ends each batch with writes", self.replicas);
            status.settings.push(("replicas".into(), wait));
        }
        if let Some(primary) = &self.primary {
            status.settings.push(("primary".into(), primary.clone()));
            // After a failover, clock and counters are those of another server.
            status = StoreStatus {
                settings: status.settings,
                removed: status.removed,
                ..StoreStatus::default()
            };
        }
        Ok(status)
    }

    async fn contents(&mut self, store: &mut StoreStream) -> Result<Contents, Fault> {
        status::contents(store, self.database).await
    }

    fn threads(&self) -> u32 {
        self.threads
    }

    fn servers(&self) -> &[String] {
        match &self.slots {
            Some(slots) => &slots.servers,
            None => self.primary.as_slice(),
        }
    }

    fn sentinel_epoch(&self) -> Option<u64> {
        self.sentinel_epoch
    }

    fn server_of(&self, key: &[u8]) -> usize {
        self.slots.as_ref().map_or(0, |slots| slots.server_of(key))
    }

    fn redirects(&self) -> bool {
        self.slots.is_some()
    }

    fn take_redirect(&mut self) -> Option<Redirect> {
        self.redirect.take()
    }

    fn announce_redirected(&mut self, commands: &mut Vec<u8>) {
        commands.extend_from_slice(b"*1\r\n$6\r\nASKING\r\n");
        self.expect(Command::Asking, 1);
    }

    async fn read_map(&mut self, store: &mut StoreStream) -> Result<(), Fault> {
        match Slots::of(store).await {
            Ok(Some(slots)) => self.slots = Some(Arc::new(slots)),
            Err(fault) if fault.is_loss => return Err(fault),
            // A new server may not know all slots yet. Redirects correct the old map.
            Ok(None) | Err(_) => {}
        }
        Ok(())
    }

    fn confirms(&self) -> bool {
        self.replicas > 0
    }

    fn joins(&self) -> bool {
        // An MGET or MSET in a cluster may have keys of one slot only.
        (self.joins_gets || self.joins_puts) && self.slots.is_none()
    }

    #[inline(always)]
    fn ask(&mut self, operation: Operation<'_>, commands: &mut Vec<u8>) -> Result<(), Fault> {
        let joins = self.joins();
        match operation {
            Operation::List { .. } => return Err(untranslatable()),
            Operation::Update { key, update } => {
                self.ask_update(&key, StoreUpdate::decode(update)?, commands);
                return Ok(());
            }
            Operation::Get { key } if joins && self.joins_gets => {
                self.join(Command::MGet, key, commands)
            }
            Operation::Put { key, value } if joins && self.joins_puts => {
                self.join(Command::MSet, key, commands);
                put_word(value, &mut self.words);
            }
            Operation::Get { key } => {
                self.end_joined(commands);
                commands.extend_from_slice(b"*2\r\n$3\r\nGET\r\n");
                put_word(key, commands);
                self.expect(Command::Get, 1);
            }
            Operation::Put { key, value } => {
                self.end_joined(commands);
                commands.extend_from_slice(b"*3\r\n$3\r\nSET\r\n");
                put_word(key, commands);
                put_word(value, commands);
                self.expect(Command::Set, 1);
            }
            Operation::Delete { key } => {
                self.end_joined(commands);
                commands.extend_from_slice(b"*2\r\n$3\r\nDEL\r\n");
                put_word(key, commands);
                self.expect(Command::Del, 1);
            }
        }
        self.has_writes |= !matches!(operation, Operation::Get { .. });
        Ok(())
    }

    fn end_frame(&mut self, is_last: bool, commands: &mut Vec<u8>) {
        self.end_joined(commands);
        if is_last && self.replicas > 0 {
            // A batch without writes has nothing to wait for.
            let has_writes = std::mem::take(&mut self.has_writes);
            if has_writes {
                put_head(3, commands);
                for word in [WAIT, &self.replicas.to_string(), WAIT_MILLIS] {
                    put_word(word.as_bytes(), commands);
                }
            }
            self.expect(Command::Wait, has_writes.into());
        }
    }

    fn awaits_reply(&self) -> bool {
        !self.due.is_empty()
    }

    fn reply<'a>(&'a mut self, received: &'a [u8]) -> Parsed<Reply<'a>> {
        let Some(due) = self.due.front_mut() else {
            return match received {
                [] => Ok(None),
                _ => Err(Fault::foreign("Redis without a command", received)),
            };
        };
        if due.command == Command::Wait {
            let used = match due.left {
                0 => Some(0),
                _ => confirmed(received, self.replicas)?,
            };
            let Some(used) = used else {
                return Ok(None);
            };
            self.due.pop_front();
            return Ok(Some((used, Reply::Confirmed)));
        }
        if self.slots.is_some()
            && (due.command == Command::Asking || received.starts_with(b"-"))
            && let Some((head, used)) = line(received)?
        {
            self.redirect = errors::redirect(head);
            // If `ASKING` fails, the reply to the next command says what that means.
            let reply = match due.command {
                Command::Asking => Some(Reply::Nothing),
                _ => self.redirect.is_some().then_some(Reply::Redirected),
            };
            if let Some(reply) = reply {
                due.left -= 1;
                if due.left == 0 {
                    self.due.pop_front();
                }
                return Ok(Some((used, reply)));
            }
        }
        let refused = |error: &[u8]| {
            let fault = fault(error);
            let is_for_another = self.changes_members && fault.is_loss && refusal(error).is_some();
            if fault.is_loss && self.fails_over && !is_for_another {
                return Err(fault);
            }
            self.refusal = Some(fault.to_string());
            if is_for_another {
                return Ok(Refusal::NoLeader);
            }
            Ok(refusal(error).unwrap_or(Refusal::Unsettled))
        };
        let reply = due.reply(received, &mut self.answer, refused)?;
        if let Some((_, Reply::Answer(_))) = reply {
            due.left -= 1;
            if due.left == 0 {
                self.due.pop_front();
            }
        }
        Ok(reply)
    }

    #[inline(always)]
    fn take_values(&mut self, received: &[u8], take: impl FnMut(&[u8]) -> bool) -> usize {
        let Some(due) = self.due.front_mut() else {
            return 0;
        };
        let used = due.take_values(received, take);
        // The `Wait` of a batch without writes has nothing left either, but `reply` must still confirm it.
        if used > 0 && due.left == 0 {
            self.due.pop_front();
        }
        used
    }

    fn take_refusal(&mut self) -> Option<String> {
        self.refusal.take()
    }
}

/// Sends user and password, if there are any. Returns the reply, without the password that it may repeat.
async fn log_in(endpoint: &Endpoint, store: &mut StoreStream) -> Result<Value, Fault> {
    let variable = env::var(PASSWORD_VARIABLE).ok();
    let password = endpoint.password.as_deref().or(variable.as_deref());
    // A single word before the @ is a password, as for redis-cli.
    let login: Vec<&str> = endpoint
        .user
        .as_deref()
        .into_iter()
        .chain(password)
        .collect();
    let Some(password) = login.last() else {
        return Ok(Value::Nothing);
    };
    match ask(store, &[&["AUTH"], &login[..]].concat()).await {
        Ok(Value::Error(error)) => {
            let error = errors::without_password(&error, password);
            store.last_error = Some(error.clone());
            Ok(Value::Error(error))
        }
        Err(fault) if !fault.is_loss => Err(Fault::new(
            "its answer to AUTH is not what Redis answers: another protocol",
        )),
        reply => reply,
    }
}
