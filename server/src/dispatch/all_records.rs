//! Counts and deletes the records of a whole cluster, with the requests that operators have for comparisons and backups.

use std::time::Duration;

use batchkv_client::{Batch, Client, Outcome};
use batchkv_cluster::node::{COUNT_ONLY, ask_members};
use batchkv_protocol::snapshot::{self, Expected, Part};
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

/// Deletes the chosen records that a partition has now. Other clients are served meanwhile.
///
/// # Errors
/// Why some of them may still be there.
pub(super) async fn delete(
    client: &Client,
    member: &str,
    partition: u32,
    access: &AccessControl,
    is_chosen: &(dyn Fn(&[u8]) -> bool + Sync),
) -> Result<(), String> {
    let begin = OperatorRequest::Snapshot { partition };
    let (leader, begun) = ask_members(member, begin, access).await?;
    let OperatorAnswer::Snapshot { snapshot } = begun else {
        return Err(unexpected(&leader));
    };
    let (mut received, mut expected) = (Vec::new(), Expected::Begin);
    loop {
        let next = OperatorRequest::NextChunk { snapshot };
        let chunk = match ask_members(&leader, next, access).await? {
            (_, OperatorAnswer::Chunk { bytes, .. }) => bytes,
            _ => return Err(unexpected(&leader)),
        };
        if chunk.is_empty() {
            return Ok(());
        }
        received.extend(chunk);
        let deletes = take_records(&mut received, &mut expected, is_chosen)
            .map_err(|_| unexpected(&leader))?;
        let answers = client.execute(deletes).await;
        let mut outcomes = answers.iter();
        if let Some(failed) = outcomes.find(|it| !matches!(it, Outcome::Deleted { .. })) {
            return Err(format!("some records could not be deleted: {failed:?}"));
        }
    }
}

/// Removes all complete parts of a snapshot from `received`. Returns a delete for each chosen record.
fn take_records(
    received: &mut Vec<u8>,
    expected: &mut Expected,
    is_chosen: impl Fn(&[u8]) -> bool,
) -> Result<Batch, batchkv_protocol::Malformed> {
    let (mut deletes, mut at) = (Batch::new(), 0);
    while let Some((part, bytes)) = snapshot::read(*expected, &received[at..])? {
        at += bytes;
        *expected = match part {
            Part::End { .. } => Expected::Nothing,
            _ => Expected::Record,
        };
        if let Part::Stored { key, .. } = part
            && is_chosen(key)
        {
            let added = deletes.delete(key);
            added.expect("the snapshot's reader has checked the key's length");
        }
    }
    received.drain(..at);
    Ok(deletes)
}

fn unexpected(server: &str) -> String {
    format!("{server} gave an answer that belongs to another request")
}
