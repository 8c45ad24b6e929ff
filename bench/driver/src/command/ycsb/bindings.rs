//! The properties of the bindings for Redis, memcached and etcd: the store's address, and how the client uses it.
//!
//! `--hosts` and `--target` replace the address. Without them, properties that name any other store are refused: the run would
//! measure a batchkv server instead.

use std::fmt::Write;

use batchkv_cli::value_parsers::count;
use batchkv_targets::StoreAddress;

use super::translator::{Translator, refusal};
use crate::command::args::{CONNECTIONS_MAX, DEFAULT_HOST, HostsArgs, RUN_TTL_MAX};

/// Each is the scheme of a store's URL, and begins the keys of its binding.
const STORES: [&str; 3] = ["redis", "memcached", "etcd"];
/// The ends of the keys by which other bindings name their servers.
const ADDRESS_KEYS: [&str; 11] = [
    "host",
    "hosts",
    "addr",
    "url",
    "uri",
    "endpoint",
    "endpoints",
    "servers",
    "cluster",
    "pd",
    "dir",
];
const NAME_THE_STORE: &str =
    "give --target with redis://, memcached:// or etcd://, or --hosts for batchkv";
const FROM_PRIMARIES: &str = "the client sends each read to the key's primary";
/// Properties of which the client honours only these values, and why.
const FIXED: [(&str, &[&str], &str); 10] = [
    ("redis.datatype", &["string"], "a record is one string"),
    ("redis.network", &["tcp"], "--target takes TCP addresses"),
    (
        "redis.mode",
        &["single", "cluster"],
        "the client recognises clusters and sentinels by itself",
    ),
    ("redis.cluster", &["true", "false"], "it is a switch"),
    ("redis.read_only", &["false"], FROM_PRIMARIES),
    ("redis.route_by_latency", &["false"], FROM_PRIMARIES),
    ("redis.route_randomly", &["false"], FROM_PRIMARIES),
    (
        "redis.tls_insecure_skip_verify",
        &["false"],
        "the client always checks a certificate, against --tls-ca",
    ),
    (
        "memcached.protocol",
        &["TEXT"],
        "the client speaks the text protocol",
    ),
    (
        "etcd.serializable_reads",
        &["false"],
        "the client's reads are linearizable",
    ),
];
/// The properties that name files for TLS, and their flags.
const TLS_FILES: [(&str, &str); 6] = [
    ("redis.tls_ca", "tls-ca"),
    ("redis.tls_cert", "tls-cert"),
    ("redis.tls_key", "tls-key"),
    ("etcd.cacert_file", "tls-ca"),
    ("etcd.cert_file", "tls-cert"),
    ("etcd.key_file", "tls-key"),
];
/// The memcached binding's default, which stands for no expiry.
const NO_EXPIRY: &str = "2147483647";

impl Translator {
    /// Translates the properties of the store that the run measures. Those of other stores stay unused.
    pub(super) fn binding(&mut self, servers: &HostsArgs) -> Result<(), String> {
        let reason = "the client deletes no records, and --key-prefix keeps a run apart from them";
        self.require("dropdata", "false", &["false"], reason)?;
        if let Some(target) = &servers.target {
            let url = target.to_string();
            let store = STORES.into_iter().find(|store| url.starts_with(store));
            return store.map_or(Ok(()), |store| self.usage(store));
        }
        if self.is_typed("hosts") {
            return Ok(());
        }
        let Some(store) = self.named_store()? else {
            return Ok(());
        };
        if servers.hosts.0 != [DEFAULT_HOST] {
            return Err(format!(
                "the properties name {store}, and the file of --config has hosts: {NAME_THE_STORE}"
            ));
        }
        self.usage(store)?;
        let url = self.url(store)?;
        if let Err(fault) = url.parse::<StoreAddress>() {
            return Err(format!(
                "the properties {store}.* name no address: {fault}; or give --target"
            ));
        }
        self.set("target", url);
        Ok(())
    }

