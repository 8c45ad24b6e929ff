//! The commands that the server knows, and the checks that hold for all of them.

use batchkv_security::Rights;

use super::parse::{self, Fault};
use super::replies::Replies;

/// Most arguments of a command that is executed as a whole. An error names no more either.
const ARGUMENTS_MAX: usize = 48;
/// Most bytes of such a command: a key and a value of the greatest length, and more.
const COMMAND_BYTES_MAX: usize = (1 << 20) + (128 << 10);
/// Bytes of a command that an error repeats.
const REPEATED_BYTES: usize = 128;

/// A command's job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Job {
    Get,
    Set,
    Strlen,
    GetRange,
    MultiGet,
    MultiSet,
    Delete,
    Exists,
    DbSize,
    Flush,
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
}

/// A command as clients know it.
#[derive(Debug)]
pub(super) struct Command {
    pub(super) name: &'static str,
    pub(super) job: Job,
    /// Number of its words; if negative, the least number.
    pub(super) arity: i32,
    pub(super) flags: &'static [&'static str],
    /// The first and the last word that is a key, and the distance between keys.
    pub(super) keys: [i32; 3],
}

const READ: &[&str] = &["readonly"];
const FAST_READ: &[&str] = &["readonly", "fast"];
const WRITE: &[&str] = &["write"];
const BIG_WRITE: &[&str] = &["write", "denyoom"];
const FAST: &[&str] = &["loading", "stale", "fast"];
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
        keys,
    }
}

/// All commands.
pub(super) static COMMANDS: [Command; 29] = [
    command("get", Job::Get, 2, FAST_READ, [1, 1, 1]),
    command("set", Job::Set, -3, BIG_WRITE, [1, 1, 1]),
    command("del", Job::Delete, -2, WRITE, [1, -1, 1]),
    command("exists", Job::Exists, -2, FAST_READ, [1, -1, 1]),
    command("mget", Job::MultiGet, -2, FAST_READ, [1, -1, 1]),
    command("mset", Job::MultiSet, -3, BIG_WRITE, [1, -1, 2]),
    command("unlink", Job::Delete, -2, WRITE, [1, -1, 1]),
    command("touch", Job::Exists, -2, FAST_READ, [1, -1, 1]),
    command("strlen", Job::Strlen, 2, FAST_READ, [1, 1, 1]),
    command("getrange", Job::GetRange, 4, READ, [1, 1, 1]),
    command("substr", Job::GetRange, 4, READ, [1, 1, 1]),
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
    command("flushdb", Job::Flush, -1, WRITE, NO_KEYS),
    command("flushall", Job::Flush, -1, WRITE, NO_KEYS),
    command("function", Job::Function, -2, WRITE, NO_KEYS),
    command("multi", Job::Multi, 1, FAST, NO_KEYS),
    command("exec", Job::Exec, 1, FAST, NO_KEYS),
    command("discard", Job::Discard, 1, FAST, NO_KEYS),
    command("quit", Job::Quit, -1, FAST, NO_KEYS),
    command("reset", Job::Reset, 1, FAST, NO_KEYS),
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
            Job::MultiSet => words >= least && words % 2 == 1,
            Job::Ping => words <= 2,
            _ if self.arity < 0 => words >= least,
            _ => words == least,
        }
    }

    /// What a client must be allowed to do.
    pub(super) fn needed_rights(&self) -> Rights {
        match self.flags.first() {
            Some(&"readonly") => Rights::READ,
            Some(&"write") => Rights::WRITE,
            _ => Rights::NONE,
        }
    }

    /// Whether a client may send the command before it has logged in.
    pub(super) fn is_for_strangers(&self) -> bool {
        matches!(self.job, Job::Auth | Job::Hello | Job::Quit | Job::Reset)
    }

    /// Whether the arguments are executed while they arrive.
    pub(super) fn is_long(&self) -> bool {
        let long = [Job::MultiGet, Job::MultiSet, Job::Delete, Job::Exists];
        long.contains(&self.job)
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

/// Answers a command that the client may not send.
pub(super) fn refuse_client(command: &Command, rights: Rights, replies: &mut Replies<'_>) {
    match rights == Rights::NONE {
        true => replies.error("NOAUTH Authentication required."),
        false => replies.error(format!(
            "NOPERM this user may not run '{}': that needs the role {}",
            command.name,
            command.needed_rights()
        )),
    }
}

/// Answers a command that the server does not know.
pub(super) fn refuse_unknown(words: &Words<'_>, replies: &mut Replies<'_>) {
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
    replies.error(text);
}

/// Answers a command with the wrong number of arguments. `name` has the subcommand after a bar.
pub(super) fn refuse_count(name: &str, replies: &mut Replies<'_>) {
    replies.refuse(format_args!(
        "wrong number of arguments for '{name}' command"
    ));
}

/// Answers a command that is too long to be executed as a whole.
pub(super) fn refuse_length(name: &str, replies: &mut Replies<'_>) {
    replies.refuse(format_args!(
        "'{name}' is too long: allowed are {ARGUMENTS_MAX} words and {COMMAND_BYTES_MAX} bytes; keys have up to 65535 \
         bytes, values up to 1048576"
    ));
}
