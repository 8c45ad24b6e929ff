//! `INFO` and `CONFIG GET`. A figure that the server does not know is left out.

use std::fmt::{Display, Write as _};
use std::time::Duration;

use batchkv_protocol::availability::Availability;
use batchkv_store::{DATABASES, EvictionPolicy, Keyspace};
use batchkv_telemetry::kernel_counters::process_memory_bytes;
use batchkv_version::{COMMIT, VERSION};

use super::client_counters::ClientTotals;
use super::commands;
use super::glob;
use super::replies::{Error, Replies};

/// The version of Redis whose commands and replies the server has. Some clients decide by it what they send.
pub(super) const REDIS_VERSION: &str = "7.2.0";
/// Longer patterns of `CONFIG GET` match nothing.
const PATTERN_BYTES_MAX: usize = 256;

/// The settings that Redis has, too.
pub(super) struct Settings {
    pub(super) is_durable: bool,
    pub(super) max_memory_bytes: Option<u64>,
    pub(super) eviction: Option<EvictionPolicy>,
    pub(super) max_connections: Option<u64>,
}

/// All that `INFO` shows beside the keyspace.
pub(super) struct Figures {
    pub(super) settings: Settings,
    pub(super) uptime: Duration,
    pub(super) port: Option<u16>,
    pub(super) memory_bytes: u64,
    pub(super) clients: ClientTotals,
    pub(super) expired: Option<u64>,
    pub(super) evicted: Option<u64>,
    pub(super) availability: Availability,
    /// Only on the sentinel port: the service's state.
    pub(super) service: Option<String>,
}

impl Settings {
    /// Records are chosen by the frequency of their recent use.
    fn policy(&self) -> &'static str {
        match self.eviction {
            None => "noeviction",
            Some(EvictionPolicy::Expiring) => "volatile-lfu",
            Some(EvictionPolicy::Any) => "allkeys-lfu",
        }
    }
}

pub(super) fn config(
    subcommand: &[u8],
    patterns: &[&[u8]],
    settings: &Settings,
    replies: &mut Replies<'_>,
) -> Result<(), Error> {
    if !subcommand.eq_ignore_ascii_case(b"get") {
        return Err(commands::unknown_subcommand(subcommand, "CONFIG"));
    }
    if patterns.is_empty() {
        return Err(commands::wrong_count("config|get"));
    }
    let appendonly = if settings.is_durable { "yes" } else { "no" };
    let mut values = vec![
        ("save", String::new()),
        ("appendonly", appendonly.to_owned()),
        ("databases", DATABASES.to_string()),
        (
            "maxmemory",
            settings.max_memory_bytes.unwrap_or(0).to_string(),
        ),
        ("maxmemory-policy", settings.policy().to_owned()),
    ];
    values.extend(
        settings
            .max_connections
            .map(|it| ("maxclients", it.to_string())),
    );
    values.retain(|(name, _)| {
        let mut patterns = patterns.iter().filter(|it| it.len() <= PATTERN_BYTES_MAX);
        patterns.any(|it| glob::matches(&it.to_ascii_lowercase(), name.as_bytes()))
    });
    replies.map(values.len());
    for (name, value) in values {
        replies.text(name.as_bytes());
        replies.text(value.as_bytes());
    }
    Ok(())
}

/// Whether the arguments of `INFO` ask for a section.
pub(super) fn is_asked(section: &str, arguments: &[&[u8]]) -> bool {
    let names = ["all", "default", "everything", section];
    let is_among = |word: &&[u8]| {
        names
            .iter()
            .any(|it| it.as_bytes().eq_ignore_ascii_case(word))
    };
    arguments.is_empty() || arguments.iter().any(is_among)
}

/// The lines of one section.
#[derive(Default)]
struct Lines(String);

impl Lines {
    fn with(mut self, name: &str, value: impl Display) -> Self {
        write!(self.0, "{name}:{value}\r\n").expect("a string takes any text");
        self
    }

    fn with_known(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }
}

type Section = fn(&Figures) -> Lines;

/// The sections that are asked for, each with its heading. The keyspace's follows them.
pub(super) fn sections(arguments: &[&[u8]], figures: &Figures) -> Vec<String> {
    let sections: &[(&str, Section)] = if figures.service.is_some() {
        &[
            ("Server", server),
            ("Clients", clients),
            ("Sentinel", sentinel),
        ]
    } else {
        &[
            ("Server", server),
            ("Clients", clients),
            ("Memory", memory),
            ("Persistence", persistence),
            ("Stats", stats),
            ("Replication", replication),
        ]
    };
    let asked = sections
        .iter()
        .filter(|(name, _)| is_asked(name, arguments));
    asked
        .map(|(name, lines)| format!("# {name}\r\n{}", lines(figures).0))
        .collect()
}

fn server(figures: &Figures) -> Lines {
    let mode = if figures.service.is_some() {
        "sentinel"
    } else {
        "standalone"
    };
    Lines::default()
        .with("redis_version", REDIS_VERSION)
        .with("redis_mode", mode)
        .with("batchkv_version", VERSION)
        .with("batchkv_commit", COMMIT)
        .with("process_id", std::process::id())
        .with_known("tcp_port", figures.port)
        .with("uptime_in_seconds", figures.uptime.as_secs())
        .with("uptime_in_days", figures.uptime.as_secs() / 86_400)
}

fn sentinel(figures: &Figures) -> Lines {
    Lines::default()
        .with("sentinel_masters", 1)
        .with("sentinel_tilt", 0)
        .with_known("master0", figures.service.as_ref())
}

fn clients(figures: &Figures) -> Lines {
    Lines::default()
        .with("connected_clients", figures.clients.connections)
        .with("blocked_clients", 0)
        .with_known("maxclients", figures.settings.max_connections)
}

fn memory(figures: &Figures) -> Lines {
    Lines::default()
        .with("used_memory", figures.memory_bytes)
        .with_known("used_memory_rss", process_memory_bytes().ok())
        .with("maxmemory", figures.settings.max_memory_bytes.unwrap_or(0))
        .with("maxmemory_policy", figures.settings.policy())
}

fn persistence(figures: &Figures) -> Lines {
    Lines::default()
        .with("loading", 0)
        .with("aof_enabled", u8::from(figures.settings.is_durable))
}

fn stats(figures: &Figures) -> Lines {
    let clients = &figures.clients;
    Lines::default()
        .with("total_connections_received", clients.accepted)
        .with("total_commands_processed", clients.commands)
        .with("keyspace_hits", clients.lookups.hits)
        .with("keyspace_misses", clients.lookups.misses)
        .with_known("expired_keys", figures.expired)
        .with_known("evicted_keys", figures.evicted)
}

/// A member that does not serve is no primary, and no replica of another either.
fn replication(figures: &Figures) -> Lines {
    let is_primary = figures.availability == Availability::Serving;
    Lines::default()
        .with_known("role", is_primary.then_some("master"))
        .with("connected_slaves", 0)
}

/// Database 0 is there even if it is empty.
pub(super) fn keyspace_section(keyspace: &Keyspace, now: Option<Duration>) -> String {
    let mut lines = Lines::default();
    for (number, counts) in keyspace.databases.iter().enumerate() {
        if number > 0 && counts.records == 0 {
            continue;
        }
        let mut line = format!("keys={},expires={}", counts.records, counts.expiring);
        if let Some(now) = now {
            line += &format!(
                ",avg_ttl={}",
                counts.mean_ttl_millis(now.as_millis() as u64)
            );
        }
        lines = lines.with(&format!("db{number}"), line);
    }
    format!("# Keyspace\r\n{}", lines.0)
}
