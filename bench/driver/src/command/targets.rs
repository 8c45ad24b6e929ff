//! The flags for another store, and the targets that they come to: one, or one for each shard.

use std::collections::{BTreeMap, BTreeSet};

use batchkv_cli::credentials::credentials;
use batchkv_protocol::limits::PARTITIONS_MAX;
use batchkv_protocol::{Ownership, PartitionMap};
use batchkv_targets::{RunSettings, SILENCE_LIMIT, Target};
use batchkv_workload::{Kind, Spec, ValueFormat};

use crate::command::args::{HostsArgs, RunArgs};
use crate::command::config_error::{ConfigError, wrong};
use crate::command::load_size::LoadSize;
use crate::placement::{deal, deal_request};

/// The store that was named instead of servers of batchkv.
///
/// # Errors
/// When it has no such options.
pub(super) fn target(servers: &HostsArgs) -> Result<Option<Target>, ConfigError> {
    let options = &servers.target_options;
    let target = servers.target.as_ref();
    let target = target.map(|address| Target::new(address, options, credentials()));
    target
        .transpose()
        .map_err(|allowed| wrong("target-options", options.join(","), allowed))
}

/// The form of the values that the store takes.
pub(super) fn value_format(servers: &HostsArgs) -> Result<ValueFormat, ConfigError> {
    let is_text = target(servers)?.is_some_and(|it| it.has_text_values());
    Ok(if is_text {
        ValueFormat::Text
    } else {
        ValueFormat::Binary
    })
}

/// The targets of a run, by the index of their server; none for batchkv.
pub(super) fn of_run(
    args: &RunArgs,
    spec: &Spec,
    load: &LoadSize,
) -> Result<Vec<Target>, ConfigError> {
    let Some(target) = target(&args.servers)? else {
        return Ok(Vec::new());
    };
    check_features(args)?;
    check_updates(&target, spec)?;
    let shards = args.shards.as_ref().map(|placement| {
        shard_map(placement, target.hosts(), spec)
            .map_err(|allowed| wrong("shards", placement, allowed))
    });
    let settings = RunSettings {
        shards: shards.transpose()?,
        restarted_shards: args.restarted_shards.clone(),
        machines: machines(args),
        has_deletes: spec.mix().share(Kind::Delete) > 0.0,
        has_expiry: spec.ttl().is_some(),
        has_conditional_puts: spec.mix().share(Kind::CompareAndSet) > 0.0,
        only_reads: only_reads(args, spec),
        overwrites: overwrites(args, spec, load),
        key_prefix: spec.keys().prefix().unwrap_or_default().to_owned(),
        key_bytes_max: spec.keys().key_bytes_max(),
        value_bytes_max: spec.value_sizes().bytes_max(),
        has_one_connection: args.connections == Some(1),
        has_other_clients: args.client.clients > 1,
        members: members(args, &target),
        has_members: lists_started_members(args, &target),
        faults: args.fault_secs.clone(),
    };
    Ok(target.for_run(&settings))
}

/// The machine of each shard. All servers behind a bridge count as one shard, which is on this machine if any of them is.
fn machines(args: &RunArgs) -> Vec<u64> {
    let own = batchkv_telemetry::machine();
    if !args.bridged_servers.is_empty() && args.store_machines.contains(&own) {
        return vec![own];
    }
    args.store_machines.clone()
}

/// The servers that all hold the same records: those that the launcher names, or else those of the address.
fn members(args: &RunArgs, target: &Target) -> Vec<String> {
    if args.store_name.is_none() && args.shards.is_none() && target.hosts().len() > 1 {
        return target.hosts().to_vec();
    }
    args.store_members.clone()
}

/// Whether the address has the launcher's members themselves, and not their sentinels.
fn lists_started_members(args: &RunArgs, target: &Target) -> bool {
    args.store_members.contains(&target.hosts()[0])
}

/// A cache is filled by puts, and a check of histories ends with puts.
fn only_reads(args: &RunArgs, spec: &Spec) -> bool {
    let is_read = |kind| matches!(kind, Kind::Read | Kind::Scan);
    let has_writes = Kind::ALL
        .into_iter()
        .any(|kind| !is_read(kind) && spec.mix().share(kind) > 0.0);
    args.no_load && !has_writes && !args.cache && args.check_linearizability.is_none()
}