    /// The store that `db` names, or else the only one that has properties.
    fn named_store(&mut self) -> Result<Option<&'static str>, String> {
        if let Some(class) = self.take_value("db") {
            let name = class.to_lowercase();
            let store = STORES.into_iter().find(|store| name.contains(store));
            let unknown = || {
                refusal(
                    "db",
                    &class,
                    &format!("there is no such binding; {NAME_THE_STORE}"),
                )
            };
            return store.map(Some).ok_or_else(unknown);
        }
        let given = self.unused().map(|(key, _)| key);
        let given: Vec<&String> = given.filter(|key| self.has_value(key)).collect();
        let has_properties = |store: &&str| given.iter().any(|key| is_of(key, store));
        let stores: Vec<&str> = STORES.into_iter().filter(has_properties).collect();
        let addresses: Vec<&&String> = given.iter().filter(|key| is_address(key)).collect();
        match (&stores[..], addresses.first()) {
            ([], None) => Ok(None),
            ([only], None) => Ok(Some(only)),
            ([only], Some(_)) if addresses.iter().any(|key| is_of(key, only)) => Ok(Some(only)),
            ([] | [_], Some(key)) => Err(format!(
                "the property '{}' names a store without a binding here: {NAME_THE_STORE}",
                key.escape_debug()
            )),
            (several, _) => Err(format!(
                "the properties are those of {}: {NAME_THE_STORE}",
                several.join(" and ")
            )),
        }
    }

    /// Translates what is no part of the address.
    fn usage(&mut self, store: &str) -> Result<(), String> {
        for (key, allowed, reason) in FIXED {
            if is_of(key, store) && self.has_value(key) {
                self.require(key, allowed[0], allowed, reason)?;
            }
        }
        for (key, flag) in TLS_FILES {
            if is_of(key, store)
                && !self.is_typed(flag)
                && let Some(file) = self.take_value(key)
            {
                self.set(flag, file);
            }
        }
        if store == "redis" && self.has_value("redis.pool_size") {
            self.set_unless_zero("redis.pool_size", "connections", CONNECTIONS_MAX as u64)?;
        }
        let key = "memcached.objectExpirationTime";
        if store == "memcached" && !self.is_typed("ttl") && self.has_value(key) {
            let secs = self.take(key, NO_EXPIRY, |text| match text {
                NO_EXPIRY => Ok(0),
                _ => count(0, RUN_TTL_MAX.as_secs())(text),
            })?;
            if secs > 0 {
                self.set("ttl", format!("{secs}s"));
            }
        }
        Ok(())
    }

    fn url(&mut self, store: &str) -> Result<String, String> {
        let is_https =
            |(key, value): (&String, &String)| is_of(key, store) && value.contains("https://");
        let has_tls = self.has_flag("tls-ca") || self.unused().any(is_https);
        let place = match store {
            "redis" => self.redis_place(),
            "memcached" => self.memcached_place()?,
            _ => self.etcd_place(),
        };
        let tls = if has_tls { "s" } else { "" };
        Ok(format!("{store}{tls}://{place}"))
    }

    /// YCSB has `host` and `port`, and go-ycsb a list in `addr`.
    fn redis_place(&mut self) -> String {
        let mut place = String::new();
        if let Some(password) = self.take_value("redis.password") {
            let user = self.take_value("redis.username").unwrap_or_default();
            place = format!("{}:{}@", percent_encoded(&user), percent_encoded(&password));
        }
        if let Some(addresses) = self.take_value("redis.addr") {
            place += &addresses.replace(';', ",");
        } else {
            place += &match self.take_value("redis.host") {
                Some(host) if host.contains(':') && !host.starts_with('[') => format!("[{host}]"),
                Some(host) => host,
                None => "127.0.0.1".to_owned(),
            };
            if let Some(port) = self.take_value("redis.port") {
                place += &format!(":{port}");
            }
        }
        match self.take_value("redis.db") {
            Some(database) if database != "0" => format!("{place}/{database}"),
            _ => place,
        }
    }

    fn memcached_place(&mut self) -> Result<String, String> {
        self.take("memcached.hosts", "127.0.0.1", |hosts| {
            if hosts.contains([',', ' ']) {
                return Err("give several servers as --target memcached://A,B --shards".into());
            }
            Ok(hosts.to_owned())
        })
    }

    fn etcd_place(&mut self) -> String {
        let endpoints = self.take_value("etcd.endpoints");
        let endpoints = endpoints.as_deref().unwrap_or("127.0.0.1");
        endpoints.replace("https://", "").replace("http://", "")
    }
}

fn is_of(key: &str, store: &str) -> bool {
    key.split_once('.').is_some_and(|(start, _)| start == store)
}

fn is_address(key: &str) -> bool {
    let end = key.rsplit('.').next().unwrap_or_default();
    ADDRESS_KEYS
        .iter()
        .any(|known| known.eq_ignore_ascii_case(end))
}

fn percent_encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").expect("a string takes any text");
        }
    }
    encoded
}
