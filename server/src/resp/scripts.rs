//! The commands `EVAL` and `SCRIPT`, and a server's cache of scripts.

use std::sync::Arc;

use super::bounded_map::BoundedMap;
use super::commands::{self, Job};
use super::lua::{self, Invocation, Script};
use super::replies::{Error, Replies};
use super::strings::integer;
use super::transaction::Call;

/// Nothing interrupts Lua's compiler.
const SOURCE_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Scripts(BoundedMap<Arc<Script>>);

impl Scripts {
    /// `sha` is in lower case.
    pub(super) fn get(&self, sha: &[u8]) -> Option<Arc<Script>> {
        self.0.get(sha)
    }

    pub(super) fn clear(&self) {
        self.0.clear();
    }

    pub(super) fn load(&self, source: &[u8]) -> Result<Arc<Script>, Error> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(format!(
                "ERR the script has {} bytes; allowed are up to {SOURCE_BYTES_MAX}",
                source.len()
            )
            .into());
        }
        let sha = lua::sha(source);
        if let Some(script) = self.get(sha.as_bytes()) {
            return Ok(script);
        }
        let script = Arc::new(Script::new(sha, source)?);
        self.0
            .insert(script.sha.clone().into(), Arc::clone(&script), source.len());
        Ok(script)
    }

    /// Checks the arguments of a command of the `EVAL` family.
    pub(super) fn invocation(
        &self,
        Call {
            command,
            mut arguments,
        }: Call,
    ) -> Result<Invocation, Error> {
        let keys = usize::try_from(integer(&arguments[1])?)
            .map_err(|_| "ERR Number of keys can't be negative")?;
        let named = arguments[2..]
            .get(..keys)
            .ok_or("ERR Number of keys can't be greater than number of args")?;
        if named.iter().any(|key| *key != named[0]) {
            return Err(lua::SECOND_KEY.into());
        }
        let script = if command.job == Job::Eval {
            self.load(&arguments[0])?
        } else {
            arguments[0].make_ascii_lowercase();
            self.get(&arguments[0])
                .ok_or("NOSCRIPT No matching script. Please use EVAL.")?
        };
        arguments.drain(..2);
        Ok(Invocation {
            script,
            keys,
            arguments,
            is_read_only: command.flags.contains(&"readonly"),
        })
    }

    pub(super) fn command(
        &self,
        subcommand: &[u8],
        arguments: &[&[u8]],
        replies: &mut Replies<'_>,
    ) -> Result<(), Error> {
        match (subcommand.to_ascii_lowercase().as_slice(), arguments) {
            (b"load", [source]) => replies.text(self.load(source)?.sha.as_bytes()),
            (b"exists", [_, ..]) => {
                replies.array(arguments.len());
                for sha in arguments {
                    replies.integer(self.get(&sha.to_ascii_lowercase()).is_some().into());
                }
            }
            (b"flush", _) if commands::are_flush_options(arguments) => {
                self.clear();
                replies.ok();
            }
            (b"flush", _) => return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
            (b"kill", []) => return Err("NOTBUSY No scripts in execution right now.".into()),
            (name @ (b"load" | b"exists" | b"kill"), _) => {
                return Err(commands::wrong_count(&format!(
                    "script|{}",
                    name.escape_ascii()
                )));
            }
            _ => return Err(commands::unknown_subcommand(subcommand, "SCRIPT")),
        }
        Ok(())
    }
}
