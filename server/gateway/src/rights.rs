//! The rights of the client whose request is executed.

use batchkv_client::protocol::Operation;
use batchkv_client::{Batch, Refusal, Update};
use batchkv_security::Rights;

use crate::fault::{Fault, FaultKind};

tokio::task_local! {
    /// What the client may do whose request is executed.
    pub(crate) static RIGHTS: Rights;
}

/// Checks that the client of the present request may do what `needed` says. The gateway itself may do everything.
pub(crate) fn check_rights(needed: Rights) -> Result<(), Fault> {
    let rights = RIGHTS.try_with(|rights| *rights).unwrap_or(Rights::NONE);
    if rights.include(needed) {
        return Ok(());
    }
    Err(match rights == Rights::NONE {
        true => Fault::new(FaultKind::NoUser, NO_USER),
        false => Fault::from(Refusal::NotAllowed),
    })
}

/// The reason for a client without a valid token.
pub(crate) const NO_USER: &str =
    "this server has users: send `authorization: Bearer TOKEN` with the token of one";

pub(crate) fn needed_rights(batch: &Batch) -> Rights {
    let needed = (0..batch.len()).map(|index| match batch.operation(index) {
        Operation::Get { .. } | Operation::List { .. } => Rights::READ,
        Operation::Put { .. } | Operation::Delete { .. } => Rights::WRITE,
        Operation::Update { update, .. } => match Update::decode(update) {
            Ok(update) if !update.is_write() => Rights::READ,
            Ok(update) if !update.is_read() => Rights::WRITE,
            _ => Rights::READ.and(Rights::WRITE),
        },
    });
    needed.fold(Rights::NONE, Rights::and)
}
