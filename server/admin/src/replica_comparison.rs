//! Checks whether all replicas of each partition are the same, while clients write.
//!
//! The partition's leader appends a consistency marker to the log. Each replica keeps a digest of its state at that entry, and
//! the program compares these digests.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use batchkv_protocol::operator::{Digest, MemberRole};
use batchkv_protocol::{OperatorAnswer, OperatorRequest};

use crate::admin_connection::{self, AdminConnection};
use crate::text_output::counted;

/// The pause before a partition is tried again whose replicas are changing.
const TRY_TIME: Duration = Duration::from_millis(500);

/// The digest of each replica of a partition at one log entry, by server id.
type Replicas = BTreeMap<u64, Digest>;

/// Compares all partitions; returns a message if all replicas are the same. Waits up to `time_limit` for replicas that are
/// changing.
///
/// # Errors
/// The partitions whose replicas differ or could not be compared.
pub(crate) fn verify(link: &mut AdminConnection, time_limit: Duration) -> anyhow::Result<String> {
    let partitions = crate::status(link)?.partitions.len() as u32;
    let (mut replicas, mut records) = (0, 0);
    let mut faults = Vec::new();
    let until = Instant::now() + time_limit;
    for partition in 0..partitions {
        match compare(link, partition, until) {
            Ok(compared) => match difference(&compared) {
                None => {
                    replicas += compared.len() as u64;
                    records += compared.values().next().map_or(0, |one| one.records);
                }
                Some(difference) => faults.push(format!("partition {partition}: {difference}")),
            },
            Err(error) => faults.push(format!("partition {partition} is not compared: {error:#}")),
        }
    }
    if !faults.is_empty() {
        bail!("{}", faults.join("\n"));
    }
    Ok(format!(
        "all replicas are the same: {} of {}, {}",
        counted(replicas, "replica"),
        counted(partitions.into(), "partition"),
        counted(records, "record"),
    ))
}

/// Describes the difference between replicas, if there is one.
fn difference(replicas: &Replicas) -> Option<String> {
    let first = replicas.values().next()?;
    if replicas.values().all(|replica| replica == first) {
        return None;
    }
    let told = replicas.iter().map(|(server, digest)| {
        let Digest { content, state, .. } = digest;
        let records = counted(digest.records, "record");
        format!("server {server} has {records} ({content:016x}, {state:016x})")
    });
    let told: Vec<_> = told.collect();
    Some(format!(
        "replicas differ at entry {}: {}",
        first.applied,
        told.join(", ")
    ))
}

/// The digests of a partition's voters at one entry. Retries while the replicas are changing.
fn compare(link: &mut AdminConnection, partition: u32, until: Instant) -> anyhow::Result<Replicas> {
    loop {
        let replicas = look(link, partition);
        if replicas.is_ok() || Instant::now() > until {
            return replicas;
        }
        sleep(TRY_TIME);
    }
}

fn look(link: &mut AdminConnection, partition: u32) -> anyhow::Result<Replicas> {
    let status = crate::status(link)?;
    let group = &status.partitions.get(partition as usize);
    let group = &group.context("the cluster no longer has it")?.group;
    let address = |id: u64| {
        let server = status.servers.iter().find(|server| server.id == id);
        let server = server.with_context(|| format!("the cluster does not list server {id}"))?;
        anyhow::Ok(server.address.as_str())
    };
    let leader = address(group.leader.context("it has no leader at the moment")?)?;
    let entry = match ask(leader, OperatorRequest::Mark { partition })? {
        OperatorAnswer::Marked { entry } => entry,
        _ => bail!("its leader is changing"),
    };
    let voters = { group.members.iter() }.filter(|member| member.role != MemberRole::Learner);
    let replica = |id| match ask(address(id)?, OperatorRequest::DigestAt { partition, entry })? {
        OperatorAnswer::Digest(digest) => Ok((id, digest)),
        _ => bail!("server {id} sent an unexpected answer"),
    };
    voters.map(|member| replica(member.id)).collect()
}

/// Sends a request to the server at `address`. A refusal becomes an error.
fn ask(address: &str, request: OperatorRequest) -> anyhow::Result<OperatorAnswer> {
    let mut link = admin_connection::to(address)?;
    match link.ask(request)? {
        refused @ OperatorAnswer::Refused { .. } => bail!("{}", crate::refusal(&link, refused)),
        answer => Ok(answer),
    }
}