fn overwrites(args: &RunArgs, spec: &Spec, load: &LoadSize) -> bool {
    let kinds = [Kind::Update, Kind::ReadModifyWrite, Kind::CompareAndSet];
    let has_updates = kinds.into_iter().any(|kind| spec.mix().share(kind) > 0.0);
    // The calibration of the load sends puts of loaded records in place of all other writes.
    let has_calibration_puts = load.is_open && !args.no_load && spec.mix().share(Kind::Read) < 1.0;
    has_updates || has_calibration_puts || args.cache || args.check_linearizability.is_some()
}

/// See `Config::started_store`.
pub(super) fn started_store(args: &RunArgs) -> Option<BTreeMap<u64, u64>> {
    let machines = args.store_machines.iter().copied();
    let memories = args.store_memory_bytes.iter().copied();
    args.store_name
        .is_some()
        .then(|| machines.zip(memories).collect())
}

/// The settings of a run on another store, by their names in the result files.
pub(super) fn flags(args: &RunArgs, targets: &[Target]) -> Vec<(&'static str, String)> {
    if args.servers.target.is_none() {
        return Vec::new();
    }
    let mut flags = vec![("target-options", args.servers.target_options.join(","))];
    flags.extend(args.store_name.clone().map(|name| ("store", name)));
    flags.extend(args.shards.clone().map(|placement| ("shards", placement)));
    if args.fault_secs.is_some() && targets.iter().any(Target::chooses_member) {
        flags.push(("silence-limit", SILENCE_LIMIT.as_secs_f64().to_string()));
    }
    flags
}

fn shard_map(placement: &str, hosts: &[String], spec: &Spec) -> Result<PartitionMap, String> {
    if BTreeSet::from_iter(hosts).len() < hosts.len() {
        return Err("--target names a server twice; name each shard once".into());
    }
    let servers = hosts.len() as u32;
    let modulo = PartitionMap::fixed(PartitionMap::partitions_default(servers), servers);
    let modulo = modulo.map_err(|error| error.to_string())?;
    match placement {
        "modulo" => Ok(modulo),
        "load" => Ok(deal(spec, None, deal_request(&servers.to_string())?)),
        owners => listed_map(owners, servers).ok_or_else(|| {
            format!(
                "allowed are load, modulo, and the server of each partition, like 0,1,1,0: a power of two of partitions up to \
                 {PARTITIONS_MAX}, with each of the servers 0 to {}",
                servers - 1
            )
        }),
    }
}

fn listed_map(text: &str, servers: u32) -> Option<PartitionMap> {
    let owners: Vec<u32> = text
        .split(',')
        .map(|word| word.trim().parse().ok())
        .collect::<Option<_>>()?;
    if BTreeSet::from_iter(owners.clone()) != (0..servers).collect() {
        return None;
    }
    PartitionMap::new(
        owners
            .into_iter()
            .map(|owner| Ownership { owner, epoch: 1 })
            .collect(),
    )
    .ok()
}

/// Other stores lack some features of batchkv's protocol.
fn check_features(args: &RunArgs) -> Result<(), ConfigError> {
    let allowed = "only batchkv servers support that; leave it out with --target";
    if args.dedup_answers {
        return Err(wrong("dedup-answers", true, allowed));
    }
    if args.server_time {
        return Err(wrong("server-time", true, allowed));
    }
    Ok(())
}

fn check_updates(target: &Target, spec: &Spec) -> Result<(), ConfigError> {
    if spec.needs_updates() && target.expiry_error().is_none() {
        let allowed = "the client has no --ttl, incr, cas or F-atomic for this store; allowed are redis:// and memcached://";
        return Err(wrong("target", target, allowed));
    }
    if spec.mix().share(Kind::CompareAndSet) > 0.0 && spec.has_short_values() {
        let allowed = format!(
            "a compare-and-set on another store needs values that identify their write; allowed are {} bytes and more",
            spec.value_format().stamped_bytes_min()
        );
        return Err(wrong("value-bytes", spec.value_sizes(), allowed));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::listed_map;

    #[test]
    fn a_list_of_owners_has_each_server_and_no_other() {
        assert_eq!(listed_map("0, 1,1,0", 2).unwrap().assignment(), "0,1,1,0");
        for wrong in ["", "0,0", "0,1,2,0", "0,1,1", "0,x"] {
            assert!(listed_map(wrong, 2).is_none(), "{wrong}");
        }
    }
}
