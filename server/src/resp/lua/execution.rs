//! The commands that a running script calls.

use batchkv_security::Rights;
use mlua::{MultiValue, Value};

use super::conversion::{MESSAGE_BYTES_MAX, number_word, too_long};
use super::limits::Limits;
use crate::resp::buffered_record::BufferedRecord;
use crate::resp::commands::{self, Command};
use crate::resp::connection_commands::stateless;
use crate::resp::replies::{Error, Replies};

pub(in crate::resp) const SECOND_KEY: &str =
    "ERR a script may use only one key, and must name it in KEYS. This one had no effect";

/// The state of the running script.
pub(super) struct Execution {
    pub(super) key: Vec<u8>,
    pub(super) record: BufferedRecord,
    pub(super) rights: Rights,
    pub(super) is_read_only: bool,
}

impl Execution {
    /// Executes `redis.call`.
    pub(super) fn call(
        &mut self,
        values: &MultiValue,
        limits: &Limits,
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        let mut bytes = 0;
        let mut counted = |part: Vec<u8>| {
            bytes += part.len();
            if bytes > MESSAGE_BYTES_MAX {
                limits.note_refusal();
                return Err(Error::from(too_long()));
            }
            Ok(part)
        };
        let words = values.iter().map(|value| match value {
            Value::String(text) => counted(text.as_bytes().to_vec()),
            Value::Integer(number) => Ok(number.to_string().into()),
            Value::Number(number) => Ok(number_word(*number)),
            _ => Err("ERR Lua redis lib command arguments must be strings or integers".into()),
        });
        let words = words.collect::<Result<Vec<_>, _>>()?;
        let (name, arguments) = words
            .split_first()
            .ok_or("ERR Please specify at least one argument for this redis lib call")?;
        let Some(command) = Command::named(name) else {
            limits.note_refusal();
            let text = b"ERR Unknown Redis command called from script: '";
            return Err([text, commands::printed(name, 128), b"'"].concat());
        };
        if !command.takes(words.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        commands::check_rights(command, command.rights, self.rights)?;
        if self.is_read_only && command.rights.include(Rights::WRITE) {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if !command.has_keys() {
            let is_known = stateless(
                command.job,
                arguments.first().map(Vec::as_slice),
                &|| self.record.clock.now(),
                replies,
            );
            if is_known {
                return Ok(());
            }
            limits.note_refusal();
            let name = command.name;
            return Err(
                format!("ERR This Redis command is not allowed from script: '{name}'").into(),
            );
        }
        if command.split(arguments).any(|part| part[0] != self.key) {
            limits.end(SECOND_KEY.to_owned());
            return Err(SECOND_KEY.into());
        }
        if !command.is_long() {
            return self
                .record
                .execute(command, &arguments[1..], self.rights, replies);
        }
        let parts = command.split(arguments).map(|part| {
            counted(Replies::collect(false, |replies| {
                self.record
                    .execute(command, &part[1..], self.rights, replies)
            }))
        });
        replies.raw(&command.join(parts.collect::<Result<_, _>>()?));
        Ok(())
    }
}
