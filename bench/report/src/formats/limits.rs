//! The limits of a run: the keys `bottleneck` and `connection_advice` of `summary.json`.

use serde::Serialize;

/// The resource that limited a run.
#[derive(Debug, Clone, Serialize)]
pub struct Bottleneck {
    pub(crate) kind: Resource,
    /// Completes the words "limited by".
    pub(crate) text: String,
    /// Whether the store may be faster than this run shows, because it waited for its client.
    pub(crate) client_limits: ClientLimits,
    /// Whether all machines were observed, and neither a link nor a CPU was full.
    #[serde(skip)]
    pub(crate) is_nothing_full: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientLimits {
    Yes,
    /// A thread of the store may have been full, too.
    Maybe,
    No,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Resource {
    OfferedRate,
    Link,
    /// The cores of a machine with several programs.
    MachineCpu,
    ServerCpu,
    ClientCpu,
    BridgeCpu,
    Unknown,
}

/// Whether more connections would make another store faster.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ConnectionAdvice {
    /// The value of `--connections` to try; null if more are unlikely to help.
    pub(crate) connections: Option<usize>,
    /// Completes the word "connections".
    pub(crate) text: String,
}
