//! `batchkv-client verify-workload`: generates a workload without servers and tests it.
//!
//! The output follows from the flags and the seed. Two machines with the same output have generated the same operations.

use std::fmt::Write;

use batchkv_protocol::PartitionMap;
use batchkv_report::verdict::skew_fault;
use batchkv_workload::skew::SAMPLE_MAX;
use batchkv_workload::{Kind, SkewSample, Spec, expected_shares, fingerprint};

use crate::command::config::Config;
use crate::terminal::grouped;

/// The result, as text for the terminal.
#[derive(Debug)]
pub(crate) struct Proof {
    pub(crate) text: String,
    /// Whether every test passed.
    pub(crate) passed: bool,
}

/// The expected share of all operations for each of `servers` servers, 0 to 1; `None` if the shares change during the run.
pub(crate) fn expected(spec: &Spec, map: &PartitionMap, servers: usize) -> Option<Vec<f64>> {
    let owner = |key: &[u8]| map.partitions()[map.partition_of(key) as usize].owner as usize;
    expected_shares(spec, servers, owner)
}

/// Samples ten million operations from the client's measured streams and tests them. The output includes the shares of
/// `servers` servers.
///
/// # Errors
/// When the client is not one of the run's clients, which the configuration excludes.
pub(crate) fn verify(config: &Config, servers: u32) -> anyhow::Result<Proof> {
    let (client, clients) = (config.position.client, config.position.clients);
    let sample = SkewSample::draw(&config.spec, config.seed, client, config.tasks, SAMPLE_MAX);
    let fingerprint = fingerprint(&config.spec, config.seed, client, clients, config.tasks)?;
    let mut text = format!(
        "workload     {}\nfingerprint  {fingerprint:016x} (seed {}, client {client}/{clients}, {} tasks)\n",
        config.spec, config.seed, config.tasks
    );
    let operations = grouped(sample.kinds.iter().sum());
    let _ = writeln!(
        text,
        "sample       {operations} operations of the tasks' measured streams"
    );
    mix(&mut text, config, &sample);
    hottest(&mut text, &sample);
    placed(&mut text, config, servers)?;
    let mix = config
        .spec
        .mix()
        .check(&sample.kinds, 0)
        .err()
        .map(|wrong| wrong.to_string());
    let mut passed = true;
    for (name, fault) in [("mix", mix), ("skew", skew_fault(&sample))] {
        passed &= fault.is_none();
        let found = fault.map_or("passed".into(), |fault| format!("FAILED: {fault}"));
        let _ = writeln!(text, "test         {name}: {found}");
    }
    text.truncate(text.trim_end().len());
    Ok(Proof { text, passed })
}

fn mix(text: &mut String, config: &Config, sample: &SkewSample) {
    let total: u64 = sample.kinds.iter().sum();
    for kind in Kind::ALL {
        let (wanted, seen) = (config.spec.mix().share(kind), sample.kinds[kind as usize]);
        if wanted > 0.0 || seen > 0 {
            let seen = 100.0 * seen as f64 / total as f64;
            let (name, wanted) = (kind.name(), 100.0 * wanted);
            let _ = writeln!(
                text,
                "mix          {name:<7} {wanted:8.4} % wanted, {seen:8.4} % drawn"
            );
        }
    }
}

/// The ten hottest ranks, as far as each has a bucket of its own, and their sum.
fn hottest(text: &mut String, sample: &SkewSample) {
    let draws = sample.draws() as f64;
    let single = sample
        .buckets
        .iter()
        .filter(|bucket| bucket.end == bucket.first + 1);
    let (mut wanted_sum, mut seen_sum) = (0.0, 0.0);
    for bucket in single.take(10) {
        let (wanted, seen) = (bucket.expected_share, bucket.observed as f64 / draws);
        wanted_sum += wanted;
        seen_sum += seen;
        share(text, &format!("{:>5}", bucket.first + 1), wanted, seen);
    }
    if wanted_sum > 0.0 {
        share(text, "to 10", wanted_sum, seen_sum);
    }
}

fn share(text: &mut String, rank: &str, wanted: f64, seen: f64) {
    let (wanted, seen) = (100.0 * wanted, 100.0 * seen);
    let _ = writeln!(
        text,
        "hottest      {rank}   {wanted:8.4} % wanted, {seen:8.4} % drawn"
    );
}

/// The part of the operations that each of `servers` servers gets, by the keys' probabilities and their placement.
fn placed(text: &mut String, config: &Config, servers: u32) -> anyhow::Result<()> {
    let map = PartitionMap::fixed(PartitionMap::partitions_default(servers), servers)?;
    let Some(shares) = expected(&config.spec, &map, servers as usize) else {
        text.push_str("servers      their shares change during the run\n");
        return Ok(());
    };
    for (server, share) in shares.iter().enumerate() {
        let (percent, of_mean) = (100.0 * share, share * f64::from(servers));
        let _ = writeln!(
            text,
            "server {server:<13}{percent:8.4} % wanted, {of_mean:.3} times the mean"
        );
    }
    Ok(())
}
