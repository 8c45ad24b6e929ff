//! Counts the records of a cluster's partitions, by an operator's request to each leader.

use std::time::Duration;

use batchkv_cluster::node::{COUNT_ONLY, ask_members};
use batchkv_protocol::{OperatorAnswer, OperatorRequest};
use batchkv_security::AccessControl;
use tokio::time::{Instant, sleep};

/// How long a request waits for a partition's leader, and the time between two attempts.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Repeats a request while its partition may be electing a leader.
pub(super) async fn retry<T, F: Future<Output = Result<T, String>>>(
    request: impl Fn() -> F,
) -> Result<T, String> {
    let end = Instant::now() + LEADER_TIMEOUT;
    loop {
        match request().await {
            Err(_) if Instant::now() < end => {}
            result => return result,
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// `member` is the address of any server of the cluster. An error says why the leader did not answer.
pub(super) async fn count(
    member: &str,
    partition: u32,
    access: &AccessControl,
) -> Result<u64, String> {
    let request = OperatorRequest::DigestAt {
        partition,
        entry: COUNT_ONLY,
    };
    match ask_members(member, request, access).await? {
        (_, OperatorAnswer::Digest(digest)) => Ok(digest.records),
        (leader, _) => Err(format!(
            "{leader} gave an answer that belongs to another request"
        )),
    }
}
