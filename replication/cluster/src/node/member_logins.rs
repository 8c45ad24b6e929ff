//! Keeps a server without users and a server that requires logins out of the same cluster. The server that joins or restarts is refused.

use batchkv_protocol::{JoinAnswer, LoginPolicy};
use batchkv_security::AccessControl;

pub(super) fn policy(access: &AccessControl) -> LoginPolicy {
    if access.requires_login() {
        LoginPolicy::Required
    } else if access.has_users() {
        LoginPolicy::Optional
    } else {
        LoginPolicy::NoUsers
    }
}

/// The answer of a member to a server that joins or returns, if their policies conflict.
pub(super) fn refusal(member: LoginPolicy, server: LoginPolicy) -> Option<JoinAnswer> {
    let reason = match (member, server) {
        (LoginPolicy::Required, LoginPolicy::NoUsers) => {
            "the cluster has users, and this server would give every client all rights: add --auth-file"
        }
        (LoginPolicy::NoUsers, LoginPolicy::Required) => {
            "that member has no users, so it gives every client all rights: restart it with --auth-file. \
             To turn users on in a running cluster, first restart each member with --auth-file and --tls-mode optional"
        }
        _ => return None,
    };
    let reason = reason.to_owned();
    Some(JoinAnswer::Refused { reason })
}
