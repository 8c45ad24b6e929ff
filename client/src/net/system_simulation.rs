//! Replaces `system` with the feature `simulation`: streams are in memory, and random numbers come from the seed.

use std::io;
use std::net::SocketAddr;

pub(crate) use batchkv_simulation::net::Stream as TcpStream;
pub(crate) use batchkv_simulation::random as random_word;

pub(crate) async fn lookup(host: &str) -> io::Result<Vec<SocketAddr>> {
    batchkv_simulation::net::lookup(host)
}

pub(crate) fn prepare(_: &TcpStream) -> io::Result<()> {
    Ok(())
}

pub(crate) fn discard_at_close(_: &TcpStream) -> io::Result<()> {
    Ok(())
}
