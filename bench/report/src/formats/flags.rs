//! The settings of a run: the key `flags` of `summary.json`. The file has them as text, by the names of their flags.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// `hosts` begins with this prefix if the clients reach the store through bridges. The store's servers follow, with commas.
pub const BRIDGE_SCHEME: &str = "bridge://";

/// The settings of a run. Only this type reads their text.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Flags(BTreeMap<String, String>);

impl From<BTreeMap<String, String>> for Flags {
    fn from(flags: BTreeMap<String, String>) -> Self {
        Self(flags)
    }
}

impl Flags {
    /// A flag's value as it is written, for display.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    pub(crate) fn is_bridged(&self) -> bool {
        self.text("hosts")
            .is_some_and(|hosts| hosts.starts_with(BRIDGE_SCHEME))
    }

    pub(crate) fn is_other_store(&self) -> bool {
        self.text("hosts")
            .is_some_and(|hosts| hosts.contains("://"))
    }

    /// The name in another store's description, or else its URL. `None` for batchkv's own protocol.
    pub(super) fn store_name(&self) -> Option<&str> {
        let name = self.text("store").or(self.text("hosts"));
        name.filter(|_| self.is_other_store())
    }

    /// The client's index, and the number of clients. `None` for a whole run.
    pub(crate) fn client(&self) -> Option<(u32, u32)> {
        let (index, clients) = self.text("client")?.split_once('/')?;
        Some((index.parse().ok()?, clients.parse().ok()?))
    }

    /// The flags of the whole run, from those of one of its clients.
    pub(crate) fn without_client(&self) -> Self {
        let mut flags = self.clone();
        flags.0.remove("client");
        flags
    }

    pub(crate) fn threads(&self) -> Option<usize> {
        self.number("threads")
    }

    pub(crate) fn tasks(&self) -> Option<usize> {
        self.number("tasks")
    }

    /// `None` if the client has chosen their number.
    pub(crate) fn connections(&self) -> Option<usize> {
        self.number("connections")
    }

    /// Whether the run ends after a number of operations, and not after a time.
    pub(crate) fn is_counted(&self) -> bool {
        self.0.contains_key("operations")
    }

    pub(crate) fn is_cache(&self) -> bool {
        self.0.contains_key("cache")
    }

    pub(crate) fn has_shards(&self) -> bool {
        self.0.contains_key("shards")
    }

    pub(crate) fn is_default_load(&self) -> bool {
        self.0.contains_key("default-load")
    }

    /// Whether the user has chosen the number of tasks, which otherwise follows from the threads or from `--rate`.
    pub(crate) fn has_given_tasks(&self) -> bool {
        !self.is_default_load() && !self.0.contains_key("rate-load")
    }

    /// Whether another store gets only one command at a time on each connection.
    pub(crate) fn is_serial(&self) -> bool {
        let options = self.text("target-options").unwrap_or_default();
        options.split(',').any(|option| option == "serial")
    }

    #[cfg(test)]
    pub(crate) fn insert(&mut self, name: String, value: String) {
        self.0.insert(name, value);
    }
}
