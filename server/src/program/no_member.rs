//! Replaces [`member`](crate::member) in a program that was built without clusters.

use std::io;
use std::net::SocketAddr;

use batchkv_server::Handle;
use batchkv_server::config::Config;
use batchkv_server::executor::durable::Durability;
use batchkv_server::net::listeners::Listeners;
use batchkv_server::stats::Snapshot;

use crate::args::Args;
use crate::cluster_args::ClusterArgs;

/// The settings that no server of this program has.
#[derive(Debug)]
pub(crate) enum ClusterSettings {}

impl ClusterSettings {
    pub(crate) fn membership(self, _: Option<Durability>) -> anyhow::Result<Self> {
        match self {}
    }
}

impl ClusterArgs {
    pub(crate) fn validate(
        &self,
        _: &Args,
        _: SocketAddr,
    ) -> Result<Option<ClusterSettings>, String> {
        self.nothing_without_cluster().map(|()| None)
    }
}

pub(crate) async fn run_member(
    _: Config,
    membership: ClusterSettings,
    _: Listeners,
    _: impl FnOnce(Handle),
    _: impl Future<Output = ()>,
) -> io::Result<Option<Snapshot>> {
    match membership {}
}

pub(crate) fn has_lost_membership(_: &anyhow::Error) -> bool {
    false
}

pub(crate) fn was_dropped_while_joining(_: &anyhow::Error) -> bool {
    false
}
