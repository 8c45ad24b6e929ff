//! The commands that the server knows, and the checks that hold for all of them.

use batchkv_security::Rights;

use self::SubscriptionKind::{Channel, Pattern};
use self::Time::{AtMillis, AtSecs, Millis, Secs};
use super::parse::{self, Fault};
use super::replies::{Error, IN_PART};
use super::reply_tag::Format::{
    self, DeadlineMillis, DeadlineSecs, Length, Plain, TtlMillis, TtlSecs, Type,
};

/// Most arguments of a command that is executed as a whole. An error names no more either.
const ARGUMENTS_MAX: usize = 48;
/// Most bytes of such a command: a key and a value of the greatest length, and more.
const COMMAND_BYTES_MAX: usize = (1 << 20) + (128 << 10);
/// Bytes of a command that an error repeats.
const REPEATED_BYTES: usize = 128;

/// The meaning of a number: a time to live, or a deadline since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Time {
    Secs,
    Millis,
    AtSecs,
    AtMillis,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SubscriptionKind {
    Channel,
    Pattern,
}

/// A command's job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Job {
    Get(Format),
    Set,
    SetEx(Time),
    SetNx,
    GetSet,
    GetEx,
    GetDel,
    Append,
    SetRange,
    /// With the sign of the amount.
    Add(i64),
    AddFloat,
    Expire(Time),
    Ttl(Format),
    Persist,
    Rename,
    GetRange,
    MultiGet,
    MultiSet,
    Delete,
    Exists,
    DbSize,
    FlushDb,
    FlushAll,
    Scan,
    Keys,
    Eval,
    EvalSha,
    Script,
    Time,
    Auth,
    Client,
    Command,
    Config,
    Echo,
    Function,
    Hello,
    Info,
    Ping,
    Quit,
    Reset,
    Select,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Sentinel,
    Role,
    /// `READONLY` and `READWRITE`, which tools send before they scan. Every member serves both.
    ReadMode,
    Memory,
    Wait,
    Subscribe(SubscriptionKind),
    Unsubscribe(SubscriptionKind),
}

/// A command as clients know it.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) name: &'static str,
    pub(super) job: Job,
    /// Number of its words; if negative, the least number.
    pub(super) arity: i32,
    pub(super) flags: &'static [&'static str],
    /// What a client must be allowed to do. A script needs the rights of the commands that it calls.
    pub(super) rights: Rights,
    /// The first and the last word that is a key, and the distance between keys.
    pub(super) keys: [i32; 3],
}

const READ: &[&str] = &["readonly"];
const FAST_READ: &[&str] = &["readonly", "fast"];
const WRITE: &[&str] = &["write"];
const BIG_WRITE: &[&str] = &["write", "denyoom"];
const FAST: &[&str] = &["loading", "stale", "fast"];
const SCRIPT: &[&str] = &["noscript", "stale"];
const KEY: [i32; 3] = [1; 3];
const NO_KEYS: [i32; 3] = [0; 3];

const fn command(
    name: &'static str,
    job: Job,
    arity: i32,
    flags: &'static [&'static str],
    keys: [i32; 3],
) -> Command {
    Command {
        name,
        job,
        arity,
        flags,
        rights: match flags[0].as_bytes() {
            b"readonly" => Rights::READ,
            b"write" => Rights::WRITE,
            _ => Rights::NONE,
        },
        keys,
    }
}

