//! The settings of the data directory.

use std::path::PathBuf;

use batchkv_server::executor::durable::SyncPolicy;

use crate::args::Args;

/// The data directory and its sync policy.
#[derive(Debug)]
pub(crate) struct DataSettings {
    pub(crate) directory: PathBuf,
    pub(crate) sync: SyncPolicy,
}

impl DataSettings {
    pub(crate) fn of(args: &Args) -> Result<Option<Self>, String> {
        match (&args.data_dir, args.sync) {
            (None, None) => Ok(None),
            (None, Some(_)) => {
                Err("--sync applies only to a data directory: add --data-dir".to_owned())
            }
            (Some(directory), sync) => Ok(Some(Self {
                directory: directory.clone(),
                sync: sync.unwrap_or(SyncPolicy::Always),
            })),
        }
    }
}
