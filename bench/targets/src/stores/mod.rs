//! The stores that can be measured. Each has a file with its protocol, and an entry in [`KINDS`].

mod etcd;
pub(crate) mod memcached;
pub(crate) mod redis;

use std::sync::Arc;
use std::time::Duration;

use crate::contents::Contents;
use crate::contract::{self, Diagnosis, Occasion};
use crate::features;
use crate::pipe::{BoxFuture, DriverLink};
use crate::session::{self, TargetState};
use crate::single_commands::MemberConnection;
use crate::store::{Fault, StoreProtocol};

/// The warnings before a run, or why there can be none.
type Checked = Result<Vec<String>, Fault>;

/// See [`Target::try_contract`](crate::Target::try_contract).
type TryContract = fn(Arc<TargetState>, Occasion, u16, fn(&str)) -> BoxFuture<Diagnosis>;

/// Waits up to a time limit for a server that acknowledges a write.
type AwaitServer = fn(Arc<TargetState>, Duration) -> BoxFuture<Result<(), Fault>>;

/// Connects to the member at an address.
type ConnectMember = fn(Arc<TargetState>, String) -> BoxFuture<Result<MemberConnection, Fault>>;

/// A store's scheme, port and functions.
pub(crate) struct StoreKind {
    pub(crate) scheme: &'static str,
    pub(crate) port: u16,
    pub(crate) expiry_error: Option<Duration>,
    pub(crate) check_options: fn(&[String]) -> Result<(), String>,
    pub(crate) check: fn(Arc<TargetState>) -> BoxFuture<Checked>,
    pub(crate) ping: fn(Arc<TargetState>) -> BoxFuture<Result<(), Fault>>,
    pub(crate) contents: fn(Arc<TargetState>) -> BoxFuture<Result<Contents, Fault>>,
    pub(crate) try_contract: TryContract,
    pub(crate) first_unsupported: fn(Arc<TargetState>) -> BoxFuture<Option<String>>,
    pub(crate) choose_member: AwaitServer,
    pub(crate) await_write: AwaitServer,
    pub(crate) connect_member: ConnectMember,
    pub(crate) serve: fn(Arc<TargetState>, DriverLink, [u8; 16]) -> BoxFuture<()>,
}

const fn kind<P: StoreProtocol>() -> StoreKind {
    StoreKind {
        scheme: P::SCHEME,
        port: P::PORT,
        expiry_error: P::EXPIRY_ERROR,
        check_options: |options| P::new(options).map(drop),
        check: |target| Box::pin(session::check::<P>(target)),
        ping: |target| Box::pin(async move { target.access.ping::<P>().await }),
        contents: |target| Box::pin(session::contents::<P>(target)),
        try_contract: |target, occasion, id, warn| {
            Box::pin(
                async move { contract::diagnose::<P>(&target.access, occasion, id, warn).await },
            )
        },
        first_unsupported: |target| {
            Box::pin(async move { features::first_unsupported::<P>(&target.access).await })
        },
        choose_member: |target, limit| {
            Box::pin(async move { target.access.choose_first::<P>(limit).await })
        },
        await_write: |target, limit| {
            Box::pin(async move { target.access.await_write::<P>(limit).await })
        },
        connect_member: |target, host| {
            Box::pin(async move {
                let commands = target.access.single::<P>(&host).await?;
                Ok(MemberConnection::new(commands))
            })
        },
        serve: |target, driver, id| Box::pin(session::serve::<P>(target, driver, id)),
    }
}

pub(crate) static KINDS: [StoreKind; 3] = [
    kind::<redis::Redis>(),
    kind::<memcached::Memcached>(),
    kind::<etcd::Etcd>(),
];

#[cfg(test)]
mod tests;