/// All commands. A search meets the frequent ones first.
pub(super) static COMMANDS: &[Command] = &[
    command("set", Job::Set, -3, BIG_WRITE, KEY),
    command("get", Job::Get(Plain), 2, FAST_READ, KEY),
    command("incr", Job::Add(1), 2, BIG_WRITE, KEY),
    command("incrby", Job::Add(1), 3, BIG_WRITE, KEY),
    command("setex", Job::SetEx(Secs), 4, BIG_WRITE, KEY),
    command("expire", Job::Expire(Secs), -3, WRITE, KEY),
    command("pexpire", Job::Expire(Millis), -3, WRITE, KEY),
    command("ttl", Job::Ttl(TtlSecs), 2, FAST_READ, KEY),
    command("pttl", Job::Ttl(TtlMillis), 2, FAST_READ, KEY),
    command("evalsha", Job::EvalSha, -3, SCRIPT, NO_KEYS),
    command("eval", Job::Eval, -3, SCRIPT, NO_KEYS),
    command("del", Job::Delete, -2, WRITE, [1, -1, 1]),
    command("exists", Job::Exists, -2, FAST_READ, [1, -1, 1]),
    command("mget", Job::MultiGet, -2, FAST_READ, [1, -1, 1]),
    command("mset", Job::MultiSet, -3, BIG_WRITE, [1, -1, 2]),
    command("unlink", Job::Delete, -2, WRITE, [1, -1, 1]),
    command("touch", Job::Exists, -2, FAST_READ, [1, -1, 1]),
    command("strlen", Job::Get(Length), 2, FAST_READ, KEY),
    command("getrange", Job::GetRange, 4, READ, KEY),
    command("substr", Job::GetRange, 4, READ, KEY),
    command("decr", Job::Add(-1), 2, BIG_WRITE, KEY),
    command("decrby", Job::Add(-1), 3, BIG_WRITE, KEY),
    command("psetex", Job::SetEx(Millis), 4, BIG_WRITE, KEY),
    command("setnx", Job::SetNx, 3, BIG_WRITE, KEY),
    command("msetnx", Job::SetNx, -3, BIG_WRITE, [1, -1, 2]),
    command("getset", Job::GetSet, 3, BIG_WRITE, KEY),
    command("getex", Job::GetEx, -2, WRITE, KEY),
    command("getdel", Job::GetDel, 2, WRITE, KEY),
    command("append", Job::Append, 3, BIG_WRITE, KEY),
    command("setrange", Job::SetRange, 4, BIG_WRITE, KEY),
    command("incrbyfloat", Job::AddFloat, 3, BIG_WRITE, KEY),
    command("expireat", Job::Expire(AtSecs), -3, WRITE, KEY),
    command("pexpireat", Job::Expire(AtMillis), -3, WRITE, KEY),
    command("expiretime", Job::Ttl(DeadlineSecs), 2, FAST_READ, KEY),
    command("pexpiretime", Job::Ttl(DeadlineMillis), 2, READ, KEY),
    command("persist", Job::Persist, 2, WRITE, KEY),
    command("type", Job::Get(Type), 2, FAST_READ, KEY),
    command("rename", Job::Rename, 3, WRITE, [1, 2, 1]),
    command("renamenx", Job::Rename, 3, WRITE, [1, 2, 1]),
    command("watch", Job::Watch, -2, FAST_READ, [1, -1, 1]),
    command("unwatch", Job::Unwatch, 1, FAST, NO_KEYS),
    command("eval_ro", Job::Eval, -3, READ, NO_KEYS),
    command("evalsha_ro", Job::EvalSha, -3, READ, NO_KEYS),
    command("script", Job::Script, -2, SCRIPT, NO_KEYS),
    command("scan", Job::Scan, -2, READ, NO_KEYS),
    command("keys", Job::Keys, 2, READ, NO_KEYS),
    command("time", Job::Time, 1, FAST, NO_KEYS),
    command("ping", Job::Ping, -1, FAST, NO_KEYS),
    command("echo", Job::Echo, 2, FAST, NO_KEYS),
    command("hello", Job::Hello, -1, FAST, NO_KEYS),
    command("auth", Job::Auth, -2, FAST, NO_KEYS),
    command("select", Job::Select, 2, FAST, NO_KEYS),
    command("client", Job::Client, -2, FAST, NO_KEYS),
    command("command", Job::Command, -1, FAST, NO_KEYS),
    command("config", Job::Config, -2, FAST, NO_KEYS),
    command("info", Job::Info, -1, FAST, NO_KEYS),
    command("dbsize", Job::DbSize, 1, FAST_READ, NO_KEYS),
    command("flushdb", Job::FlushDb, -1, WRITE, NO_KEYS),
    command("flushall", Job::FlushAll, -1, WRITE, NO_KEYS),
    command("function", Job::Function, -2, WRITE, NO_KEYS),
    command("multi", Job::Multi, 1, FAST, NO_KEYS),
    command("exec", Job::Exec, 1, FAST, NO_KEYS),
    command("discard", Job::Discard, 1, FAST, NO_KEYS),
    command("quit", Job::Quit, -1, FAST, NO_KEYS),
    command("reset", Job::Reset, 1, FAST, NO_KEYS),
    command("sentinel", Job::Sentinel, -2, FAST, NO_KEYS),
    command("readonly", Job::ReadMode, 1, FAST, NO_KEYS),
    command("readwrite", Job::ReadMode, 1, FAST, NO_KEYS),
    command("memory", Job::Memory, -2, READ, NO_KEYS),
    command("role", Job::Role, 1, FAST, NO_KEYS),
    command("wait", Job::Wait, 3, FAST, NO_KEYS),
    command("subscribe", Job::Subscribe(Channel), -2, FAST, NO_KEYS),
    command("psubscribe", Job::Subscribe(Pattern), -2, FAST, NO_KEYS),
    command("unsubscribe", Job::Unsubscribe(Channel), -1, FAST, NO_KEYS),
    command("punsubscribe", Job::Unsubscribe(Pattern), -1, FAST, NO_KEYS),
];

