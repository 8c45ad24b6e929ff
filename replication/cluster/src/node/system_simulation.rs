//! Replaces `system` under the feature `simulation`: in-memory streams and peers, and random numbers from the seed.

use super::identity::Identity;
use super::restore::{EngineFactory, RestoredServer};
use super::settings::{NodeSettings, Notice};
use super::start_error::StartError;
use batchkv_consensus::transport::memory::Network;
use batchkv_consensus::{Config, Node as Consensus};
use batchkv_journal::Durability;
use batchkv_security::{AccessControl, PeerAccess};
use batchkv_simulation::net;
use batchkv_store::Exportable;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(super) use batchkv_simulation::net::{Stream, Stream as Socket};
pub(super) use batchkv_simulation::random;

pub(super) async fn connect(address: SocketAddr, _: &AccessControl) -> io::Result<Stream> {
    Stream::connect(address).await
}

pub(super) async fn admit(socket: Socket, _: &AccessControl) -> io::Result<(Stream, PeerAccess)> {
    Ok((socket, PeerAccess::full()))
}

pub(super) struct WallClock(u64);

impl WallClock {
    pub(super) fn of(machine: u64) -> Self {
        Self(machine)
    }

    pub(super) fn unix_nanos(&self) -> u64 {
        batchkv_simulation::clock::millis(self.0) * 1_000_000
    }
}

/// Logs are so short that a new or returning member needs a snapshot.
pub(super) fn config() -> Config {
    Config {
        log_bytes_max: 8 << 10,
        log_bytes_keep: 2 << 10,
        ..Config::default()
    }
}

/// The least pool has 4 KiB, so that it cuts even these logs.
pub(super) fn log_pool_bytes(max_bytes: u64) -> usize {
    use batchkv_simulation::budget_mutant::{self, BudgetMutant};
    if budget_mutant::is(BudgetMutant::LogPoolIgnored) {
        return usize::MAX;
    }
    crate::limits::log_pool_bytes(max_bytes) >> 13
}

pub(super) async fn lookup(host: &str) -> io::Result<Vec<SocketAddr>> {
    net::lookup(host)
}

pub(super) struct Listener(net::Listener);

impl Listener {
    pub(super) fn of(settings: &NodeSettings) -> io::Result<Self> {
        let place = net::places(&settings.address)?;
        let place = place.first().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(Self(net::Listener::bind(*place)))
    }

    pub(super) async fn accept(&mut self) -> io::Result<Stream> {
        match self.0.accept().await {
            Some(stream) => Ok(stream),
            // The server's process was killed.
            None => std::future::pending().await,
        }
    }
}

pub(super) async fn read<E: Exportable, F: EngineFactory<E>>(
    new_engine: F,
    durability: Durability,
) -> Result<RestoredServer<E, F>, StartError> {
    RestoredServer::read(new_engine, durability)
}

pub(super) fn start_consensus(
    identity: &Identity,
    _: TcpListener,
    _: &AccessControl,
    _: &Notice,
    _: Arc<AtomicBool>,
) -> Result<Consensus, StartError> {
    let id = identity.server;
    let places = net::places(&identity.peer_address)?;
    let resolves_here = move |name: &str| {
        net::lookup(name).is_ok_and(|found| found.iter().any(|it| places.contains(it)))
    };
    // The transport is created on the thread that uses it, because it cannot be sent between threads.
    let transport = move || {
        let network = Network::present().ok_or(io::ErrorKind::NetworkUnreachable)?;
        Ok(network.node_at(id, resolves_here))
    };
    Ok(Consensus::start(id, random(), transport)?)
}
