//! The stores that can be measured. Each has a file with its protocol, and an entry in [`KINDS`].

mod etcd;
mod memcached;
pub(crate) mod redis;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::DuplexStream;

use crate::session::{self, TargetState};
use crate::store::{Fault, StoreProtocol};

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The warnings before a run, or why there can be none.
type Checked = Result<Vec<String>, Fault>;

/// A store's scheme, port and functions.
pub(crate) struct StoreKind {
    pub(crate) scheme: &'static str,
    pub(crate) port: u16,
    pub(crate) expiry_error: Option<Duration>,
    pub(crate) check_options: fn(&[String]) -> Result<(), String>,
    pub(crate) check: fn(Arc<TargetState>) -> BoxFuture<Checked>,
    pub(crate) ping: fn(Arc<TargetState>) -> BoxFuture<Result<(), Fault>>,
    pub(crate) serve: fn(Arc<TargetState>, DuplexStream, [u8; 16]) -> BoxFuture<()>,
}

const fn kind<P: StoreProtocol>() -> StoreKind {
    StoreKind {
        scheme: P::SCHEME,
        port: P::PORT,
        expiry_error: P::EXPIRY_ERROR,
        check_options: |options| P::new(options).map(drop),
        check: |target| Box::pin(session::check::<P>(target)),
        ping: |target| Box::pin(async move { target.access.ping::<P>().await }),
        serve: |target, pipe, id| Box::pin(session::serve::<P>(target, pipe, id)),
    }
}

pub(crate) static KINDS: [StoreKind; 3] = [
    kind::<redis::Redis>(),
    kind::<memcached::Memcached>(),
    kind::<etcd::Etcd>(),
];

#[cfg(test)]
mod tests;
