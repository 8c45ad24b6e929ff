//! Counts the records of a whole cluster at the leaders, with the requests that operators have for comparisons.

use std::time::Duration;

use batchkv_cluster::node::{COUNT_ONLY, ask_members};
use batchkv_protocol::{OperatorAnswer, OperatorRequest};
use batchkv_security::AccessControl;
use tokio::time::{Instant, sleep};

/// How long the count waits for a partition's leader, and the time between two attempts.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// `member` is the address of any server of the cluster. An error says why a leader did not answer.
pub(super) async fn count_all(
    member: &str,
    partitions: u32,
    access: &AccessControl,
) -> Result<u64, String> {
    let mut records = 0;
    for partition in 0..partitions {
        let end = Instant::now() + LEADER_TIMEOUT;
        records += loop {
            match count(member, partition, access).await {
                Ok(records) => break records,
                Err(reason) if Instant::now() >= end => return Err(reason),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        };
    }
    Ok(records)
}

async fn count(member: &str, partition: u32, access: &AccessControl) -> Result<u64, String> {
    let digest_at = |entry| OperatorRequest::DigestAt { partition, entry };
    let counted = match ask_members(member, digest_at(COUNT_ONLY), access).await {
        // A leader of an earlier release counts only at a marker.
        Err(reason) if reason.ends_with("a new marker, after entry 0") => {
            match ask_members(member, OperatorRequest::Mark { partition }, access).await? {
                (leader, OperatorAnswer::Marked { entry }) => {
                    ask_members(&leader, digest_at(entry), access).await
                }
                (leader, _) => Err(unexpected(&leader)),
            }
        }
        counted => counted,
    };
    match counted? {
        (_, OperatorAnswer::Digest(digest)) => Ok(digest.records),
        (leader, _) => Err(unexpected(&leader)),
    }
}

fn unexpected(server: &str) -> String {
    format!("{server} gave an answer that belongs to another request")
}
