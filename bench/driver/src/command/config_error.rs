//! The error for a flag that does not fit the other flags, or the servers.

use std::path::Path;

use batchkv_workload::{Mix, Workload};

/// A flag whose value is not allowed, in the same form as errors of the command line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value '{value}' for '--{flag}': {allowed}")]
pub(crate) struct ConfigError {
    flag: &'static str,
    value: String,
    /// The problem, and the allowed values.
    allowed: String,
}

impl ConfigError {
    /// The error for hosts that are not the servers that `--hosts` describes.
    pub(crate) fn hosts(hosts: &[String], fault: &str) -> Self {
        wrong("hosts", hosts.join(","), fault)
    }

    /// The error for a results directory that cannot be written.
    pub(crate) fn output(dir: &Path, fault: &std::io::Error) -> Self {
        let allowed = format!("{fault}; allowed is a directory to write in, or to make");
        wrong("output", dir.display(), allowed)
    }
}

/// The flag that has chosen the kinds of operations.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MixFlag {
    Workload(Workload),
    Mix(Mix),
}

impl MixFlag {
    pub(crate) fn wrong(self, allowed: &str) -> ConfigError {
        match self {
            Self::Workload(workload) => wrong("workload", workload, allowed),
            Self::Mix(mix) => wrong("mix", mix, allowed),
        }
    }
}

pub(crate) fn wrong(
    flag: &'static str,
    value: impl ToString,
    allowed: impl ToString,
) -> ConfigError {
    ConfigError {
        flag,
        value: value.to_string(),
        allowed: allowed.to_string(),
    }
}
