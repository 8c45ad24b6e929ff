//! What the error replies of Redis mean: for the operation, for a failover, and for the user.

use batchkv_protocol::Refusal;

use crate::store::{Fault, Redirect, answers_text};

/// batchkv's nearest reason for an error that leaves the records unchanged. After any other error, such as a proxy's timeout,
/// the outcome is unknown.
pub(super) fn refusal(error: &[u8]) -> Option<Refusal> {
    match error.split(|byte| *byte == b' ').next()? {
        b"OOM" => Some(Refusal::OutOfMemory),
        b"MISCONF" => Some(Refusal::DiskFailed),
        b"NOAUTH" | b"NOPERM" | b"READONLY" | b"NOREPLICAS" | b"LOADING" | b"MASTERDOWN"
        | b"BUSY" | b"WRONGTYPE" | b"MOVED" | b"ASK" | b"TRYAGAIN" | b"CLUSTERDOWN"
        | b"CROSSSLOT" => Some(Refusal::NotAllowed),
        _ => { error.starts_with(b"ERR unknown command") }.then_some(Refusal::NotAllowed),
    }
}

/// Whether an error is about the server's state or the key, and not about a command that the store lacks or forbids.
pub(super) fn is_of_state(error: &str) -> bool {
    match error.split(' ').next() {
        Some("ERR" | "CROSSSLOT") => false,
        Some("NOPERM") => error.contains(" key"),
        _ => refusal(error.as_bytes()).is_some(),
    }
}

/// The server in a reply like `-MOVED 3999 kv2:6379`.
pub(super) fn redirect(reply: &[u8]) -> Option<Redirect> {
    let mut words = str::from_utf8(reply).ok()?.split(' ');
    let is_lasting = match words.next()? {
        "-MOVED" => true,
        "-ASK" => false,
        _ => return None,
    };
    let host = words.nth(1)?.to_owned();
    Some(Redirect { host, is_lasting })
}

/// An error reply, with what to do.
pub(super) fn fault(error: &[u8]) -> Fault {
    let answers = answers_text(error);
    let error = String::from_utf8_lossy(error);
    let code = error.split(' ').next().unwrap_or_default();
    let cure = match code {
        "NOAUTH" | "WRONGPASS" => {
            ": give user and password as redis://USER:PASSWORD@HOST:PORT, or the password in REDISCLI_AUTH"
        }
        "NOPERM" => ": allow it by ACL SETUSER, or log in as another user",
        "OOM" => ": raise its maxmemory, or store less",
        "MOVED" | "ASK" => ": it is in a cluster, so let this client send CLUSTER SLOTS",
        "TRYAGAIN" | "CLUSTERDOWN" => {
            ": the cluster moved slots or lost a server while it was measured"
        }
        "CROSSSLOT" => ": leave out the options multi and mget",
        "READONLY" => ": this is a replica, so name its primary",
        _ => "",
    };
    let text = format!("{answers}{cure}");
    match code {
        "READONLY" | "NOREPLICAS" | "LOADING" | "MASTERDOWN" | "UNBLOCKED" => Fault::lost(text),
        _ => Fault::new(text),
    }
}

/// An error reply to `AUTH`. A store without that command repeats the beginning of its arguments.
pub(super) fn without_password(error: &str, password: &str) -> String {
    let error = error.split(", with args").next().unwrap_or_default();
    // A gap in a fixed text would show a password that is one of its words.
    match error.starts_with("WRONGPASS") || password.is_empty() {
        true => error.to_owned(),
        false => error.replace(password, "***"),
    }
}

#[cfg(test)]
mod tests {
    use super::without_password;

    #[test]
    fn no_error_repeats_the_password() {
        let cut = "ERR unknown command 'AUTH', with args beginning with: 'sesa' ";
        assert_eq!(
            without_password(cut, "sesame"),
            "ERR unknown command 'AUTH'"
        );
        assert_eq!(
            without_password("ERR no AUTH sesame", "sesame"),
            "ERR no AUTH ***"
        );
    }
}
