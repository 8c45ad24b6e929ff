//! The jobs that clients send: commands on one key, alone, in a transaction, or in a script.

use batchkv_simulation::{below, clock};

use super::wire::{command, line};

/// Locks renew with the time to live that they began with, so few values make that common.
const TTL_MILLIS: [i64; 4] = [4000, 4000, 1500, 20_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Get,
    GetRange,
    Set(i64),
    /// `SET` with `NX` and `PX`.
    Lock {
        token: i64,
        ttl: i64,
    },
    Increment,
    Delete,
    Ttl,
    Expire {
        ttl: i64,
        flag: ExpireFlag,
    },
    ExpireAt(i64),
    Time,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpireFlag {
    None,
    IfExpiring,
    IfLater,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Alone,
    Transaction,
    Script,
    /// A script that does nothing unless the record has this value.
    IfHolder(i64),
}

#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) form: Form,
    pub(super) commands: Vec<Command>,
}

impl Command {
    fn draw() -> Self {
        let ttl = TTL_MILLIS[below(4) as usize];
        let token = below(1 << 40) as i64;
        let expire = |flag| Self::Expire { ttl, flag };
        match below(20) {
            0 => Self::Get,
            1 => Self::GetRange,
            2 => Self::Set(token),
            3..7 => Self::Lock { token, ttl },
            7 => Self::Increment,
            8 => Self::Delete,
            9..13 => Self::Ttl,
            13..16 => expire(ExpireFlag::None),
            16 => expire(ExpireFlag::IfExpiring),
            17 => expire(ExpireFlag::IfLater),
            18 => Self::ExpireAt(clock::true_millis() as i64 + ttl),
            _ => Self::Time,
        }
    }

    fn text(self, key: &str) -> String {
        match self {
            Self::Get => format!("GET {key}"),
            Self::GetRange => format!("GETRANGE {key} 0 -1"),
            Self::Set(value) => format!("SET {key} {value}"),
            Self::Lock { token, ttl } => format!("SET {key} {token} NX PX {ttl}"),
            Self::Increment => format!("INCR {key}"),
            Self::Delete => format!("DEL {key}"),
            Self::Ttl => format!("PTTL {key}"),
            Self::Expire { ttl, flag } => match flag {
                ExpireFlag::None => format!("PEXPIRE {key} {ttl}"),
                ExpireFlag::IfExpiring => format!("PEXPIRE {key} {ttl} XX"),
                ExpireFlag::IfLater => format!("PEXPIRE {key} {ttl} GT"),
            },
            Self::ExpireAt(time) => format!("PEXPIREAT {key} {time}"),
            Self::Time => "TIME".to_owned(),
        }
    }
}

impl Job {
    pub(super) fn alone(command: Command) -> Self {
        Self {
            form: Form::Alone,
            commands: vec![command],
        }
    }

    /// A random job of a client that believes the record to have the value `token`.
    pub(super) fn draw(token: i64) -> Self {
        let form = match below(5) {
            0 | 1 => return Self::alone(Command::draw()),
            2 => Form::Transaction,
            3 => Form::Script,
            _ => Form::IfHolder(token),
        };
        let commands = (0..=below(3)).map(|_| Command::draw()).collect();
        Self { form, commands }
    }

    /// Whether a full store may refuse the job.
    pub(super) fn stores_a_value(&self) -> bool {
        let stores = |it: &Command| {
            matches!(
                it,
                Command::Set(_) | Command::Lock { .. } | Command::Increment
            )
        };
        self.commands.iter().any(stores)
    }

    /// The last reply to this request has the job's outcome.
    pub(super) fn request(&self, key: &str) -> String {
        let texts = self.commands.iter().map(|command| command.text(key));
        let lines: String = texts.clone().map(|text| line(&text)).collect();
        let guard = match self.form {
            Form::Alone => return lines,
            Form::Transaction => return line("MULTI") + &lines + &line("EXEC"),
            Form::Script => String::new(),
            Form::IfHolder(token) => {
                format!("if redis.call('GET', KEYS[1]) ~= '{token}' then return {{}} end ")
            }
        };
        let call = |text: String| format!("redis.call('{}'),", text.replace(' ', "','"));
        let calls: String = texts.map(call).collect();
        command(&["EVAL", &format!("{guard}return {{{calls}}}"), "1", key])
    }
}
