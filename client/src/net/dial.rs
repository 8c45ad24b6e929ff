//! Connects to a host that has several addresses: tries them concurrently, as in RFC 8305.

use crate::net::system::{TcpStream, lookup};
use batchkv_retry::first_to_succeed;
use std::io;
use std::net::SocketAddr;

/// Connects to `host` (`host:port`) at the first of its addresses that accepts.
///
/// ```no_run
/// # async fn example() -> std::io::Result<()> {
/// let stream = batchkv_client::internal::dial::connect("localhost:8080").await?;
/// println!("{}", stream.peer_addr()?);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// When the name cannot be resolved, or when all addresses have failed; then it is the last error.
pub async fn connect(host: &str) -> io::Result<TcpStream> {
    let connected = first_to_succeed(addresses(host).await?, TcpStream::connect).await;
    connected.map_err(|mut failures| failures.pop().unwrap_or_else(no_address))
}

/// The addresses of `host` (`host:port`): the system's first choice first, then IPv4 and IPv6 alternate.
pub(crate) async fn addresses(host: &str) -> io::Result<Vec<SocketAddr>> {
    let found = lookup(host).await?;
    match found.is_empty() {
        true => Err(no_address()),
        false => Ok(alternate_families(found)),
    }
}

pub(crate) fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

/// Alternates between IPv4 and IPv6 and keeps the order within each. A family that is unreachable then costs little time.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let of_first = |address: &SocketAddr| address.is_ipv6() == addresses[0].is_ipv6();
    let (first, second): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(of_first);
    let mut ordered = Vec::with_capacity(addresses.len());
    for index in 0..first.len().max(second.len()) {
        ordered.extend(first.get(index));
        ordered.extend(second.get(index));
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_take_turns_and_keep_their_order() {
        let parse = |text: &str| text.parse::<SocketAddr>().unwrap();
        let found = ["[::1]:1", "[::2]:1", "[::3]:1", "1.0.0.1:1", "1.0.0.2:1"].map(parse);
        let ordered = ["[::1]:1", "1.0.0.1:1", "[::2]:1", "1.0.0.2:1", "[::3]:1"].map(parse);
        assert_eq!(alternate_families(found.to_vec()), ordered);
    }
}
