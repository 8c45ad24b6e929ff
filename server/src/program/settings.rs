//! Turns the command line into [`ServerSettings`], or into a usage error with exit code 2.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::args::{Args, EngineName, MEMORY_BYTES_PER_PARTITION_MIN};
use crate::assignment::MapFlags;
use crate::data_settings::DataSettings;
use crate::gateway_args::GatewaySettings;
use crate::logging::LogArgs;
use crate::member::ClusterSettings;
use crate::redis_args::RedisListen;
use crate::settings_list::settings_list;
use crate::{features, memory_limit};
use batchkv_cli::parse_with_config;
use batchkv_protocol::PartitionMap;
use batchkv_protocol::limits::BUFFER_BYTES_MAX;
use batchkv_security::{PeerSettings, ServerFiles};
use batchkv_server::config::{Config, EngineKind};
use batchkv_server::executor::durable::StoredAssignment;
use batchkv_telemetry::container::Container;
#[cfg(feature = "lsm")]
use batchkv_telemetry::memory_bytes;
use clap::CommandFactory;
use clap::error::ErrorKind;

/// The program's settings, validated.
#[derive(Debug)]
pub(crate) struct ServerSettings {
    /// The files by which it decides who may connect; `None`: everybody may.
    pub(crate) access: Option<(ServerFiles, PeerSettings)>,
    /// The flags that a server lacks whose addresses others can reach.
    pub(crate) missing_for_strangers: Option<String>,
    pub(crate) listen: SocketAddr,
    pub(crate) redis: RedisListen,
    pub(crate) gateway: GatewaySettings,
    pub(crate) metrics_listen: Option<SocketAddr>,
    pub(crate) stats_file: Option<PathBuf>,
    pub(crate) resources_file: Option<PathBuf>,
    pub(crate) log: LogArgs,
    /// Whether the program only checks its flags and files.
    pub(crate) check: bool,
    /// Settings for a member of a cluster, if the server is to be one.
    pub(crate) cluster: Option<ClusterSettings>,
    /// The data directory, if there is one.
    pub(crate) data: Option<DataSettings>,
    pub(crate) config: Config,
}

/// Parses a command line, which begins with the program's name.
pub(crate) fn parse(
    arguments: impl Iterator<Item = OsString>,
) -> Result<ServerSettings, clap::Error> {
    let args = parse_with_config::<Args>(arguments)?;
    validate(args).map_err(|text| Args::command().error(ErrorKind::ValueValidation, text))
}

fn validate(args: Args) -> Result<ServerSettings, String> {
    features::check("--cluster", args.cluster.cluster, cfg!(feature = "cluster"))?;
    let access = args.access.validate(args.cluster.cluster)?;
    let mut listen = args.address("--listen", &args.listen)?;
    if let Some(port) = args.port {
        listen.set_port(port);
    }
    let optional = |flag: &str, text: &Option<String>| {
        let text = text.as_ref();
        text.map(|text| args.address(flag, text)).transpose()
    };
    let metrics_listen = optional("--metrics-listen", &args.metrics_listen)?;
    let for_all_keys = |flag: &str, text: &Option<String>| {
        check_has_all_keys(flag, text, args.servers)?;
        optional(flag, text)
    };
    let redis = args.redis.validate(for_all_keys)?;
    let gateway = args.gateway.validate(for_all_keys)?;
    let cluster = args.cluster.validate(&args, listen)?;
    let data = DataSettings::of(&args)?;
    let engine = engine(&args, cluster.is_some())?;
    let map = partition_map(&args, cluster.is_some())?;
    let partitions = map.partitioning().partitions();
    check_memory(&args, partitions)?;
    let is_member = cluster.is_some();
    let limit_bytes = Container::here().memory_limit_bytes();
    let default_bytes = limit_bytes.map(|limit| memory_limit::of_records(limit, is_member));
    let max_memory_bytes = args
        .max_memory
        .or(default_bytes)
        .filter(|_| engine.is_in_memory());
    // With its flushes and compactions, `lsm` may take twice its cache.
    let cache_bytes = args.cache_bytes.unwrap_or(limit_bytes.unwrap_or(0) / 4);
    let record_bytes = max_memory_bytes.unwrap_or(cache_bytes.saturating_mul(2));
    let buffer_bytes_max =
        limit_bytes.map(|limit| memory_limit::of_connections(limit, is_member, record_bytes));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = args
        .threads
        .unwrap_or(memory_limit::threads(limit_bytes, cores));
    let eviction = args.when_full.eviction(max_memory_bytes)?;
    let description = settings_list(engine, data.as_ref());
    let missing_for_strangers = args.access.missing_for_strangers();
    Ok(ServerSettings {
        access,
        missing_for_strangers: missing_for_strangers.filter(|_| !args.allow_public),
        listen,
        redis,
        gateway,
        metrics_listen,
        stats_file: args.stats_file,
        resources_file: args.resources_file,
        log: args.log,
        check: args.check,
        cluster,
        data,
        config: Config {
            server_index: args.server_index,
            map,
            addresses: Vec::new(),
            engine,
            threads,
            max_memory_bytes,
            eviction,
            buffer_bytes_max: buffer_bytes_max.unwrap_or(BUFFER_BYTES_MAX),
            max_connections: args.max_connections,
            idle_timeout: args.idle_timeout,
            redis: args.redis.config(),
            description,
        },
    })
}

