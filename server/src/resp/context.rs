//! The contexts that the server does not have: transactions, and databases other than 0.
//!
//! A client may send commands before it reads that their context was refused. They must not run outside of that context, so the
//! session refuses them until the client leaves it.

use batchkv_security::Rights;

use super::commands::{Command, Job};

const IN_TRANSACTION: &str = "ERR not executed: this server has no transactions. Send commands without MULTI and EXEC, in \
     redis-py with pipeline(transaction=False)";
const IN_OTHER_DATABASE: &str =
    "ERR not executed: the last SELECT was refused. This server has only database 0: send SELECT 0";
const ABORTED: &str = "EXECABORT Transaction discarded because this server has no transactions. Nothing was executed.";

/// The context that a client has asked for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CommandContext {
    is_in_transaction: bool,
    is_in_other_database: bool,
}

impl CommandContext {
    /// Whether all commands may run.
    #[inline]
    pub(super) fn is_default(self) -> bool {
        self == Self::default()
    }

    /// Notes the context that a command asks for, whether or not the command is valid. Returns the error that replaces the
    /// command, if it may not run.
    ///
    /// `MULTI` itself succeeds: after an error many clients would return the connection to their pool without `EXEC`.
    pub(super) fn admit(
        &mut self,
        command: &Command,
        arguments: &[&[u8]],
    ) -> Result<(), &'static str> {
        let before = *self;
        match command.job {
            Job::Multi => self.is_in_transaction = true,
            Job::Exec | Job::Discard => self.is_in_transaction = false,
            Job::Select if arguments != [b"0"] => self.is_in_other_database = true,
            Job::Select if !before.is_in_transaction => self.is_in_other_database = false,
            Job::Reset if arguments.is_empty() => *self = Self::default(),
            _ => {}
        }
        let uses_records = command.needed_rights() != Rights::NONE;
        match (command.job, before.is_in_transaction) {
            (Job::Exec, true) => Err(ABORTED),
            (Job::Exec, false) => Err("ERR EXEC without MULTI"),
            (Job::Discard, false) => Err("ERR DISCARD without MULTI"),
            (Job::Discard | Job::Quit | Job::Reset, _) => Ok(()),
            (_, true) => Err(IN_TRANSACTION),
            _ if uses_records && before.is_in_other_database => Err(IN_OTHER_DATABASE),
            _ => Ok(()),
        }
    }
}