impl Command {
    /// The command with this name, in any case.
    pub(super) fn named(name: &[u8]) -> Option<&'static Self> {
        let is_named = |command: &&Self| command.name.as_bytes().eq_ignore_ascii_case(name);
        COMMANDS.iter().find(is_named)
    }

    /// Whether a command of `words` words has the right number of arguments.
    pub(super) fn takes(&self, words: usize) -> bool {
        let least = self.arity.unsigned_abs() as usize;
        match self.job {
            _ if self.keys[2] == 2 => words >= least && words % 2 == 1,
            Job::Ping => words <= 2,
            _ if self.arity < 0 => words >= least,
            _ => words == least,
        }
    }

    /// Whether the command reads or writes the keys that it names.
    pub(super) fn has_keys(&self) -> bool {
        self.keys[0] > 0 && !matches!(self.job, Job::Watch)
    }

    pub(super) fn is_script(&self) -> bool {
        matches!(self.job, Job::Eval | Job::EvalSha)
    }

    /// Whether the command waits for `EXEC` in a transaction.
    pub(super) fn is_queued(&self) -> bool {
        !matches!(
            self.job,
            Job::Multi | Job::Exec | Job::Discard | Job::Watch | Job::Quit | Job::Reset
        )
    }

    /// Each key with its arguments.
    pub(super) fn split<'a>(&self, arguments: &'a [Vec<u8>]) -> std::slice::Chunks<'a, Vec<u8>> {
        arguments.chunks(if self.is_long() || self.job == Job::Rename {
            self.keys[2] as usize
        } else {
            arguments.len()
        })
    }

    /// The command's reply, from those for each key.
    pub(super) fn join(&self, mut parts: Vec<Vec<u8>>) -> Vec<u8> {
        let errors: Vec<_> = parts
            .iter()
            .filter_map(|part| part.strip_prefix(b"-")?.strip_suffix(b"\r\n"))
            .collect();
        match self.job {
            Job::MultiGet => [format!("*{}\r\n", parts.len()).into(), parts.concat()].concat(),
            _ if !errors.is_empty() => {
                let remark = if errors.len() < parts.len() {
                    IN_PART
                } else {
                    ""
                };
                [
                    b"-",
                    &errors.join(&b"; "[..])[..],
                    remark.as_bytes(),
                    b"\r\n",
                ]
                .concat()
            }
            Job::Delete | Job::Exists => format!(
                ":{}\r\n",
                parts.iter().filter(|part| *part == b":1\r\n").count()
            )
            .into(),
            _ => parts.swap_remove(0),
        }
    }

    /// Whether a client may send the command before it has logged in.
    pub(super) fn is_for_strangers(&self) -> bool {
        matches!(self.job, Job::Auth | Job::Hello | Job::Quit | Job::Reset)
    }

    /// Whether the sentinel port knows the command.
    pub(super) fn is_for_sentinels(&self) -> bool {
        use Job::{Client, Command, Info, Ping, Role, Sentinel, Subscribe, Unsubscribe};
        self.is_for_strangers()
            || matches!(
                self.job,
                Client | Command | Info | Ping | Role | Sentinel | Subscribe(_) | Unsubscribe(_)
            )
    }

    /// Whether the arguments are executed while they arrive.
    pub(super) fn is_long(&self) -> bool {
        matches!(
            self.job,
            Job::MultiGet | Job::MultiSet | Job::Delete | Job::Exists
        )
    }
}

