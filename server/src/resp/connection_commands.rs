//! Commands about the connection: what clients send when they connect.

use std::sync::atomic::{AtomicU64, Ordering};

use batchkv_security::{LoginFailed, PeerAccess, Rights};

use super::answers::Failure;
use super::commands::{self, COMMANDS, Command, Job, printed};
use super::database::Database;
use super::info::REDIS_VERSION;
use super::replies::{NO_INTEGER, Replies};
use super::strings::Clock;

/// Longest name that a client can give itself, in bytes.
const NAME_BYTES_MAX: usize = 256;
/// The user that clients name if they are given a password alone. A server without users has no other, and accepts any password.
const DEFAULT_USER: &[u8] = b"default";
const WRONG_USER: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD: &str = "AUTH <password> called without any password configured for the default user. Are you sure \
     your configuration is correct?";

const HELLO_WITHOUT_LOGIN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> \
     AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";

static CLIENTS: AtomicU64 = AtomicU64::new(0);

/// What a client has told about itself.
#[derive(Debug)]
pub(super) struct ClientState {
    id: u64,
    name: Box<[u8]>,
    pub(super) is_resp3: bool,
    pub(super) database: Database,
    /// Whether the last `SELECT` has failed. Pipelined commands after it must not run in the earlier database.
    pub(super) is_database_refused: bool,
    /// Whether the client has come to the sentinel port, which serves no records.
    pub(super) is_at_sentinel: bool,
    /// What the client may do.
    pub(super) peer: PeerAccess,
}

impl ClientState {
    pub(super) fn new() -> Self {
        Self {
            id: 1 + CLIENTS.fetch_add(1, Ordering::Relaxed),
            name: Box::default(),
            is_resp3: false,
            database: Database::default(),
            is_database_refused: false,
            is_at_sentinel: false,
            peer: PeerAccess::full(),
        }
    }

    /// Answers a command that has the right number of arguments. The connection must end after a wrong token.
    pub(super) fn execute(
        &mut self,
        job: Job,
        arguments: &[&[u8]],
        clock: Clock<'_>,
        replies: &mut Replies<'_>,
    ) -> Result<(), LoginFailed> {
        match (job, arguments) {
            (Job::Hello, _) => return self.hello(arguments, replies),
            (Job::Auth, _) => return self.auth(arguments, replies),
            _ if stateless(job, arguments.first().copied(), clock, replies) => {}
            (Job::Select, [number]) => self.select(number, replies),
            (Job::Client, [subcommand, rest @ ..]) => self.client(subcommand, rest, replies),
            (Job::ReadMode, _) => replies.ok(),
            (Job::Command, _) => command(arguments, replies),
            // There are no functions to delete.
            (Job::Function, [subcommand, ..]) => match subcommand.eq_ignore_ascii_case(b"flush") {
                true => replies.ok(),
                false => refuse_subcommand(subcommand, "FUNCTION", replies),
            },
            (Job::Reset, _) => {
                (self.name, self.is_resp3) = (Box::default(), false);
                (self.database, self.is_database_refused) = (Database::default(), false);
                self.peer.log_out();
                replies.is_resp3 = false;
                replies.raw(b"+RESET\r\n");
            }
            _ => replies.refuse("syntax error"),
        }
        Ok(())
    }

    fn select(&mut self, number: &[u8], replies: &mut Replies<'_>) {
        let number = super::parse::integer(number)
            .and_then(|it| i32::try_from(it).ok())
            .ok_or(NO_INTEGER);
        let database =
            number.and_then(|it| Database::numbered(it).ok_or("ERR DB index is out of range"));
        (self.database, self.is_database_refused) =
            (database.unwrap_or_default(), database.is_err());
        match database {
            Ok(_) => replies.ok(),
            Err(error) => replies.error(error),
        }
    }

    fn auth(&mut self, arguments: &[&[u8]], replies: &mut Replies<'_>) -> Result<(), LoginFailed> {
        match arguments {
            [_] if !self.peer.has_users() => replies.refuse(NO_PASSWORD),
            [token] => {
                self.log_in(DEFAULT_USER, token, replies)?;
                replies.ok();
            }
            [user, token] => {
                if self.log_in(user, token, replies)? {
                    replies.ok();
                }
            }
            _ => replies.refuse("syntax error"),
        }
        Ok(())
    }

    /// Logs a client in. Returns `false` if a server without users has no such user, and then has replied.
    fn log_in(
        &mut self,
        user: &[u8],
        token: &[u8],
        replies: &mut Replies<'_>,
    ) -> Result<bool, LoginFailed> {
        let is_named = user != DEFAULT_USER;
        let found = match self.peer.has_users() {
            true => self.peer.log_in(is_named.then_some(user), token),
            false if is_named => {
                replies.error(WRONG_USER);
                return Ok(false);
            }
            false => Ok(()),
        };
        found
            .map(|()| true)
            .inspect_err(|_| replies.error(WRONG_USER))
    }

