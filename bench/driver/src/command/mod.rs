//! The command line: flags, the configuration that they give, and the small commands beside a measured run.

pub(crate) mod address;
pub(crate) mod args;
mod cluster_load;
pub(crate) mod config;
pub(crate) mod config_error;
pub(crate) mod consistency_levels;
mod help;
mod key_args;
pub(crate) mod key_output;
pub(crate) mod load_size;
pub(crate) mod lookup;
pub(crate) mod offered_load;
pub(crate) mod one_cluster;
mod targets;
pub(crate) mod verify;
pub(crate) mod ycsb;