/// The words of a command that is executed as a whole, beginning with its name.
pub(super) struct Words<'a> {
    words: [&'a [u8]; ARGUMENTS_MAX],
    count: usize,
    /// The place after the last of them.
    pub(super) end: usize,
    /// Whether the command has more of them.
    pub(super) is_cut: bool,
}

impl<'a> Words<'a> {
    /// The first of `count` words, which begin at `from`. `None` if they have not all arrived.
    #[inline]
    pub(super) fn read(held: &'a [u8], from: usize, count: usize) -> Result<Option<Self>, Fault> {
        let mut words = Self {
            words: [&[]; ARGUMENTS_MAX],
            count: 0,
            end: from,
            is_cut: count > ARGUMENTS_MAX,
        };
        while words.count < count.min(ARGUMENTS_MAX) {
            let Some(argument) = parse::argument(held, words.end)? else {
                return Ok(None);
            };
            if argument.end() - from > COMMAND_BYTES_MAX {
                words.is_cut = true;
                break;
            }
            let Some(word) = argument.within(held) else {
                return Ok(None);
            };
            words.words[words.count] = word;
            words.count += 1;
            words.end = argument.end();
        }
        Ok(Some(words))
    }

    /// The words, without the name.
    pub(super) fn arguments(&self) -> &[&'a [u8]] {
        self.words[..self.count].get(1..).unwrap_or(&[])
    }

    pub(super) fn name(&self) -> &'a [u8] {
        self.words[0]
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }
}

/// The text up to a zero byte, and not more than `bytes`: as C prints it.
pub(super) fn printed(text: &[u8], bytes: usize) -> &[u8] {
    let text = &text[..text.len().min(bytes)];
    let end = text.iter().position(|byte| *byte == 0);
    &text[..end.unwrap_or(text.len())]
}

/// Whether these are valid arguments of `FLUSHDB` and its relatives.
pub(super) fn are_flush_options(options: &[&[u8]]) -> bool {
    options.len() <= 1
        && options
            .iter()
            .all(|it| it.eq_ignore_ascii_case(b"sync") || it.eq_ignore_ascii_case(b"async"))
}

#[inline]
pub(super) fn check_rights(command: &Command, needed: Rights, rights: Rights) -> Result<(), Error> {
    match rights.include(needed) {
        true => Ok(()),
        false => Err(format!(
            "NOPERM this user may not run '{}': that needs the role {needed}",
            command.name
        )
        .into()),
    }
}

pub(super) fn unknown_subcommand(subcommand: &[u8], command: &str) -> Error {
    if subcommand.eq_ignore_ascii_case(b"help") {
        return "ERR this server has no help texts: see redis-clients.md in the manual of batchkv"
            .into();
    }
    let help = format!("'. Try {command} HELP.");
    [
        b"ERR unknown subcommand '",
        printed(subcommand, REPEATED_BYTES),
        help.as_bytes(),
    ]
    .concat()
}

pub(super) fn unknown(words: &Words<'_>) -> Error {
    let name = printed(words.name(), REPEATED_BYTES);
    let mut text = [
        b"ERR unknown command '",
        name,
        b"', with args beginning with: ",
    ]
    .concat();
    let begin = text.len();
    for argument in words.arguments() {
        let repeated = text.len() - begin;
        if repeated >= REPEATED_BYTES {
            break;
        }
        text.push(b'\'');
        text.extend(printed(argument, REPEATED_BYTES - repeated));
        text.extend(b"' ");
    }
    text
}

/// `name` has the subcommand after a bar.
pub(super) fn wrong_count(name: &str) -> Error {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// The error for a command that is too long to be executed as a whole.
pub(super) fn too_long(name: &str) -> Error {
    format!(
        "ERR '{name}' is too long: allowed are {ARGUMENTS_MAX} words and {COMMAND_BYTES_MAX} bytes; keys have up to 65535 \
         bytes, values up to 1048576"
    ).into()
}