    fn hello(&mut self, arguments: &[&[u8]], replies: &mut Replies<'_>) -> Result<(), LoginFailed> {
        let (version, mut options) = match arguments {
            [] => (None, arguments),
            [version, options @ ..] => match super::parse::integer(version) {
                Some(version @ 2..=3) => (Some(version), options),
                Some(_) => {
                    replies.error("NOPROTO unsupported protocol version");
                    return Ok(());
                }
                None => {
                    replies.refuse("Protocol version is not an integer or out of range");
                    return Ok(());
                }
            },
        };
        loop {
            options = match options {
                [] => break,
                [option, user, token, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    if !self.log_in(user, token, replies)? {
                        return Ok(());
                    }
                    rest
                }
                [option, name, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    if !self.set_name(name, replies) {
                        return Ok(());
                    }
                    rest
                }
                [option, ..] => {
                    let option = printed(option, usize::MAX);
                    replies.error([b"ERR Syntax error in HELLO option '", option, b"'"].concat());
                    return Ok(());
                }
            };
        }
        if self.peer.rights() == Rights::NONE {
            replies.error(HELLO_WITHOUT_LOGIN);
            return Ok(());
        }
        if let Some(version) = version {
            self.is_resp3 = version == 3;
            replies.is_resp3 = self.is_resp3;
        }
        self.greet(replies);
        Ok(())
    }

    fn greet(&self, replies: &mut Replies<'_>) {
        replies.map(if self.is_at_sentinel { 6 } else { 7 });
        replies.text(b"server");
        replies.text(b"redis");
        replies.text(b"version");
        replies.text(REDIS_VERSION.as_bytes());
        replies.text(b"proto");
        replies.integer(2 + u64::from(self.is_resp3));
        replies.text(b"id");
        replies.integer(self.id);
        replies.text(b"mode");
        if self.is_at_sentinel {
            replies.text(b"sentinel");
        } else {
            replies.text(b"standalone");
            replies.text(b"role");
            replies.text(b"master");
        }
        replies.text(b"modules");
        replies.array(0);
    }

    fn client(&mut self, subcommand: &[u8], arguments: &[&[u8]], replies: &mut Replies<'_>) {
        let lower = subcommand.to_ascii_lowercase();
        let counts = match lower.as_slice() {
            b"id" | b"getname" => 0,
            b"setname" | b"no-evict" | b"no-touch" => 1,
            b"setinfo" => 2,
            _ => return refuse_subcommand(subcommand, "CLIENT", replies),
        };
        if arguments.len() != counts {
            let name = String::from_utf8_lossy(&lower);
            return replies.error(commands::wrong_count(&format!("client|{name}")));
        }
        match (lower.as_slice(), arguments) {
            (b"id", _) => replies.integer(self.id),
            (b"getname", _) if self.name.is_empty() => replies.null(),
            (b"getname", _) => replies.text(&self.name),
            (b"setname", [name]) => {
                if self.set_name(name, replies) {
                    replies.ok();
                }
            }
            _ => replies.ok(),
        }
    }

    /// Returns `false` if the name is refused.
    fn set_name(&mut self, name: &[u8], replies: &mut Replies<'_>) -> bool {
        if !name.iter().all(u8::is_ascii_graphic) {
            replies.refuse("Client names cannot contain spaces, newlines or special characters.");
            return false;
        }
        if name.len() > NAME_BYTES_MAX {
            let bytes = name.len();
            replies.refuse(format_args!(
                "the client's name has {bytes} bytes; allowed are up to {NAME_BYTES_MAX}"
            ));
            return false;
        }
        self.name = name.into();
        true
    }
}

fn refuse_subcommand(subcommand: &[u8], command: &str, replies: &mut Replies<'_>) {
    replies.error(commands::unknown_subcommand(subcommand, command));
}

/// Answers a command that needs no connection, so that scripts can call it. Returns `false` for others.
pub(super) fn stateless(
    job: Job,
    argument: Option<&[u8]>,
    clock: Clock<'_>,
    replies: &mut Replies<'_>,
) -> bool {
    match (job, argument) {
        (Job::Ping, None) => replies.raw(b"+PONG\r\n"),
        (Job::Ping | Job::Echo, Some(text)) => replies.text(text),
        (Job::Time, _) => match clock() {
            Some(now) => {
                replies.array(2);
                replies.text(now.as_secs().to_string().as_bytes());
                replies.text(now.subsec_micros().to_string().as_bytes());
            }
            None => replies.error(Failure::NoTime.to_string()),
        },
        _ => return false,
    }
    true
}

fn command(arguments: &[&[u8]], replies: &mut Replies<'_>) {
    let Some((subcommand, names)) = arguments.split_first() else {
        replies.array(COMMANDS.len());
        return COMMANDS
            .iter()
            .for_each(|command| describe(command, replies));
    };
    match subcommand.to_ascii_lowercase().as_slice() {
        b"count" => replies.integer(COMMANDS.len() as u64),
        b"docs" => replies.map(0),
        b"info" if names.is_empty() => command(&[], replies),
        b"info" => {
            replies.array(names.len());
            for name in names {
                match Command::named(name) {
                    Some(command) => describe(command, replies),
                    None => replies.null(),
                }
            }
        }
        _ => refuse_subcommand(subcommand, "COMMAND", replies),
    }
}

fn describe(command: &Command, replies: &mut Replies<'_>) {
    replies.array(10);
    replies.text(command.name.as_bytes());
    replies.raw(format!(":{}\r\n", command.arity).as_bytes());
    replies.set(command.flags.len());
    for flag in command.flags {
        replies.raw(format!("+{flag}\r\n").as_bytes());
    }
    for place in command.keys {
        replies.raw(format!(":{place}\r\n").as_bytes());
    }
    // Categories of access, hints, descriptions of the keys, and subcommands.
    replies.set(0);
    (0..3).for_each(|_| replies.array(0));
}