/// The engine, if the other flags are compatible with it.
fn engine(args: &Args, is_member: bool) -> Result<EngineKind, String> {
    let kind = match args.engine {
        EngineName::Partitioned => EngineKind::Partitioned,
        EngineName::Dashmap => EngineKind::Dashmap,
        EngineName::Lsm => return lsm_engine(args, is_member),
    };
    match args.cache_bytes {
        Some(_) => Err("--cache-bytes is the memory of --engine lsm: add that".to_owned()),
        None => Ok(kind),
    }
}

#[cfg(feature = "lsm")]
fn lsm_engine(args: &Args, is_member: bool) -> Result<EngineKind, String> {
    let refused = match (&args.data_dir, is_member, args.max_memory) {
        (None, ..) => "it keeps its records in files: add --data-dir",
        (_, true, _) => "it cannot run in a cluster: leave --cluster out",
        (.., Some(_)) => "its memory is --cache-bytes, and not --max-memory",
        _ => {
            let limit = Container::here().memory_limit_bytes();
            let memory = limit.unwrap_or(u64::MAX).min(memory_bytes());
            let bytes = args.cache_bytes.unwrap_or(memory / 4);
            return Ok(EngineKind::Lsm(batchkv_store::LsmMemory::within(bytes)));
        }
    };
    Err(format!("--engine lsm: {refused}"))
}

#[cfg(not(feature = "lsm"))]
fn lsm_engine(_: &Args, _: bool) -> Result<EngineKind, String> {
    Err(features::absent("--engine lsm"))
}

/// The first owner of each partition.
fn partition_map(args: &Args, is_member: bool) -> Result<PartitionMap, String> {
    let flags = MapFlags {
        servers: args.servers,
        partitions: args.partitions,
        assignment: args.assignment.as_deref(),
    };
    let map = match (is_member, &args.data_dir) {
        (true, _) => flags.of_member(),
        (false, Some(directory)) => flags.of_server(&StoredAssignment::of(directory)),
        (false, None) => flags.of_server(&StoredAssignment::Unknown),
    }?;
    if args.server_index >= args.servers {
        let last = args.servers - 1;
        return Err(format!(
            "--server-index {}: with --servers {} allowed are 0 to {last}",
            args.server_index, args.servers
        ));
    }
    Ok(map)
}

/// Checks that a server can answer for all keys, if the `flag` with the address `listen` needs that.
fn check_has_all_keys(flag: &str, listen: &Option<String>, servers: u32) -> Result<(), String> {
    match (listen, servers) {
        (None, _) | (_, 1) => Ok(()),
        (Some(_), servers) => Err(format!(
            "{flag}: with --servers {servers} this server has only a part of the keys, and does not know the others' \
             addresses: use --servers 1 or --cluster"
        )),
    }
}

