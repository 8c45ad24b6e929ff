//! What the errors of etcd mean: for the operations, for a failover, and for the user.

use batchkv_protocol::Refusal;
use serde_json::Value;

use super::http::Response;
use crate::store::Fault;

/// How to free space in a database.
pub(super) const COMPACTION: &str =
    "`etcdctl compact REVISION`, `etcdctl defrag` and `etcdctl alarm disarm`";
const LOGIN: &str = "give user and password as etcd://USER:PASSWORD@HOST:PORT";
const SHORTER: &str = "use shorter values or a lower txn-ops, or raise its --max-request-bytes";
/// Most characters of an error that are shown.
const REASON_CHARS_MAX: usize = 200;

/// Parts of the errors that leave the records unchanged, with batchkv's nearest reason and the cure. After any other error, such
/// as a timeout, the outcome is unknown.
const REFUSALS: [(&str, Refusal, &str); 10] = [
    (
        "too many operations",
        Refusal::NotAllowed,
        "lower --target-options txn-ops=COUNT to its --max-txn-ops",
    ),
    ("request is too large", Refusal::ValueTooLong, SHORTER),
    (
        "received message larger than max",
        Refusal::ValueTooLong,
        SHORTER,
    ),
    (
        "too many requests",
        Refusal::Busy,
        "send fewer operations at a time",
    ),
    (
        "key is not provided",
        Refusal::NotAllowed,
        "use a key that is not empty",
    ),
    ("user name is empty", Refusal::NotAllowed, LOGIN),
    ("authentication failed", Refusal::NotAllowed, LOGIN),
    (
        "invalid auth token",
        Refusal::NotAllowed,
        "raise its --auth-token-ttl",
    ),
    (
        "permission denied",
        Refusal::NotAllowed,
        "grant the user a role that may read and write these keys",
    ),
    (
        "CommonName of client",
        Refusal::NotAllowed,
        "use a certificate without a common name",
    ),
];

/// The error of a response that is no success, with what to do. It has a reason of batchkv if nothing was changed.
pub(super) fn explained(response: &Response) -> (Option<Refusal>, Fault) {
    let reason = reason(&response.body);
    let text = format!("it answers {reason:?} (HTTP {})", response.status);
    if reason.contains("database space exceeded") {
        let text = format!(
            "{text}: its quota is reached; run {COMPACTION}, or raise its --quota-backend-bytes"
        );
        // etcd may apply a transaction and still return this error, so the outcome is unknown.
        return (None, Fault::new(text));
    }
    match REFUSALS.iter().find(|(part, ..)| reason.contains(part)) {
        Some((_, refusal, cure)) => (Some(*refusal), Fault::new(format!("{text}: {cure}"))),
        // It has no leader, or a new one.
        None if response.status >= 500 => (None, Fault::lost(text)),
        None if response.status == 404 => {
            let cure = "name the client port of an etcd 3.4 or newer, with --enable-grpc-gateway";
            (None, Fault::new(format!("{text}: {cure}")))
        }
        None => (None, Fault::new(text)),
    }
}

/// The gateway's errors are JSON, and those of its HTTP server plain text.
fn reason(body: &[u8]) -> String {
    let (text, json) = (String::from_utf8_lossy(body), serde_json::from_slice(body));
    let json: Value = json.unwrap_or_default();
    let reason = json["message"].as_str().or(json["error"].as_str());
    let reason = reason.unwrap_or(&text).trim();
    reason.chars().take(REASON_CHARS_MAX).collect()
}