/// Checks that --max-memory suffices for the tables of this many partitions.
fn check_memory(args: &Args, partitions: u32) -> Result<(), String> {
    let memory_bytes_min = MEMORY_BYTES_PER_PARTITION_MIN * u64::from(partitions);
    match args.max_memory {
        Some(bytes) if bytes < memory_bytes_min => Err(format!(
            "--max-memory {bytes}: with --partitions {partitions} allowed are {memory_bytes_min} bytes and more"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use batchkv_server::executor::durable::SyncPolicy;
    use std::time::Duration;

    use super::*;
    use batchkv_protocol::limits::FRAME_TIME_MAX;

    fn parse_line(line: &str) -> Result<ServerSettings, clap::Error> {
        parse(
            std::iter::once("batchkv-server")
                .chain(line.split_whitespace())
                .map(OsString::from),
        )
    }

    #[test]
    #[cfg(unix)]
    fn an_argument_that_is_no_text_is_a_usage_error_or_a_path() {
        use std::os::unix::ffi::OsStringExt as _;
        let line = |flag: &str| {
            let odd = OsString::from_vec(vec![b'o', 0xFF]);
            parse(["batchkv-server".into(), flag.into(), odd].into_iter())
        };
        assert_eq!(line("--listen").unwrap_err().exit_code(), 2);
        assert!(line("-stats-file").unwrap().stats_file.is_some());
    }

    #[test]
    fn the_default_is_loopback() {
        let settings = parse_line("").unwrap();
        assert_eq!(settings.listen, "127.0.0.1:8080".parse().unwrap());
        assert_eq!(settings.config.map, PartitionMap::fixed(1, 1).unwrap());
    }

    #[test]
    fn numbers_are_taken_in_every_clear_form() {
        let config = |line| parse_line(line).unwrap().config;
        let defaults = config("");
        assert_eq!(defaults.idle_timeout, FRAME_TIME_MAX);
        assert_eq!(
            config("--idle-timeout 500ms").idle_timeout,
            Duration::from_millis(500)
        );
        assert_eq!(
            config("--idle-timeout 1.5").idle_timeout,
            Duration::from_millis(1500)
        );
        assert_eq!(
            config("--max-memory 1.5GB").max_memory_bytes,
            Some(1_500_000_000)
        );
        assert_eq!(
            config("--max-memory 1e9").max_memory_bytes,
            Some(1_000_000_000)
        );
        assert_eq!(config("--max-connections 1_000").max_connections, 1000);
        assert_eq!(config("-max-connections 1e5").max_connections, 100_000);
    }

    #[test]
    fn a_data_directory_is_synced_always_unless_told_otherwise() {
        let sync = |line| parse_line(line).unwrap().data.map(|data| data.sync);
        assert_eq!(sync(""), None);
        assert_eq!(sync("--data-dir d"), Some(SyncPolicy::Always));
        assert_eq!(sync("--data-dir d --sync none"), Some(SyncPolicy::None));
        let interval = Some(SyncPolicy::Interval(Duration::from_millis(100)));
        assert_eq!(sync("--data-dir d --sync interval:100ms"), interval);
    }

    #[test]
    #[cfg(feature = "lsm")]
    fn the_engine_on_disk_needs_a_directory_and_no_cluster() {
        let engine = |line| parse_line(line).map(|settings| settings.config.engine);
        let given = engine("--engine lsm --data-dir d --cache-bytes 1GiB").unwrap();
        let memory = batchkv_store::LsmMemory {
            cache_bytes: 960 << 20,
            unflushed_bytes: 64 << 20,
        };
        assert_eq!(given, EngineKind::Lsm(memory));
        for (line, named) in [
            ("--engine lsm", "add --data-dir"),
            (
                "--engine lsm --data-dir d --max-memory 1GB",
                "--cache-bytes",
            ),
            (
                "--engine lsm --data-dir d --cluster --bootstrap",
                "--cluster",
            ),
        ] {
            let error = engine(line).unwrap_err().to_string();
            assert!(error.contains(named), "{line}: {error}");
        }
    }

    #[test]
    fn one_dash_and_port_work_as_in_the_course() {
        assert_eq!(
            parse_line("-port 9000").unwrap().listen,
            "127.0.0.1:9000".parse().unwrap()
        );
        assert_eq!(
            parse_line("--listen 10.1.2.3:1 -port 2").unwrap().listen,
            "10.1.2.3:2".parse().unwrap()
        );
    }

    #[test]
    fn a_public_address_must_be_asked_for() {
        // A wildcard is as public as the machine's addresses, see `batchkv_cli::listen_address`.
        for address in ["8.8.8.8:1", "[2001:db8::1]:1"] {
            let error = parse_line(&format!("--listen {address}"))
                .unwrap_err()
                .to_string();
            assert!(error.contains("--allow-public"), "{error}");
            assert!(error.contains("add --tls-cert and --auth-file"), "{error}");
            assert!(parse_line(&format!("--listen {address} --allow-public")).is_ok());
            #[cfg(feature = "tls")]
            {
                let tls = format!("--listen {address} --tls-cert c --tls-key k --tls-ca a");
                let error = parse_line(&tls).unwrap_err().to_string();
                assert!(error.contains("add --auth-file,"), "{error}");
                let locked = format!("{tls} --auth-file u");
                assert!(parse_line(&locked).is_ok());
                assert!(parse_line(&format!("{locked} --tls-mode optional")).is_err());
            }
            let error = parse_line(&format!("--metrics-listen {address}")).unwrap_err();
            assert!(error.to_string().contains("--metrics-listen"), "{error}");
            let error = parse_line(&format!("--resp-listen {address}")).unwrap_err();
            assert!(error.to_string().contains("--resp-listen"), "{error}");
            #[cfg(feature = "gateway")]
            assert!(parse_line(&format!("--http-listen {address}")).is_err());
        }
        for address in [
            "127.0.0.1:1",
            "192.168.1.1:1",
            "10.10.1.1:1",
            "[::1]:1",
            "[fd00::1]:1",
        ] {
            assert!(parse_line(&format!("--listen {address}")).is_ok());
        }
    }

    #[test]
    fn invalid_arguments_are_named() {
        for (line, named) in [
            ("--partitions 3", "power of two"),
            ("--partitions 0", "whole numbers from 1 to 4096"),
            ("--servers 0", "whole numbers from 1 to 1024"),
            ("--partitions 256 --servers 300", "1 to 256"),
            ("--servers 2 --server-index 2", "0 to 1"),
            ("--threads 0", "1 to 1024"),
            ("--idle-timeout -1", "10ms to 86400s"),
            ("--max-memory 0", "131072 bytes and more"),
            (
                "--partitions 256 --max-memory 1MiB",
                "allowed are 2097152 bytes",
            ),
            ("--max-memory 64M", "64MiB"),
            ("--when-full lru", "evict-expiring"),
            ("--when-full evict --engine lsm --data-dir d", "--when-full"),
            ("--max-memory -1", "--max-memory"),
            ("--engine redis", "partitioned"),
            ("--listen nowhere", "HOST:PORT"),
            ("--frobnicate", "--frobnicate"),
            ("--sync always", "add --data-dir"),
            #[cfg(feature = "tls")]
            ("--tls-cert c --tls-ca a", "add --tls-key, too"),
            #[cfg(feature = "tls")]
            ("--auth-file u", "add --tls-cert and --tls-key and --tls-ca"),
            #[cfg(feature = "tls")]
            ("--tls-peer-ca p", "add --tls-cert"),
            #[cfg(feature = "tls")]
            (
                "--tls-cert c --tls-key k --tls-ca a --tls-peer-cert p",
                "name both",
            ),
            ("--data-dir d --sync sometimes", "interval:100ms"),
            ("--data-dir d --sync interval:2h", "1ms to 3600s"),
            ("--cluster", "--data-dir"),
            ("--cache-bytes 1GB", "add that"),
            ("--resp-listen 127.0.0.1:0 --servers 2", "--servers 1"),
            #[cfg(feature = "gateway")]
            (
                "--http-listen 127.0.0.1:0 --servers 2",
                "--http-listen: with",
            ),
            ("--cache-bytes 1M", "64MiB"),
        ] {
            let error = parse_line(line).unwrap_err();
            assert!(error.to_string().contains(named), "{line}: {error}");
            assert_eq!(error.exit_code(), 2);
        }
    }
}
